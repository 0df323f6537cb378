//! Plan files for moves of replicas. They have the format of `kafka-reassign-partitions.sh`.
//!
//! Invariant: a plan is read whole or refused, and no file is ever replaced by one.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context as _, ensure};
use chronik_rest_types::NewReassignment;
use chronik_types::id::TopicId;
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::private_file::PendingFile;
use crate::text_file;

/// The aliases and the ignored fields are those of `cluster rebalance --output json`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with \"partitions\"")]
struct ReassignmentPlanFile {
    version: Option<u32>,
    #[serde(alias = "moves")]
    partitions: Vec<ReassignmentPlanEntry>,
    #[serde(default, rename = "executed")]
    _executed: IgnoredAny,
    #[serde(default, rename = "excluded_topic_count")]
    _excluded_topic_count: IgnoredAny,
}

#[derive(Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = "an object with \"topic\", \"partition\" and \"replicas\""
)]
struct ReassignmentPlanEntry {
    topic: String,
    partition: i32,
    #[serde(alias = "to")]
    replicas: Vec<i32>,
    log_dirs: Option<Vec<String>>,
    #[serde(default, rename = "from")]
    _from: IgnoredAny,
    topic_id: Option<TopicId>,
}

pub fn read(path: &Path) -> anyhow::Result<Vec<NewReassignment>> {
    parse(&text_file::read(path)?)
        .with_context(|| format!("{} is not a valid plan", path.display()))
}

fn parse(text: &str) -> anyhow::Result<Vec<NewReassignment>> {
    ensure!(
        !text.starts_with("Current partition replica assignment"),
        "it has the whole output of Kafka's tool; keep only the line with the JSON that you want"
    );
    let plan: ReassignmentPlanFile = serde_json::from_str(text)?;
    ensure!(plan.version.unwrap_or(1) == 1, "only version 1 is known");
    let mut seen = BTreeSet::new();
    let checked = plan.partitions.into_iter().map(|entry| {
        let ReassignmentPlanEntry {
            topic,
            partition,
            replicas,
            log_dirs,
            topic_id,
            ..
        } = entry;
        ensure!(
            seen.insert((topic.clone(), partition)),
            "{topic}-{partition} is listed twice"
        );
        ensure!(!replicas.is_empty(), "{topic}-{partition} has no replicas");
        ensure!(
            log_dirs.iter().flatten().all(|folder| folder == "any"),
            "log_dirs of {topic}-{partition} can only be \"any\": a broker has one data folder"
        );
        Ok(NewReassignment {
            topic,
            partition,
            replicas,
            topic_id: topic_id.map(|id| id.0),
            planned_from: None,
        })
    });
    checked.collect()
}

/// One line for each partition, so that the file is easy to edit and to compare.
pub fn render(moves: &[NewReassignment]) -> String {
    let line = |one| {
        format!(
            "\n  {}",
            serde_json::to_string(one).expect("a move is plain data")
        )
    };
    format!(
        "{{\"version\":1,\"partitions\":[{}\n]}}\n",
        Vec::from_iter(moves.iter().map(line)).join(",")
    )
}

pub fn save(path: &Path, moves: &[NewReassignment]) -> anyhow::Result<()> {
    PendingFile::new(path, render(moves))?
        .make_world_readable()?
        .persist(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    const KAFKA: &str = r#"{"version":1,
        "partitions":[{"topic":"t","partition":0,"replicas":[2,1],"log_dirs":["any","any"]}]}"#;
    const SAVED: &str = "{\"version\":1,\"partitions\":[\n  {\"topic\":\"t\",\"partition\":0,\"replicas\":[2,1]}\n]}\n";

    fn read_bytes(bytes: &[u8]) -> Result<String, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, bytes).unwrap();
        read(file.path())
            .map(|moves| render(&moves))
            .map_err(|error| format!("{error:#}"))
    }

    #[test]
    fn plans_are_read_as_tools_and_editors_save_them() {
        let rebalance = r#"{"executed":false,"excluded_topic_count":0,
            "moves":[{"topic":"t","partition":0,"from":[1,2],"to":[2,1]}]}"#;
        let windows = format!("\u{feff}{}", SAVED.replace('\n', "\r\n"));
        for text in [KAFKA, SAVED, rebalance, &windows] {
            assert_eq!(read_bytes(text.as_bytes()).unwrap(), SAVED);
        }
        let id = r#""topic_id":"00000000-0000-0000-0000-000000000007""#;
        let with_id = rebalance.replace(r#""from""#, &format!(r#"{id},"from""#));
        assert!(read_bytes(with_id.as_bytes()).unwrap().contains(id));
        assert!(read_bytes(b"\xff\xfe{\0").unwrap_err().contains("UTF-16"));
    }

    #[test]
    fn a_wrong_plan_names_its_mistake() {
        for (part, replacement, cause) in [
            (":1,", ":2,", "only version 1"),
            ("any", "/data", "one data folder"),
            ("[2,1]", "[]", "t-0 has no replicas"),
            ("replicas", "replica", "unknown field `replica`"),
            (
                "[{",
                r#"[{"topic":"t","partition":0,"replicas":[3]},{"#,
                "t-0 is listed twice",
            ),
            (
                "{\"v",
                "Current partition replica assignment\n{\"v",
                "keep only the line",
            ),
        ] {
            let error = read_bytes(KAFKA.replace(part, replacement).as_bytes()).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }

    #[test]
    fn fuzz_a_plan_that_is_accepted_can_be_saved_and_read_again() {
        chronik_fuzz::each(2_000, |random| {
            let damaged = chronik_fuzz::damaged(random, KAFKA.as_bytes());
            if let Ok(moves) = parse(&String::from_utf8_lossy(&damaged)) {
                assert_eq!(render(&parse(&render(&moves)).unwrap()), render(&moves));
            }
        });
    }
}
