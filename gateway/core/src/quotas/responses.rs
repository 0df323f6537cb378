//! Which responses can report a delay. Versions without the field leave it out when they are encoded.

use crate::protocol::messages as m;

pub trait ThrottleTime {
    fn set_throttle_time_ms(&mut self, _ms: i32) {}
}

impl ThrottleTime for m::DescribeQuorumResponse {}
impl ThrottleTime for m::SaslAuthenticateResponse {}
impl ThrottleTime for m::SaslHandshakeResponse {}
impl ThrottleTime for m::WriteTxnMarkersResponse {}

macro_rules! with_throttle_time {
    ($($response:ident)*) => {
        $(impl ThrottleTime for m::$response {
            fn set_throttle_time_ms(&mut self, ms: i32) {
                self.throttle_time_ms = ms;
            }
        })*
    };
}

with_throttle_time! {
    AddOffsetsToTxnResponse AddPartitionsToTxnResponse AlterClientQuotasResponse AlterConfigsResponse
    AlterPartitionReassignmentsResponse AlterReplicaLogDirsResponse AlterShareGroupOffsetsResponse
    AlterUserScramCredentialsResponse
    ApiVersionsResponse ConsumerGroupDescribeResponse ConsumerGroupHeartbeatResponse CreateAclsResponse
    CreatePartitionsResponse CreateTopicsResponse DeleteAclsResponse DeleteGroupsResponse DeleteRecordsResponse
    DeleteShareGroupOffsetsResponse DeleteTopicsResponse DescribeAclsResponse DescribeClientQuotasResponse
    DescribeClusterResponse DescribeConfigsResponse DescribeGroupsResponse DescribeLogDirsResponse
    DescribeProducersResponse DescribeShareGroupOffsetsResponse DescribeTopicPartitionsResponse
    DescribeTransactionsResponse DescribeUserScramCredentialsResponse ElectLeadersResponse EndTxnResponse
    FindCoordinatorResponse GetTelemetrySubscriptionsResponse HeartbeatResponse IncrementalAlterConfigsResponse
    InitProducerIdResponse JoinGroupResponse LeaveGroupResponse ListConfigResourcesResponse ListGroupsResponse
    ListOffsetsResponse ListPartitionReassignmentsResponse ListTransactionsResponse MetadataResponse
    OffsetCommitResponse OffsetDeleteResponse OffsetFetchResponse OffsetForLeaderEpochResponse PushTelemetryResponse
    ShareAcknowledgeResponse ShareFetchResponse ShareGroupDescribeResponse ShareGroupHeartbeatResponse
    SyncGroupResponse TxnOffsetCommitResponse UnregisterBrokerResponse UpdateFeaturesResponse
    CreateDelegationTokenResponse DescribeDelegationTokenResponse ExpireDelegationTokenResponse
    RenewDelegationTokenResponse
}
