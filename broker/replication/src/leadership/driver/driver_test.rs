//! Tests of the driver with one group, step by step. The replica is real, its peers do not exist.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use chronik_broker_raft::{RaftRequest, Vote, VoteRequest};
use chronik_storage::{RealDisk, Storage, StorageConfig};
use chronik_types::id::{BrokerId, PartitionIndex, RaftGroupId, ReplicaId, TopicId};
use prometheus_client::registry::Registry;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::*;
use crate::peers::LinkState::{Refused, Up};
use crate::peers::PeerTransportOptions;
use crate::replica::TopicIdPartition;
use crate::replica::testing::{campaign, last_log_id};
use crate::replica::{
    LogConfig, PartitionSettings, RecordConfig, ReplicaDependencies, ReplicaOptions,
};
use crate::testing::values::{links, replica_on};
use crate::testing::wait::until;
use crate::throttle::ReplicationThrottle;
use crate::timing::{LinkTiming, RaftTiming};

const GROUP: RaftGroupId = RaftGroupId(7);

async fn open(storage: &Storage, peers: &PeerTransport, voters: &[ReplicaId]) -> Arc<Replica> {
    let state = PartitionSettings {
        isr: voters.iter().map(|voter| voter.broker_id).collect(),
        min_insync_replicas: 1,
        max_message_bytes: 1_048_588,
        log_append_time: false,
        records: RecordConfig::default(),
        log: LogConfig::default(),
    };
    let replica = Replica::open(ReplicaOptions {
        replica_id: voters[0],
        log: storage.open_log(GROUP).unwrap(),
        network: peers.group_network(GROUP, voters[0]),
        timing: RaftTiming::default(),
        state: watch::channel(state).1,
        dependencies: ReplicaDependencies::default(),
    });
    let replica = replica.unwrap();
    replica
        .initialize(voters.iter().copied().collect::<BTreeSet<_>>())
        .await
        .unwrap();
    replica
}

fn storage(folder: &Path) -> Storage {
    let config = StorageConfig {
        dir: folder.to_owned(),
        // The test must also run on a machine whose disk is nearly full.
        reserve_bytes: Some(0),
        ..StorageConfig::default()
    };
    Storage::open(config, Arc::new(RealDisk)).unwrap()
}

pub fn options(stop: CancellationToken) -> LeadershipDriverOptions {
    let replicas = ReplicaRegistry::default();
    let (peers, nudges) = PeerTransport::new(PeerTransportOptions {
        link_bytes: 64 << 20,
        broker_id: BrokerId(1),
        incarnation: Uuid::new_v4(),
        timing: LinkTiming::default(),
        groups: Arc::new(replicas.downgrade()),
        copy_requests: mpsc::channel(1).0,
        metrics: Default::default(),
        fill_throttle: ReplicationThrottle::with_own_rate(None),
        is_disk_stuck: watch::channel(false).1,
        stop: stop.clone(),
    });
    LeadershipDriverOptions {
        broker_id: BrokerId(1),
        timing: CampaignTiming::new(Duration::from_secs(3600)),
        step_down_after: Duration::from_secs(3600),
        peers,
        replicas,
        view: watch::channel(ClusterView::default()).1,
        group_events: mpsc::unbounded_channel().1,
        campaign_requests: nudges,
        leadership_events: mpsc::unbounded_channel().0,
        metrics: BrokerMetrics::register(&mut Registry::default()),
        draining: watch::channel(false).1,
        stop,
    }
}

/// Broker 1's replica of a group with three voters.
struct Setup {
    replica: Arc<Replica>,
    voters: [ReplicaId; 3],
    stop: CancellationToken,
    _storage: Storage,
    _folder: tempfile::TempDir,
}

impl Setup {
    /// The driver does not have the group yet.
    async fn start() -> (Self, LeadershipDriver, mpsc::UnboundedReceiver<TaskEvent>) {
        let folder = tempfile::tempdir().unwrap();
        let stop = CancellationToken::new();
        let (driver, events) = LeadershipDriver::new(options(stop.clone()));
        let voters = [1, 2, 3].map(replica_on);
        let storage = storage(folder.path());
        let setup = Self {
            replica: open(&storage, &driver.options.peers, &voters).await,
            voters,
            stop,
            _storage: storage,
            _folder: folder,
        };
        (setup, driver, events)
    }

    async fn stop(&self) {
        self.stop.cancel();
        self.replica.shutdown().await;
    }
}

async fn grant(replica: &Replica, vote: Vote) {
    let request = RaftRequest::Vote(VoteRequest {
        vote,
        last_log_id: last_log_id(replica),
        is_forced: false,
    });
    replica
        .engine()
        .handle_request(request, false)
        .await
        .unwrap();
    assert_eq!(replica.vote(), vote);
}

fn opened(in_order: &[ReplicaId], replica: &Arc<Replica>) -> GroupEvent {
    let assigned = ReplicaAssignment {
        group: GROUP,
        topic_partition: TopicIdPartition {
            topic_id: TopicId(Uuid::from_u128(1)),
            partition: PartitionIndex(0),
        },
        replicas: in_order.to_vec(),
        voters: in_order.to_vec(),
        adding: Vec::new(),
        reassignment_epoch: None,
    };
    GroupEvent::Opened(assigned, replica.clone())
}

/// Regression: new partitions began with leader epoch 1 or 2, depending on which of their replicas opened first.
#[tokio::test]
async fn a_new_replica_takes_no_term_until_a_majority_answers() {
    let (setup, mut driver, mut events) = Setup::start().await;
    driver.links = links(&[(2, Up), (3, Up)]);
    driver.on_group_event(opened(&setup.voters, &setup.replica));
    driver.fire_timers(Instant::now());
    assert!(driver.groups[&GROUP].campaign.is_some());
    while !matches!(events.recv().await.unwrap(), TaskEvent::CampaignEnded(..)) {}
    assert_eq!(setup.replica.vote().term, 0);
    setup.stop().await;
}

#[tokio::test]
async fn a_rival_ends_the_wait_for_a_campaign_and_the_next_one_starts() {
    let (setup, mut driver, mut events) = Setup::start().await;
    // Broker 2 is connected, broker 3 is not.
    driver.links = links(&[(2, Up)]);
    driver.on_group_event(opened(&setup.voters, &setup.replica));
    driver.step_and_start_campaigns(GROUP, ElectionEvent::Rival(1));
    let running = driver.groups[&GROUP].campaign.clone().unwrap();
    driver.step_and_start_campaigns(GROUP, ElectionEvent::Rival(5));
    assert!(running.is_cancelled());
    let has_next = |driver: &LeadershipDriver| {
        let campaign = driver.groups[&GROUP].campaign.as_ref();
        campaign.is_some_and(|campaign| !campaign.is_cancelled())
    };
    while !has_next(&driver) {
        driver.on_task_event(events.recv().await.unwrap());
    }
    assert_eq!(driver.campaigns.running_count(), 1);
    setup.stop().await;
}

/// Regression: the successor of a stopping broker campaigned again at once, so most hand-overs took several terms.
#[tokio::test]
async fn the_election_of_a_hand_over_is_not_interrupted_by_a_campaign() {
    let (setup, mut driver, _events) = Setup::start().await;
    let (replica, voters) = (&setup.replica, setup.voters);
    campaign(replica);
    until("the first election", || replica.vote().term == 1).await;
    driver.links = links(&[(2, Up), (3, Up)]);
    driver.on_group_event(opened(&voters, replica));
    assert!(driver.groups[&GROUP].election.wake_at().unwrap() <= Instant::now());

    // As in a hand-over, Raft starts this election without the driver.
    campaign(replica);
    until("the next election", || replica.vote().term == 2).await;
    let began = Instant::now();
    driver.on_task_event(TaskEvent::LeadershipChanged(GROUP));
    assert!(
        driver.groups[&GROUP].election.wake_at().unwrap() >= began + Duration::from_millis(400)
    );
    setup.stop().await;
}

#[tokio::test]
async fn a_voter_does_not_wait_for_the_election_of_a_dead_candidate() {
    let (setup, mut driver, _events) = Setup::start().await;
    let (replica, voters) = (&setup.replica, setup.voters);
    grant(replica, Vote::new(1, voters[1])).await;
    driver.links = links(&[(2, Up), (3, Up)]);
    driver.on_group_event(opened(&voters, replica));
    grant(replica, Vote::new(2, voters[1])).await;
    let began = Instant::now();
    driver.on_task_event(TaskEvent::LeadershipChanged(GROUP));
    assert!(
        driver.groups[&GROUP].election.wake_at().unwrap() >= began + Duration::from_millis(400)
    );

    driver.links = links(&[(2, Refused), (3, Up)]);
    driver.reevaluate_election(GROUP);
    assert!(driver.groups[&GROUP].election.wake_at().unwrap() <= Instant::now());
    setup.stop().await;
}

/// Regression: a replica with an outdated image counted the assigned replicas, and waited for them.
#[tokio::test]
async fn the_voters_of_the_log_decide_whether_a_replica_campaigns() {
    let (setup, mut driver, _events) = Setup::start().await;
    driver.on_group_event(opened(&[4, 1, 5].map(replica_on), &setup.replica));
    driver.on_links_changed(links(&[(4, Up), (5, Up)]));
    assert_eq!(driver.groups[&GROUP].election.wake_at(), None);
    // Broker 4 is preferred, but cannot campaign.
    driver.on_links_changed(links(&[(2, Up), (4, Up)]));
    assert!(driver.groups[&GROUP].election.wake_at().unwrap() <= Instant::now());
    setup.stop().await;
}

#[tokio::test]
async fn requested_hand_overs_are_considered_again_after_a_change_of_voters() {
    let (setup, mut driver, _events) = Setup::start().await;
    let (replica, voters) = (&setup.replica, setup.voters);
    driver.on_group_event(opened(&voters, replica));
    driver.next_hand_over_at = None;
    driver.on_task_event(TaskEvent::VotersChanged(GROUP));
    assert!(driver.next_hand_over_at.is_some());
    setup.stop().await;
}

/// Regression: one of 10,000 partitions had no leader for 20 seconds, because its first candidate did not campaign.
#[tokio::test]
async fn the_second_candidate_waits_less_as_groups_get_leaders() {
    let (setup, mut driver, _events) = Setup::start().await;
    let replica = &setup.replica;
    driver.options.timing = CampaignTiming::new(Duration::from_millis(50));
    driver.links = links(&[(2, Up), (3, Up)]);
    driver.leaderless_count = 10_000;
    let second = [2, 1, 3].map(replica_on);
    let began = Instant::now();
    driver.on_group_event(opened(&second, replica));
    let due = |driver: &LeadershipDriver| driver.groups[&GROUP].election.wake_at().unwrap();
    driver.shorten_campaign_stagger();
    let late = began + Duration::from_secs(19);
    assert!(due(&driver) > late);
    driver.leaderless_count = 6_000;
    driver.shorten_campaign_stagger();
    assert!(due(&driver) > late, "most still have no leader");
    driver.leaderless_count = 1;
    driver.shorten_campaign_stagger();
    assert!(due(&driver) < Instant::now() + Duration::from_secs(2));
    setup.stop().await;
}
