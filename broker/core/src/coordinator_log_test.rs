//! Tests of group coordinators over a real replica: Raft, the WAL and a folder on disk.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_broker_raft::Candidacy;
use chronik_broker_replication::peers::{GrpcPeerConnector, PeerTransport, PeerTransportOptions};
use chronik_broker_replication::replica::{
    LogConfig, PartitionSettings, RecordConfig, Replica, ReplicaDependencies, ReplicaOptions,
};
use chronik_broker_replication::replicas::ReplicaRegistry;
use chronik_broker_replication::throttle::ReplicationThrottle;
use chronik_broker_replication::timing::{LinkTiming, RaftTiming};
use chronik_broker_testing::wait::{until, within};
use chronik_coordinator::consumer_group::classic::ClassicSyncRequest;
use chronik_coordinator::consumer_group::table::OffsetCommit;
use chronik_coordinator::consumer_group::{
    GroupConfig, GroupCoordinator, GroupCoordinators, GroupError,
};
use chronik_coordinator::testing::groups::{
    commit_all, join, marker, membership, outside, transaction,
};
use chronik_storage::{RealDisk, Storage, StorageConfig};
use chronik_types::cluster_image::{ClusterImage, Partition, Topic};
use chronik_types::epoch::{LeaderEpoch, PartitionEpoch};
use chronik_types::id::{BrokerId, PartitionIndex, RaftGroupId, ReplicaId, TopicId};
use chronik_types::topic_name::CONSUMER_OFFSETS;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::coordinator_log::CoordinatorReplicas;

const OFFSETS: RaftGroupId = RaftGroupId(3);
const ORDERS: RaftGroupId = RaftGroupId(4);
const ME: ReplicaId = ReplicaId {
    broker_id: BrokerId(1),
    incarnation: 1,
};

fn topic(name: &str, id: u128, group: RaftGroupId) -> Arc<Topic> {
    let partition = Partition {
        partition: PartitionIndex(0),
        raft_group_id: group,
        replicas: vec![ME],
        isr: vec![ME.broker_id],
        leader: None,
        leader_epoch: LeaderEpoch(0),
        partition_epoch: PartitionEpoch(0),
        ..Partition::default()
    };
    Arc::new(Topic {
        topic_id: TopicId(Uuid::from_u128(id)),
        name: name.into(),
        configs: BTreeMap::new(),
        partitions: vec![partition].into(),
    })
}

fn image() -> ClusterImage {
    let mut image = ClusterImage {
        revision: 1,
        ..ClusterImage::default()
    };
    image.put_topic(topic(CONSUMER_OFFSETS, 1, OFFSETS));
    image.put_topic(topic("orders", 2, ORDERS));
    image
}

/// A broker with one replica of each topic and no peers.
struct Broker {
    groups: GroupCoordinators,
    replicas: ReplicaRegistry,
    storage: Storage,
    states: Vec<watch::Sender<PartitionSettings>>,
}

impl Broker {
    async fn start(dir: &Path) -> Broker {
        let config = StorageConfig {
            dir: dir.to_owned(),
            // So that the test also runs on a machine with a full disk.
            reserve_bytes: Some(0),
            ..StorageConfig::default()
        };
        let storage = Storage::open(config, Arc::new(RealDisk)).unwrap();
        let replicas = ReplicaRegistry::default();
        let options = PeerTransportOptions {
            link_bytes: 64 << 20,
            broker_id: ME.broker_id,
            incarnation: Uuid::new_v4(),
            timing: LinkTiming::default(),
            groups: Arc::new(replicas.downgrade()),
            copy_requests: tokio::sync::mpsc::channel(1).0,
            metrics: Default::default(),
            fill_throttle: ReplicationThrottle::with_own_rate(None),
            is_disk_stuck: watch::channel(false).1,
            stop: CancellationToken::new(),
        };
        let connector = Arc::new(GrpcPeerConnector::default());
        let (peers, _nudges) = PeerTransport::with_connector(options, connector, Arc::default());
        let config = GroupConfig {
            initial_rebalance_delay_ms: 0,
            // The disk of a busy machine stalls.
            write_timeout_ms: 30_000,
            ..GroupConfig::default()
        };
        let stop = CancellationToken::new();
        let groups =
            GroupCoordinators::new(config, chronik_coordinator::testing::resources(), stop);
        let mut broker = Broker {
            groups,
            replicas,
            storage,
            states: Vec::new(),
        };
        for group in [OFFSETS, ORDERS] {
            broker.open(&peers, group).await;
        }
        broker
            .groups
            .refresh(&Arc::new(image()), &CoordinatorReplicas(&broker.replicas));
        broker
    }

    async fn open(&mut self, peers: &PeerTransport, group: RaftGroupId) {
        let (state, seen) = watch::channel(PartitionSettings {
            isr: vec![ME.broker_id],
            min_insync_replicas: 1,
            max_message_bytes: 1_048_588,
            log_append_time: false,
            records: RecordConfig::default(),
            log: LogConfig {
                segment_bytes: 1 << 30,
                ..LogConfig::default()
            },
        });
        self.states.push(state);
        let replica = Replica::open(ReplicaOptions {
            replica_id: ME,
            log: self.storage.open_log(group).unwrap(),
            network: peers.group_network(group, ME),
            timing: RaftTiming::default(),
            state: seen,
            dependencies: ReplicaDependencies::default(),
        })
        .unwrap();
        replica.initialize(BTreeSet::from([ME])).await.unwrap();
        self.replicas.insert(group, replica);
    }

    /// The coordinator, once its replica leads and it has read the log.
    async fn coordinator(&self) -> GroupCoordinator {
        let replica = self.replicas.get(OFFSETS).unwrap();
        let mut leadership = replica.watch_leadership();
        let coordinator = self.groups.get(OFFSETS).unwrap();
        within(async {
            loop {
                // A leader that is slow to become ready must not start another election.
                let leads = leadership.borrow().is_leader;
                if !leads {
                    // It is refused if the last campaign has been won meanwhile.
                    let _ =
                        (replica.engine()).with_raft_mut(|raft| raft.campaign(Candidacy::PreVote));
                }
                let ready = leadership.wait_for(|l| l.ready);
                if tokio::time::timeout(Duration::from_millis(500), ready)
                    .await
                    .is_ok()
                {
                    break;
                }
            }
        })
        .await;
        until("the coordinator is active", || coordinator.is_leading()).await;
        coordinator
    }

    async fn stop(self) {
        within(self.groups.shutdown()).await;
        for (group, replica) in self.replicas.all() {
            within(replica.shutdown()).await;
            self.replicas.remove(group);
        }
        self.storage.close().unwrap();
    }
}

fn commit(topic: &str, offset: i64) -> OffsetCommit {
    OffsetCommit {
        topic: topic.to_owned(),
        topic_id: Uuid::from_u128(2),
        partition: 0,
        offset,
        leader_epoch: 1,
        metadata: String::new(),
    }
}

#[tokio::test]
async fn groups_and_offsets_survive_a_restart_of_the_broker() {
    let dir = tempfile::tempdir().unwrap();
    let broker = Broker::start(dir.path()).await;
    // Only the offsets topic has coordinators.
    assert!(broker.groups.get(ORDERS).is_none());
    let coordinator = broker.coordinator().await;
    let joined = within(coordinator.join("g", join("", "a"))).await.unwrap();
    let sync = ClassicSyncRequest {
        generation: joined.generation,
        member_id: "a".to_owned(),
        assignments: vec![("a".to_owned(), Bytes::from_static(b"p0"))],
        ..ClassicSyncRequest::default()
    };
    let synced = within(coordinator.sync("g", sync)).await.unwrap();
    assert_eq!(&synced.assignment[..], b"p0");
    let who = membership(&joined);
    for offset in 0..50 {
        let commits = vec![commit("orders", offset)];
        let outcomes = commit_all(&coordinator, "g", &who, commits).await;
        assert_eq!(outcomes, vec![Ok(())]);
    }
    let before = (coordinator.describe("g"), coordinator.offsets("g", None));
    broker.stop().await;
    assert_eq!(
        coordinator.heartbeat("g", &who).await,
        Err(GroupError::NotCoordinator)
    );

    let broker = Broker::start(dir.path()).await;
    let coordinator = broker.coordinator().await;
    assert_eq!(
        (coordinator.describe("g"), coordinator.offsets("g", None)),
        before
    );
    assert_eq!(coordinator.heartbeat("g", &who).await, Ok(()));
    broker.stop().await;
}

#[tokio::test]
async fn offsets_of_transactions_survive_a_restart_and_end_with_a_marker() {
    let dir = tempfile::tempdir().unwrap();
    let broker = Broker::start(dir.path()).await;
    let coordinator = broker.coordinator().await;
    // The batches have no sequence numbers, so equal ones are not taken for repetitions.
    let who = outside();
    for offset in [1, 2, 3] {
        let offsets = vec![commit("orders", offset)];
        let commit = coordinator.commit_with_transaction("g", &who, offsets, transaction(7, 0));
        assert_eq!(within(commit).await, Ok(vec![Ok(())]));
    }
    broker.stop().await;

    let broker = Broker::start(dir.path()).await;
    let coordinator = broker.coordinator().await;
    let asked = [("orders".to_owned(), vec![0])];
    let shown = || {
        let fetched = coordinator.offsets("g", Some(&asked)).unwrap();
        let offset = fetched[0].value.as_ref().map(|value| value.offset);
        (offset, fetched[0].is_unstable)
    };
    assert_eq!(shown(), (None, true));
    let marker = marker(7, 0, true);
    let replica = broker.replicas.get(OFFSETS).unwrap();
    within(replica.append_marker(None, marker)).await.unwrap();
    until("the marker is applied", || shown() == (Some(3), false)).await;
    broker.stop().await;
}

#[tokio::test]
async fn coordinators_follow_the_image() {
    let dir = tempfile::tempdir().unwrap();
    let broker = Broker::start(dir.path()).await;
    let coordinator = broker.coordinator().await;
    let commits = vec![
        commit("orders", 1),
        OffsetCommit {
            topic_id: Uuid::nil(),
            ..commit("kept", 2)
        },
    ];
    commit_all(&coordinator, "g", &outside(), commits).await;

    // The offsets of a deleted topic are removed.
    let mut without_orders = image();
    let orders = TopicId(Uuid::from_u128(2));
    let group = without_orders.topic(orders).unwrap().partitions[0].raft_group_id;
    for fact in without_orders.raft_group_deletion_facts([group]) {
        without_orders.set_fact(fact);
    }
    without_orders.remove_topic(orders);
    broker.groups.refresh(
        &Arc::new(without_orders),
        &CoordinatorReplicas(&broker.replicas),
    );
    until("its offsets are removed", || {
        coordinator.offsets("g", None).unwrap().len() == 1
    })
    .await;
    assert_eq!(coordinator.offsets("g", None).unwrap()[0].topic, "kept");
    // The coordinator stays the same as long as its replica does.
    assert!(coordinator.is_leading());

    broker
        .groups
        .refresh(&Arc::default(), &CoordinatorReplicas(&broker.replicas));
    assert!(broker.groups.get(OFFSETS).is_none());
    until("the coordinator stops", || !coordinator.is_leading()).await;
    broker.stop().await;
}

#[tokio::test]
async fn offsets_of_500_transactions_share_a_few_syncs() {
    let dir = tempfile::tempdir().unwrap();
    let broker = Broker::start(dir.path()).await;
    let (coordinator, who) = (broker.coordinator().await, outside());
    let before = broker.storage.wal_progress().oldest_write;
    let commits = (0..500).map(|id| {
        coordinator.commit_with_transaction(
            "g",
            &who,
            vec![commit("orders", id)],
            transaction(id, 0),
        )
    });
    let outcomes = within(futures::future::join_all(commits)).await;
    assert_eq!(outcomes, vec![Ok(vec![Ok(())]); 500]);
    let sync_count = broker.storage.wal_progress().oldest_write - before;
    assert!((1..=10).contains(&sync_count), "{sync_count} syncs");
    broker.stop().await;
}

#[test]
fn an_internal_topic_is_compacted_although_its_policy_is_to_delete() {
    let topic = topic(CONSUMER_OFFSETS, 1, OFFSETS);
    let log = PartitionSettings::new(&topic, &topic.partitions[0]).log;
    assert!(log.compacts && !log.deletes);
}
