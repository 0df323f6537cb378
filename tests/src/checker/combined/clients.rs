//! The application of an episode (`combined.py` and `old_groups.py` in `tests/clients/python`). Each round of writes
//! and each read has a new process, as the manual demands after a switch or a recovery.

use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use serde_json::{Value, json};

use super::Finding;
use super::groups::Offsets;
use super::sent_records::{Entry, Logs, Topic, TopicPartition, WriteOutcome, value_of};
use super::site::Site;
use crate::checker::history::{RetentionRule, WrittenValue};
use crate::checker::judge::Kind;
use crate::process::InteractiveProcess;
use crate::tools::python;

/// The user of the application. It gets its rights at the first source, and the mirror has to copy them.
pub const APPLICATION: &str = "app";
/// Time for a process to start and to exit.
const MARGIN: Duration = Duration::from_secs(120);

/// A running client.
pub struct Client {
    process: InteractiveProcess,
    limit: Duration,
    /// Only a client that ignores its limit takes longer.
    ends_within: Duration,
    errors: PathBuf,
}

impl Client {
    /// Writes until `finish_writing`. The producers of the topics get the numbers from `first_client` on.
    pub fn write(site: &Site, topics: &[Topic], first_client: usize, limit: Duration) -> Self {
        Self::start(
            "combined.py",
            "write",
            site,
            &[&described(topics, first_client)],
            limit,
        )
    }

    pub fn read(site: &Site, topics: &[Topic], limit: Duration) -> Result<Logs, Finding> {
        let mut logs = Logs::new();
        for line in
            Self::start("combined.py", "read", site, &[&described(topics, 0)], limit).finish()?
        {
            let record = (
                number(&line["offset"]),
                value_of(line["value"].as_str().unwrap_or_default()),
            );
            logs.entry(topic_partition(&line)).or_default().push(record);
        }
        Ok(logs)
    }

    pub fn finish_writing(self) -> Result<Vec<Entry>, Finding> {
        served_entries(&self.finish()?)
    }

    /// Like `finish_writing`, but the cluster may have refused the records, or left them unanswered.
    pub fn interrupt_writing(self) -> Vec<Entry> {
        entries(&output(self.process, self.ends_within))
    }

    /// Commits offsets for the groups with these numbers, and returns the last ones that were acknowledged.
    pub fn commit(site: &Site, topic: &Topic, groups: Range<usize>) -> Result<Offsets, Finding> {
        Self::ask_for_groups("commit", site, topic, groups)
    }

    pub fn fetch_offsets(
        site: &Site,
        topic: &Topic,
        groups: Range<usize>,
    ) -> Result<Offsets, Finding> {
        Self::ask_for_groups("offsets", site, topic, groups)
    }

    fn ask_for_groups(
        verb: &str,
        site: &Site,
        topic: &Topic,
        groups: Range<usize>,
    ) -> Result<Offsets, Finding> {
        let numbers = [topic.partitions, groups.start, groups.end].map(|it| it.to_string());
        let arguments = [&*topic.name, &numbers[0], &numbers[1], &numbers[2]];
        let mut client = Self::start("old_groups.py", verb, site, &arguments, site.patience);
        // The limit is for each request, so that the number of groups decides no verdict.
        client.ends_within *= u32::try_from(groups.len()).expect("a few groups");
        let lines = client.finish()?;
        let of_group = |line: &Value| {
            let offsets = line["offsets"].as_array().into_iter().flatten();
            (number(&line["group"]), offsets.map(Value::as_u64).collect())
        };
        Ok(lines.iter().map(of_group).collect())
    }

    fn start(script: &str, verb: &str, site: &Site, arguments: &[&str], limit: Duration) -> Self {
        let seconds = limit.as_secs().to_string();
        let mut command = python(script, &[verb, &site.fleet.bootstrap(), &seconds]);
        command.args(arguments);
        command.envs(site.login(APPLICATION).environment());
        let errors = site.fleet.folder().join(format!("{verb}.log"));
        let _ = std::fs::remove_file(&errors);
        Self {
            process: InteractiveProcess::spawn(verb, &mut command, &errors),
            limit,
            ends_within: limit + MARGIN,
            errors,
        }
    }

    fn finish(self) -> Result<Vec<Value>, Finding> {
        let lines = output(self.process, self.ends_within);
        let Some(stuck) = lines.iter().find_map(|line| line["stuck"].as_str()) else {
            return Ok(lines);
        };
        let errors = std::fs::read_to_string(&self.errors).unwrap_or_default();
        let last = errors.lines().last().unwrap_or_default();
        Err(format!("{stuck} was not served within {:?}: {last}", self.limit).into())
    }
}

fn output(process: InteractiveProcess, deadline: Duration) -> Vec<Value> {
    let parse = |line: &String| serde_json::from_str(line).expect("the client prints JSON");
    process.finish(deadline).iter().map(parse).collect()
}

fn described(topics: &[Topic], first_client: usize) -> String {
    let describe = |(client, topic): (usize, &Topic)| {
        json!({
            "name": topic.name, "partitions": topic.partitions, "client": client, "age_ms": topic.age_ms,
            "padding_bytes": topic.padding_bytes, "transactional": topic.keeps == RetentionRule::Committed,
        })
    };
    Value::from_iter((first_client..).zip(topics).map(describe)).to_string()
}

fn number<T: TryFrom<u64>>(value: &Value) -> T {
    let number = value.as_u64().and_then(|number| number.try_into().ok());
    number.unwrap_or_else(|| panic!("not a number in range: {value}"))
}

fn topic_partition(line: &Value) -> TopicPartition {
    let topic = line["topic"].as_str().unwrap_or_default();
    (topic.to_owned(), number(&line["partition"]))
}

/// The idempotent producer retries without limit, so it must get no error.
fn served_entries(lines: &[Value]) -> Result<Vec<Entry>, Finding> {
    let is_refused =
        |entry: &&Entry| entry.transaction.is_none() && entry.outcome == WriteOutcome::Unknown;
    let entries = entries(lines);
    if let Some(entry) = entries.iter().find(is_refused) {
        let is_its_error =
            |line: &&Value| line["event"] == "error" && line["client"] == entry.value.client;
        let error = lines.iter().find(is_its_error).unwrap_or(&Value::Null);
        return Err(Finding {
            kind: Kind::Refused,
            what: format!("a producer got an error: {entry:?}: {error}"),
        });
    }
    Ok(entries)
}

/// A value in a transaction has its outcome.
fn entries(lines: &[Value]) -> Vec<Entry> {
    let mut entries = Vec::new();
    for send in lines.iter().filter(|line| line["event"] == "send") {
        let find = |event: &str, fields: &[&str]| {
            let is_about = |line: &Value| fields.iter().all(|field| line[field] == send[field]);
            lines
                .iter()
                .find(|line| line["event"] == event && is_about(line))
        };
        let of_value = |event| find(event, &["client", "partition", "sequence"]);
        let of_transaction =
            |event| find(event, &["client", "transaction"]).map(|line| line["commits"] == true);
        let (ok, transaction) = (of_value("ok"), send["transaction"].as_u64());
        let acked = WriteOutcome::Acked(ok.and_then(|line| line["offset"].as_u64()));
        let outcome = match transaction {
            None if ok.is_none() => WriteOutcome::Unknown,
            None => acked,
            Some(_) if of_transaction("ended") == Some(true) => acked,
            Some(_) if of_transaction("ending") == Some(true) => WriteOutcome::Unknown,
            Some(_) => WriteOutcome::Aborted,
        };
        let (client, sequence) = (number(&send["client"]), number(&send["sequence"]));
        entries.push(Entry {
            topic_partition: topic_partition(send),
            value: WrittenValue { client, sequence },
            transaction: transaction.map(|number| (u64::from(client) << 32) + number),
            outcome,
        });
    }
    entries
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome(transaction: Option<u64>, events: &[&str]) -> Result<WriteOutcome, Kind> {
        let line = |event| {
            json!({
                "event": event, "topic": "t", "partition": 0, "client": 1, "sequence": 0, "offset": 7,
                "transaction": transaction, "commits": true,
            })
        };
        let entries = served_entries(&Vec::from_iter(events.iter().map(line)));
        entries
            .map(|all| all[0].outcome)
            .map_err(|found| found.kind)
    }

    #[test]
    fn a_value_in_a_transaction_is_acknowledged_only_by_the_commit() {
        assert_eq!(
            outcome(None, &["send", "ok"]),
            Ok(WriteOutcome::Acked(Some(7)))
        );
        assert_eq!(outcome(None, &["send", "error"]), Err(Kind::Refused));
        let events = ["send", "ok", "ending", "ended"];
        assert_eq!(outcome(Some(0), &events), Ok(WriteOutcome::Acked(Some(7))));
        assert_eq!(outcome(Some(0), &events[..3]), Ok(WriteOutcome::Unknown));
        assert_eq!(outcome(Some(0), &events[..2]), Ok(WriteOutcome::Aborted));
    }
}
