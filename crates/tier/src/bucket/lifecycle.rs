//! Lifecycle rules that delete or archive objects, as far as a server shows them.
//!
//! Invariant: a write of records fails if the server announces their end, so no disk gives up its copy for them. All
//! other writes succeed, so retention, restores and the controllers' backups go on.

use std::sync::atomic::Ordering;

use super::{Bucket, PutCondition, Result};
use crate::layout::{INDEX_SUFFIX, SEGMENT_SUFFIX, new_probe_folder};
use crate::{BucketConfig, TierError};

pub const DELETING_RULE: TierError = TierError::Unfit(
    "deletes objects by a lifecycle rule: remove that rule, or set bucket.allow-expiring-objects",
);
pub const ARCHIVING_RULE: TierError = TierError::Unfit(
    "archives objects by a lifecycle rule: remove that rule, or set bucket.allow-expiring-objects",
);

const PROBE_SUFFIX: &str = "/lifecycle";
/// The data files of Iceberg tables have records too.
const DATA_FILE_SUFFIX: &str = ".parquet";

/// Whether the write of this object fails if a rule would delete it.
pub fn must_not_expire(config: &BucketConfig, key: &str) -> bool {
    let suffixes = [SEGMENT_SUFFIX, INDEX_SUFFIX, DATA_FILE_SUFFIX, PROBE_SUFFIX];
    !config.allow_expiring_objects && suffixes.iter().any(|suffix| key.ends_with(suffix))
}

/// The error for an object that exists, but cannot be read before an operator has restored it.
pub fn archived_object_error(key: &str) -> TierError {
    TierError::Refused(format!(
        "object {key} is archived: restore it to a class that can be read, and remove the rule that archives objects"
    ))
}

impl Bucket {
    /// Comes before a write. A server announces an expiry only once it has the object, so without the probe every
    /// retry would upload a whole segment in vain.
    pub(super) async fn check_lifecycle(&self, key: &str) -> Result<()> {
        match must_not_expire(&self.0.config, key) {
            true => self.probe_lifecycle(key).await,
            false => Ok(()),
        }
    }

    /// Looks for rules for the keys that begin with `prefix`, unless it has found none since the last refusal.
    pub(super) async fn probe_lifecycle(&self, prefix: &str) -> Result<()> {
        if !self.0.backend.announces_expiry()
            || self.0.config.allow_expiring_objects
            || self.0.has_passed_lifecycle_probe.load(Ordering::Relaxed)
        {
            return Ok(());
        }
        let key = format!("{}{PROBE_SUFFIX}", new_probe_folder());
        let written = self
            .put_with_chosen_checksum(&key, "probe".into(), PutCondition::None)
            .await;
        // A probe object that stays does no harm. The metrics count the failure.
        let _ = self.delete(vec![key]).await;
        written?;
        let prefix = prefix.to_owned();
        self.request_with_retries("get", 0, move |server, _| {
            server.check_archiving_rules(prefix.clone())
        })
        .await?;
        self.0
            .has_passed_lifecycle_probe
            .store(true, Ordering::Relaxed);
        Ok(())
    }
}
