//! Deletes the local records that are past the local retention, on every replica.
//!
//! Invariant: each deletion follows its own check of the manifest and the objects, and no proof is kept for a later
//! one. A replica that has nothing to delete sends no request.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use chronik_broker_replication::replica::{BucketProof, Replica};
use chronik_tier::TierError;
use chronik_tier::presence;
use chronik_types::clock::now_ms;
use chronik_types::id::RaftGroupId;
use chronik_types::offset::Offset;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tracing::{debug, warn};

use super::{Pause, Tier, for_each_replica, rules};
use crate::manifests::{bucket_place, listing};

/// The replicas whose last check has failed.
#[derive(Default)]
pub struct FailedChecks(Mutex<HashMap<RaftGroupId, FailedCheck>>);

struct FailedCheck {
    cause: TierError,
    /// The offsets of the object that could not be read. `None` if the fault is in the manifest.
    offsets: Option<Range<i64>>,
    /// The check before has failed too. A single one may have raced with retention.
    is_repeated: bool,
    pause: Pause,
}

/// Never returns.
pub async fn run(tier: &Tier) {
    loop {
        let mut due = tier.replicas.all();
        due.retain(|(_, replica)| {
            tier.reads.manifests.uses_bucket(replica) && {
                // Mounted offsets need no proof.
                trim(replica, None);
                !expired(replica).is_empty()
            }
        });
        tier.failed_checks.retain_due(&mut due);
        for_each_replica(due, |replica| async move {
            check_and_trim(tier, &replica).await
        })
        .await;
        sleep(tier.check_interval()).await;
    }
}

/// The local records that may go if the bucket has them.
fn expired(replica: &Replica) -> Range<Offset> {
    replica.droppable(rules::local_start(replica, now_ms()))
}

async fn check_and_trim(tier: &Tier, replica: &Replica) {
    let began = Instant::now();
    let found = tier.reads.manifests.read_existing(replica).await;
    let wanted = expired(replica);
    if wanted.is_empty() {
        return;
    }
    let manifest = match found.and_then(|found| listing(replica, found, wanted.start)) {
        Ok(manifest) => manifest,
        Err(cause) => return tier.failed_checks.note(replica, cause, None),
    };
    let place = bucket_place(replica.log_config().place);
    let listed = wanted.start.0..wanted.end.0.min(manifest.end_offset);
    let stop_at = began + BucketProof::AGE_MAX / 2;
    let present = presence::check(&tier.bucket, place, &manifest, listed, stop_at).await;
    let proof = BucketProof {
        offsets: wanted.start..Offset(present.end_offset),
        began,
    };
    trim(replica, Some(&proof));
    let checks = &tier.failed_checks;
    match present.failure {
        Some(failure) => checks.note(replica, failure.cause, Some(failure.offsets)),
        None if proof.is_expired() => {
            let why = format!("the check took over {} s", BucketProof::AGE_MAX.as_secs());
            checks.note(replica, TierError::unavailable(why), None);
        }
        None => checks.forget(replica),
    }
}

/// Applies the retention as it is now, since the tier may have been turned off during the check.
fn trim(replica: &Replica, proof: Option<&BucketProof>) {
    let target = proof.map_or(Offset::ZERO, |_| expired(replica).end);
    if let Err(error) = replica.trim_local(target, proof) {
        debug!(partition = %replica.log().name(), %error, "local retention postponed");
    }
}

impl FailedCheck {
    /// Whether the disk has all records of the object, if one is the cause.
    fn is_on_disk(&self, replica: &Replica) -> bool {
        self.offsets.as_ref().is_none_or(|offsets| {
            Offset(offsets.start).max(replica.log_start_offset()) >= replica.local_start_offset()
        })
    }
}

impl FailedChecks {
    /// What an operator has to know.
    pub fn failure(&self, replica: &Replica) -> Option<String> {
        let all = self.0.lock();
        let failed = all
            .get(&replica.group_id())
            .filter(|failed| failed.is_repeated)?;
        let (broker, local_start) = (replica.replica_id().broker_id, replica.local_start_offset());
        let remedy = match (
            failed.is_on_disk(replica),
            replica.leadership().borrow().is_leader,
        ) {
            _ if failed.cause.is_of_bucket() => String::new(),
            (true, true) => String::new(),
            (true, false) => "; if that lasts, make this broker the leader".to_owned(),
            (false, _) => {
                format!("; put it back, or delete the records below offset {local_start}")
            }
        };
        let cause = &failed.cause;
        Some(format!(
            "broker {broker} keeps records past their local retention: {cause}{remedy}"
        ))
    }

    /// Whether a leader's pass could help: it repairs the manifest, and objects whose records are all on its disk.
    pub fn needs_pass(&self, replica: &Replica) -> bool {
        let all = self.0.lock();
        all.get(&replica.group_id()).is_some_and(|failed| {
            failed.is_repeated && !failed.cause.is_of_bucket() && failed.is_on_disk(replica)
        })
    }

    /// The offsets of the object that the last check could not read.
    pub fn unreadable_offsets(&self, replica: &Replica) -> Option<Range<i64>> {
        self.0.lock().get(&replica.group_id())?.offsets.clone()
    }

    /// The next check follows without a pause.
    pub fn forget(&self, replica: &Replica) {
        self.0.lock().remove(&replica.group_id());
    }

    /// Forgets the replicas that have nothing to delete, and takes those that pause out of the list.
    fn retain_due(&self, due: &mut Vec<(RaftGroupId, Arc<Replica>)>) {
        let mut all = self.0.lock();
        let mut before = std::mem::take(&mut *all);
        due.retain(|(group, _)| {
            all.extend(before.remove_entry(group));
            all.get(group).is_none_or(|failed| failed.pause.is_over())
        });
    }

    fn note(&self, replica: &Replica, cause: TierError, offsets: Option<Range<i64>>) {
        let mut all = self.0.lock();
        let before = all.remove(&replica.group_id());
        // An outage would cause a warning for every partition.
        if before.as_ref().is_some_and(|before| !before.is_repeated) && !cause.is_of_bucket() {
            let partition = replica.log().name();
            warn!(%partition, error = %cause, "records stay on the disk, because the bucket may lack them");
        }
        let mut failed = FailedCheck {
            cause,
            offsets,
            is_repeated: before.is_some(),
            pause: before.map_or_else(Pause::none, |before| before.pause),
        };
        failed.pause.extend();
        all.insert(replica.group_id(), failed);
    }
}
