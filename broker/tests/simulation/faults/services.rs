//! Faults of the controllers and the bucket, and what an operator asks for.

use chronik_controller_metadata::command::Command;
use chronik_controller_metadata::command::decision::OperatorDecision;
use chronik_types::cluster_image::DrainMode;
use chronik_types::cluster_level::ClusterLevel;
use rand::RngExt;
use rand::seq::{IndexedRandom, IteratorRandom, SliceRandom};

use super::{Faults, random_broker};
use crate::controller::{CONTROLLER, partition_of};
use crate::fault_kinds::{BucketFault, ControllerFault, OperatorAction};
use crate::plan::{pick, topic_of};
use crate::reached;
use crate::trace::event;
use crate::world::World;

impl Faults {
    pub(super) fn strike_controller(
        &mut self,
        fault: ControllerFault,
        until_ms: u64,
        world: &mut World,
    ) {
        let id = random_broker(world);
        match fault {
            ControllerFault::Outage => {
                world.cluster.controller.lock().stop();
                let fault = "the controllers are down".to_owned();
                self.lasts(until_ms, fault, |world| {
                    world.cluster.controller.lock().start()
                });
            }
            ControllerFault::CutFromBroker => {
                self.cut(id, CONTROLLER, until_ms, world);
                self.cut(CONTROLLER, id, until_ms, world);
            }
            ControllerFault::LateImages => {
                let delay_ms = world.random.random_range(100..4_000);
                world
                    .cluster
                    .controller
                    .lock()
                    .image_delays_ms
                    .insert(id, delay_ms);
                let fault = format!("broker {id} gets its images {delay_ms} ms late");
                self.lasts(until_ms, fault, move |world| {
                    world.cluster.controller.lock().image_delays_ms.remove(&id);
                });
            }
        }
    }

    /// During an outage of the controllers, the request fails.
    pub(super) fn operate(&mut self, action: OperatorAction, until_ms: u64, world: &mut World) {
        let (broker_id, image, cluster) =
            (random_broker(world), world.image(), world.cluster.clone());
        let (plan, random) = (&cluster.plan, &mut world.random);
        let group = plan.groups.choose(random).unwrap().id;
        let Some(partition) = partition_of(&image, group) else {
            return;
        };
        let controller = || cluster.controller.lock();
        match action {
            OperatorAction::Move => {
                controller().reassign(group, Some(plan.random_assignment(random)))
            }
            OperatorAction::CancelMove => controller().reassign(group, None),
            OperatorAction::PreferOtherLeader => {
                let mut brokers = partition.planned_brokers();
                brokers.shuffle(random);
                controller().reassign(group, Some(brokers));
            }
            OperatorAction::DrainLeaders => {
                let set_drain = move |drain| Command::SetBrokerDrain { broker_id, drain };
                controller().propose(set_drain(DrainMode::Leaders));
                let fault = format!("broker {broker_id} is to lead nothing");
                self.lasts(until_ms, fault, move |world| {
                    world
                        .cluster
                        .controller
                        .lock()
                        .propose(set_drain(DrainMode::None));
                });
            }
            // One topic stays, or the rest of the run would show nothing.
            OperatorAction::DeleteTopic if image.topics.len() > 1 => {
                let (topic_ids, purges) = (vec![topic_of(group)], plan.has_bucket());
                let outcome = controller().propose(Command::DeleteTopics { topic_ids, purges });
                event!("the topic of group {group} is to be deleted: {outcome:?}");
            }
            OperatorAction::DeleteTopic => {}
            OperatorAction::ChangeConfig => {
                let mut changed = world.configs.latest(group).clone();
                changed.change_at_random(partition.planned_brokers().len(), plan, random);
                if world.change_configs(group, |configs| *configs = changed) {
                    reached::note("config changed");
                }
            }
        }
    }

    /// Finalizes the upgrade, or tries again in the next step if the controllers are down.
    pub(super) fn raise_level_if_due(&mut self, world: &World) {
        let is_due = (world.cluster.plan.level_rises_at_ms).is_some_and(|at| at <= world.now_ms);
        if !is_due || world.image().level() == ClusterLevel::TOP {
            return;
        }
        let decision = OperatorDecision::RaiseLevel(ClusterLevel::TOP);
        let outcome = world
            .cluster
            .controller
            .lock()
            .propose(Command::Decide { decision });
        if outcome.is_some() {
            event!("the cluster level rises");
            reached::note("level raised");
        }
    }

    pub(super) fn strike_bucket(&mut self, fault: BucketFault, until_ms: u64, world: &mut World) {
        let (bucket, random) = (&world.cluster.bucket, &mut world.random);
        let tiered = world
            .cluster
            .plan
            .groups
            .iter()
            .filter(|group| group.is_tiered());
        let Some(group) = tiered.choose(random) else {
            return;
        };
        match fault {
            BucketFault::LostObjects => return bucket.lose_objects(group.id, world.now_ms, random),
            BucketFault::LostRequests => {
                bucket.faults.lock().lost_share = pick(&[0.1, 0.5, 1.0], random)
            }
            BucketFault::Latency => {
                bucket.faults.lock().extra_delay_max_ms = random.random_range(50..1_500)
            }
        }
        let fault = format!("the bucket has the fault {fault:?}");
        self.lasts(until_ms, fault, |world| {
            world.cluster.bucket.heal(world.now_ms)
        });
    }
}
