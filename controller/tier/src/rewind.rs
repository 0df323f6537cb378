//! Chooses the groups' offsets for a restore. Offsets are backed up each minute, but records up to an hour later, so
//! the newest offsets may count input as done whose output is lost.
//!
//! Invariant: a backup's ends are read after its offsets. If the bucket reaches all those ends, it has all output that
//! was written before the offsets were committed.

use std::collections::{BTreeMap, HashMap};

use chronik_tier::manifest::decode;
use chronik_tier::{Bucket, TierError};
use chronik_types::cluster_level::{ClusterLevel, LevelGated};
use serde::{Deserialize, Serialize};

use crate::backup::{self, ClusterBackup, are_backup_records_uploaded};
use crate::end_offsets::TopicEndOffsets;
use crate::groups::SavedGroupOffsets;

const RESTORES_PREFIX: &str = "restores/";

/// The time of the backup that a restore has chosen.
#[derive(Serialize, Deserialize)]
pub struct ChosenBackupTime(i64);

impl LevelGated for ChosenBackupTime {
    fn needed_level(&self) -> ClusterLevel {
        ClusterLevel::FLOOR
    }
}

/// The cluster's newest complete backup that was made until `limit_ms`.
pub async fn last_complete_backup(
    bucket: &Bucket,
    folder: &str,
    reached: &TopicEndOffsets,
    limit_ms: i64,
) -> Result<Option<ClusterBackup>, TierError> {
    for key in backup::list_keys(bucket, folder).await?.iter().rev() {
        match backup::read(bucket, key).await {
            Ok(backup)
                if backup.created_ms <= limit_ms
                    && are_backup_records_uploaded(&backup, reached) =>
            {
                return Ok(Some(backup));
            }
            Err(error) if error.is_bucket_wide() => return Err(error),
            _ => {}
        }
    }
    Ok(None)
}

/// The newest groups, with no offset above the earlier one. Where there was none, the offset is 0: without any, a
/// consumer might start at the end.
pub fn rewind_offsets(
    newest: &BTreeMap<String, SavedGroupOffsets>,
    earlier: &BTreeMap<String, SavedGroupOffsets>,
) -> BTreeMap<String, SavedGroupOffsets> {
    let mut groups = newest.clone();
    for (id, group) in &mut groups {
        let before = earlier.get(id).into_iter().flat_map(|group| &group.offsets);
        let before: HashMap<_, _> = before.map(|one| (one.location(), one)).collect();
        for one in &mut group.offsets {
            match before.get(&one.location()) {
                Some(before) if before.offset < one.offset => one.clone_from(before),
                Some(_) => {}
                None => (one.offset, one.metadata) = (0, String::new()),
            }
        }
    }
    groups
}

/// The time that an earlier restore between these clusters chose. A repeated one must not choose a later time, though
/// new uploads have made more backups look complete.
pub async fn read_chosen_time_ms(
    bucket: &Bucket,
    from: &str,
    to: &str,
) -> Result<Option<i64>, TierError> {
    let key = format!("{RESTORES_PREFIX}{to}/{from}");
    match bucket.get(&key).await {
        Err(TierError::Missing(_)) => Ok(None),
        found => decode(&key, &found?.bytes).map(|ChosenBackupTime(time_ms)| Some(time_ms)),
    }
}

pub async fn save_chosen_time(
    bucket: &Bucket,
    from: &str,
    to: &str,
    time_ms: i64,
) -> Result<(), TierError> {
    bucket
        .put(
            &format!("{RESTORES_PREFIX}{to}/{from}"),
            bucket.encode(&ChosenBackupTime(time_ms))?,
        )
        .await
}

#[cfg(test)]
mod tests {
    use chronik_controller_fixtures::topic_id;

    use super::*;
    use crate::end_offsets::UNKNOWN_END;
    use crate::groups::SavedOffset;

    #[test]
    fn offsets_only_go_back() {
        let groups = |offsets: &[i64]| {
            let saved = (0..).zip(offsets).map(|(partition, offset)| SavedOffset {
                topic_id: topic_id(1),
                partition,
                offset: *offset,
                metadata: String::new(),
            });
            BTreeMap::from([(
                "job".to_owned(),
                SavedGroupOffsets {
                    is_share_group: false,
                    offsets: saved.collect(),
                },
            )])
        };
        assert_eq!(
            rewind_offsets(&groups(&[40, 3, 9]), &groups(&[10, 20])),
            groups(&[10, 3, 0])
        );
        assert_eq!(
            rewind_offsets(&groups(&[40]), &BTreeMap::new()),
            groups(&[0])
        );
    }

    #[test]
    fn a_backup_is_complete_when_each_remaining_partition_is_uploaded() {
        let reached = TopicEndOffsets::from([(topic_id(1), vec![5, 7, 0])]);
        for (ends, expected) in [([5, 7], true), ([0, 8], false), ([UNKNOWN_END, 0], false)] {
            // The second topic was deleted later.
            let ends = Some(TopicEndOffsets::from([
                (topic_id(1), ends.to_vec()),
                (topic_id(2), vec![9]),
            ]));
            assert_eq!(
                are_backup_records_uploaded(
                    &ClusterBackup {
                        ends,
                        ..ClusterBackup::default()
                    },
                    &reached
                ),
                expected
            );
        }
    }
}
