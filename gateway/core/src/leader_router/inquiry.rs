//! Asks a partition's replicas for its leader, while the known one is silent or none is known. The image shows a new
//! leader later, or not at all while the controllers are absent.
//!
//! Invariant: one round runs at a time, with one call per broker, however many requests wait.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use chronik_proto::v1;
use chronik_types::cluster_image::Partition;
use chronik_types::id::BrokerId;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::LeaderRouter;

const ROUND_INTERVAL: Duration = Duration::from_millis(40);
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);
/// ListOffsets for the log start reads nothing from the disk, and every release names the leader in its answer.
const EARLIEST: i64 = -2;

#[derive(Default)]
pub(super) struct Inquiries {
    /// The partitions of the next round, by Raft group.
    next: Mutex<HashMap<u64, Inquiry>>,
    added: Notify,
}

struct Inquiry {
    /// The replicas are asked only if this leader is silent. `None`: they are asked in any case.
    leader: Option<BrokerId>,
    replicas: Vec<BrokerId>,
}

impl LeaderRouter {
    /// Looks for a newer leader, which `leader` returns once it is found. For requests whose response is overdue.
    pub fn inquire(&self, partition: &Partition) {
        let Some(leader) = self.leader(partition).map(|leader| leader.broker_id) else {
            return;
        };
        let inquiry = || Inquiry {
            leader: Some(leader),
            replicas: partition.brokers().filter(|id| *id != leader).collect(),
        };
        let mut next = self.inquiries.next.lock();
        next.entry(partition.raft_group_id.0)
            .or_insert_with(inquiry);
        self.inquiries.added.notify_one();
    }

    /// Asks all replicas for the leader, unless the controllers are present: their next image will show it.
    pub fn search_leader(&self, partition: &Partition) {
        if !self.presence.is_absent() {
            return;
        }
        let inquiry = Inquiry {
            leader: None,
            replicas: partition.brokers().collect(),
        };
        let mut next = self.inquiries.next.lock();
        next.insert(partition.raft_group_id.0, inquiry);
        self.inquiries.added.notify_one();
    }

    /// Like `search_leader`, for the partition of a Raft group.
    pub(super) fn search_leader_of(&self, raft_group_id: u64) {
        // The index is locked while the router follows an image, which a response must not wait for.
        if self.presence.is_absent()
            && let Some(partition) = self.groups.lock().partition(raft_group_id.into())
        {
            self.search_leader(partition);
        }
    }

    /// Runs rounds until `stop`. It sleeps while there is no inquiry.
    pub async fn run_inquiries(self: Arc<Self>, stop: CancellationToken) {
        let rounds = async {
            loop {
                self.inquiries.added.notified().await;
                let round = std::mem::take(&mut *self.inquiries.next.lock());
                self.run_round(round).await;
                sleep(ROUND_INTERVAL).await;
            }
        };
        stop.run_until_cancelled(rounds).await;
    }

    async fn run_round(&self, round: HashMap<u64, Inquiry>) {
        // A leader that responds to other requests is only slow.
        let mut silent: BTreeSet<BrokerId> = round.values().filter_map(|one| one.leader).collect();
        silent.retain(|id| {
            self.link(*id)
                .is_none_or(|link| !link.produce.take_has_answered())
        });
        let mut groups: BTreeMap<BrokerId, Vec<u64>> = BTreeMap::new();
        for (group, inquiry) in round {
            if inquiry.leader.is_none_or(|id| silent.contains(&id)) {
                for replica in inquiry.replicas {
                    groups.entry(replica).or_default().push(group);
                }
            }
        }
        let calls = groups
            .into_iter()
            .map(|(id, groups)| self.ask_for_leaders(id, groups));
        join_all(calls).await;
    }

    async fn ask_for_leaders(&self, broker_id: BrokerId, groups: Vec<u64>) {
        let Some(link) = self.link(broker_id).filter(|link| link.is_usable()) else {
            return;
        };
        let question = |raft_group_id| v1::PartitionListOffsets {
            raft_group_id,
            current_leader_epoch: -1,
            timestamp: EARLIEST,
        };
        let request = v1::ListOffsetsRequest {
            read_committed: false,
            partitions: groups.into_iter().map(question).collect(),
        };
        let Ok(Ok(answer)) = timeout(RESPONSE_TIMEOUT, link.data().list_offsets(request)).await
        else {
            return;
        };
        for result in answer.into_inner().partitions {
            if let Some(leader) = &result.leader {
                self.note_leader(result.raft_group_id, leader);
            }
        }
    }
}
