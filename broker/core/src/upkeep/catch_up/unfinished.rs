//! Decides which unfinished copies are removed. The storage keeps them between attempts, and over restarts.
//!
//! Invariant: time alone removes no copy. It stays while its replica is assigned and lacks its entries, and the disk
//! has room.

use chronik_client::ClusterView;
use chronik_types::id::{BrokerId, RaftGroupId};

use super::context::CatchUpContext;
use super::queue::CatchUpPriority;

/// The groups whose unfinished copies are of no use any more, or take room that a full disk needs. Those of moves also
/// give way if more urgent work is among the groups that are `waiting_for_space`.
pub fn unneeded_copies(
    shared: &CatchUpContext,
    broker_id: BrokerId,
    mut waiting_for_space: impl Iterator<Item = RaftGroupId>,
) -> Vec<RaftGroupId> {
    let is_disk_full = shared.storage.folders().data.space().is_full;
    let is_move = |group| shared.copy_priority(group) == CatchUpPriority::Move;
    let is_room_needed = waiting_for_space.any(|group| !is_move(group));
    let is_unneeded = |group: &RaftGroupId| match shared.replicas.get(*group) {
        Some(replica) => {
            let log = replica.log();
            let last_index = log.unfinished_copy_last_index();
            last_index.is_some_and(|index| log.committed_index() >= Some(index))
        }
        None => is_unassigned(&shared.view.borrow(), *group, broker_id),
    };
    let groups = shared.storage.unfinished_copies().into_iter();
    groups
        .filter(|group| is_disk_full || is_room_needed && is_move(*group) || is_unneeded(group))
        .collect()
}

/// A saved image may be older than the assignment, and the replica of a starting broker may not run yet.
fn is_unassigned(view: &ClusterView, group: RaftGroupId, broker_id: BrokerId) -> bool {
    view.live
        && !view.image.partitions().any(|partition| {
            partition.raft_group_id == group && partition.replica_on_broker(broker_id).is_some()
        })
}
