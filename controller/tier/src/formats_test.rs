//! What controllers replicate and write to the bucket at each cluster level is what `tests/formats/` has. Commands and
//! backups share types, so one test covers both.

use chronik_controller_metadata::command::Command;
use chronik_controller_metadata::state::{BrokerRow, StateDump};
use chronik_fuzz::formats::assert_json_pinned;
use chronik_types::cluster_image::Broker;
use chronik_types::cluster_level::{ClusterLevel, LevelGated};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::backup::ClusterBackup;
use crate::heartbeat::BucketHeartbeat;
use crate::rewind::ChosenBackupTime;

fn recode<T: Serialize + DeserializeOwned>(
    json: &str,
    level_of: fn(&T) -> ClusterLevel,
) -> Result<(String, u32), String> {
    let value: T = serde_json::from_str(json).map_err(|error| error.to_string())?;
    Ok((serde_json::to_string(&value).unwrap(), level_of(&value).0))
}

fn level_of_snapshot(dump: &StateDump) -> ClusterLevel {
    ClusterLevel::from_resources(&dump.resources)
        .unwrap()
        .map_or(ClusterLevel::FLOOR, |level| level.max(ClusterLevel::FLOOR))
}

#[test]
fn every_field_and_variant_has_its_level() {
    // Serde does not list the fields of a struct with `flatten`. This lists its own, and "broker" has the rest.
    let _ = |BrokerRow {
                 broker: _,
                 storage_id: _,
             }| ();
    assert_json_pinned(
        ClusterLevel::TOP.0,
        &[
            ("command", |json| recode(json, Command::needed_level)),
            ("snapshot", |json| recode(json, level_of_snapshot)),
            ("broker", |json| {
                recode(json, |_: &Broker| ClusterLevel::FLOOR)
            }),
            ("bucket backup", |json| {
                recode(json, ClusterBackup::needed_level)
            }),
            ("bucket heartbeat", |json| {
                recode(json, BucketHeartbeat::needed_level)
            }),
            ("bucket choice", |json| {
                recode(json, ChosenBackupTime::needed_level)
            }),
        ],
    );
}
