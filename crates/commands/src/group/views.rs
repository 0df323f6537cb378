//! `chronik group list` and `describe`.

use chronik_rest_types::{
    GroupDetails, GroupMember, GroupPartition, GroupSummary, Groups, TopicPartitions,
};
use clap::Args;
use serde::Serialize;

use crate::output::count_with_noun;
use crate::table::{Column, cell, lag_and_skipped_cell, lag_cell, render_labelled, render_table};

const SUMMARY_COLUMNS: &[Column<GroupSummary>] = &[
    ("GROUP", |row| group_id_cell(&row.group_id)),
    ("TYPE", |row| cell(&row.group_type)),
    ("STATE", |row| cell(&row.state)),
    ("MEMBERS", |row| cell(&row.member_count)),
    ("LAG", |row| {
        lag_and_skipped_cell(row.lag, row.lag_incomplete, row.skipped_offsets)
    }),
    ("TOPICS", |row| cell(&row.topics)),
];
const PARTITION_SKIPPED: Column<GroupPartition> = ("SKIPPED", |row| cell(&row.skipped_offsets));
const PARTITION_COLUMNS: &[Column<GroupPartition>] = &[
    ("TOPIC", |row| cell(&row.topic)),
    ("PARTITION", |row| cell(&row.partition)),
    ("START", |row| cell(&row.start_offset)),
    ("OFFSET", |row| cell(&row.offset)),
    ("END", |row| cell(&row.end_offset)),
    ("LAG", |row| lag_cell(row.lag, row.beyond_end)),
    ("MEMBER", |row| cell(&row.member_ids)),
];
const MEMBER_COLUMNS: &[Column<GroupMember>] = &[
    ("MEMBER", |row| cell(&row.member_id)),
    ("INSTANCE", |row| cell(&row.instance_id)),
    ("CLIENT", |row| cell(&row.client_id)),
    ("HOST", |row| cell(&row.host)),
    ("ASSIGNMENT", assignment_cell),
];

/// The partitions that a remark is about, whether they make the lag incomplete, and its text.
type PartitionRemark = (fn(&GroupPartition) -> bool, bool, &'static str);

const REMARKS: [PartitionRemark; 6] = [
    (
        |one| one.open_transaction_offset.is_some(),
        false,
        "a transaction is open, and read_committed cannot pass it: see `chronik transaction list --topic TOPIC`",
    ),
    (
        |one| one.offset.is_some() && one.offset < one.start_offset,
        false,
        "records were deleted before the group read them",
    ),
    (
        |one| one.offset.is_none() && one.lag.is_some(),
        false,
        "the group has not committed yet, so the whole log counts as lag",
    ),
    (
        |one| {
            one.offset.is_none()
                && one.lag.is_none()
                && one.start_offset.and(one.end_offset).is_some()
        },
        true,
        "no member has fetched yet, so the lag is unknown",
    ),
    (
        |one| one.beyond_end,
        true,
        "the offset is beyond the end: see `chronik group reset`",
    ),
    (
        |one| one.start_offset.is_none() || one.end_offset.is_none(),
        true,
        "the leader does not answer",
    ),
];

/// The fields have the names of the route's parameters.
#[derive(Args, Serialize)]
pub struct GroupFilterFlags {
    /// Only groups with offsets or consumers in this topic, and their lag in it.
    #[arg(long)]
    topic: Option<String>,
    /// Only groups whose id contains this text.
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    /// Only groups of this type.
    #[arg(long = "type", value_name = "TYPE", value_parser = ["classic", "consumer", "share"])]
    group_type: Option<String>,
    /// Only groups in this state, such as stable or empty.
    #[arg(long)]
    state: Option<String>,
    /// The order of the list. The highest number comes first.
    #[arg(long, value_name = "BY", value_parser = ["name", "members", "lag"])]
    sort: Option<String>,
}

pub fn render_list(response: &Groups) -> String {
    let warning = if response.complete {
        ""
    } else {
        "\nincomplete: a coordinator did not answer\n"
    };
    let legend = if response.groups.iter().any(|one| one.lag_incomplete) {
        "\n?: the lag is incomplete; see `chronik group describe`\n"
    } else {
        ""
    };
    render_table(SUMMARY_COLUMNS, &response.groups) + warning + legend
}

/// Such as `orders:0,1 payments:0`.
pub fn partitions_cell(topics: Option<&[TopicPartitions]>) -> String {
    let each = topics
        .into_iter()
        .flatten()
        .map(|one| format!("{}:{}", one.topic, cell(&one.partitions)));
    cell(&Vec::from_iter(each).join(" "))
}

pub fn render_details(group: &GroupDetails) -> String {
    let mut summary = vec![
        ("group", group_id_cell(&group.group_id)),
        ("type", cell(&group.group_type)),
        ("state", cell(&group.state)),
        ("protocol", cell(&group.protocol_type)),
        ("assignor", cell(&group.assignor)),
        ("coordinator", format!("broker {}", group.coordinator)),
        ("members", cell(&group.members.len())),
        ("lag", lag_cell(group.lag, group.lag_incomplete)),
    ];
    let skipped = group.skipped_offsets.filter(|count| *count > 0);
    summary.extend(skipped.map(|count| ("skipped", count.to_string())));
    let mut parts = vec![render_labelled(13, &summary)];
    if !group.partitions.is_empty() {
        let rows = &group.partitions;
        let has_skipped = rows.iter().any(|one| one.skipped_offsets > Some(0));
        let mut columns = PARTITION_COLUMNS.to_vec();
        if has_skipped {
            // The last column is a list, which may be long.
            columns.insert(columns.len() - 1, PARTITION_SKIPPED);
        }
        parts.push(render_table(&columns, rows));
    }
    if !group.members.is_empty() {
        parts.push(render_table(MEMBER_COLUMNS, &group.members));
    }
    let mut has_cause = false;
    for (applies, makes_incomplete, remark) in REMARKS {
        let count = group.partitions.iter().filter(|one| applies(one)).count();
        if count > 0 {
            has_cause |= makes_incomplete;
            parts.push(format!(
                "in {}, {remark}\n",
                count_with_noun(count, "partition")
            ));
        }
    }
    if group.lag_incomplete && !has_cause {
        parts.push("the lag leaves out topics that your ACLs do not let you describe\n".to_owned());
    }
    parts.join("\n")
}

fn assignment_cell(member: &GroupMember) -> String {
    let present = partitions_cell(member.assignment.as_deref());
    match &member.target_assignment {
        Some(target) if member.assignment.as_ref() != Some(target) => {
            format!("{present} -> {}", partitions_cell(Some(target)))
        }
        _ => present,
    }
}

/// `cell` would show the empty id as `-`, which is an id too.
fn group_id_cell(id: &str) -> String {
    cell(&if id.is_empty() { "''" } else { id })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::releases_test::read;

    #[test]
    fn an_incomplete_lag_is_shown_with_its_cause() {
        let shown = render_details(&read(json!({
            "group_id": "g", "group_type": "classic", "state": "Empty", "coordinator": 1, "members": [],
            "lag": 0, "lag_incomplete": true,
            "partitions": [{
                "topic": "t", "partition": 0, "offset": 900, "start_offset": 0, "end_offset": 10, "lag": 0,
                "beyond_end": true, "member_ids": [],
            }],
        })));
        assert!(shown.contains("lag          0?\n"), "{shown}");
        assert!(
            shown.contains("in 1 partition, the offset is beyond the end"),
            "{shown}"
        );
        assert!(!shown.contains("ACLs"), "{shown}");
    }

    #[test]
    fn a_list_does_not_show_an_overtaken_group_as_caught_up() {
        let shown = render_list(&read(json!({
            "sampled_at_ms": 0, "complete": true, "total_count": 1,
            "groups": [{
                "group_id": "g", "group_type": "classic", "state": "Empty", "topics": ["t"], "lag": 0,
                "skipped_offsets": 990,
            }],
        })));
        assert!(shown.contains("0 (990 skipped)"), "{shown}");
    }

    #[test]
    fn skipped_offsets_and_an_open_transaction_are_shown() {
        let shown = render_details(&read(json!({
            "group_id": "g", "group_type": "classic", "state": "Empty", "coordinator": 1, "members": [],
            "lag": 5, "skipped_offsets": 990,
            "partitions": [{
                "topic": "t", "partition": 0, "offset": 10, "start_offset": 1000, "end_offset": 1005, "lag": 5,
                "skipped_offsets": 990, "open_transaction_offset": 1000, "member_ids": [],
            }],
        })));
        for part in [
            "lag          5\nskipped      990\n",
            "LAG  SKIPPED  MEMBER\n",
            "1005  5    990      -\n",
            "in 1 partition, a transaction is open",
        ] {
            assert!(shown.contains(part), "{shown}");
        }
    }
}
