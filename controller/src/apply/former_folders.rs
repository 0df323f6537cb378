//! Remembers which replica a broker's former data folder holds, until the replacement of that replica is in sync.
//!
//! Invariant: a replica id belongs to one folder. A folder that returns gets its id back, which to Raft is a replica
//! that was down. Once the replacement is complete it does not: a majority of outdated folders could elect a leader.

use chronik_types::cluster_image::{ClusterImage, Partition};
use chronik_types::id::{BrokerId, ReplicaId};
use chronik_types::resource_configs::{Resource, ResourceKind};
use uuid::Uuid;

const PREFIX: &str = "folder/";
/// Folders remembered for one replica. A broker without a volume has a new one at every start.
const FOLDERS_MAX: usize = 4;

/// Records that `replica` stays behind in the folder `from`. Also returns the incarnation that `to` holds, if any.
pub fn exchange(
    image: &ClusterImage,
    partition: &Partition,
    replica: ReplicaId,
    from: Uuid,
    to: Uuid,
) -> (Resource, Option<u64>) {
    let mut record = record(image, partition);
    let folders = &mut record.configs;
    let key = |folder| format!("{PREFIX}{}/{folder}", replica.broker_id);
    let returned = folders.remove(&key(to)).and_then(|held| held.parse().ok());
    folders.insert(key(from), replica.incarnation.to_string());
    let mut own: Vec<(Option<u64>, String)> = (folders.iter())
        .filter(|(key, _)| broker_of(key) == Some(replica.broker_id))
        .map(|(key, held)| (held.parse().ok(), key.clone()))
        .collect();
    if own.len() > FOLDERS_MAX {
        // The oldest one stays: it was the last in sync.
        own.sort_unstable();
        folders.remove(&own[1].1);
    }
    (record, returned)
}

/// Drops the folders of brokers that a leader has just reported in sync, or that have left the partition.
pub fn without_replaced(image: &ClusterImage, partition: &Partition) -> Option<Resource> {
    let mut record = record(image, partition);
    let count = record.configs.len();
    let is_replaced = |id| partition.isr.contains(&id) || partition.replica_on(id).is_none();
    record
        .configs
        .retain(|key, _| !broker_of(key).is_some_and(is_replaced));
    (record.configs.len() < count).then_some(record)
}

fn record(image: &ClusterImage, partition: &Partition) -> Resource {
    image
        .resource_configs
        .resource(ResourceKind::Partition, partition.raft_group_id.to_string())
}

fn broker_of(key: &str) -> Option<BrokerId> {
    let (broker, _) = key.strip_prefix(PREFIX)?.split_once('/')?;
    broker.parse().ok().map(BrokerId)
}
