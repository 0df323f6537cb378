//! Tests that the commands work with the JSON of controllers, also of later releases.

use chronik_rest_types::SetAsideFiles;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::rest::RestResponse;
use crate::{broker, recovery, tier};

pub fn read<T: DeserializeOwned>(document: Value) -> T {
    RestResponse::from_document(document).unwrap().body
}

/// The first row of a table, with one blank between its cells.
fn first_row(table: &str) -> String {
    Vec::from_iter(table.lines().nth(1).unwrap().split_whitespace()).join(" ")
}

#[test]
fn groups_start_over_only_if_the_restore_says_so() {
    let shown = |response: &Value| tier::changes::render_restored(&read(response.clone()), false);
    let mut response = json!({
        "cluster_id": "c", "backup_ms": 5000, "offsets_ms": 5000, "group_count": 2, "topics": [], "left_out": [],
        "warnings": [],
    });
    assert!(shown(&response).ends_with("offsets: 2\n"));
    response["offsets_ms"] = Value::Null;
    assert!(shown(&response).ends_with("2, which start over\n"));
    response["offsets_ms"] = 1000.into();
    assert!(shown(&response).ends_with("2, as of 1970-01-01T00:00:01Z\n"));
}

#[test]
fn fields_and_enum_values_of_later_releases_are_accepted() {
    let later = json!({
        "broker_id": 1, "rpc_address": "b:1", "rack": null, "fenced": false, "drain": "disks", "broker_epoch": 7,
        "incarnation_id": "i", "leader_count": 2, "replica_count": 3, "load": {"cpu": 0.5},
        "problems": [{"kind": "too-hot", "count": 1, "detail": "hot", "since_ms": 1}],
    });
    let shown = broker::render_details(&read(later));
    assert_eq!(first_row(&shown), "1 active disks 2 3 7 - b:1 -");
    assert!(shown.ends_with("problem        hot\n"), "{shown}");
}

#[test]
fn the_json_of_a_plan_keeps_unknown_fields() {
    let file = |name: &str| json!({"name": name, "size_bytes": 1, "age_ms": 2});
    let plan =
        RestResponse::from_document(json!({"files": [file("a"), file("b")], "more": 1})).unwrap();
    let chosen = recovery::filter_rows::<SetAsideFiles>(plan, |file| file.name == "b").unwrap();
    assert_eq!(chosen.document, json!({"files": [file("b")], "more": 1}));
    assert_eq!(chosen.files.len(), 1);
}
