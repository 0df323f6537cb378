//! Requests about topics, partitions and brokers. The leader checks them and chooses
//! placement, ids and defaults before it proposes a command.
//!
//! Invariant: every topic of a request gets its own result, and none is reported as done that is not.

mod brokers;
mod configs;
mod create;
mod internal_topics;
mod leaders;
mod producer_ids;
pub mod quorum;
mod reassignments;
mod record_deletions;
mod registry_configs;
mod resource_configs;
pub mod service;
pub mod tier_configs;

use std::collections::HashSet;
use std::time::Duration;

use chronik_controller_metadata::admin_refusal::AdminRefusal;
use chronik_controller_metadata::apply::deletion_refusal;
use chronik_controller_metadata::command::{Command, CommandOutcome, TopicRefusal};
use chronik_controller_metadata::error;
use chronik_controller_metadata::limits;
use chronik_proto::{parse_uuid, uuid_bytes, v1};
use chronik_types::cluster_image::{ClusterImage, Topic};
use chronik_types::id::TopicId;
use tonic::Status;

pub use brokers::{alter_cluster_settings, set_broker_drain, unregister_broker};
pub use configs::alter_topic_configs;
pub use create::{
    TopicPlanner, create_partitions, create_planned_topics, create_topics, plan_topics,
};
pub use internal_topics::ensure_offsets_topic;
pub use leaders::elect_leaders;
pub use producer_ids::allocate_producer_ids;
pub use quorum::describe_quorum;
pub use reassignments::{alter_reassignments, list_reassignments};
pub use record_deletions::report_record_deletion;
pub use resource_configs::alter_resource_configs;

use crate::controller::ControllerHandle;

/// Why a change that was planned on an earlier topic of the same name is refused.
pub const TOPIC_REPLACED: &str =
    "the topic has been deleted and created again since the change was planned";

/// Longest wait for partition leaders, whatever timeout a request has.
const WAIT_MAX: Duration = Duration::from_secs(300);

pub async fn delete_topics(
    controller: &ControllerHandle,
    request: v1::DeleteTopicsRequest,
) -> Result<v1::TopicResults, Status> {
    limits::check_count("topics", request.topics.len(), limits::DELETIONS_MAX)?;
    let image = controller.image();
    let mut seen = HashSet::new();
    let mut found = Vec::new();
    let mut results = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let present = find_topic(&image, &topic).and_then(internal_topics::check_deletable);
        let result = match present {
            Err(refused) => Err(refused),
            Ok(present) if !seen.insert(present.topic_id) => Err(topic_named_twice()),
            Ok(present) => {
                found.push(present.topic_id);
                Ok(present.topic_id)
            }
        };
        let name = resolve_topic_name(&image, &topic);
        results.push((name, topic.topic_id, result));
    }
    if !found.is_empty() {
        let command = Command::DeleteTopics {
            topic_ids: found,
            purges: controller.config().bucket.url.is_some(),
        };
        let outcomes = propose_topic_command(controller, command).await?;
        let proposed = results.iter_mut().filter(|(_, _, result)| result.is_ok());
        for ((name, _, result), outcome) in proposed.zip(outcomes) {
            if let Err(refusal) = outcome {
                *result = Err(AdminRefusal::for_topic(name, refusal));
            }
        }
    }
    let topics = results
        .into_iter()
        .map(|(name, requested_id, result)| {
            let mut wire = topic_result(name, result);
            if wire.topic_id.is_empty() {
                wire.topic_id = requested_id;
            }
            wire
        })
        .collect();
    Ok(v1::TopicResults { topics })
}

/// The refusal that `delete_topics` would have for this topic, if any.
pub fn check_topic_deletion(image: &ClusterImage, topic: &Topic) -> Result<(), AdminRefusal> {
    internal_topics::check_deletable(topic)?;
    match deletion_refusal(image, topic) {
        Some(refusal) => Err(AdminRefusal::for_topic(&topic.name, refusal)),
        None => Ok(()),
    }
}

fn topic_named_twice() -> AdminRefusal {
    let why = "the request names the topic twice";
    AdminRefusal::new(v1::AdminError::DuplicateInRequest, why)
}

fn topic_result(name: String, result: Result<TopicId, AdminRefusal>) -> v1::TopicResult {
    match result {
        Ok(topic_id) => v1::TopicResult {
            name,
            topic_id: uuid_bytes(topic_id.0),
            ..Default::default()
        },
        Err(refused) => v1::TopicResult {
            name,
            error: refused.error.into(),
            error_message: refused.message,
            ..Default::default()
        },
    }
}

fn find_topic<'a>(
    image: &'a ClusterImage,
    requested: &v1::TopicRef,
) -> Result<&'a Topic, AdminRefusal> {
    let unknown = || match requested.name.as_str() {
        "" => AdminRefusal::new(v1::AdminError::UnknownTopic, "no topic has this id"),
        name => AdminRefusal::for_topic(name, TopicRefusal::Unknown),
    };
    let topic = if requested.topic_id.is_empty() {
        image.topic_by_name(&requested.name)
    } else {
        let topic_id = parse_uuid("topic_id", &requested.topic_id).map_err(|_| unknown())?;
        image.topic(TopicId(topic_id))
    };
    topic.map(|topic| &**topic).ok_or_else(unknown)
}

/// The topic of this name. With a `topic_id`, it must be the one on which the change was planned, and not a later one.
fn find_planned_topic<'a>(
    image: &'a ClusterImage,
    name: &str,
    topic_id: &[u8],
) -> Result<&'a Topic, AdminRefusal> {
    let topic = image
        .topic_by_name(name)
        .ok_or_else(|| AdminRefusal::for_topic(name, TopicRefusal::Unknown))?;
    if !topic_id.is_empty() && topic_id != topic.topic_id.0.as_bytes() {
        return Err(AdminRefusal::new(v1::AdminError::Changed, TOPIC_REPLACED));
    }
    Ok(topic)
}

fn resolve_topic_name(image: &ClusterImage, requested: &v1::TopicRef) -> String {
    find_topic(image, requested)
        .map_or_else(|_| requested.name.clone(), |topic| topic.name.to_string())
}

async fn propose_topic_command(
    controller: &ControllerHandle,
    command: Command,
) -> Result<Vec<Result<TopicId, TopicRefusal>>, Status> {
    match controller
        .propose(command)
        .await
        .map_err(error::proposal_status)?
    {
        CommandOutcome::Topics(outcomes) => Ok(outcomes),
        _ => Err(error::unexpected_outcome("topics")),
    }
}

/// Waits until all partitions of the topics have leaders. Returns the topics that still lack some.
async fn await_leaders(
    controller: &ControllerHandle,
    topic_ids: &[TopicId],
    timeout_ms: u32,
) -> HashSet<TopicId> {
    let lacks_leader = |image: &ClusterImage, id: &TopicId| {
        image
            .topic(*id)
            .is_some_and(|topic| topic.partitions.iter().any(|p| p.leader.is_none()))
    };
    let mut waiting = topic_ids.to_vec();
    let mut images = controller.feed().subscribe();
    let all_led = images.wait_for(|image| {
        while waiting.pop_if(|id| !lacks_leader(image, id)).is_some() {}
        waiting.is_empty()
    });
    let limit = Duration::from_millis(u64::from(timeout_ms)).min(WAIT_MAX);
    drop(tokio::time::timeout(limit, all_led).await);
    let image = controller.image();
    waiting
        .into_iter()
        .filter(|id| lacks_leader(&image, id))
        .collect()
}
