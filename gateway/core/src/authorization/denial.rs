//! The responses to requests that are denied as a whole, before their handlers run.
//!
//! Invariant: a response has the fields that Apache Kafka sets, and depends on nothing but the request.

use std::collections::BTreeSet;

use super::needs::RequiredRight;
use crate::error::ErrorCode;
use crate::protocol::messages::{self as m, StrBytes};
use crate::services::RequestContext;

/// A request whose row in the API table has rights before the semicolon.
pub trait Deniable {
    type Response;

    fn denied(&self, denial: &Denial) -> Self::Response;
}

/// What a denial response is built from. Kafka's APIs differ in which of the two messages they have, if any.
pub struct Denial {
    version: i16,
    code: i16,
    general_message: Option<StrBytes>,
    missing_right: Option<StrBytes>,
}

/// Returns the response if the request is denied. A null `name` is left to the handler.
pub fn check<Q: Deniable>(
    context: &RequestContext,
    request: &Q,
    need: RequiredRight,
    name: Option<&str>,
) -> Option<Q::Response> {
    let code = context.authorize(need, name?).err()?;
    Some(request.denied(&Denial::new(context.version, need, code)))
}

/// The name in a field of a request, which may be nullable.
pub fn name_in<'a>(field: impl Into<Option<&'a StrBytes>>) -> Option<&'a str> {
    field.into().map(StrBytes::as_str)
}

impl Denial {
    fn new(version: i16, need: RequiredRight, code: ErrorCode) -> Self {
        let (api, operation) = (need.api().name(), need.right().operation);
        Self {
            version,
            code: code.code(),
            general_message: code.denial_message(),
            missing_right: Some(format!("Request {api} needs {operation} permission.").into()),
        }
    }

    fn code_if_version_at_least(&self, version: i16) -> i16 {
        if self.version >= version {
            self.code
        } else {
            0
        }
    }
}

/// For responses that repeat nothing of the request. They have the error code, and the fields that are listed.
macro_rules! plain_denials {
    ($denial:ident; $($request:ident => $response:ident { $($field:ident: $value:expr),* };)*) => {
        $(impl Deniable for m::$request {
            type Response = m::$response;

            fn denied(&self, $denial: &Denial) -> m::$response {
                message!(m::$response { error_code: $denial.code, $($field: $value),* })
            }
        })*
    };
}

plain_denials! {
    denial;
    JoinGroupRequest => JoinGroupResponse {
        generation_id: -1, protocol_name: (denial.version < 7).then(StrBytes::default)
    };
    HeartbeatRequest => HeartbeatResponse {};
    LeaveGroupRequest => LeaveGroupResponse {};
    SyncGroupRequest => SyncGroupResponse {};
    InitProducerIdRequest => InitProducerIdResponse { producer_id: -1, producer_epoch: -1 };
    AddOffsetsToTxnRequest => AddOffsetsToTxnResponse {};
    EndTxnRequest => EndTxnResponse { producer_id: -1, producer_epoch: -1 };
    DescribeAclsRequest => DescribeAclsResponse { error_message: denial.missing_right.clone() };
    OffsetDeleteRequest => OffsetDeleteResponse {};
    DescribeClientQuotasRequest => DescribeClientQuotasResponse { error_message: None, entries: None };
    DescribeQuorumRequest => DescribeQuorumResponse { error_message: denial.general_message.clone() };
    UpdateFeaturesRequest => UpdateFeaturesResponse { error_message: denial.missing_right.clone() };
    UnregisterBrokerRequest => UnregisterBrokerResponse { error_message: denial.missing_right.clone() };
    ConsumerGroupHeartbeatRequest => ConsumerGroupHeartbeatResponse {};
    ListConfigResourcesRequest => ListConfigResourcesResponse {};
    ShareGroupHeartbeatRequest => ShareGroupHeartbeatResponse {};
    ShareFetchRequest => ShareFetchResponse {};
    ShareAcknowledgeRequest => ShareAcknowledgeResponse {};
    AlterShareGroupOffsetsRequest => AlterShareGroupOffsetsResponse { error_message: denial.general_message.clone() };
    DeleteShareGroupOffsetsRequest => DeleteShareGroupOffsetsResponse {
        error_message: denial.general_message.clone()
    };
}

impl Deniable for m::OffsetCommitRequest {
    type Response = m::OffsetCommitResponse;

    fn denied(&self, denial: &Denial) -> Self::Response {
        use m::offset_commit_response::{OffsetCommitResponsePartition, OffsetCommitResponseTopic};
        let topics = self.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|one| {
                message!(OffsetCommitResponsePartition {
                    partition_index: one.partition_index,
                    error_code: denial.code
                })
            });
            message!(OffsetCommitResponseTopic {
                name: topic.name.clone(),
                topic_id: topic.topic_id,
                partitions: partitions.collect()
            })
        });
        message!(m::OffsetCommitResponse {
            topics: topics.collect()
        })
    }
}

impl Deniable for m::TxnOffsetCommitRequest {
    type Response = m::TxnOffsetCommitResponse;

    fn denied(&self, denial: &Denial) -> Self::Response {
        use m::txn_offset_commit_response::{
            TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
        };
        let topics = self.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|one| {
                message!(TxnOffsetCommitResponsePartition {
                    partition_index: one.partition_index,
                    error_code: denial.code
                })
            });
            message!(TxnOffsetCommitResponseTopic {
                name: topic.name.clone(),
                topic_id: topic.topic_id,
                partitions: partitions.collect()
            })
        });
        message!(m::TxnOffsetCommitResponse {
            topics: topics.collect()
        })
    }
}

impl Deniable for m::CreateAclsRequest {
    type Response = m::CreateAclsResponse;

    fn denied(&self, denial: &Denial) -> Self::Response {
        use m::create_acls_response::AclCreationResult;
        let result = message!(AclCreationResult {
            error_code: denial.code,
            error_message: denial.missing_right.clone()
        });
        message!(m::CreateAclsResponse {
            results: vec![result; self.creations.len()]
        })
    }
}

impl Deniable for m::DeleteAclsRequest {
    type Response = m::DeleteAclsResponse;

    fn denied(&self, denial: &Denial) -> Self::Response {
        use m::delete_acls_response::DeleteAclsFilterResult;
        let result = message!(DeleteAclsFilterResult {
            error_code: denial.code,
            error_message: denial.missing_right.clone()
        });
        message!(m::DeleteAclsResponse {
            filter_results: vec![result; self.filters.len()]
        })
    }
}

impl Deniable for m::AlterReplicaLogDirsRequest {
    type Response = m::AlterReplicaLogDirsResponse;

    fn denied(&self, denial: &Denial) -> Self::Response {
        use m::alter_replica_log_dirs_response::{
            AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
        };
        let topics = self.dirs.iter().flat_map(|dir| &dir.topics).map(|topic| {
            let partitions = topic.partitions.iter().map(|index| {
                message!(AlterReplicaLogDirPartitionResult {
                    partition_index: *index,
                    error_code: denial.code,
                })
            });
            message!(AlterReplicaLogDirTopicResult {
                topic_name: topic.name.clone(),
                partitions: partitions.collect(),
            })
        });
        message!(m::AlterReplicaLogDirsResponse {
            results: topics.collect()
        })
    }
}

impl Deniable for m::DescribeLogDirsRequest {
    type Response = m::DescribeLogDirsResponse;

    fn denied(&self, denial: &Denial) -> Self::Response {
        message!(m::DescribeLogDirsResponse {
            error_code: denial.code_if_version_at_least(3)
        })
    }
}

impl Deniable for m::ElectLeadersRequest {
    type Response = m::ElectLeadersResponse;

    fn denied(&self, denial: &Denial) -> Self::Response {
        use m::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
        let topics = self.topic_partitions.iter().flatten().map(|topic| {
            let partitions = topic.partitions.iter().map(|index| {
                message!(PartitionResult {
                    partition_id: *index,
                    error_code: denial.code,
                    error_message: denial.missing_right.clone()
                })
            });
            message!(ReplicaElectionResult {
                topic: topic.topic.clone(),
                partition_result: partitions.collect()
            })
        });
        message!(m::ElectLeadersResponse {
            error_code: denial.code_if_version_at_least(1),
            replica_election_results: topics.collect()
        })
    }
}

impl Deniable for m::AlterPartitionReassignmentsRequest {
    type Response = m::AlterPartitionReassignmentsResponse;

    fn denied(&self, denial: &Denial) -> Self::Response {
        use m::alter_partition_reassignments_response::{
            ReassignablePartitionResponse, ReassignableTopicResponse,
        };
        let topics = self.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|one| {
                message!(ReassignablePartitionResponse {
                    partition_index: one.partition_index,
                    error_code: denial.code,
                    error_message: denial.missing_right.clone()
                })
            });
            message!(ReassignableTopicResponse {
                name: topic.name.clone(),
                partitions: partitions.collect()
            })
        });
        message!(m::AlterPartitionReassignmentsResponse {
            error_code: denial.code,
            error_message: denial.missing_right.clone(),
            responses: topics.collect()
        })
    }
}

impl Deniable for m::ListPartitionReassignmentsRequest {
    type Response = m::ListPartitionReassignmentsResponse;

    fn denied(&self, denial: &Denial) -> Self::Response {
        use m::list_partition_reassignments_response::{
            OngoingPartitionReassignment, OngoingTopicReassignment,
        };
        let topics = self.topics.iter().flatten().map(|topic| {
            let partitions = topic.partition_indexes.iter().map(|index| {
                message!(OngoingPartitionReassignment {
                    partition_index: *index
                })
            });
            message!(OngoingTopicReassignment {
                name: topic.name.clone(),
                partitions: partitions.collect()
            })
        });
        message!(m::ListPartitionReassignmentsResponse {
            error_code: denial.code,
            error_message: denial.missing_right.clone(),
            topics: topics.collect()
        })
    }
}

impl Deniable for m::AlterClientQuotasRequest {
    type Response = m::AlterClientQuotasResponse;

    fn denied(&self, denial: &Denial) -> Self::Response {
        use m::alter_client_quotas_response::{EntityData, EntryData};
        let entries = self.entries.iter().map(|entry| {
            let entity = entry.entity.iter().map(|part| {
                message!(EntityData {
                    entity_type: part.entity_type.clone(),
                    entity_name: part.entity_name.clone()
                })
            });
            message!(EntryData {
                error_code: denial.code,
                error_message: denial.general_message.clone(),
                entity: entity.collect()
            })
        });
        message!(m::AlterClientQuotasResponse {
            entries: entries.collect()
        })
    }
}

impl Deniable for m::DescribeUserScramCredentialsRequest {
    type Response = m::DescribeUserScramCredentialsResponse;

    fn denied(&self, denial: &Denial) -> Self::Response {
        use m::describe_user_scram_credentials_response::DescribeUserScramCredentialsResult;
        let result = message!(DescribeUserScramCredentialsResult {
            error_code: denial.code,
            error_message: None
        });
        message!(m::DescribeUserScramCredentialsResponse {
            error_code: denial.code,
            error_message: None,
            results: vec![result; self.users.as_ref().map_or(0, Vec::len)]
        })
    }
}

impl Deniable for m::AlterUserScramCredentialsRequest {
    type Response = m::AlterUserScramCredentialsResponse;

    fn denied(&self, denial: &Denial) -> Self::Response {
        use m::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
        let deleted = self.deletions.iter().map(|one| one.name.as_str());
        let set = self.upsertions.iter().map(|one| one.name.as_str());
        let users: BTreeSet<&str> = deleted.chain(set).collect();
        let results = users.into_iter().map(|user| {
            message!(AlterUserScramCredentialsResult {
                user: user.into(),
                error_code: denial.code,
                error_message: denial.missing_right.clone()
            })
        });
        message!(m::AlterUserScramCredentialsResponse {
            results: results.collect()
        })
    }
}
