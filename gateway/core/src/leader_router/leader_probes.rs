//! Asks a partition's replicas for its leader, while the known one is silent or none is known. The image shows a new
//! leader later, or not at all while the controllers are unavailable.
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
/// ListOffsets for the log start reads nothing from the disk, and its response names the leader.
const EARLIEST: i64 = -2;

type GroupsByBroker = BTreeMap<BrokerId, BTreeSet<u64>>;

#[derive(Default)]
pub(super) struct LeaderProbeQueue {
    /// The partitions of the next round, by Raft group.
    pending: Mutex<HashMap<u64, LeaderProbe>>,
    added: Notify,
}

struct LeaderProbe {
    /// The replicas are asked only if this leader is silent. With `None`, they are asked in any case.
    leader: Option<BrokerId>,
    replicas: Vec<BrokerId>,
}

impl LeaderRouter {
    /// Looks for a newer leader, which `leader` returns once it is found. For requests whose response is overdue.
    pub fn probe_if_leader_silent(&self, partition: &Partition) {
        let Some(leader) = self.leader(partition).map(|leader| leader.broker_id) else {
            return;
        };
        let probe = || LeaderProbe {
            leader: Some(leader),
            replicas: partition.brokers().filter(|id| *id != leader).collect(),
        };
        let mut next = self.leader_probes.pending.lock();
        next.entry(partition.raft_group_id.0).or_insert_with(probe);
        self.leader_probes.added.notify_one();
    }

    /// Asks all replicas for the leader, unless the controllers are available: their next image will show it.
    pub fn start_leader_search(&self, partition: &Partition) {
        if !self.controller_availability.probe_unless_unavailable() {
            return;
        }
        let probe = LeaderProbe {
            leader: None,
            replicas: partition.brokers().collect(),
        };
        let mut next = self.leader_probes.pending.lock();
        next.insert(partition.raft_group_id.0, probe);
        self.leader_probes.added.notify_one();
    }

    /// Like `start_leader_search`, for the partition of a Raft group.
    pub(super) fn start_raft_group_leader_search(&self, raft_group_id: u64) {
        // Checked first, so that responses take the lock only while the controllers are unavailable.
        if self.controller_availability.probe_unless_unavailable()
            && let Some(partition) = self.groups.lock().partition(raft_group_id.into())
        {
            self.start_leader_search(partition);
        }
    }

    /// Runs rounds until `stop`. It sleeps while there is no probe.
    pub async fn run_leader_probes(self: Arc<Self>, stop: CancellationToken) {
        let rounds = async {
            let (mut calls, mut called) = (FuturesUnordered::new(), BTreeSet::new());
            let (mut waiting, mut round_at) = (GroupsByBroker::new(), Instant::now());
            loop {
                let is_due = async {
                    sleep_until(round_at).await;
                    self.leader_probes.added.notified().await;
                };
                tokio::select! {
                    () = is_due => {
                        self.take_pending_probes(&mut waiting);
                        round_at = Instant::now() + ROUND_INTERVAL;
                    }
                    Some(id) = calls.next() => {
                        called.remove(&id);
                    }
                }
                for (id, groups) in waiting.extract_if(.., |id, _| called.insert(*id)) {
                    calls.push(self.query_leaders(id, groups).map(move |()| id));
                }
            }
        };
        stop.run_until_cancelled(rounds).await;
    }

    /// Takes the pending probes, and adds the Raft groups to query at each broker.
    fn take_pending_probes(&self, groups: &mut GroupsByBroker) {
        let round = std::mem::take(&mut *self.leader_probes.pending.lock());
        // A leader that responds to other requests is only slow.
        let mut silent: BTreeSet<BrokerId> = round.values().filter_map(|one| one.leader).collect();
        silent.retain(|id| {
            self.link(*id)
                .is_none_or(|link| !link.produce.take_has_responded())
        });
        for (group, probe) in round {
            if probe.leader.is_none_or(|id| silent.contains(&id)) {
                for replica in probe.replicas {
                    groups.entry(replica).or_default().insert(group);
                }
            }
        }
    }

    async fn query_leaders(&self, broker_id: BrokerId, groups: BTreeSet<u64>) {
        let Some(link) = self.link(broker_id).filter(|link| link.is_usable()) else {
            return;
        };
        let query = |raft_group_id| v1::PartitionListOffsets {
            raft_group_id,
            current_leader_epoch: -1,
            timestamp: EARLIEST,
        };
        let request = v1::ListOffsetsRequest {
            read_committed: false,
            partitions: groups.into_iter().map(query).collect(),
        };
        let Ok(Ok(response)) =
            timeout(RESPONSE_TIMEOUT, link.data_client().list_offsets(request)).await
        else {
            return;
        };
        for result in response.into_inner().partitions {
            if let Some(leader) = &result.leader {
                self.record_leader_hint(result.raft_group_id, leader);
            }
        }
    }
}
