//! Deletes the local records that are past the local retention, on every replica.
//!
//! Invariant: each deletion follows its own check of the manifest and the objects, and no proof is kept for a later
//! one. A replica that has nothing to delete sends no request.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use chronik_broker_replication::replica::{BucketCheckFailure, BucketProof, Replica};
use chronik_types::clock::now_ms;
use chronik_types::id::RaftGroupId;
use chronik_types::offset::Offset;
use parking_lot::Mutex;
use tokio::time::sleep;
use tracing::{debug, warn};

use super::{RetryBackoff, TierWorker, for_each_replica, rules};
use crate::manifests::uploaded_range;

/// The replicas whose last check has failed.
#[derive(Default)]
pub struct FailedRetentionChecks(Mutex<HashMap<RaftGroupId, FailedCheck>>);

struct FailedCheck {
    failure: BucketCheckFailure,
    /// The check before has failed too. A single one may have raced with retention.
    is_repeated: bool,
    retry: RetryBackoff,
}

/// Never returns.
pub async fn run(tier: &TierWorker) {
    loop {
        let mut due = tier.replicas.all();
        due.retain(|(_, replica)| {
            tier.reads.manifests.uses_bucket(replica) && {
                // Mounted offsets need no proof.
                trim_local_log(replica, None);
                !expired_offsets(replica).is_empty()
            }
        });
        tier.failed_checks.retain_due_replicas(&mut due);
        for_each_replica(due, |replica| async move {
            verify_bucket_and_trim_log(tier, &replica).await
        })
        .await;
        sleep(tier.check_interval()).await;
    }
}

/// The local records that may go if the bucket has them.
fn expired_offsets(replica: &Replica) -> Range<Offset> {
    replica.droppable_range(rules::target_local_start(replica, now_ms()))
}

async fn verify_bucket_and_trim_log(tier: &TierWorker, replica: &Replica) {
    let range = uploaded_range(replica, expired_offsets(replica));
    if range.offsets.is_empty() {
        return;
    }
    let (proof, failure) = BucketProof::obtain(&*tier.reads, &range, Some(replica)).await;
    trim_local_log(replica, Some(&proof));
    match failure {
        Some(failure) => tier.failed_checks.record(replica, failure),
        None => tier.failed_checks.clear(replica),
    }
}

/// Applies the retention as it is now, since the tier may have been turned off during the check.
fn trim_local_log(replica: &Replica, proof: Option<&BucketProof>) {
    let target = proof.map_or(Offset::ZERO, |_| expired_offsets(replica).end);
    if let Err(error) = replica.trim_local(target, proof) {
        debug!(partition = %replica.log().name(), %error, "local retention postponed");
    }
}

impl FailedCheck {
    /// Whether the disk has all records of the object, if one is the cause.
    fn are_records_on_disk(&self, replica: &Replica) -> bool {
        self.failure.offsets.as_ref().is_none_or(|offsets| {
            Offset(offsets.start).max(replica.log_start_offset()) >= replica.local_start_offset()
        })
    }
}

impl FailedRetentionChecks {
    /// The failure as it is shown to an operator.
    pub fn failure_message(&self, replica: &Replica) -> Option<String> {
        let all = self.0.lock();
        let failed = all
            .get(&replica.group_id())
            .filter(|failed| failed.is_repeated)?;
        let (broker, local_start) = (replica.replica_id().broker_id, replica.local_start_offset());
        let remedy = match (
            failed.are_records_on_disk(replica),
            replica.watch_leadership().borrow().is_leader,
        ) {
            _ if failed.failure.is_bucket_wide => String::new(),
            (true, true) => String::new(),
            (true, false) => "; if that lasts, make this broker the leader".to_owned(),
            (false, _) => {
                format!("; put it back, or delete the records below offset {local_start}")
            }
        };
        let cause = &failed.failure.cause;
        Some(format!(
            "broker {broker} keeps records past their local retention: {cause}{remedy}"
        ))
    }

    /// Whether a leader's pass could help: it writes a lost manifest again, and objects whose records are on its disk.
    pub fn needs_reupload_pass(&self, replica: &Replica) -> bool {
        let all = self.0.lock();
        all.get(&replica.group_id()).is_some_and(|failed| {
            failed.is_repeated
                && !failed.failure.is_bucket_wide
                && failed.are_records_on_disk(replica)
        })
    }

    /// The offsets of the object that the last check could not read.
    pub fn unreadable_offsets(&self, replica: &Replica) -> Option<Range<i64>> {
        self.0
            .lock()
            .get(&replica.group_id())?
            .failure
            .offsets
            .clone()
    }

    /// The next check follows without a pause.
    pub fn clear(&self, replica: &Replica) {
        self.0.lock().remove(&replica.group_id());
    }

    /// Forgets the replicas that have nothing to delete, and takes those that pause out of the list.
    fn retain_due_replicas(&self, due: &mut Vec<(RaftGroupId, Arc<Replica>)>) {
        let mut all = self.0.lock();
        let mut before = std::mem::take(&mut *all);
        due.retain(|(group, _)| {
            all.extend(before.remove_entry(group));
            all.get(group).is_none_or(|failed| failed.retry.is_over())
        });
    }

    fn record(&self, replica: &Replica, failure: BucketCheckFailure) {
        let mut all = self.0.lock();
        let before = all.remove(&replica.group_id());
        // An outage would cause a warning for every partition.
        if before.as_ref().is_some_and(|before| !before.is_repeated) && !failure.is_bucket_wide {
            let partition = replica.log().name();
            warn!(%partition, error = %failure.cause, "records stay on the disk, because the bucket may lack them");
        }
        let mut failed = FailedCheck {
            failure,
            is_repeated: before.is_some(),
            retry: before.map_or_else(RetryBackoff::none, |before| before.retry),
        };
        failed.retry.record_failure();
        all.insert(replica.group_id(), failed);
    }
}
