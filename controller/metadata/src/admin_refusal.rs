//! The refusal of one item of a request, with the error that Kafka clients get for it.

use chronik_proto::v1;
use chronik_service::config::truncate_middle;
use chronik_tier::TierError;

use crate::command::{BrokerRefusal, ReassignmentRefusal, TopicRefusal};
use crate::limits;

/// Why one topic, partition or broker of a request was refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AdminRefusal {
    pub error: v1::AdminError,
    pub message: String,
}

impl AdminRefusal {
    pub fn new(error: v1::AdminError, message: impl Into<String>) -> Self {
        Self {
            error,
            message: truncate_middle(&message.into(), limits::MESSAGE_BYTES_MAX),
        }
    }

    /// The refusals that applications often meet have Kafka's words, because applications look for them.
    pub fn for_topic(topic: &str, refusal: TopicRefusal) -> Self {
        use v1::AdminError as E;
        match refusal {
            TopicRefusal::NameExists => Self::new(
                E::TopicAlreadyExists,
                format!("Topic '{topic}' already exists."),
            ),
            TopicRefusal::NameCollides(other) => Self::new(
                E::InvalidTopicName,
                format!(
                    "Topic '{topic}' collides with existing topic: {other} ('.' and '_' count as equal)"
                ),
            ),
            TopicRefusal::Unknown => Self::new(
                E::UnknownTopic,
                format!("The topic '{topic}' does not exist."),
            ),
            TopicRefusal::UnknownBroker(broker_id) => Self::new(
                E::InvalidReplicaAssignment,
                format!("broker {broker_id} is not registered"),
            ),
            TopicRefusal::BrokersWithoutTransactions => Self::new(
                E::InvalidTopicName,
                "some brokers do not support transactions; upgrade them, or unregister those that are gone",
            ),
            TopicRefusal::Protected => Self::new(
                E::DeletionDisabled,
                "the topic is protected from deletion: to delete it, first unset its config delete.protection.enable",
            ),
            TopicRefusal::DeletionDisabled => Self::new(
                E::DeletionDisabled,
                "no topic can be deleted while the config delete.topic.enable of all brokers is false",
            ),
            TopicRefusal::HoldsSchemas => Self::new(
                E::DeletionDisabled,
                "the topic holds the registry's schemas, without which records cannot be decoded: to delete it, \
                 first unset its config schema.registry.store",
            ),
            TopicRefusal::Changed => Self::new(
                E::InvalidPartitions,
                "another request changed the topic: try again",
            ),
        }
    }
}

impl From<TierError> for AdminRefusal {
    fn from(error: TierError) -> AdminRefusal {
        AdminRefusal::new(v1::AdminError::BucketFailed, error.to_string())
    }
}

impl From<BrokerRefusal> for AdminRefusal {
    fn from(refusal: BrokerRefusal) -> Self {
        use v1::AdminError as E;
        let error = match refusal {
            BrokerRefusal::Unknown(_) => E::UnknownBroker,
            BrokerRefusal::Active(_)
            | BrokerRefusal::HoldsReplicas { .. }
            | BrokerRefusal::OnlyLeader
            | BrokerRefusal::TooFewLeft { .. } => E::BrokerNeeded,
        };
        Self::new(error, refusal.to_string())
    }
}

impl From<ReassignmentRefusal> for AdminRefusal {
    fn from(refusal: ReassignmentRefusal) -> Self {
        use v1::AdminError as E;
        let error = match refusal {
            ReassignmentRefusal::UnknownPartition => E::UnknownPartition,
            ReassignmentRefusal::UnknownBroker(_) | ReassignmentRefusal::InvalidTarget => {
                E::InvalidReplicaAssignment
            }
            ReassignmentRefusal::NoneInProgress => E::NoReassignmentInProgress,
            ReassignmentRefusal::NeverLed => E::LeaderNotAvailable,
            ReassignmentRefusal::ReplicaCount { .. } => E::InvalidReplicationFactor,
            ReassignmentRefusal::Changed => E::Changed,
        };
        Self::new(error, refusal.to_string())
    }
}
