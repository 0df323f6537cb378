//! Decides which unfinished copies are removed. The storage keeps them between attempts, and over restarts.
//!
//! Invariant: time alone removes no copy. It stays while its replica is assigned and lacks its entries, and the disk
//! has room.

use chronik_client::ClusterView;
use chronik_types::id::{BrokerId, RaftGroupId};

use super::context::CatchUpContext;
use super::queue::CatchUpPriority;

/// The groups whose unfinished copies are of no use any more, or take room that a full disk or more urgent work needs.
pub fn unneeded_copies(shared: &CatchUpContext, broker_id: BrokerId) -> Vec<RaftGroupId> {
    let is_disk_full = shared.storage.folders().data.space().is_full;
    let is_unneeded = |group: &RaftGroupId| match shared.replicas.get(*group) {
        Some(replica) => {
            let log = replica.log();
            let last_index = log.unfinished_copy_last_index();
            last_index.is_some_and(|index| log.committed_index() >= Some(index))
        }
        None => is_unassigned(&shared.view.borrow(), *group, broker_id),
    };
    let groups = shared.storage.unfinished_copies().into_iter();
    let (unneeded, others): (Vec<_>, _) = groups.partition(|it| is_disk_full || is_unneeded(it));
    match unneeded.is_empty() {
        true => moves_that_give_way(shared, &others),
        false => unneeded,
    }
}

/// The suspended moves whose room lets a repair, a refill or a returning replica begin.
fn moves_that_give_way(shared: &CatchUpContext, suspended: &[RaftGroupId]) -> Vec<RaftGroupId> {
    let is_move = |group| shared.copy_priority(group) == CatchUpPriority::Move;
    let waiting = shared.copies.progress().into_iter();
    let waiting = waiting.map(|it| (it.lacking_bytes, RaftGroupId(it.raft_group_id)));
    let urgent = waiting.filter(|(lacking_bytes, group)| *lacking_bytes > 0 && !is_move(*group));
    let Some((lacking_bytes, _)) = urgent.min() else {
        return Vec::new();
    };
    let moves = suspended.iter().filter_map(|group| {
        let replica = shared.replicas.get(*group).filter(|_| is_move(*group))?;
        Some((replica.log().unfinished_copy_bytes()?, *group))
    });
    choose_copies_to_free(moves.collect(), lacking_bytes)
}

/// The smallest of the copies, each given with its bytes, until they cover the lack. None if all together do not.
fn choose_copies_to_free(
    mut copies: Vec<(u64, RaftGroupId)>,
    lacking_bytes: u64,
) -> Vec<RaftGroupId> {
    copies.sort_unstable();
    let mut freed_bytes = 0;
    let last = copies.iter().position(|(size_bytes, _)| {
        freed_bytes += size_bytes;
        freed_bytes >= lacking_bytes
    });
    copies.truncate(last.map_or(0, |last| last + 1));
    copies.into_iter().map(|(_, group)| group).collect()
}

/// A saved image may be older than the assignment, and the replica of a starting broker may not run yet.
fn is_unassigned(view: &ClusterView, group: RaftGroupId, broker_id: BrokerId) -> bool {
    view.live
        && !view.image.partitions().any(|partition| {
            partition.raft_group_id == group && partition.replica_on_broker(broker_id).is_some()
        })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use chronik_broker_replication::throttle::ReplicationThrottle;
    use chronik_broker_testing::batches::value;
    use chronik_broker_testing::cluster::Cluster;
    use chronik_broker_testing::wait::until;
    use chronik_client::rpc::InvalidAddress;
    use chronik_faulty_disk::FaultyDisk;
    use chronik_storage::{Storage, StorageConfig, ThreadPool};
    use chronik_types::offset::Offset;
    use tokio::sync::watch;

    use super::*;
    use crate::maintenance::catch_up::{RemoteSegments, SegmentsConnector};

    const MOVED: RaftGroupId = RaftGroupId(98);
    /// Also the reserve of a WAL folder.
    const WAL_FILE_BYTES: u64 = 1 << 20;
    const DATA_RESERVE_BYTES: u64 = 1 << 10;

    struct NoPeers;

    impl SegmentsConnector for NoPeers {
        fn connect(&self, address: &str) -> Result<RemoteSegments, InvalidAddress> {
            unreachable!("a clean-up connects to {address}")
        }
    }

    /// A broker with a WAL folder, and with a suspended copy of the cluster's log for `MOVED`.
    async fn with_suspended_move(cluster: &Cluster, disk: &FaultyDisk) -> CatchUpContext {
        let config = StorageConfig {
            dir: "/data".into(),
            wal_dir: Some("/wal".into()),
            wal_file_size_bytes: WAL_FILE_BYTES,
            reserve_bytes: Some(DATA_RESERVE_BYTES),
            ..StorageConfig::default()
        };
        let storage = Storage::open(config, Arc::new(disk.clone())).unwrap();
        cluster.ack(0, value("a")).await;
        let source = cluster.replica(0).log();
        let manifest = source.build_manifest(Offset::ZERO, source.committed_index().unwrap(), &[]);
        let installer = storage.begin_install(MOVED, manifest.unwrap()).unwrap();
        installer.suspend();
        CatchUpContext {
            storage,
            replicas: Default::default(),
            view: watch::channel(ClusterView::default()).1,
            connector: Arc::new(NoPeers),
            move_throttle: ReplicationThrottle::with_own_rate(None),
            urgent_throttle: ReplicationThrottle::with_own_rate(None),
            background: ThreadPool::new("copy", 1, None).unwrap(),
            copies: Default::default(),
            metrics: Default::default(),
        }
    }

    #[tokio::test]
    async fn a_copy_gives_way_to_a_full_data_disk_but_not_to_a_full_wal_disk() {
        let (mut cluster, disk) = (Cluster::start(1, 1).await, FaultyDisk::new());
        let shared = with_suspended_move(&cluster, &disk).await;
        let folders = shared.storage.folders();
        // Otherwise the next WAL file could take the rest of the disk.
        shared.storage.close().unwrap();
        // Both folders have the same free space, but different reserves.
        disk.set_capacity(Some(disk.used_bytes() + WAL_FILE_BYTES / 2));
        until("the WAL is full", || folders.wal_folder().space().is_full).await;
        assert_eq!(unneeded_copies(&shared, BrokerId(1)), []);

        disk.set_capacity(Some(DATA_RESERVE_BYTES));
        until("the data disk is full", || folders.data.space().is_full).await;
        assert_eq!(unneeded_copies(&shared, BrokerId(1)), [MOVED]);
        cluster.stop_all().await;
    }

    #[test]
    fn copies_are_removed_only_as_far_as_that_helps() {
        let copies = [(400, 1), (10, 2), (50, 3)].map(|(bytes, id)| (bytes, RaftGroupId(id)));
        for (lacking_bytes, expected) in
            [(10, &[2][..]), (11, &[2, 3]), (460, &[2, 3, 1]), (461, &[])]
        {
            let chosen = choose_copies_to_free(copies.to_vec(), lacking_bytes);
            assert_eq!(Vec::from_iter(chosen.iter().map(|it| it.0)), expected);
        }
    }
}
