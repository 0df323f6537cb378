//! Files of offsets, in the CSV format of `kafka-consumer-groups.sh --export`. Semicolons, tabs or blanks may take
//! the place of the commas, as spreadsheets and rpk write them.
//!
//! Invariant: a line that cannot be read fails the whole file.

use anyhow::{Context as _, ensure};
use chronik_rest_types::{NewGroupOffset, ResetPartition};

/// More would not fit into a request.
const OFFSETS_MAX: usize = 100_000;
/// Stands for a partition without an offset. Kafka's tool refuses -1, but reads this as 0, which skips no record.
const NO_OFFSET_FIELD: &str = "-0";

/// An export of several groups has the group in front. The lines of other groups are skipped.
pub fn parse(text: &str, group: &str) -> anyhow::Result<Vec<NewGroupOffset>> {
    let (mut offsets, mut has_groups) = (Vec::new(), None);
    let text = text.replace("\r\n", "\n");
    // A spreadsheet saves empty cells at the end of a row, and empty rows, as their separators.
    let is_filler = |c: char| c.is_whitespace() || matches!(c, ',' | ';');
    let lines = text
        .split(['\n', '\r'])
        .map(|line| line.trim_end_matches(is_filler));
    for (number, line) in (1..).zip(lines).filter(|(_, line)| !line.is_empty()) {
        if offsets.is_empty()
            && line
                .to_lowercase()
                .replace(['"', ' ', ',', ';', '\t'], "")
                .ends_with("topicpartitionoffset")
        {
            continue;
        }
        let (owner, offset) = parse_line(line).with_context(|| {
            format!("line {number} is not TOPIC,PARTITION,OFFSET with numbers of 0 or more")
        })?;
        let is_like_first = *has_groups.get_or_insert(owner.is_some()) == owner.is_some();
        ensure!(
            is_like_first,
            "line {number} has other columns than the first one"
        );
        if owner.is_none_or(|owner| owner == group) {
            ensure!(
                offsets.len() < OFFSETS_MAX,
                "it has more than {OFFSETS_MAX} offsets"
            );
            offsets.push(offset);
        }
    }
    ensure!(!offsets.is_empty(), "it has no offsets for group '{group}'");
    Ok(offsets)
}

pub fn render(partitions: &[ResetPartition]) -> String {
    let line = |one: &ResetPartition| match one.new_offset {
        NewGroupOffset::NO_OFFSET => format!("{},{},{NO_OFFSET_FIELD}\n", one.topic, one.partition),
        offset => format!("{},{},{offset}\n", one.topic, one.partition),
    };
    partitions.iter().map(line).collect()
}

fn parse_line(line: &str) -> Option<(Option<String>, NewGroupOffset)> {
    // Split from the right, because only a group id can contain separators.
    let separator = line.chars().rfind(|c| matches!(c, ',' | ';' | '\t'));
    let mut fields = line.rsplitn(4, separator.unwrap_or(' ')).map(unquote);
    let offset = match fields.next()?.as_str() {
        NO_OFFSET_FIELD => NewGroupOffset::NO_OFFSET,
        number => number.parse::<i64>().ok().filter(|offset| *offset >= 0)?,
    };
    let partition = fields
        .next()?
        .parse()
        .ok()
        .filter(|partition| *partition >= 0)?;
    let topic = fields.next()?;
    Some((
        fields.next(),
        NewGroupOffset {
            topic,
            partition,
            offset,
            ..Default::default()
        },
    ))
}

fn unquote(field: &str) -> String {
    let field = field.trim();
    let inner = field
        .strip_prefix('"')
        .and_then(|rest| rest.strip_suffix('"'));
    inner.map_or_else(|| field.to_owned(), |inner| inner.replace("\"\"", "\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: &str = "a,\"b";
    const FILE: &str =
        "Group,Topic,Partition,Offset\r\n\r\nother,t,1,1\n\"a,\"\"b\",\"t\", 0, 9007199254740993";

    #[test]
    fn files_of_kafka_and_of_spreadsheets_are_read() {
        let offsets = parse(FILE, GROUP).unwrap();
        let offsets = Vec::from_iter(
            offsets
                .iter()
                .map(|one| (&*one.topic, one.partition, one.offset)),
        );
        assert_eq!(offsets, [("t", 0, 9_007_199_254_740_993)]);
    }

    #[test]
    fn tabs_semicolons_and_blanks_separate_too_and_lines_may_end_with_separators() {
        let expected = [NewGroupOffset {
            topic: "t".to_owned(),
            partition: 1,
            offset: 5,
            ..Default::default()
        }];
        for text in [
            "t\t1\t5\n",
            "Topic;Partition;Offset\nt;1;5",
            "t 1 5",
            "Topic,Partition,Offset,\r\nt,1,5,\r\n",
            "t;1;5;;\n",
            "other,t,0,1,\n\"a,\"\"b\",t,1,5,",
            "a,\"b\tt\t1\t5\t",
        ] {
            assert_eq!(parse(text, GROUP).unwrap(), expected, "{text}");
        }
    }

    #[test]
    fn lines_may_end_with_cr_and_empty_rows_are_skipped() {
        let offsets = parse("t,0,5\r,,\rt,1,12\r", GROUP).unwrap();
        let offsets = Vec::from_iter(offsets.iter().map(|one| (one.partition, one.offset)));
        assert_eq!(offsets, [(0, 5), (1, 12)]);
    }

    #[test]
    fn a_partition_without_an_offset_differs_from_one_at_zero() {
        let offsets = parse("t,0,0\nt,1,-0\n", GROUP).unwrap();
        let offsets = Vec::from_iter(offsets.iter().map(|one| one.offset));
        assert_eq!(offsets, [0, NewGroupOffset::NO_OFFSET]);
    }

    #[test]
    fn a_broken_file_is_refused_with_its_line() {
        for (text, cause) in [
            ("t,0,1\nt,1,9E+15", "line 2"),
            ("t,0,1\r\n\r\nt,1,", "line 3"),
            ("t,0,1,\nt,1,,", "line 2"),
            ("t;0;1,234", "line 1"),
            ("t,0,-1", "line 1"),
            ("t,0,1\nt,1,1,234", "line 2"),
            ("other,t,0,1", "no offsets"),
        ] {
            assert!(
                parse(text, GROUP).unwrap_err().to_string().contains(cause),
                "{text}"
            );
        }
        chronik_fuzz::each(1000, |random| {
            let bytes = chronik_fuzz::damaged(random, FILE.as_bytes());
            let offsets = parse(&String::from_utf8_lossy(&bytes), GROUP).unwrap_or_default();
            assert!(
                offsets
                    .iter()
                    .all(|one| one.offset >= NewGroupOffset::NO_OFFSET)
            );
        });
    }
}
