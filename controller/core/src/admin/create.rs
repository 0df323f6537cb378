//! CreateTopics and CreatePartitions: checks, placement, and the wait for leaders.

use std::collections::{BTreeMap, HashMap, HashSet};

use chronik_controller_metadata::admin_refusal::AdminRefusal;
use chronik_controller_metadata::apply::TopicNames;
use chronik_controller_metadata::command::{Command, PartitionsPlan, TopicPlan, TopicRefusal};
use chronik_controller_metadata::config::Config;
use chronik_controller_metadata::limits::{TOPICS_MAX, check_count, run_blocking};
use chronik_controller_metadata::partition_counts::PartitionCounts;
use chronik_controller_metadata::placement_policy::LeaderRacks;
use chronik_proto::{uuid_bytes, v1};
use chronik_types::cluster_image::ClusterImage;
use chronik_types::id::{BrokerId, TopicId};
use chronik_types::resource_configs::ConfigValues;
use chronik_types::topic_config::{self, InvalidTopicConfig};
use chronik_types::topic_name::{self, CONSUMER_OFFSETS, TRANSACTION_STATE};
use futures::future::BoxFuture;
use tonic::Status;
use uuid::Uuid;

use super::{await_leaders, propose_topic_command, topic_named_twice, topic_result};
use crate::controller::ControllerHandle;
use crate::feature::ControllerFeatures;
use crate::placement::assign::{PlacementCandidate, assign_replicas, placement_candidates};
use crate::sample::ClusterUsage;

type E = v1::AdminError;

/// Kafka's replication factor is a 16-bit integer.
const REPLICATION_FACTOR_MAX: i32 = i16::MAX as i32;

pub async fn create_topics(
    controller: &ControllerHandle,
    mut request: v1::CreateTopicsRequest,
) -> Result<v1::CreateTopicsResponse, Status> {
    crate::holdings::refuse_forgotten_internal_topics(controller, &request.topics).await?;
    check_count("topics", request.topics.len(), TOPICS_MAX)?;
    let (config, partition_counts) = (
        controller.config().clone(),
        controller.feed().partition_state_counts(),
    );
    let mut placed = request
        .topics
        .iter_mut()
        .filter(|topic| topic.assignments.is_empty());
    if let Some(topic) = placed.find(|topic| topic.name == CONSUMER_OFFSETS) {
        controller
            .member_reports()
            .fill_offsets_topic_defaults(&partition_counts.image, topic);
    }
    let usage = controller.samples().last_usage();
    let mut results = run_blocking(move || {
        TopicPlanner::new(&config, &partition_counts.image, &partition_counts)
            .deprioritize_faulty_brokers(&usage)
            .plan_all_topics(&request.topics)
    })
    .await?;
    let mut leaderless = HashSet::new();
    if !request.validate_only {
        let command = |topics| Command::CreateTopics { topics };
        let created = propose_plans(controller, &mut results, command).await?;
        leaderless = await_leaders(controller, &created, request.timeout_ms).await;
    }
    let topics = results
        .into_iter()
        .map(|(name, result)| created_topic(name, result, &leaderless))
        .collect();
    Ok(v1::CreateTopicsResponse { topics })
}

pub fn create_partitions(
    controller: &ControllerHandle,
    request: v1::CreatePartitionsRequest,
) -> BoxFuture<'_, Result<v1::TopicResults, Status>> {
    Box::pin(async move {
        check_count("topics", request.topics.len(), TOPICS_MAX)?;
        let (config, partition_counts) = (
            controller.config().clone(),
            controller.feed().partition_state_counts(),
        );
        let usage = controller.samples().last_usage();
        let features = controller.features();
        let features = features.ok_or_else(|| Status::unavailable("the controller is stopping"))?;
        let mut results = run_blocking(move || {
            TopicPlanner::new(&config, &partition_counts.image, &partition_counts)
                .deprioritize_faulty_brokers(&usage)
                .plan_all_partitions(&features, &request.topics)
        })
        .await?;
        let mut leaderless = HashSet::new();
        if !request.validate_only {
            let command = |topics| Command::CreatePartitions { topics };
            let grown = propose_plans(controller, &mut results, command).await?;
            leaderless = await_leaders(controller, &grown, request.timeout_ms).await;
        }
        let topics = results
            .into_iter()
            .map(|(name, result)| match result {
                Ok(plan) if leaderless.contains(&plan.topic_id) => v1::TopicResult {
                    topic_id: uuid_bytes(plan.topic_id.0),
                    ..topic_result(name, Err(leader_timeout_refusal()))
                },
                result => topic_result(name, result.map(|plan| plan.topic_id)),
            })
            .collect();
        Ok(v1::TopicResults { topics })
    })
}

/// Checks and places topics that have to be created together. The error is that of the first one that cannot.
pub fn plan_topics(
    controller: &ControllerHandle,
    image: &ClusterImage,
    topics: &[v1::NewTopic],
) -> Result<Vec<TopicPlan>, AdminRefusal> {
    let mut planner = TopicPlanner {
        budget: usize::MAX,
        ..TopicPlanner::new(
            controller.config(),
            image,
            &controller.feed().partition_state_counts(),
        )
    }
    .deprioritize_faulty_brokers(&controller.samples().last_usage());
    topics
        .iter()
        .map(|topic| {
            planner
                .plan_topic(&super::internal_topics::without_forbidden_configs(topic))
                .map_err(|refused| prefix_with_topic(&topic.name, refused))
        })
        .collect()
}

/// Does not wait for leaders. The error is that of the first topic that was refused.
pub fn create_planned_topics(
    controller: &ControllerHandle,
    plans: Vec<TopicPlan>,
) -> BoxFuture<'_, Result<Result<(), AdminRefusal>, Status>> {
    Box::pin(async move {
        let mut results: Vec<_> = plans
            .into_iter()
            .map(|plan| (plan.name.clone(), Ok(plan)))
            .collect();
        let command = |topics| Command::CreateTopics { topics };
        propose_plans(controller, &mut results, command).await?;
        Ok(results.into_iter().try_for_each(|(name, result)| {
            result
                .map(drop)
                .map_err(|refused| prefix_with_topic(&name, refused))
        }))
    })
}

fn prefix_with_topic(topic: &str, refused: AdminRefusal) -> AdminRefusal {
    AdminRefusal::new(
        refused.error,
        format!("topic '{topic}': {}", refused.message),
    )
}

/// Proposes the plans, and replaces refused ones with the refusals. Returns the topics of the others.
async fn propose_plans<Plan: Clone>(
    controller: &ControllerHandle,
    results: &mut [(String, Result<Plan, AdminRefusal>)],
    command: fn(Vec<Plan>) -> Command,
) -> Result<Vec<TopicId>, Status> {
    let plans: Vec<Plan> = results
        .iter()
        .filter_map(|(_, result)| result.as_ref().ok().cloned())
        .collect();
    if plans.is_empty() {
        return Ok(Vec::new());
    }
    let outcomes = propose_topic_command(controller, command(plans)).await?;
    let accepted = outcomes
        .iter()
        .filter_map(|outcome| outcome.as_ref().ok().copied())
        .collect();
    let planned = results.iter_mut().filter(|(_, result)| result.is_ok());
    for ((name, result), outcome) in planned.zip(outcomes) {
        if let Err(refusal) = outcome {
            *result = Err(AdminRefusal::for_topic(name, refusal));
        }
    }
    Ok(accepted)
}

fn leader_timeout_refusal() -> AdminRefusal {
    AdminRefusal::new(
        E::TimedOut,
        "created, but not every partition has a leader yet",
    )
}

fn created_topic(
    name: String,
    result: Result<TopicPlan, AdminRefusal>,
    leaderless: &HashSet<TopicId>,
) -> v1::CreatedTopic {
    let plan = match result {
        Ok(plan) => plan,
        Err(refused) => {
            return v1::CreatedTopic {
                name,
                error: refused.error.into(),
                error_message: refused.message,
                ..Default::default()
            };
        }
    };
    let late = leaderless
        .contains(&plan.topic_id)
        .then(leader_timeout_refusal);
    let first = plan.assignments.first().map_or(0, Vec::len);
    v1::CreatedTopic {
        name,
        error: late.as_ref().map_or(E::None, |late| late.error).into(),
        error_message: late.map(|late| late.message).unwrap_or_default(),
        topic_id: uuid_bytes(plan.topic_id.0),
        partition_count: i32::try_from(plan.assignments.len()).unwrap_or(i32::MAX),
        replication_factor: i32::try_from(first).unwrap_or(i32::MAX),
        configs: plan.configs.into_iter().collect(),
    }
}

/// Checks and places the topics of one request, one after the other.
pub struct TopicPlanner<'a> {
    config: &'a Config,
    image: &'a ClusterImage,
    candidates: Vec<PlacementCandidate>,
    names: TopicNames,
    /// Partitions that this request may still create.
    budget: usize,
}

impl<'a> TopicPlanner<'a> {
    pub fn new(
        config: &'a Config,
        image: &'a ClusterImage,
        partition_counts: &PartitionCounts,
    ) -> Self {
        let budget = usize::try_from(config.partitions_per_request_max).unwrap_or(usize::MAX);
        Self {
            config,
            image,
            candidates: placement_candidates(image, partition_counts),
            names: TopicNames::default(),
            budget,
        }
    }

    /// Puts the brokers last that the samples show as unhealthy.
    pub fn deprioritize_faulty_brokers(mut self, usage: &ClusterUsage) -> Self {
        let faults = usage.broker_health.faults(self.image);
        for candidate in &mut self.candidates {
            candidate.has_fault = faults.contains_key(&candidate.broker_id);
        }
        self
    }

    /// One result for each name.
    fn plan_all_topics(
        &mut self,
        topics: &[v1::NewTopic],
    ) -> Vec<(String, Result<TopicPlan, AdminRefusal>)> {
        let mut counts: HashMap<&str, usize> = HashMap::new();
        for topic in topics {
            *counts.entry(&topic.name).or_default() += 1;
        }
        let plan = |topic: &v1::NewTopic| {
            let result = match counts.remove(topic.name.as_str())? {
                1 => self.plan_topic(topic),
                _ => Err(topic_named_twice()),
            };
            Some((topic.name.clone(), result))
        };
        topics.iter().filter_map(plan).collect()
    }

    fn plan_all_partitions(
        &mut self,
        features: &ControllerFeatures,
        topics: &[v1::NewPartitions],
    ) -> Vec<(String, Result<PartitionsPlan, AdminRefusal>)> {
        let mut seen = HashSet::new();
        let mut results = Vec::with_capacity(topics.len());
        for topic in topics {
            let result = if seen.insert(topic.name.as_str()) {
                let present = self.image.topic_by_name(&topic.name);
                let allowed = present.map_or(Ok(()), |present| {
                    features
                        .iter()
                        .try_for_each(|one| one.check_new_partitions(self.image, present))
                });
                allowed.and_then(|()| self.plan_partitions(topic))
            } else {
                Err(topic_named_twice())
            };
            results.push((topic.name.clone(), result));
        }
        results
    }

    pub fn plan_topic(&mut self, topic: &v1::NewTopic) -> Result<TopicPlan, AdminRefusal> {
        topic_name::check(&topic.name).map_err(|why| {
            AdminRefusal::new(E::InvalidTopicName, format!("Topic name is invalid: {why}"))
        })?;
        let refuse = |refusal| AdminRefusal::for_topic(&topic.name, refusal);
        self.names
            .check_available(self.image, &topic.name)
            .map_err(refuse)?;
        let invalid =
            |error: InvalidTopicConfig| AdminRefusal::new(E::InvalidConfig, error.to_string());
        let mut configs: BTreeMap<String, String> = BTreeMap::new();
        for (name, value) in &topic.configs {
            let value = topic_config::canonical_value(name, value).map_err(invalid)?;
            configs.insert(name.clone(), value);
        }
        self.image
            .resource_configs
            .check_effective_topic_configs(&configs)
            .map_err(invalid)?;
        super::tier_configs::check_configs(self.config, &topic.name, &BTreeMap::new(), &configs)?;
        if topic.name == TRANSACTION_STATE && !self.image.supports_transactions() {
            return Err(refuse(TopicRefusal::BrokersWithoutTransactions));
        }
        super::internal_topics::prepare_new_topic(&topic.name, &mut configs)?;
        let assignments = if topic.assignments.is_empty() {
            self.place_topic(topic, &configs)?
        } else {
            self.charge_partition_budget(topic.assignments.len())?;
            let count = topic
                .assignments
                .first()
                .map_or(0, |list| list.broker_ids.len());
            self.check_manual_assignments(&topic.assignments, count)?
        };
        topic_config::check_registry_store(&topic.name, assignments.len(), &configs)
            .map_err(invalid)?;
        let topic_id = TopicId(Uuid::new_v4());
        Ok(TopicPlan {
            topic_id,
            name: topic.name.clone(),
            configs,
            assignments,
            by_hand: !topic.assignments.is_empty(),
        })
    }

    pub fn plan_partitions(
        &mut self,
        topic: &v1::NewPartitions,
    ) -> Result<PartitionsPlan, AdminRefusal> {
        let present = super::find_planned_topic(self.image, &topic.name, &topic.topic_id)?;
        super::internal_topics::check_can_add_partitions(present)?;
        super::registry_configs::check_can_add_partitions(present)?;
        let present_count = present.partitions.len();
        let total = usize::try_from(topic.total_count).unwrap_or(0);
        if total <= present_count {
            let why = match total == present_count {
                true => format!("Topic already has {present_count} partition(s)."),
                false => format!(
                    "The topic {} currently has {present_count} partition(s); {} would not be an increase.",
                    topic.name, topic.total_count
                ),
            };
            return Err(AdminRefusal::new(E::InvalidPartitions, why));
        }
        let added = total - present_count;
        self.charge_partition_budget(added)?;
        // While a partition is moved, it also has the replicas that leave.
        let first = present.partitions.first();
        let replication_factor = first.map_or(1, |first| first.planned_brokers().len());
        let assignments = if topic.assignments.is_empty() {
            self.assign_brokers(added, replication_factor, &present.configs)?
        } else if topic.assignments.len() == added {
            self.check_manual_assignments(&topic.assignments, replication_factor)?
        } else {
            return Err(AdminRefusal::new(
                E::InvalidReplicaAssignment,
                format!("{added} new partitions need {added} assignments"),
            ));
        };
        Ok(PartitionsPlan {
            topic_id: present.topic_id,
            present_count,
            replication_factor: Some(replication_factor),
            assignments,
            by_hand: !topic.assignments.is_empty(),
        })
    }

    fn place_topic(
        &mut self,
        topic: &v1::NewTopic,
        configs: &ConfigValues,
    ) -> Result<Vec<Vec<BrokerId>>, AdminRefusal> {
        let defaults = &self.config.topic_defaults;
        let partition_count = match topic.partition_count {
            -1 if topic.name == CONSUMER_OFFSETS => defaults.consumer_offsets_partition_count,
            -1 if topic.name == TRANSACTION_STATE => defaults.transaction_state_partition_count,
            -1 => defaults.partition_count,
            count => count,
        };
        let factor = match topic.replication_factor {
            -1 => defaults.replication_factor,
            factor => factor,
        };
        // Not lowered if there are fewer brokers, as in Kafka: otherwise a topic that is
        // created while the cluster starts would have one replica for ever.
        let replication_factor = match factor {
            factor @ 1..=REPLICATION_FACTOR_MAX => usize::try_from(factor).unwrap_or(1),
            _ => {
                return Err(AdminRefusal::new(
                    E::InvalidReplicationFactor,
                    "Replication factor must be larger than 0, or -1 to use the default value.",
                ));
            }
        };
        let partition_count = usize::try_from(partition_count)
            .ok()
            .filter(|count| *count > 0)
            .ok_or_else(|| {
                let message = "Number of partitions was set to an invalid non-positive value. Use -1 for the default.";
                AdminRefusal::new(E::InvalidPartitions, message)
            })?;
        self.charge_partition_budget(partition_count)?;
        self.assign_brokers(partition_count, replication_factor, configs)
    }

    fn assign_brokers(
        &mut self,
        partition_count: usize,
        replication_factor: usize,
        configs: &ConfigValues,
    ) -> Result<Vec<Vec<BrokerId>>, AdminRefusal> {
        assign_replicas(
            &mut self.candidates,
            partition_count,
            replication_factor,
            &LeaderRacks::for_topic(self.image, configs),
            rand::random_range(0..1024),
        )
        .map_err(|error| {
            let why =
                format!("Unable to replicate the partition {replication_factor} time(s): {error}");
            AdminRefusal::new(E::InvalidReplicationFactor, why)
        })
    }

    fn charge_partition_budget(&mut self, partition_count: usize) -> Result<(), AdminRefusal> {
        let left = self.budget.checked_sub(partition_count);
        self.budget = left.ok_or_else(|| {
            let max = self.config.partitions_per_request_max;
            AdminRefusal::new(
                E::InvalidPartitions,
                format!("one request can create at most {max} partitions"),
            )
        })?;
        Ok(())
    }

    /// Checks an assignment that the client chose.
    fn check_manual_assignments(
        &self,
        assignments: &[v1::BrokerList],
        replication_factor: usize,
    ) -> Result<Vec<Vec<BrokerId>>, AdminRefusal> {
        let invalid = |why: String| AdminRefusal::new(E::InvalidReplicaAssignment, why);
        let mut given = Vec::with_capacity(assignments.len());
        for assignment in assignments {
            let brokers: Vec<BrokerId> = assignment
                .broker_ids
                .iter()
                .copied()
                .map(BrokerId)
                .collect();
            if brokers.is_empty() || brokers.len() != replication_factor {
                return Err(invalid(
                    "every partition needs the same number of replicas, 1 or more".to_owned(),
                ));
            }
            let distinct: HashSet<_> = brokers.iter().collect();
            if distinct.len() != brokers.len() {
                return Err(invalid("an assignment names a broker twice".to_owned()));
            }
            if let Some(unknown) = brokers
                .iter()
                .find(|id| !self.image.brokers.contains_key(id))
            {
                return Err(invalid(format!("broker {unknown} is not registered")));
            }
            super::reassignments::check_none_decommissioned(self.image, brokers.iter().copied())?;
            given.push(brokers);
        }
        Ok(given)
    }
}

#[cfg(test)]
mod tests {
    use chronik_controller_fixtures::{image, partition_mut};
    use chronik_types::cluster_image::{Reassignment, ReassignmentCause};

    use super::*;

    #[test]
    fn partitions_added_during_a_move_get_the_usual_number_of_replicas() {
        let mut image = image(4, &[&[3, 4, 1, 2]]);
        partition_mut(&mut image, 0).reassignment = Some(Box::new(Reassignment {
            target: vec![BrokerId(3), BrokerId(4)],
            original: vec![BrokerId(1), BrokerId(2)],
            active: true,
            cause: ReassignmentCause::Request,
        }));
        let config = Config::default();
        let wanted = v1::NewPartitions {
            name: "t".to_owned(),
            total_count: 2,
            ..Default::default()
        };
        let plan = TopicPlanner::new(&config, &image, &PartitionCounts::default())
            .plan_partitions(&wanted)
            .unwrap();
        assert_eq!(plan.assignments[0].len(), 2);
    }
}
