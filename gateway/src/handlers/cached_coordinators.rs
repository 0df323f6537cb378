//! Recognises a librdkafka producer that has cached a former coordinator of its group.
//!
//! A gateway could pass its TxnOffsetCommit on. But only an error clears that cache, and the producer hangs once the
//! cached broker disappears from Metadata. An address may have several brokers, so a change is noticed by connection.
//!
//! Invariant: a connection is never refused twice in a row for one group.

use std::collections::HashMap;

use chronik_types::cluster_image::Partition;
use chronik_types::id::{BrokerId, PartitionIndex};
use parking_lot::Mutex;

use crate::client_library::ClientLibrary;
use crate::metadata_cache::Snapshot;
use crate::services::Context;

/// The coordinator of a connection's last request, by partition of `__consumer_offsets`. None: it was refused.
#[derive(Debug, Default)]
pub struct CachedCoordinators(Mutex<HashMap<PartitionIndex, Option<BrokerId>>>);

/// Whether the request has to get NOT_COORDINATOR, so that its client looks the coordinator up again.
pub fn is_outdated(context: &Context, snapshot: &Snapshot, partition: &Partition) -> bool {
    let origin = &context.origin;
    let leader = context.services.router.leader(partition);
    let Some(leader) = leader.filter(|_| origin.library() == ClientLibrary::Librdkafka) else {
        return false;
    };
    let mut cached = origin.cached_coordinators.0.lock();
    let is_outdated = match cached.get(&partition.partition) {
        Some(last) => last.is_some_and(|last| last != leader.broker_id),
        // A new connection may be meant for any broker at its endpoint.
        None => {
            let here = origin.view(snapshot).brokers_here();
            !here.contains(&leader.broker_id) || here.iter().any(|id| !snapshot.image.is_live(*id))
        }
    };
    cached.insert(
        partition.partition,
        (!is_outdated).then_some(leader.broker_id),
    );
    is_outdated
}
