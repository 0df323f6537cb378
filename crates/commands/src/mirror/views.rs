//! Mirrors as text. Names and reasons come from another cluster, so all of them are escaped.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_rest_types::{
    Mirror, MirrorCheck, MirrorFinding, MirrorPartition, MirrorProgress, MirrorSwitch, MirrorTopic,
    Mirrors,
};

use crate::output::count_with_noun;
use crate::table::{Column, cell, render_labelled, render_table};
use crate::units::{format_bytes, format_duration, format_time};

const REASONS_MAX: usize = 20;
const PARTITIONS_PER_REASON_MAX: usize = 5;

pub fn render_list(response: &Mirrors) -> String {
    let columns: &[Column<Mirror>] = &[
        ("NAME", |row| cell(&row.name)),
        ("STATE", |row| cell(&row.state)),
        ("TOPICS", |row| cell(&row.topic_count)),
        ("PARTITIONS", |row| cell(&row.progress.partition_count)),
        ("FAILED", |row| cell(&row.progress.failed_count)),
        ("LAG", |row| cell(&row.progress.lag_offsets)),
        ("BEHIND", |row| seconds_cell(row.progress.lag_seconds)),
        ("SOURCE", |row| cell(&row.source)),
    ];
    render_table(columns, &response.mirrors)
}

pub fn render_created(mirror: &Mirror) -> String {
    format!(
        "created mirror {}: it copies {} of cluster {}\n{}",
        cell(&mirror.name),
        count_with_noun(mirror.topic_count, "topic"),
        cell(&mirror.source_cluster_id),
        render_findings(&mirror.findings)
    )
}

pub fn render_mirror(mirror: &Mirror) -> String {
    let progress = &mirror.progress;
    let partitions = format!(
        "{} in {}: {} failed, {} switched, {} unknown",
        progress.partition_count,
        count_with_noun(mirror.topic_count, "topic"),
        progress.failed_count,
        progress.stopped_count,
        progress.unknown_count
    );
    let configs = mirror
        .topic_configs
        .iter()
        .map(|(key, value)| format!("{key}={value}"));
    let lines = [
        ("mirror", cell(&mirror.name)),
        ("state", cell(&mirror.state)),
        ("source", cell(&mirror.source)),
        ("source cluster", cell(&mirror.source_cluster_id)),
        ("credentials", cell(&mirror.credentials)),
        (
            "topics",
            patterns_cell(&mirror.topics, &mirror.exclude_topics),
        ),
        (
            "groups",
            patterns_cell(&mirror.groups, &mirror.exclude_groups),
        ),
        ("copies ACLs", cell(&mirror.acls)),
        (
            "rate limit",
            cell(
                &mirror
                    .bytes_per_second
                    .map(|limit| format_bytes(limit) + "/s"),
            ),
        ),
        ("replication factor", cell(&mirror.replication_factor)),
        ("topic configs", cell(&Vec::from_iter(configs))),
        ("partitions", partitions),
        ("lag in offsets", cell(&progress.lag_offsets)),
        ("behind", seconds_cell(progress.lag_seconds)),
        ("lost offsets", lost_cell(progress)),
        ("last sync", cell(&mirror.synced_ms.map(format_time))),
    ];
    render_labelled(20, &lines) + &render_findings(&mirror.findings)
}

fn patterns_cell(chosen: &[String], excluded: &[String]) -> String {
    if excluded.is_empty() {
        return cell(&chosen);
    }
    format!("{} except {}", cell(&chosen), cell(&excluded))
}

pub fn render_topics(topics: &[MirrorTopic]) -> String {
    let columns: &[Column<MirrorTopic>] = &[
        ("TOPIC", |row| cell(&row.name)),
        ("STATE", |row| cell(&row.state)),
        ("PARTITIONS", |row| cell(&row.progress.partition_count)),
        ("FAILED", |row| cell(&row.progress.failed_count)),
        ("LAG", |row| cell(&row.progress.lag_offsets)),
        ("BEHIND", |row| seconds_cell(row.progress.lag_seconds)),
        ("LOST", |row| lost_cell(&row.progress)),
    ];
    render_table(columns, topics) + &render_failure_reasons(topics)
}

pub fn render_partitions(topics: &[MirrorTopic]) -> String {
    let columns: &[Column<(&str, &MirrorPartition)>] = &[
        ("TOPIC", |(topic, _)| cell(topic)),
        ("PARTITION", |(_, row)| cell(&row.partition)),
        ("STATE", |(_, row)| cell(&row.state)),
        ("END", |(_, row)| cell(&row.end_offset)),
        ("SOURCE-END", |(_, row)| cell(&row.source_end_offset)),
        ("LAG", |(_, row)| cell(&row.lag_offsets)),
        ("BEHIND", |(_, row)| seconds_cell(row.lag_seconds)),
        ("CONTACT", |(_, row)| seconds_cell(row.contact_seconds)),
        ("TRANSACTIONS", |(_, row)| cell(&row.open_transaction_count)),
    ];
    render_table(columns, &Vec::from_iter(each_partition(topics))) + &render_failure_reasons(topics)
}

fn each_partition(topics: &[MirrorTopic]) -> impl Iterator<Item = (&str, &MirrorPartition)> {
    topics.iter().flat_map(|topic| {
        topic
            .partitions
            .iter()
            .map(|one| (topic.name.as_str(), one))
    })
}

/// Why partitions have failed, and then why fetches fail. Thousands of partitions may share a reason.
pub fn render_failure_reasons(topics: &[MirrorTopic]) -> String {
    let mut by_reason = BTreeMap::<_, Vec<_>>::new();
    for (topic, one) in each_partition(topics) {
        if let Some(reason) = &one.reason {
            let label = if one.state == "failed" {
                "failed"
            } else {
                "last error"
            };
            by_reason
                .entry((label, reason))
                .or_default()
                .push(format!("{topic}-{}", one.partition));
        }
    }
    let mut text = String::new();
    for ((label, reason), names) in by_reason.iter().take(REASONS_MAX) {
        let first = &names[..names.len().min(PARTITIONS_PER_REASON_MAX)];
        text += &render_paragraph(label, reason, first, names.len());
    }
    if by_reason.len() > REASONS_MAX {
        text += "\nthere are more reasons; `chronik mirror topics --output json` has all\n";
    }
    text
}

pub fn render_check(check: &MirrorCheck) -> String {
    let counts = [
        count_with_noun(check.broker_count, "broker"),
        count_with_noun(check.topic_count, "topic"),
        count_with_noun(check.partition_count, "partition"),
        count_with_noun(check.group_count, "group"),
        count_with_noun(check.acl_count, "ACL"),
    ];
    format!(
        "cluster {}: {}\n{}",
        cell(&check.source_cluster_id),
        counts.join(", "),
        render_findings(&check.findings)
    )
}

pub fn render_switch(switch: &MirrorSwitch) -> String {
    let outcome = match switch.outcome.as_str() {
        "done" => "writable here now",
        "ready" => "ready to switch",
        other => other,
    };
    // The plan of a reversal names only topics.
    let view = if each_partition(&switch.topics).next().is_some() {
        render_partitions
    } else {
        render_topics
    };
    format!(
        "{}{}\n{}: {}\n",
        view(&switch.topics),
        render_findings(&switch.findings),
        cell(&outcome),
        count_with_noun(switch.topics.len(), "topic")
    )
}

pub fn render_findings(all: &[MirrorFinding]) -> String {
    all.iter()
        .map(|one| render_paragraph(&one.severity, &one.message, &one.subjects, one.count))
        .collect()
}

/// `subjects` are the first of `count`.
fn render_paragraph(label: &str, message: &str, subjects: &[String], count: usize) -> String {
    let head = format!("\n{}: {}\n", cell(&label), cell(&message));
    if subjects.is_empty() {
        return head;
    }
    let names = Vec::from_iter(subjects.iter().map(cell)).join(", ");
    match count.saturating_sub(subjects.len()) {
        0 => format!("{head}  {names}\n"),
        more => format!("{head}  {names} and {more} more\n"),
    }
}

/// While a leader does not respond, 0 is not known to be true.
fn lost_cell(progress: &MirrorProgress) -> String {
    let is_known = progress.unknown_count == 0 || progress.lost_offsets > 0;
    cell(&is_known.then_some(progress.lost_offsets))
}

fn seconds_cell(value: Option<f64>) -> String {
    match value.and_then(|value| Duration::try_from_secs_f64(value).ok()) {
        Some(short) if short.as_secs() < 10 => format!("{:.1}s", short.as_secs_f64()),
        long => cell(&long.map(format_duration)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_share_a_reason_and_it_stays_text() {
        let failed = |partition| MirrorPartition {
            partition,
            state: "failed".to_owned(),
            reason: Some("gone\n\u{1b}[2J".to_owned()),
            ..MirrorPartition::default()
        };
        let topic = MirrorTopic {
            name: "a".to_owned(),
            source_topic_id: Default::default(),
            state: "copying".to_owned(),
            progress: Default::default(),
            partitions: (0..1000).map(failed).collect(),
        };
        assert_eq!(
            render_failure_reasons(&[topic]),
            "\nfailed: gone\\n\\u{1b}[2J\n  a-0, a-1, a-2, a-3, a-4 and 995 more\n"
        );
    }

    #[test]
    fn an_unknown_time_is_not_zero() {
        let shown = [None, Some(-1.0), Some(0.04), Some(600.0)].map(seconds_cell);
        assert_eq!(shown, ["-", "-", "0.0s", "10m"]);
    }
}
