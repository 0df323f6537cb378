//! Where each response has its error codes, for the count of errors by API.

use super::fetch::FetchResponse;
use super::messages::*;

/// A response of the Kafka protocol.
pub trait ErrorCodes {
    /// Whether the whole request has failed, or any topic, partition, group or other part of it.
    fn has_error(&self) -> bool;
}

macro_rules! is_set {
    ($part:ident, $code:ident) => {
        $part.$code != 0
    };
    ($part:ident, $list:ident $($rest:ident)+) => {
        $part.$list.iter().any(|item| is_set!(item, $($rest)+))
    };
}

/// Each path leads through lists to an error code.
macro_rules! error_codes {
    ($($response:ident: $($($field:ident).+),+;)*) => {$(
        impl ErrorCodes for $response {
            fn has_error(&self) -> bool {
                $(is_set!(self, $($field)+))||+
            }
        }
    )*};
}

error_codes! {
    FetchResponse: error_code, topics.partitions.error_code;
    ProduceResponse: responses.partition_responses.error_code;
    ListOffsetsResponse: topics.partitions.error_code;
    MetadataResponse: topics.error_code, topics.partitions.error_code, error_code;
    OffsetCommitResponse: topics.partitions.error_code;
    OffsetFetchResponse: topics.partitions.error_code, error_code, groups.topics.partitions.error_code,
        groups.error_code;
    FindCoordinatorResponse: error_code, coordinators.error_code;
    JoinGroupResponse: error_code;
    HeartbeatResponse: error_code;
    LeaveGroupResponse: error_code, members.error_code;
    SyncGroupResponse: error_code;
    DescribeGroupsResponse: groups.error_code;
    ListGroupsResponse: error_code;
    SaslHandshakeResponse: error_code;
    ApiVersionsResponse: error_code;
    CreateTopicsResponse: topics.error_code;
    DeleteTopicsResponse: responses.error_code;
    DeleteRecordsResponse: topics.partitions.error_code;
    InitProducerIdResponse: error_code;
    OffsetForLeaderEpochResponse: topics.partitions.error_code;
    AddPartitionsToTxnResponse: error_code,
        results_by_transaction.topic_results.results_by_partition.partition_error_code,
        results_by_topic_v3_and_below.results_by_partition.partition_error_code;
    AddOffsetsToTxnResponse: error_code;
    EndTxnResponse: error_code;
    WriteTxnMarkersResponse: markers.topics.partitions.error_code;
    TxnOffsetCommitResponse: topics.partitions.error_code;
    DescribeAclsResponse: error_code;
    CreateAclsResponse: results.error_code;
    DeleteAclsResponse: filter_results.error_code, filter_results.matching_acls.error_code;
    DescribeConfigsResponse: results.error_code;
    AlterConfigsResponse: responses.error_code;
    AlterReplicaLogDirsResponse: results.partitions.error_code;
    DescribeLogDirsResponse: error_code, results.error_code;
    SaslAuthenticateResponse: error_code;
    CreatePartitionsResponse: results.error_code;
    CreateDelegationTokenResponse: error_code;
    RenewDelegationTokenResponse: error_code;
    ExpireDelegationTokenResponse: error_code;
    DescribeDelegationTokenResponse: error_code;
    DeleteGroupsResponse: results.error_code;
    ElectLeadersResponse: error_code, replica_election_results.partition_result.error_code;
    IncrementalAlterConfigsResponse: responses.error_code;
    AlterPartitionReassignmentsResponse: error_code, responses.partitions.error_code;
    ListPartitionReassignmentsResponse: error_code;
    OffsetDeleteResponse: error_code, topics.partitions.error_code;
    DescribeClientQuotasResponse: error_code;
    AlterClientQuotasResponse: entries.error_code;
    DescribeUserScramCredentialsResponse: error_code, results.error_code;
    AlterUserScramCredentialsResponse: results.error_code;
    DescribeQuorumResponse: error_code, topics.partitions.error_code;
    UpdateFeaturesResponse: error_code, results.error_code;
    DescribeClusterResponse: error_code;
    DescribeProducersResponse: topics.partitions.error_code;
    UnregisterBrokerResponse: error_code;
    DescribeTransactionsResponse: transaction_states.error_code;
    ListTransactionsResponse: error_code;
    ConsumerGroupHeartbeatResponse: error_code;
    ConsumerGroupDescribeResponse: groups.error_code;
    GetTelemetrySubscriptionsResponse: error_code;
    PushTelemetryResponse: error_code;
    ListConfigResourcesResponse: error_code;
    DescribeTopicPartitionsResponse: topics.error_code, topics.partitions.error_code;
    ShareGroupHeartbeatResponse: error_code;
    ShareGroupDescribeResponse: groups.error_code;
    ShareFetchResponse: error_code, responses.partitions.error_code, responses.partitions.acknowledge_error_code;
    ShareAcknowledgeResponse: error_code, responses.partitions.error_code;
    DescribeShareGroupOffsetsResponse: groups.topics.partitions.error_code, groups.error_code;
    AlterShareGroupOffsetsResponse: error_code, responses.partitions.error_code;
    DeleteShareGroupOffsetsResponse: error_code, responses.error_code;
}
