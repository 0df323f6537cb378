//! Asks a partition's other replicas for its leader while the known one is silent. The image shows a new leader later,
//! or not at all if the leading controller has vanished with the same host.
//!
//! Invariant: one round runs at a time, with one call per broker, however many requests wait.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use chronik_proto::v1;
use chronik_types::cluster_image::Partition;
use chronik_types::id::BrokerId;
use futures::future::join_all;
use tokio::time::{sleep, timeout};

use super::LeaderRouter;

const ROUND_INTERVAL: Duration = Duration::from_millis(40);
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);
/// ListOffsets for the log start reads nothing from the disk, and every release names the leader in its answer.
const EARLIEST: i64 = -2;

/// The partitions of the next round, by Raft group. `None` while no task runs rounds.
pub(super) type Inquiries = Option<HashMap<u64, Inquiry>>;

pub(super) struct Inquiry {
    leader: BrokerId,
    others: Vec<BrokerId>,
}

impl LeaderRouter {
    /// Looks for a newer leader, which `leader` returns once it is found. For requests whose answer is overdue.
    pub fn inquire(self: &Arc<Self>, partition: &Partition) {
        let Some(leader) = self.leader(partition).map(|leader| leader.broker_id) else {
            return;
        };
        let mut inquiries = self.inquiries.lock();
        let next = inquiries.get_or_insert_with(|| {
            tokio::spawn(self.clone().run_rounds());
            HashMap::new()
        });
        next.entry(partition.raft_group_id.0)
            .or_insert_with(|| Inquiry {
                leader,
                others: partition.brokers().filter(|id| *id != leader).collect(),
            });
    }

    async fn run_rounds(self: Arc<Self>) {
        while let Some(round) = self.next_round() {
            // A leader that answers other requests is only slow.
            let mut silent: BTreeSet<BrokerId> = round.values().map(|one| one.leader).collect();
            silent.retain(|id| {
                self.link(*id)
                    .is_none_or(|link| !link.produce.take_has_answered())
            });
            let mut groups: BTreeMap<BrokerId, Vec<u64>> = BTreeMap::new();
            for (group, inquiry) in round.iter().filter(|(_, one)| silent.contains(&one.leader)) {
                for other in &inquiry.others {
                    groups.entry(*other).or_default().push(*group);
                }
            }
            join_all(
                groups
                    .into_iter()
                    .map(|(id, groups)| self.ask_for_leaders(id, groups)),
            )
            .await;
            sleep(ROUND_INTERVAL).await;
        }
    }

    fn next_round(&self) -> Inquiries {
        let mut inquiries = self.inquiries.lock();
        inquiries.take_if(|next| next.is_empty());
        inquiries.as_mut().map(std::mem::take)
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
