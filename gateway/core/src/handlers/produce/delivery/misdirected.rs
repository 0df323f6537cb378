//! Decides whether a batch that came to a former leader's pooled endpoint is refused (`addresses::pooled`).

use chronik_types::cluster_image::Partition;
use chronik_types::id::BrokerId;

use crate::addresses::pooled::{MeantFor, Pool};
use crate::services::RequestContext;

/// In this epoch, a partition has no former leader.
const FIRST_LEADER_EPOCH: i32 = 1;

/// Whether a batch without sequence numbers must be refused, because `target` has another endpoint.
pub fn refuses(
    meant_for: &MeantFor,
    context: &RequestContext,
    pool: &Pool<'_>,
    partition: &Partition,
    target: BrokerId,
) -> bool {
    let (services, origin) = (&context.services, &context.origin);
    // Libraries name their software. A program that writes requests itself may not read metadata at all.
    if meant_for.includes(pool, target) || origin.software.get().is_none() {
        return false;
    }
    let leader = services.router.leader(partition);
    let epoch = leader.map_or(FIRST_LEADER_EPOCH, |leader| leader.leader_epoch);
    let client = (&origin.client_host, &context.client_id);
    let key = (client, partition.raft_group_id.0, epoch);
    epoch > FIRST_LEADER_EPOCH && services.misdirected.may_move(key, context.arrived)
}
