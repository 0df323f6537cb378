//! `chronik iceberg list`: the tables, as the groups that `chronik-iceberg` commits their offsets to.
//!
//! Invariant: it calls only the controllers, so it also shows a table whose service is down.

use chronik_rest_types::{GroupSummary, Groups};
use serde::Serialize;
use serde_json::json;

use crate::access::AccessFlags;
use crate::paths::GROUPS;
use crate::request::{print_response, rest_client};
use crate::rest::{RestResponse, to_json, with_query};
use crate::table::{Column, cell, lag_and_skipped_cell, render_table};

/// A table's group has this prefix, followed by the table's namespace and name.
const GROUP_PREFIX: &str = "chronik-iceberg.";

const COLUMNS: &[Column<IcebergTableRow>] = &[
    ("TABLE", |row| cell(&row.table)),
    ("TOPIC", |row| cell(&row.topics)),
    ("LAG", |row| {
        lag_and_skipped_cell(row.lag, row.lag_incomplete, row.skipped_offsets)
    }),
];

#[derive(Serialize)]
struct IcebergTableList {
    sampled_at_ms: i64,
    complete: bool,
    tables: Vec<IcebergTableRow>,
}

#[derive(Serialize)]
struct IcebergTableRow {
    table: String,
    group_id: String,
    /// More than one only if an earlier table of this name had another topic.
    topics: Vec<String>,
    lag: Option<u64>,
    lag_incomplete: bool,
    skipped_offsets: Option<u64>,
}

pub async fn run(access: &AccessFlags) -> anyhow::Result<()> {
    let path = with_query(GROUPS, &json!({"search": GROUP_PREFIX}));
    let groups = rest_client(access)?.get_fresh::<Groups>(&path).await?.body;
    let body = IcebergTableList {
        sampled_at_ms: groups.sampled_at_ms,
        complete: groups.complete,
        tables: groups
            .groups
            .into_iter()
            .filter_map(table_from_group)
            .collect(),
    };
    let document = to_json(&body);
    print_response(access, &RestResponse { body, document }, render)
}

/// The route's search also finds the prefix in the middle of an id, and in capitals.
fn table_from_group(group: GroupSummary) -> Option<IcebergTableRow> {
    Some(IcebergTableRow {
        table: group.group_id.strip_prefix(GROUP_PREFIX)?.to_owned(),
        group_id: group.group_id,
        topics: group.topics,
        lag: group.lag,
        lag_incomplete: group.lag_incomplete,
        skipped_offsets: group.skipped_offsets,
    })
}

fn render(list: &IcebergTableList) -> String {
    let mut text = render_table(COLUMNS, &list.tables);
    if !list.complete {
        text += "\nincomplete: a coordinator did not respond, so tables may be missing\n";
    } else if list.tables.is_empty() {
        text +=
            "\nno tables: one appears after the first pass of `chronik iceberg --config FILE`\n";
    }
    if list.tables.iter().any(|one| one.lag_incomplete) {
        text += "\n?: the lag is incomplete; see `chronik group describe chronik-iceberg.TABLE`\n";
    }
    text
}
