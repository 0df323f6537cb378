//! Parses the lines of a history into events. An unknown event is an error.

use std::io::BufRead;

use serde_json::Value;

use super::{
    Acknowledgement, Event, History, Letter, Mode, RetentionRule, TimedEvent, WrittenValue,
};

/// Reads a history to its end.
pub fn read(lines: impl BufRead) -> anyhow::Result<History> {
    let mut history = History::new();
    for (number, line) in (1..).zip(lines.lines()) {
        let line = line?;
        let parsed = parse(&line)
            .map_err(|why| anyhow::anyhow!("line {number} of the history: {why}: {line:.200}"))?;
        if history
            .last()
            .is_some_and(|before: &TimedEvent| before.micros > parsed.micros)
        {
            anyhow::bail!("line {number} of the history goes back in time: {line:.200}");
        }
        history.push(parsed);
    }
    Ok(history)
}

fn parse(line: &str) -> Result<TimedEvent, String> {
    let fields: Value = serde_json::from_str(line).map_err(|error| error.to_string())?;
    let fields = Fields(&fields);
    let event = event(&fields)?;
    Ok(TimedEvent {
        micros: fields.number("t")?,
        event,
    })
}

struct Fields<'a>(&'a Value);

impl Fields<'_> {
    fn number<T: TryFrom<u64>>(&self, name: &str) -> Result<T, String> {
        self.0[name]
            .as_u64()
            .and_then(|number| T::try_from(number).ok())
            .ok_or_else(|| format!("{name} is not a number in range"))
    }

    fn flag(&self, name: &str) -> Result<bool, String> {
        self.0[name]
            .as_bool()
            .ok_or_else(|| format!("{name} is not a boolean"))
    }

    fn text(&self, name: &str) -> Result<String, String> {
        self.0[name]
            .as_str()
            .map(str::to_owned)
            .ok_or_else(|| format!("{name} is not a string"))
    }

    fn value(&self) -> Result<WrittenValue, String> {
        Ok(WrittenValue {
            client: self.number("c")?,
            sequence: self.number("s")?,
        })
    }

    /// "v": alternately the client and the sequence of each value.
    fn values(&self) -> Result<Vec<WrittenValue>, String> {
        let list = self.0["v"].as_array().ok_or("v is not a list")?;
        let number = |value: &Value| {
            let number = value.as_u64().and_then(|number| u32::try_from(number).ok());
            number.ok_or("v contains something other than numbers in range")
        };
        let (pairs, []) = list.as_chunks::<2>() else {
            return Err("v ends with half a value".to_owned());
        };
        pairs
            .iter()
            .map(|pair| {
                Ok(WrittenValue {
                    client: number(&pair[0])?,
                    sequence: number(&pair[1])?,
                })
            })
            .collect()
    }
}

fn mode(name: &str) -> Result<Mode, String> {
    match name {
        "idempotent" => Ok(Mode::Idempotent),
        "retry" => Ok(Mode::Retry),
        "once" => Ok(Mode::Once),
        "pipelined" => Ok(Mode::Pipelined),
        "transactional" => Ok(Mode::Transactional),
        other => Err(format!("unknown mode {other}")),
    }
}

/// A partition without the field keeps everything.
fn keeps(fields: &Fields<'_>) -> Result<RetentionRule, String> {
    match fields.0["keeps"].as_str() {
        None | Some("all") => Ok(RetentionRule::All),
        Some("newest") => Ok(RetentionRule::Newest(fields.number("records")?)),
        Some("last") => Ok(RetentionRule::LastOfKey),
        Some("committed") => Ok(RetentionRule::Committed),
        Some("copy") => Ok(RetentionRule::CopyOf(fields.number("of")?)),
        Some("held") => Ok(RetentionRule::Held),
        Some("letters") => Ok(RetentionRule::Letters {
            delivery_limit: fields.number("limit")?,
        }),
        Some(other) => Err(format!("unknown policy {other}")),
    }
}

fn event(fields: &Fields<'_>) -> Result<Event, String> {
    let kind = fields.text("e")?;
    let partition = || fields.number("p");
    let reader = || fields.number("r");
    let offset = || fields.number("o");
    let key = || fields.number("k");
    Ok(match kind.as_str() {
        "partition" => Event::Partition {
            partition: partition()?,
            name: format!(
                "{}-{}",
                fields.text("topic")?,
                fields.number::<u64>("partition")?
            ),
            followed: fields.0["followed"].as_bool().unwrap_or(true),
            keeps: keeps(fields)?,
        },
        "client" => Event::Client {
            client: fields.number("c")?,
            mode: mode(&fields.text("mode")?)?,
            kind: fields.text("kind")?,
        },
        "undisturbed" => Event::Undisturbed {
            client: fields.number("c")?,
        },
        "send" | "resent" | "ok" | "fail" | "unknown" => return outcome(&kind, fields),
        "shared" | "delivered" | "accepted" | "letter" => return of_share_group(&kind, fields),
        "ending" => Event::Ending {
            transaction: fields.number("x")?,
            commits: fields.flag("commits")?,
        },
        "reader" => Event::Reader {
            reader: reader()?,
            kind: fields.text("kind")?,
        },
        "seek" => Event::Seek {
            reader: reader()?,
            partition: partition()?,
            offset: offset()?,
        },
        "poll" => Event::Poll {
            reader: reader()?,
            partition: partition()?,
            offset: offset()?,
            values: fields.values()?,
        },
        "corrupt" => Event::Corrupt {
            reader: reader()?,
            partition: partition()?,
            offset: offset()?,
            why: fields.text("why")?,
        },
        "error" => Event::Error {
            reader: reader()?,
            why: fields.text("why")?,
        },
        "assign" => Event::Assign {
            reader: reader()?,
            partition: partition()?,
        },
        "revoke" => Event::Revoke {
            reader: reader()?,
            partition: partition()?,
        },
        "gone" => Event::Gone { reader: reader()? },
        "commit" => Event::Commit {
            key: key()?,
            reader: reader()?,
            partition: partition()?,
            offset: offset()?,
        },
        "committed" => Event::Committed { key: key()? },
        "uncommitted" => Event::Uncommitted {
            key: key()?,
            why: fields.text("why")?,
        },
        "ask" => Event::Ask { key: key()? },
        "watermark" => Event::Watermark {
            key: key()?,
            partition: partition()?,
            epoch: fields.0["epoch"].as_i64().ok_or("epoch is not a number")?,
            offset: offset()?,
        },
        "position" => Event::Position {
            key: key()?,
            partition: partition()?,
            offset: offset()?,
        },
        "readback" => Event::ReadBack {
            reader: reader()?,
            what: fields.text("what")?,
        },
        "end" => Event::End {
            reader: reader()?,
            partition: partition()?,
            offset: offset()?,
        },
        "complete" => Event::Complete { reader: reader()? },
        "stuck" => Event::Stuck {
            who: fields.text("who")?,
            why: fields.text("why")?,
        },
        "healed" => Event::Healed,
        "finish" => Event::Finish,
        "note" => Event::Note {
            what: fields.text("what")?,
        },
        other => return Err(format!("unknown event {other}")),
    })
}

fn of_share_group(kind: &str, fields: &Fields<'_>) -> Result<Event, String> {
    let partition = fields.number("p")?;
    Ok(match kind {
        "shared" => Event::Shared { partition },
        "delivered" => Event::Delivered {
            key: fields.number("k")?,
            reader: fields.number("r")?,
            partition,
            offset: fields.number("o")?,
            values: fields.values()?,
            delivery_count: fields.number("count")?,
            acknowledgement: match (fields.flag("accepts")?, fields.flag("rejects")) {
                (true, _) => Acknowledgement::Accept,
                (false, Ok(true)) => Acknowledgement::Reject,
                (false, _) => Acknowledgement::Release,
            },
        },
        "letter" => Event::Letter {
            reader: fields.number("r")?,
            letter: Letter {
                partition,
                offset: fields.number("o")?,
                copy: fields.value()?,
                delivery_count: fields.number("count")?,
                is_rejected: fields.flag("rejected")?,
                own_offset: fields.number("at")?,
                epoch: fields.number("epoch")?,
            },
        },
        _ => Event::Accepted {
            key: fields.number("k")?,
            partition,
        },
    })
}

fn outcome(kind: &str, fields: &Fields<'_>) -> Result<Event, String> {
    let (partition, value) = (fields.number("p")?, fields.value()?);
    Ok(match kind {
        "send" => Event::Send {
            partition,
            value,
            transaction: fields.number("x").ok(),
        },
        "resent" => Event::Resent { partition, value },
        "ok" => Event::Ok {
            partition,
            value,
            offset: fields.number("o").ok(),
        },
        "fail" => Event::Fail {
            partition,
            value,
            why: fields.text("why")?,
        },
        _ => Event::Unknown {
            partition,
            value,
            why: fields.text("why")?,
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_read_as_the_workload_writes_them() {
        let text = concat!(
            r#"{"t":1,"e":"partition","p":4,"topic":"a","partition":3}"#,
            "\n",
            r#"{"t":1,"e":"partition","p":5,"topic":"b","partition":0,"followed":false,"keeps":"newest","records":9}"#,
            "\n",
            r#"{"t":2,"e":"client","c":7,"mode":"once","kind":"steady"}"#,
            "\n",
            r#"{"t":2,"e":"ok","c":7,"p":4,"s":9,"o":-1}"#,
            "\n",
            r#"{"t":2,"e":"send","c":7,"p":4,"s":10,"x":3}"#,
            "\n",
            r#"{"t":2,"e":"ending","x":3,"commits":false}"#,
            "\n",
            r#"{"t":3,"e":"poll","r":2,"p":4,"o":5,"v":[7,9,7,10]}"#,
            "\n",
        );
        let events: Vec<Event> = read(text.as_bytes())
            .unwrap()
            .into_iter()
            .map(|timed| timed.event)
            .collect();
        let value = |sequence| WrittenValue {
            client: 7,
            sequence,
        };
        assert_eq!(
            events,
            [
                Event::Partition {
                    partition: 4,
                    name: "a-3".to_owned(),
                    followed: true,
                    keeps: RetentionRule::All,
                },
                Event::Partition {
                    partition: 5,
                    name: "b-0".to_owned(),
                    followed: false,
                    keeps: RetentionRule::Newest(9),
                },
                Event::Client {
                    client: 7,
                    mode: Mode::Once,
                    kind: "steady".to_owned(),
                },
                Event::Ok {
                    partition: 4,
                    value: value(9),
                    offset: None
                },
                Event::Send {
                    partition: 4,
                    value: value(10),
                    transaction: Some(3),
                },
                Event::Ending {
                    transaction: 3,
                    commits: false,
                },
                Event::Poll {
                    reader: 2,
                    partition: 4,
                    offset: 5,
                    values: vec![value(9), value(10)]
                },
            ]
        );
    }

    #[test]
    fn unknown_and_malformed_events_are_errors() {
        for bad in [
            r#"{"t":1,"e":"something"}"#,
            r#"{"t":1,"e":"poll","r":2,"p":4,"o":5,"v":[7]}"#,
            r#"{"t":1,"e":"send","c":-1,"p":0,"s":0}"#,
            r#"{"t":1,"e":"send""#,
            "{\"t\":2,\"e\":\"healed\"}\n{\"t\":1,\"e\":\"healed\"}",
        ] {
            assert!(read(bad.as_bytes()).is_err(), "{bad}");
        }
    }
}
