//! The only mapping of internal errors to Kafka's error codes.
//!
//! Invariant: an unknown outcome is reported neither as success nor as a failure that certainly had no effect. Codes
//! are chosen by how clients react. Java's consumer, for example, fails on a fetch error that it does not expect.

pub use chronik_client::CallError;
use chronik_proto::v1::{AdminError, GroupError, PartitionError, TransactionError};
use chronik_security::acl::ResourceType;
use chronik_security::change::{SecurityChange, SecurityRefusalCause};

use crate::protocol::messages::StrBytes;

/// Kafka's error codes that the gateway uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[repr(i16)]
pub enum ErrorCode {
    UnknownServerError = -1,
    None = 0,
    OffsetOutOfRange = 1,
    CorruptMessage = 2,
    UnknownTopicOrPartition = 3,
    LeaderNotAvailable = 5,
    NotLeaderOrFollower = 6,
    RequestTimedOut = 7,
    BrokerNotAvailable = 8,
    ReplicaNotAvailable = 9,
    MessageTooLarge = 10,
    OffsetMetadataTooLarge = 12,
    CoordinatorLoadInProgress = 14,
    CoordinatorNotAvailable = 15,
    NotCoordinator = 16,
    InvalidTopic = 17,
    NotEnoughReplicas = 19,
    NotEnoughReplicasAfterAppend = 20,
    InvalidRequiredAcks = 21,
    IllegalGeneration = 22,
    InconsistentGroupProtocol = 23,
    InvalidGroupId = 24,
    UnknownMemberId = 25,
    InvalidSessionTimeout = 26,
    RebalanceInProgress = 27,
    TopicAuthorizationFailed = 29,
    GroupAuthorizationFailed = 30,
    ClusterAuthorizationFailed = 31,
    InvalidTimestamp = 32,
    UnsupportedSaslMechanism = 33,
    IllegalSaslState = 34,
    UnsupportedVersion = 35,
    TopicAlreadyExists = 36,
    InvalidPartitions = 37,
    InvalidReplicationFactor = 38,
    InvalidReplicaAssignment = 39,
    InvalidConfig = 40,
    InvalidRequest = 42,
    PolicyViolation = 44,
    OutOfOrderSequenceNumber = 45,
    DuplicateSequenceNumber = 46,
    InvalidProducerEpoch = 47,
    InvalidTxnState = 48,
    InvalidProducerIdMapping = 49,
    InvalidTransactionTimeout = 50,
    ConcurrentTransactions = 51,
    TransactionCoordinatorFenced = 52,
    TransactionalIdAuthorizationFailed = 53,
    SecurityDisabled = 54,
    OperationNotAttempted = 55,
    KafkaStorageError = 56,
    LogDirNotFound = 57,
    SaslAuthenticationFailed = 58,
    DelegationTokenAuthDisabled = 61,
    DelegationTokenRequestNotAllowed = 64,
    NonEmptyGroup = 68,
    GroupIdNotFound = 69,
    FetchSessionIdNotFound = 70,
    InvalidFetchSessionEpoch = 71,
    TopicDeletionDisabled = 73,
    FencedLeaderEpoch = 74,
    UnknownLeaderEpoch = 75,
    UnsupportedCompressionType = 76,
    MemberIdRequired = 79,
    PreferredLeaderNotAvailable = 80,
    GroupMaxSizeReached = 81,
    FencedInstanceId = 82,
    ElectionNotNeeded = 84,
    NoReassignmentInProgress = 85,
    GroupSubscribedToTopic = 86,
    InvalidRecord = 87,
    UnstableOffsetCommit = 88,
    ThrottlingQuotaExceeded = 89,
    ProducerFenced = 90,
    ResourceNotFound = 91,
    DuplicateResource = 92,
    UnacceptableCredential = 93,
    InvalidUpdateVersion = 95,
    UnknownTopicId = 100,
    BrokerIdNotRegistered = 102,
    TransactionalIdNotFound = 105,
    FetchSessionTopicIdError = 106,
    FencedMemberEpoch = 110,
    UnreleasedInstanceId = 111,
    UnsupportedAssignor = 112,
    StaleMemberEpoch = 113,
    MismatchedEndpointType = 114,
    UnsupportedEndpointType = 115,
    UnknownSubscriptionId = 117,
    TelemetryTooLarge = 118,
    TransactionAbortable = 120,
    InvalidRecordState = 121,
    ShareSessionNotFound = 122,
    InvalidShareSessionEpoch = 123,
    InvalidRegularExpression = 128,
    RebootstrapRequired = 129,
    ShareSessionLimitReached = 133,
}

impl ErrorCode {
    pub const fn code(self) -> i16 {
        self as i16
    }

    pub fn is_error(self) -> bool {
        self != ErrorCode::None
    }

    /// Puts Kafka's standard message before our own, for the codes to which Kafka adds no text of its own. Clients
    /// show the standard message only if a response has none, and applications look for it.
    pub(crate) fn with_standard_words(self, explanation: &str) -> StrBytes {
        let words = match self {
            Self::UnknownTopicOrPartition => "This server does not host this topic-partition.",
            Self::UnknownTopicId => "This server does not host this topic ID.",
            Self::MessageTooLarge => {
                "The request included a message larger than the max message size the server will accept."
            }
            Self::NotEnoughReplicas => {
                "Messages are rejected since there are fewer in-sync replicas than required."
            }
            Self::TopicDeletionDisabled => "Topic deletion is disabled.",
            Self::ThrottlingQuotaExceeded => "The throttling quota has been exceeded.",
            _ => return explanation.into(),
        };
        format!("{words} ({explanation})").into()
    }

    /// Kafka's message for a missing right. `None` for other codes.
    pub(crate) fn denial_message(self) -> Option<StrBytes> {
        let message = match self {
            Self::TopicAuthorizationFailed => "Topic authorization failed.",
            Self::GroupAuthorizationFailed => "Group authorization failed.",
            Self::ClusterAuthorizationFailed => "Cluster authorization failed.",
            Self::TransactionalIdAuthorizationFailed => "Transactional Id authorization failed.",
            _ => return None,
        };
        Some(message.into())
    }
}

/// Error code for a missing right on a resource. No API here asks for one on a token or a user.
pub fn authorization_error(resource_type: ResourceType) -> ErrorCode {
    match resource_type {
        ResourceType::Topic => ErrorCode::TopicAuthorizationFailed,
        ResourceType::Group => ErrorCode::GroupAuthorizationFailed,
        ResourceType::TransactionalId => ErrorCode::TransactionalIdAuthorizationFailed,
        ResourceType::Cluster | ResourceType::DelegationToken | ResourceType::User => {
            ErrorCode::ClusterAuthorizationFailed
        }
    }
}

/// Error code for one partition of a produce request, or of a share group's acknowledgements.
pub fn produce_error(error: PartitionError) -> ErrorCode {
    match error {
        PartitionError::None => ErrorCode::None,
        PartitionError::UnknownPartition | PartitionError::NotLeader => {
            ErrorCode::NotLeaderOrFollower
        }
        // `Overloaded` is certain (not appended). But of the retriable codes, only this
        // one makes every client back off and retry with the same leader.
        PartitionError::TimedOut | PartitionError::Overloaded => ErrorCode::RequestTimedOut,
        PartitionError::NotEnoughReplicas => ErrorCode::NotEnoughReplicas,
        PartitionError::NotEnoughReplicasAfterAppend => ErrorCode::NotEnoughReplicasAfterAppend,
        PartitionError::CorruptBatch => ErrorCode::CorruptMessage,
        PartitionError::BatchTooLarge => ErrorCode::MessageTooLarge,
        PartitionError::InvalidBatch | PartitionError::UnsupportedMagic => ErrorCode::InvalidRecord,
        PartitionError::OutOfOrderSequence => ErrorCode::OutOfOrderSequenceNumber,
        PartitionError::DuplicateSequence => ErrorCode::DuplicateSequenceNumber,
        PartitionError::InvalidProducerEpoch => ErrorCode::InvalidProducerEpoch,
        PartitionError::OffsetOutOfRange => ErrorCode::OffsetOutOfRange,
        PartitionError::FencedLeaderEpoch => ErrorCode::FencedLeaderEpoch,
        PartitionError::UnknownLeaderEpoch => ErrorCode::UnknownLeaderEpoch,
        PartitionError::ReadOnly => ErrorCode::InvalidTopic,
        PartitionError::Storage => ErrorCode::KafkaStorageError,
        PartitionError::InvalidTimestamp => ErrorCode::InvalidTimestamp,
        PartitionError::TransactionsUnsupported => ErrorCode::UnsupportedVersion,
        PartitionError::InvalidTransactionState => ErrorCode::InvalidTxnState,
        // Not appended. The client sends the batch again, and by then the coordinator may have confirmed it.
        PartitionError::TransactionUnconfirmed => ErrorCode::NotEnoughReplicas,
        PartitionError::TransactionCoordinatorFenced => ErrorCode::TransactionCoordinatorFenced,
        PartitionError::NotAcquired => ErrorCode::InvalidRecordState,
        PartitionError::InvalidAcknowledgement => ErrorCode::InvalidRequest,
        PartitionError::NotInShareGroup => ErrorCode::UnknownTopicOrPartition,
    }
}

/// Error code for one partition of a produce request whose transaction the coordinator does not confirm. Clients take
/// most errors of coordinators for final here.
pub fn produce_confirmation_error(code: ErrorCode, adds_partitions: bool) -> ErrorCode {
    match code {
        ErrorCode::ConcurrentTransactions if adds_partitions => code,
        ErrorCode::ConcurrentTransactions
        | ErrorCode::CoordinatorLoadInProgress
        | ErrorCode::CoordinatorNotAvailable
        | ErrorCode::NotCoordinator => ErrorCode::NotEnoughReplicas,
        code => code,
    }
}

/// Error code for one partition of a read (fetch, offsets, epochs). A failed read has no
/// unknown outcome: the client refreshes its metadata and reads again.
pub fn read_error(error: PartitionError) -> ErrorCode {
    match error {
        PartitionError::UnknownPartition
        | PartitionError::NotLeader
        | PartitionError::TimedOut
        | PartitionError::Overloaded => ErrorCode::NotLeaderOrFollower,
        PartitionError::None
        | PartitionError::NotEnoughReplicas
        | PartitionError::NotEnoughReplicasAfterAppend
        | PartitionError::CorruptBatch
        | PartitionError::BatchTooLarge
        | PartitionError::InvalidBatch
        | PartitionError::UnsupportedMagic
        | PartitionError::OutOfOrderSequence
        | PartitionError::DuplicateSequence
        | PartitionError::InvalidProducerEpoch
        | PartitionError::OffsetOutOfRange
        | PartitionError::FencedLeaderEpoch
        | PartitionError::UnknownLeaderEpoch
        | PartitionError::ReadOnly
        | PartitionError::Storage
        | PartitionError::InvalidTimestamp
        | PartitionError::TransactionsUnsupported
        | PartitionError::InvalidTransactionState
        | PartitionError::TransactionUnconfirmed
        | PartitionError::TransactionCoordinatorFenced
        | PartitionError::NotAcquired
        | PartitionError::InvalidAcknowledgement
        | PartitionError::NotInShareGroup => produce_error(error),
    }
}

/// Error code for one partition of a share group's fetch. If the group's coordinator was too slow, the member gets no
/// records and asks again.
pub fn share_fetch_error(error: PartitionError) -> ErrorCode {
    match error {
        PartitionError::TimedOut => ErrorCode::None,
        error => read_error(error),
    }
}

/// Error code for a produce request that the broker did not respond to.
pub fn produce_call_error(error: &CallError) -> ErrorCode {
    match error {
        CallError::Unreachable(_) | CallError::Refused(_) => ErrorCode::NotLeaderOrFollower,
        CallError::UnknownOutcome(_) => ErrorCode::RequestTimedOut,
    }
}

pub fn group_error(error: GroupError) -> ErrorCode {
    match error {
        GroupError::None => ErrorCode::None,
        GroupError::NotCoordinator => ErrorCode::NotCoordinator,
        GroupError::Loading => ErrorCode::CoordinatorLoadInProgress,
        GroupError::UnknownMember => ErrorCode::UnknownMemberId,
        GroupError::IllegalGeneration => ErrorCode::IllegalGeneration,
        GroupError::InconsistentProtocol => ErrorCode::InconsistentGroupProtocol,
        GroupError::InvalidSessionTimeout => ErrorCode::InvalidSessionTimeout,
        GroupError::RebalanceInProgress => ErrorCode::RebalanceInProgress,
        GroupError::MemberIdRequired => ErrorCode::MemberIdRequired,
        GroupError::FencedInstance => ErrorCode::FencedInstanceId,
        GroupError::GroupFull => ErrorCode::GroupMaxSizeReached,
        GroupError::InvalidGroup => ErrorCode::InvalidGroupId,
        GroupError::UnknownGroup => ErrorCode::GroupIdNotFound,
        GroupError::MetadataTooLarge => ErrorCode::OffsetMetadataTooLarge,
        // As in Kafka's coordinators: the only retriable code that every client expects in every response about a
        // group. A joining member fails on REQUEST_TIMED_OUT.
        GroupError::TimedOut => ErrorCode::CoordinatorNotAvailable,
        GroupError::NonEmptyGroup => ErrorCode::NonEmptyGroup,
        GroupError::StaleMemberEpoch => ErrorCode::StaleMemberEpoch,
        GroupError::SubscribedToTopic => ErrorCode::GroupSubscribedToTopic,
        GroupError::InvalidProducerEpoch => ErrorCode::InvalidProducerEpoch,
        GroupError::InvalidTransactionState => ErrorCode::InvalidTxnState,
        // Not committed. The client asks again, and by then the coordinator may have confirmed it.
        GroupError::TransactionUnconfirmed => ErrorCode::CoordinatorLoadInProgress,
        GroupError::InvalidRequest => ErrorCode::InvalidRequest,
        GroupError::FencedMemberEpoch => ErrorCode::FencedMemberEpoch,
        GroupError::UnreleasedInstance => ErrorCode::UnreleasedInstanceId,
        GroupError::UnsupportedVersion => ErrorCode::UnsupportedVersion,
        GroupError::UnsupportedAssignor => ErrorCode::UnsupportedAssignor,
        GroupError::InvalidRegularExpression => ErrorCode::InvalidRegularExpression,
        GroupError::UnknownPartition => ErrorCode::UnknownTopicOrPartition,
        GroupError::FencedShareState => ErrorCode::NotLeaderOrFollower,
    }
}

pub fn transaction_error(error: TransactionError) -> ErrorCode {
    match error {
        TransactionError::None => ErrorCode::None,
        TransactionError::NotCoordinator => ErrorCode::NotCoordinator,
        TransactionError::Loading => ErrorCode::CoordinatorLoadInProgress,
        // Clients ask again. A coordinator recognises what it has done already.
        TransactionError::TimedOut | TransactionError::Unavailable | TransactionError::Late => {
            ErrorCode::CoordinatorNotAvailable
        }
        TransactionError::InvalidRequest => ErrorCode::InvalidRequest,
        TransactionError::InvalidTimeout => ErrorCode::InvalidTransactionTimeout,
        TransactionError::Concurrent => ErrorCode::ConcurrentTransactions,
        TransactionError::Fenced => ErrorCode::ProducerFenced,
        TransactionError::InvalidProducerId => ErrorCode::InvalidProducerIdMapping,
        TransactionError::InvalidState => ErrorCode::InvalidTxnState,
        TransactionError::UnknownId => ErrorCode::TransactionalIdNotFound,
        TransactionError::TooLarge => ErrorCode::UnknownServerError,
    }
}

/// Error code for a group request that the coordinator did not respond to.
pub fn group_call_error(error: &CallError) -> ErrorCode {
    match error {
        CallError::Unreachable(_) | CallError::Refused(_) | CallError::UnknownOutcome(_) => {
            ErrorCode::CoordinatorNotAvailable
        }
    }
}

pub fn admin_error(error: AdminError) -> ErrorCode {
    match error {
        AdminError::None => ErrorCode::None,
        AdminError::TopicAlreadyExists => ErrorCode::TopicAlreadyExists,
        AdminError::UnknownTopic => ErrorCode::UnknownTopicOrPartition,
        AdminError::InvalidTopicName => ErrorCode::InvalidTopic,
        AdminError::InvalidPartitions => ErrorCode::InvalidPartitions,
        AdminError::InvalidReplicationFactor => ErrorCode::InvalidReplicationFactor,
        AdminError::InvalidReplicaAssignment => ErrorCode::InvalidReplicaAssignment,
        AdminError::InvalidConfig => ErrorCode::InvalidConfig,
        AdminError::TimedOut => ErrorCode::RequestTimedOut,
        AdminError::UnknownPartition => ErrorCode::UnknownTopicOrPartition,
        AdminError::NoReassignmentInProgress => ErrorCode::NoReassignmentInProgress,
        AdminError::LeaderNotAvailable => ErrorCode::LeaderNotAvailable,
        AdminError::PreferredLeaderNotAvailable => ErrorCode::PreferredLeaderNotAvailable,
        AdminError::ElectionNotNeeded => ErrorCode::ElectionNotNeeded,
        AdminError::UnknownBroker => ErrorCode::BrokerIdNotRegistered,
        AdminError::DeletionDisabled => ErrorCode::TopicDeletionDisabled,
        AdminError::BucketFailed => ErrorCode::KafkaStorageError,
        AdminError::InvalidRequest
        | AdminError::DuplicateInRequest
        | AdminError::UncleanElectionUnsupported
        | AdminError::BrokerNeeded
        | AdminError::Changed => ErrorCode::InvalidRequest,
    }
}

/// Error code for a refused change of a user, an ACL or a quota.
pub fn security_error(cause: SecurityRefusalCause, change: &SecurityChange) -> ErrorCode {
    match cause {
        SecurityRefusalCause::Invalid if matches!(change, SecurityChange::User { .. }) => {
            ErrorCode::UnacceptableCredential
        }
        SecurityRefusalCause::Invalid => ErrorCode::InvalidRequest,
        SecurityRefusalCause::Exists => ErrorCode::DuplicateResource,
        SecurityRefusalCause::NotFound => ErrorCode::ResourceNotFound,
        SecurityRefusalCause::Forbidden => ErrorCode::ClusterAuthorizationFailed,
        SecurityRefusalCause::Conflict => ErrorCode::PolicyViolation,
    }
}

/// Error code for an admin request that no controller responded to. Kafka's admin clients retry REQUEST_TIMED_OUT.
pub fn admin_call_error(error: &CallError) -> ErrorCode {
    match error {
        CallError::Unreachable(_) | CallError::UnknownOutcome(_) => ErrorCode::RequestTimedOut,
        CallError::Refused(_) => ErrorCode::UnknownServerError,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unknown_outcome_is_a_timeout() {
        let unknown = CallError::UnknownOutcome(String::new());
        assert_eq!(produce_call_error(&unknown), ErrorCode::RequestTimedOut);
        let unsent = CallError::Unreachable("leader");
        assert_eq!(produce_call_error(&unsent), ErrorCode::NotLeaderOrFollower);
    }

    #[test]
    fn an_old_record_format_is_an_invalid_record() {
        let code = produce_error(PartitionError::UnsupportedMagic);
        assert_eq!(code, ErrorCode::InvalidRecord);
    }

    #[test]
    fn reads_only_use_codes_that_consumers_expect() {
        // Java's consumer throws IllegalStateException at any other retriable code.
        for error in [PartitionError::TimedOut, PartitionError::Overloaded] {
            assert_eq!(read_error(error), ErrorCode::NotLeaderOrFollower);
        }
        assert_eq!(
            read_error(PartitionError::OffsetOutOfRange),
            ErrorCode::OffsetOutOfRange
        );
    }
}
