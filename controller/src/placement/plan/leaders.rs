//! Plans leader changes: which partitions should get another leader, and which broker.
//!
//! Invariant: a wanted leader is always an in-sync replica on a live broker that is not being drained. That also holds
//! while the partition's replicas are being moved: a move may take hours, and any leader can go on with it.

use chronik_types::cluster_image::{ClusterImage, Partition};
use chronik_types::id::{BrokerId, TopicId};

use super::at;
use crate::command::WantedLeader;
use crate::partition_state::preferred_leader;

/// Leader changes to request, and requests to take back because they are no longer needed. `is_settled` says
/// whether a broker has been live for long enough, and has caught up, to get leadership back.
pub fn wanted_leaders(
    image: &ClusterImage,
    partitions: &[(TopicId, &Partition)],
    is_settled: impl Fn(BrokerId) -> bool,
) -> Vec<WantedLeader> {
    let mut wanted = Vec::new();
    for &(topic_id, partition) in partitions {
        let requested = partition.wanted_leader;
        if requested.is_some_and(|id| is_needed(image, partition, id)) {
            continue;
        }
        let leader = better_leader(image, partition, &is_settled);
        if leader != requested {
            wanted.push(WantedLeader {
                at: at(topic_id, partition),
                leader,
            });
        }
    }
    wanted
}

/// Whether a request for a leader still has a purpose. A drained broker hands over to another replica if the
/// requested one cannot take over. From then on, only the preferred leader is still worth a change.
fn is_needed(image: &ClusterImage, partition: &Partition, requested: BrokerId) -> bool {
    let leader = partition.leader;
    let has_to_change = leader.is_none_or(|leader| image.is_drained(leader));
    let is_preferred = preferred_leader(partition) == Some(requested);
    !image.is_drained(requested) && (has_to_change || is_preferred)
}

fn better_leader(
    image: &ClusterImage,
    partition: &Partition,
    is_settled: &impl Fn(BrokerId) -> bool,
) -> Option<BrokerId> {
    let leader = partition.leader?;
    let can_lead = |id: &BrokerId| {
        let may_lead = image.is_live(*id) && !image.is_drained(*id);
        may_lead && partition.isr.contains(id) && *id != leader
    };
    if image.is_drained(leader) {
        // During a move, the replicas that stay come first.
        return partition.brokers().find(can_lead);
    }
    if !image.settings.leader_balance_enable {
        return None;
    }
    preferred_leader(partition).filter(|id| can_lead(id) && is_settled(*id))
}
