//! Asks a partition's replicas for its leader, while the known one is silent or none is known. The image shows a new
//! leader later, or not at all while the controllers are absent.
//!
//! Invariant: each broker has at most one call, however many requests wait. A silent one holds up no other.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use chronik_proto::v1;
use chronik_types::cluster_image::Partition;
use chronik_types::id::BrokerId;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use super::LeaderRouter;

const ROUND_INTERVAL: Duration = Duration::from_millis(40);
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);
/// ListOffsets for the log start reads nothing from the disk, and every release names the leader in its answer.
const EARLIEST: i64 = -2;

type GroupsByBroker = BTreeMap<BrokerId, BTreeSet<u64>>;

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
        if !self.presence.check_absent() {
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
        // Checked first, so that responses take the lock only while the controllers are absent.
        if self.presence.check_absent()
            && let Some(partition) = self.groups.lock().partition(raft_group_id.into())
        {
            self.search_leader(partition);
        }
    }

    /// Runs rounds until `stop`. It sleeps while there is no inquiry.
    pub async fn run_inquiries(self: Arc<Self>, stop: CancellationToken) {
        let rounds = async {
            let (mut calls, mut called) = (FuturesUnordered::new(), BTreeSet::new());
            let (mut waiting, mut round_at) = (GroupsByBroker::new(), Instant::now());
            loop {
                let is_due = async {
                    sleep_until(round_at).await;
                    self.inquiries.added.notified().await;
                };
                tokio::select! {
                    () = is_due => {
                        self.add_round(&mut waiting);
                        round_at = Instant::now() + ROUND_INTERVAL;
                    }
                    Some(id) = calls.next() => {
                        called.remove(&id);
                    }
                }
                for (id, groups) in waiting.extract_if(.., |id, _| called.insert(*id)) {
                    calls.push(self.ask_for_leaders(id, groups).map(move |()| id));
                }
            }
        };
        stop.run_until_cancelled(rounds).await;
    }

    /// Takes the inquiries, and adds what each broker has to be asked.
    fn add_round(&self, groups: &mut GroupsByBroker) {
        let round = std::mem::take(&mut *self.inquiries.next.lock());
        // A leader that responds to other requests is only slow.
        let mut silent: BTreeSet<BrokerId> = round.values().filter_map(|one| one.leader).collect();
        silent.retain(|id| {
            self.link(*id)
                .is_none_or(|link| !link.produce.take_has_answered())
        });
        for (group, inquiry) in round {
            if inquiry.leader.is_none_or(|id| silent.contains(&id)) {
                for replica in inquiry.replicas {
                    groups.entry(replica).or_default().insert(group);
                }
            }
        }
    }

    async fn ask_for_leaders(&self, broker_id: BrokerId, groups: BTreeSet<u64>) {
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
