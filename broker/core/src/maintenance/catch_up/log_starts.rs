//! Lets the followers on a full disk delete what retention has expired. The entry that says so may wait behind records
//! for which there is no space, so the followers query their leaders instead. They also get a log start that is only
//! proposed, because its commit may need them.
//!
//! Invariant: only a member of the same group is followed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chronik_broker_replication::replica::{LogStartOffsets, Replica};
use chronik_types::id::BrokerId;
use chronik_types::offset::Offset;
use tokio::time::sleep;
use tracing::debug;

use super::context::{CatchUpContext, CatchUpError};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Never returns.
pub async fn poll_log_starts_while_full(shared: &CatchUpContext) {
    loop {
        sleep(CHECK_INTERVAL).await;
        if !shared.storage.is_disk_full() {
            continue;
        }
        let requests = followers_by_leader(shared).into_iter();
        let requests = requests.map(async |(leader, followers)| {
            if let Err(error) = follow_leader_log_starts(shared, leader, followers).await {
                debug!(leader = leader.0, %error, "log starts not fetched, will retry");
            }
        });
        futures::future::join_all(requests).await;
    }
}

fn followers_by_leader(shared: &CatchUpContext) -> BTreeMap<BrokerId, Vec<Arc<Replica>>> {
    let mut by_leader: BTreeMap<BrokerId, Vec<_>> = BTreeMap::new();
    for (_, replica) in shared.replicas.all() {
        let (own, leader) = (
            replica.replica_id(),
            replica.watch_leadership().borrow().leader,
        );
        let has_records = replica.log().log_start_offset() < replica.high_watermark();
        if let Some(leader) = leader.filter(|leader| *leader != own && has_records) {
            by_leader.entry(leader.broker_id).or_default().push(replica);
        }
    }
    by_leader
}

async fn follow_leader_log_starts(
    shared: &CatchUpContext,
    leader: BrokerId,
    followers: Vec<Arc<Replica>>,
) -> Result<(), CatchUpError> {
    let source = shared.source(&followers[0], leader)?;
    let response = source.fetch_log_starts(&followers).await?;
    for replica in followers {
        if let Some(starts) = response.starts.get(&replica.group_id().0) {
            replica.adopt_log_starts(LogStartOffsets {
                released: Offset(starts.log_start_offset),
                local: Offset(starts.local_start_offset),
            })?;
        }
    }
    Ok(())
}
