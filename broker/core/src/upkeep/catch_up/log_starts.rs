//! Lets the followers on a full disk delete what retention has given up. The entry that says so may wait behind records
//! for which there is no room, so they ask their leaders instead.
//!
//! Invariant: only a log start that another member of the group has committed is taken over.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chronik_broker_replication::replica::Replica;
use chronik_proto::v1;
use chronik_types::id::BrokerId;
use chronik_types::offset::Offset;
use tokio::time::sleep;
use tracing::debug;

use super::shared::{FetchError, Shared};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

type Follower = (Arc<Replica>, v1::RaftRoute);

/// Never returns.
pub async fn follow_while_full(shared: &Shared) {
    loop {
        sleep(CHECK_INTERVAL).await;
        if !shared.storage.is_full() {
            continue;
        }
        let asked = followers_by_leader(shared).into_iter();
        let asked = asked.map(async |(leader, followers)| {
            if let Err(error) = follow(shared, leader, followers).await {
                debug!(leader = leader.0, %error, "log starts not fetched, will retry");
            }
        });
        futures::future::join_all(asked).await;
    }
}

fn followers_by_leader(shared: &Shared) -> BTreeMap<BrokerId, Vec<Follower>> {
    let mut by_leader: BTreeMap<BrokerId, Vec<Follower>> = BTreeMap::new();
    for (group, replica) in shared.replicas.all() {
        let (own, leader) = (replica.replica_id(), replica.leadership().borrow().leader);
        let has_records = replica.log().log_start_offset() < replica.high_watermark();
        if let Some(leader) = leader.filter(|leader| *leader != own && has_records) {
            let route = v1::RaftRoute {
                raft_group_id: group.0,
                from: Some(own.into()),
                to: Some(leader.into()),
            };
            let followers = by_leader.entry(leader.broker_id).or_default();
            followers.push((replica, route));
        }
    }
    by_leader
}

async fn follow(
    shared: &Shared,
    leader: BrokerId,
    followers: Vec<Follower>,
) -> Result<(), FetchError> {
    let (replicas, routes): (Vec<_>, Vec<_>) = followers.into_iter().unzip();
    let starts = shared
        .source(&replicas[0], leader)?
        .log_starts(routes)
        .await?;
    for replica in replicas {
        if let Some(start) = starts.log_start_offsets.get(&replica.group_id().0) {
            replica.follow_log_start(Offset(*start))?;
        }
    }
    Ok(())
}
