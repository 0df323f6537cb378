//! Tests of hand-overs that the controllers request: real replicas in this process, and the driver of the first broker.

use std::sync::Arc;

use chronik_client::ClusterView;
use chronik_types::cluster_image::{
    ClusterImage, DrainMode, Partition, Reassignment, ReassignmentCause, Topic,
};
use chronik_types::id::{BrokerId, PartitionIndex, RaftGroupId, ReplicaId, TopicId};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::driver_test::options;
use super::hand_back::successor_candidates;
use super::{LeadershipDriver, TaskEvent};
use crate::leadership::hand_over::HandOverOutcome;
use crate::leadership::{GroupEvent, ReplicaAssignment};
use crate::peers::LinkState::Up;
use crate::replica::TopicIdPartition;
use crate::testing::batches::value;
use crate::testing::cluster::Cluster;
use crate::testing::values::{broker, links, replica_on};
use crate::testing::wait::within;

/// The group of the replicas in `Cluster`.
pub const GROUP: RaftGroupId = RaftGroupId(1);
pub const PARTITION: TopicIdPartition = TopicIdPartition {
    topic_id: TopicId(Uuid::nil()),
    partition: PartitionIndex(0),
};
const LEADER: BrokerId = BrokerId(1);
const WANTED: BrokerId = BrokerId(2);
const THIRD: BrokerId = BrokerId(3);

/// A partition on these replicas. The first one leads, and the second one is asked to take over.
pub fn partition(replicas: Vec<ReplicaId>) -> Partition {
    Partition {
        partition: PARTITION.partition,
        raft_group_id: GROUP,
        isr: replicas.iter().map(|replica| replica.broker_id).collect(),
        replicas,
        leader: Some(LEADER),
        wanted_leader: Some(WANTED),
        ..Partition::default()
    }
}

/// The partition in a cluster where some brokers are being drained.
pub fn image(partition: Partition, drained: &[BrokerId]) -> ClusterImage {
    let mut image = ClusterImage::default();
    for broker_id in partition.brokers() {
        let mut broker = broker(broker_id);
        if drained.contains(&broker_id) {
            broker.drain = DrainMode::Leaders;
        }
        image.brokers.insert(broker_id, broker);
    }
    image.put_topic(Arc::new(Topic {
        topic_id: PARTITION.topic_id,
        name: "t".into(),
        configs: Default::default(),
        partitions: vec![partition].into(),
    }));
    image
}

/// Three replicas with one record, and the driver of the one that leads.
pub struct Scene {
    pub cluster: Cluster,
    pub driver: LeadershipDriver,
    events: mpsc::UnboundedReceiver<TaskEvent>,
    stop: CancellationToken,
}

impl Scene {
    pub async fn start() -> Scene {
        let cluster = Cluster::start(3, 2).await;
        assert_eq!(cluster.ack(0, value("a")).await, 0);
        cluster.wait_for_followers(0).await;
        let stop = CancellationToken::new();
        let (mut driver, events) = LeadershipDriver::new(options(stop.clone()));
        driver.links = links(&[(2, Up), (3, Up)]);
        Scene {
            cluster,
            driver,
            events,
            stop,
        }
    }

    pub fn replicas(&self) -> Vec<ReplicaId> {
        self.cluster.nodes.iter().map(|node| node.id).collect()
    }

    /// Shows the image to the driver, and gives it the first replica.
    pub fn open(&mut self, image: ClusterImage) {
        let partition = PARTITION.find_in_image(&image, GROUP).unwrap();
        let assigned = ReplicaAssignment::new(PARTITION.topic_id, partition);
        let view = ClusterView {
            image: Arc::new(image),
            live: true,
            connected: true,
        };
        self.driver.options.view = watch::channel(view).1;
        let replica = self.cluster.replica(0).clone();
        let opened = GroupEvent::Opened(assigned, replica);
        self.driver.on_group_event(opened);
    }

    /// Lets the driver work until another broker leads, and returns that broker.
    async fn next_leader(&mut self) -> BrokerId {
        let leadership = self.cluster.replica(0).watch_leadership();
        let changed = async {
            loop {
                let now = *leadership.borrow();
                if let Some(leader) = now.leader.filter(|_| !now.is_leader) {
                    return leader.broker_id;
                }
                let event = self.events.recv();
                let event = match self.driver.wake_at() {
                    Some(at) => timeout_at(at, event).await.unwrap_or_default(),
                    None => event.await,
                };
                match event {
                    Some(event) => self.driver.on_task_event(event),
                    None => self.driver.fire_timers(Instant::now()),
                }
            }
        };
        within(changed).await
    }

    pub async fn end(mut self) {
        self.stop.cancel();
        self.cluster.stop_all().await;
    }
}

#[test]
fn only_a_drained_broker_hands_over_to_others_than_the_wanted_leader() {
    let partition = || partition([1, 2, 3].map(replica_on).to_vec());
    let check = |partition: Partition, drained: &[BrokerId], expected: &[BrokerId]| {
        let image = image(partition.clone(), drained);
        assert_eq!(successor_candidates(&image, &partition, LEADER), expected);
    };
    check(partition(), &[], &[WANTED]);
    check(partition(), &[LEADER], &[WANTED, THIRD]);
    check(partition(), &[LEADER, THIRD], &[WANTED]);
    let mut behind = partition();
    behind.isr = vec![LEADER, WANTED];
    check(behind, &[LEADER], &[WANTED]);
    let mut unasked = partition();
    unasked.wanted_leader = None;
    check(unasked, &[LEADER], &[]);
    let mut of_another = partition();
    of_another.leader = Some(THIRD);
    check(of_another, &[LEADER], &[]);
}

/// Regression: a drain waited until the wanted leader had caught up or had left the ISR.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drain_does_not_wait_for_a_replica_that_is_behind() {
    let mut scene = Scene::start().await;
    let replicas = scene.replicas();
    scene.cluster.router.cut(replicas[1]);
    for offset in 1..100 {
        assert_eq!(scene.cluster.ack(0, value("b")).await, offset);
    }
    scene.open(image(partition(replicas), &[LEADER]));
    assert_eq!(scene.next_leader().await, THIRD);
    scene.end().await;
}

/// Regression: after a few failures, the next hand-over started five minutes later, although another replica was ready.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drain_does_not_wait_for_a_replica_that_does_not_take_over() {
    let mut scene = Scene::start().await;
    let replicas = scene.replicas();
    let wanted = replicas[1];
    scene.open(image(partition(replicas), &[LEADER]));
    for _ in 0..10 {
        let group = scene.driver.groups.get_mut(&GROUP).unwrap();
        group.pending_successor = Some(wanted);
        scene
            .driver
            .on_hand_over_ended(GROUP, HandOverOutcome::Failed);
    }
    assert_eq!(scene.next_leader().await, THIRD);
    scene.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_hand_over_of_another_partition_pauses_those_to_the_same_broker() {
    let mut scene = Scene::start().await;
    scene.open(image(partition(scene.replicas()), &[]));
    let (other, failed_at) = (RaftGroupId(2), Instant::now());
    scene.driver.running_hand_overs.insert(other, WANTED);
    scene
        .driver
        .on_hand_over_ended(other, HandOverOutcome::Failed);
    scene.driver.start_requested_hand_overs(failed_at);
    assert_eq!(scene.driver.groups[&GROUP].pending_successor, None);
    assert_eq!(scene.next_leader().await, WANTED);
    scene.end().await;
}

/// Regression: the leader handed over after the whole move, which may wait for a new replica for hours.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hand_over_does_not_wait_for_a_replica_that_is_being_added() {
    let mut scene = Scene::start().await;
    let (old, fourth) = (scene.replicas(), BrokerId(4));
    // The new replica is connected, but never gets the log.
    scene.driver.links = links(&[(2, Up), (3, Up), (4, Up)]);
    let new = ReplicaId {
        broker_id: fourth,
        incarnation: 8,
    };
    let mut moving = partition(vec![old[1], old[2], new, old[0]]);
    moving.isr = vec![LEADER, WANTED, THIRD];
    moving.leader_epoch = scene
        .cluster
        .replica(0)
        .watch_leadership()
        .borrow()
        .leader_epoch;
    moving.reassignment = Some(Box::new(Reassignment {
        target: vec![WANTED, THIRD, fourth],
        original: vec![LEADER, WANTED, THIRD],
        active: true,
        cause: ReassignmentCause::Request,
    }));
    scene.open(image(moving, &[]));
    let is_changing = scene.driver.groups[&GROUP].changing_voters.is_some();
    assert!(is_changing, "the move has begun");
    assert_eq!(scene.next_leader().await, WANTED);
    scene.end().await;
}
