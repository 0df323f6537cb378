//! The simulated controllers: the real state machine, sessions, placement planner and health check, as one node. The
//! Raft between the controllers is left out, so a command takes effect at once or not at all.
//!
//! Invariant: only commands change the state. An outage loses what a leading controller has in memory, and nothing
//! else.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use chronik_controller_core::rpc::sessions::report_from_wire;
use chronik_controller_core::scheduler::planner::PlacementPlanner;
use chronik_controller_core::session_tracker::SessionTracker;
use chronik_controller_metadata::apply::apply;
use chronik_controller_metadata::command::{
    BecomeLeader, BrokerSession, ClusterFounding, Command, CommandOutcome, ReassignmentChange,
    RegisterBroker, ReportPartitions, SetTopicConfigs, TopicPlan,
};
use chronik_controller_metadata::state::MetadataState;
use chronik_proto::v1;
use chronik_types::cluster_image::{ClusterImage, Gateway, Partition, TRANSACTION_VERSION};
use chronik_types::cluster_level::ClusterLevel;
use chronik_types::epoch::BrokerEpoch;
use chronik_types::id::{BrokerId, ControllerId, PartitionIndex, RaftGroupId, ReplicaId};
use chronik_types::incarnation::have_same_lock;
use parking_lot::Mutex;
use tokio::sync::watch;
use uuid::Uuid;

use crate::plan::{GroupPlan, topic_of};
use crate::trace::event;

/// The controllers' machine in the simulated network.
pub const CONTROLLER: BrokerId = BrokerId(0);
const SESSION_TIMEOUT: Duration = Duration::from_secs(3);
/// Shorter than the default, so that short runs hand partitions back.
const LEADER_BALANCE_DELAY: Duration = Duration::from_secs(1);
const COPIES_PER_BROKER_MAX: usize = 4;
const PASS_INTERVAL_MS: u64 = 100;

pub type SharedController = Arc<Mutex<Controller>>;

pub struct Controller {
    state: MetadataState,
    level: ClusterLevel,
    /// None during an outage.
    leader: Option<LeaderMemory>,
    images: watch::Sender<Arc<ClusterImage>>,
    now_ms: u64,
    /// The replicas of each partition that is not being moved, and since when it has them.
    settled_replicas: BTreeMap<RaftGroupId, (Vec<ReplicaId>, u64)>,
    /// How much later than usual a broker gets each image.
    pub image_delays_ms: BTreeMap<BrokerId, u64>,
}

struct LeaderMemory {
    liveness: SessionTracker,
    planner: PlacementPlanner,
}

impl Controller {
    pub fn found(level: ClusterLevel) -> SharedController {
        let mut controller = Controller {
            state: MetadataState::default(),
            level,
            leader: None,
            images: watch::Sender::default(),
            now_ms: 0,
            settled_replicas: BTreeMap::new(),
            image_delays_ms: BTreeMap::new(),
        };
        controller.start();
        // Health asks for a gateway. The simulated clients stand for it.
        let gateway = Gateway {
            gateway_id: "clients".to_owned(),
            incarnation_id: Uuid::nil(),
            rack: None,
            endpoints: Vec::new(),
            transaction_version: TRANSACTION_VERSION,
        };
        controller.propose(Command::RegisterGateway { gateway });
        Arc::new(Mutex::new(controller))
    }

    pub fn is_up(&self) -> bool {
        self.leader.is_some()
    }

    pub fn stop(&mut self) {
        self.leader = None;
    }

    /// Elects a leader, unless there is one.
    pub fn start(&mut self) {
        if self.is_up() {
            return;
        }
        let mut liveness = SessionTracker::new(SESSION_TIMEOUT);
        liveness.reset(&self.state.image, Instant::now());
        let planner = PlacementPlanner::new(COPIES_PER_BROKER_MAX, LEADER_BALANCE_DELAY);
        self.leader = Some(LeaderMemory { liveness, planner });
        self.propose(Command::BecomeLeader(BecomeLeader {
            controller_id: ControllerId(1),
            cluster_id: "simulation".to_owned(),
            controllers: Vec::new(),
            founding: Some(ClusterFounding {
                founding_id: Uuid::max(),
                level: self.level,
            }),
            leadership: Some(Uuid::new_v4()),
        }));
    }

    pub fn image(&self) -> Arc<ClusterImage> {
        self.state.image.clone()
    }

    pub fn watch(&self) -> watch::Receiver<Arc<ClusterImage>> {
        self.images.subscribe()
    }

    /// None during an outage.
    pub fn propose(&mut self, command: Command) -> Option<CommandOutcome> {
        self.leader.as_ref()?;
        let (outcome, change) = apply(&mut self.state, command);
        if let Some(change) = change {
            for broker in &change.brokers {
                event!(
                    "image {}: broker {} is fenced: {}",
                    change.revision,
                    broker.broker_id,
                    broker.fenced
                );
            }
            for (_, partition) in &change.partitions {
                event!("image {}: {}", change.revision, describe(partition));
            }
            self.note_assignments();
            self.images.send_replace(self.image());
        }
        Some(outcome)
    }

    fn note_assignments(&mut self) {
        let mut before = std::mem::take(&mut self.settled_replicas);
        for partition in self
            .state
            .image
            .partitions()
            .filter(|one| one.active_reassignment().is_none())
        {
            let (group, mut replicas) = (partition.raft_group_id, partition.replicas.clone());
            replicas.sort_unstable();
            let same = before
                .remove(&group)
                .filter(|(known, _)| *known == replicas);
            self.settled_replicas
                .insert(group, same.unwrap_or((replicas, self.now_ms)));
        }
    }

    pub fn has_kept_replicas_since(&self, group: RaftGroupId, at_ms: u64) -> bool {
        let settled = self.settled_replicas.get(&group);
        settled.is_some_and(|(_, since_ms)| *since_ms <= at_ms)
    }

    /// Ends the sessions that have expired, and proposes what the planner asks for.
    pub fn step(&mut self, now_ms: u64) {
        self.now_ms = now_ms;
        let Some(leader) = self
            .leader
            .as_mut()
            .filter(|_| now_ms.is_multiple_of(PASS_INTERVAL_MS))
        else {
            return;
        };
        let (image, now) = (self.state.image.clone(), Instant::now());
        leader.liveness.adopt_sessions(&image, now);
        let brokers = leader.liveness.take_expired(now).brokers;
        let planned = leader.planner.plan(&image, now).commands;
        if !brokers.is_empty() {
            self.propose(Command::FenceBrokers { brokers });
        }
        for command in planned {
            self.propose(command);
        }
    }

    /// None: the broker is refused for now.
    pub fn register(&mut self, command: RegisterBroker) -> Option<BrokerEpoch> {
        let broker_id = command.broker_id;
        let holder = self.state.image.brokers.get(&broker_id);
        if holder.is_some_and(|holder| {
            !holder.fenced
                && have_same_lock(holder.incarnation_id, command.incarnation_id) == Some(false)
        }) {
            return None;
        }
        let (CommandOutcome::BrokerRegistered(broker_epoch)
        | CommandOutcome::BrokerChangedFolder(broker_epoch)) =
            self.propose(Command::RegisterBroker(command))?
        else {
            return None;
        };
        self.heartbeat(BrokerSession {
            broker_id,
            broker_epoch,
        });
        Some(broker_epoch)
    }

    /// Returns whether the session is still valid.
    pub fn heartbeat(&mut self, session: BrokerSession) -> bool {
        let broker = self.state.image.brokers.get(&session.broker_id);
        let is_live = broker.is_some_and(|b| !b.fenced && b.broker_epoch == session.broker_epoch);
        if let Some(leader) = self.leader.as_mut().filter(|_| is_live) {
            leader.liveness.renew_broker(session, Instant::now());
        }
        is_live
    }

    /// Returns whether the session is still valid.
    pub fn report(&mut self, session: BrokerSession, reports: &[v1::PartitionReport]) -> bool {
        let reports = reports.iter().map(report_from_wire).collect();
        let command = Command::ReportPartitions(ReportPartitions { session, reports });
        self.propose(command) != Some(CommandOutcome::Fenced)
    }

    /// Creates the topics whose time has come, once all their brokers are registered.
    pub fn create_topics(&mut self, groups: &[GroupPlan], now_ms: u64) {
        while let Some(group) = groups.get(self.state.next_raft_group_id as usize - 1)
            && group.created_at_ms <= now_ms
            && self.is_up()
            && (group.brokers.iter()).all(|id| self.state.image.brokers.contains_key(id))
        {
            event!("the topic of group {} is created", group.id);
            let topics = vec![TopicPlan {
                topic_id: topic_of(group.id),
                name: format!("t{}", group.id),
                configs: group.topic_configs(),
                assignments: vec![group.brokers.clone()],
                by_hand: false,
            }];
            let created = CommandOutcome::Topics(vec![Ok(topic_of(group.id))]);
            assert_eq!(
                self.propose(Command::CreateTopics { topics }),
                Some(created)
            );
        }
    }

    /// Returns whether the topic's configs have changed.
    pub fn set_configs(&mut self, group: &GroupPlan) -> bool {
        let (image, topic_id, configs) = (self.image(), topic_of(group.id), group.topic_configs());
        let Some(topic) = image.topic(topic_id).filter(|it| it.configs != configs) else {
            return false;
        };
        event!("group {} is to have the configs {configs:?}", group.id);
        let expected = topic.configs.clone();
        let command = Command::SetTopicConfigs(SetTopicConfigs {
            topic_id,
            expected,
            configs,
        });
        self.propose(command) == Some(CommandOutcome::Topics(vec![Ok(topic_id)]))
    }

    /// Requests a move, or cancels it if there is no target.
    pub fn reassign(&mut self, group: RaftGroupId, target: Option<Vec<BrokerId>>) {
        let changes = vec![ReassignmentChange {
            topic_id: topic_of(group),
            partition: PartitionIndex(0),
            target: target.clone(),
            cause: Default::default(),
            planned_from: None,
            keeps_replica_count: false,
        }];
        let outcome = self.propose(Command::AlterReassignments { changes });
        event!("group {group} is to move to {target:?}: {outcome:?}");
    }
}

/// None before the topic is created, and after it is deleted.
pub fn partition_of(image: &ClusterImage, group: RaftGroupId) -> Option<&Partition> {
    image.topic(topic_of(group))?.partition(PartitionIndex(0))
}

fn describe(partition: &Partition) -> String {
    let numbers = |ids: &[BrokerId]| Vec::from_iter(ids.iter().map(|id| id.0));
    let replicas = partition.replicas.iter();
    format!(
        "group {}: leader {:?} in epoch {}, replicas {:?}, ISR {:?}, target {:?}, wanted leader {:?}",
        partition.raft_group_id,
        partition.leader.map(|id| id.0),
        partition.leader_epoch,
        Vec::from_iter(replicas.map(|id| (id.broker_id.0, id.incarnation))),
        numbers(&partition.isr),
        partition
            .reassignment
            .as_ref()
            .map(|moving| numbers(&moving.target)),
        partition.wanted_leader.map(|id| id.0),
    )
}
