//! Random valid requests of every API in every version, and the gateway's decoding of them.

use bytes::{BufMut, Bytes, BytesMut};
use chronik_fuzz::Random;

use super::batch_with_headers;
use chronik_gateway_core::protocol::messages::{self as m, ApiVersion, KafkaDecode, KafkaEncode};
use chronik_gateway_core::protocol::produce::{ProduceRequest, VERSION_MIN};
use chronik_gateway_core::protocol::trace_header::first_record_traceparent;
use chronik_gateway_core::protocol::{Api, RequestHeader};

/// What random messages consist of: numbers, lengths of arrays, strings and null, and the name and id of the topic "t".
const PARTS: &[&[u8]] = &[
    &[0],
    &[0, 0],
    &[0, 1, b't'],
    &[0xff, 0xff],
    &[0, 0, 0, 0],
    &[0, 0, 0, 1],
    &[0, 0, 0, 2],
    &[0xff, 0xff, 0xff, 0xff],
    &[0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 10],
];
/// The same for versions with tagged fields.
const FLEXIBLE_PARTS: &[&[u8]] = &[
    &[0],
    &[1],
    &[2],
    &[2, b't'],
    &[0, 0, 0, 0],
    &[0, 0, 0, 1],
    &[0xff, 0xff, 0xff, 0xff],
    &[0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 10],
];
/// Enough for the longest message with a few elements in its arrays.
const PARTS_MAX: usize = 80;
const ATTEMPTS: usize = 1000;

/// Makes and decodes the bodies of an API's requests.
struct Codec {
    make: fn(&mut Random, Api, i16) -> Bytes,
    decode: fn(Bytes, i16),
}

/// Each API in each of its versions.
pub fn versions() -> Vec<(Api, i16)> {
    let of_api = |api: &Api| {
        let (api, (min, max)) = (*api, api.versions());
        (min..=max).map(move |version| (api, version))
    };
    Api::ALL.iter().flat_map(of_api).collect()
}

/// A frame without its size.
pub fn request(random: &mut Random, api: Api, version: i16) -> Vec<u8> {
    let mut frame = BytesMut::new();
    frame.put_i16(api.key());
    frame.put_i16(version);
    frame.put_i32(7);
    frame.put_i16(4);
    frame.put_slice(b"fuzz");
    if api.is_flexible(version) {
        frame.put_u8(0);
    }
    frame.put((codec(api).make)(random, api, version));
    frame.to_vec()
}

/// Decodes a frame as a connection does.
pub fn decode(frame: &[u8]) {
    let Ok((header, body)) = RequestHeader::decode(Bytes::copy_from_slice(frame)) else {
        return;
    };
    let api = Api::from_key(header.api_key);
    if let Some(api) = api.filter(|api| api.supports(header.api_version)) {
        (codec(api).decode)(body, header.api_version);
    }
}

fn codec(api: Api) -> Codec {
    match api {
        Api::Produce => Codec {
            make: make_produce,
            decode: decode_produce,
        },
        Api::Fetch => of_message::<m::FetchRequest>(),
        Api::ListOffsets => of_message::<m::ListOffsetsRequest>(),
        Api::Metadata => of_message::<m::MetadataRequest>(),
        Api::OffsetCommit => of_message::<m::OffsetCommitRequest>(),
        Api::OffsetFetch => of_message::<m::OffsetFetchRequest>(),
        Api::FindCoordinator => of_message::<m::FindCoordinatorRequest>(),
        Api::JoinGroup => of_message::<m::JoinGroupRequest>(),
        Api::Heartbeat => of_message::<m::HeartbeatRequest>(),
        Api::LeaveGroup => of_message::<m::LeaveGroupRequest>(),
        Api::SyncGroup => of_message::<m::SyncGroupRequest>(),
        Api::DescribeGroups => of_message::<m::DescribeGroupsRequest>(),
        Api::ListGroups => of_message::<m::ListGroupsRequest>(),
        Api::SaslHandshake => of_message::<m::SaslHandshakeRequest>(),
        Api::ApiVersions => of_message::<m::ApiVersionsRequest>(),
        Api::CreateTopics => of_message::<m::CreateTopicsRequest>(),
        Api::DeleteTopics => of_message::<m::DeleteTopicsRequest>(),
        Api::DeleteRecords => of_message::<m::DeleteRecordsRequest>(),
        Api::InitProducerId => of_message::<m::InitProducerIdRequest>(),
        Api::OffsetForLeaderEpoch => of_message::<m::OffsetForLeaderEpochRequest>(),
        Api::AddPartitionsToTxn => of_message::<m::AddPartitionsToTxnRequest>(),
        Api::AddOffsetsToTxn => of_message::<m::AddOffsetsToTxnRequest>(),
        Api::EndTxn => of_message::<m::EndTxnRequest>(),
        Api::WriteTxnMarkers => of_message::<m::WriteTxnMarkersRequest>(),
        Api::TxnOffsetCommit => of_message::<m::TxnOffsetCommitRequest>(),
        Api::DescribeAcls => of_message::<m::DescribeAclsRequest>(),
        Api::CreateAcls => of_message::<m::CreateAclsRequest>(),
        Api::DeleteAcls => of_message::<m::DeleteAclsRequest>(),
        Api::DescribeConfigs => of_message::<m::DescribeConfigsRequest>(),
        Api::AlterConfigs => of_message::<m::AlterConfigsRequest>(),
        Api::AlterReplicaLogDirs => of_message::<m::AlterReplicaLogDirsRequest>(),
        Api::DescribeLogDirs => of_message::<m::DescribeLogDirsRequest>(),
        Api::SaslAuthenticate => of_message::<m::SaslAuthenticateRequest>(),
        Api::CreatePartitions => of_message::<m::CreatePartitionsRequest>(),
        Api::CreateDelegationToken => of_message::<m::CreateDelegationTokenRequest>(),
        Api::RenewDelegationToken => of_message::<m::RenewDelegationTokenRequest>(),
        Api::ExpireDelegationToken => of_message::<m::ExpireDelegationTokenRequest>(),
        Api::DescribeDelegationToken => of_message::<m::DescribeDelegationTokenRequest>(),
        Api::DeleteGroups => of_message::<m::DeleteGroupsRequest>(),
        Api::ElectLeaders => of_message::<m::ElectLeadersRequest>(),
        Api::IncrementalAlterConfigs => of_message::<m::IncrementalAlterConfigsRequest>(),
        Api::AlterPartitionReassignments => of_message::<m::AlterPartitionReassignmentsRequest>(),
        Api::ListPartitionReassignments => of_message::<m::ListPartitionReassignmentsRequest>(),
        Api::OffsetDelete => of_message::<m::OffsetDeleteRequest>(),
        Api::DescribeClientQuotas => of_message::<m::DescribeClientQuotasRequest>(),
        Api::AlterClientQuotas => of_message::<m::AlterClientQuotasRequest>(),
        Api::DescribeUserScramCredentials => of_message::<m::DescribeUserScramCredentialsRequest>(),
        Api::AlterUserScramCredentials => of_message::<m::AlterUserScramCredentialsRequest>(),
        Api::DescribeQuorum => of_message::<m::DescribeQuorumRequest>(),
        Api::UpdateFeatures => of_message::<m::UpdateFeaturesRequest>(),
        Api::DescribeCluster => of_message::<m::DescribeClusterRequest>(),
        Api::DescribeProducers => of_message::<m::DescribeProducersRequest>(),
        Api::UnregisterBroker => of_message::<m::UnregisterBrokerRequest>(),
        Api::DescribeTransactions => of_message::<m::DescribeTransactionsRequest>(),
        Api::ListTransactions => of_message::<m::ListTransactionsRequest>(),
        Api::ConsumerGroupHeartbeat => of_message::<m::ConsumerGroupHeartbeatRequest>(),
        Api::ConsumerGroupDescribe => of_message::<m::ConsumerGroupDescribeRequest>(),
        Api::GetTelemetrySubscriptions => of_message::<m::GetTelemetrySubscriptionsRequest>(),
        Api::PushTelemetry => of_message::<m::PushTelemetryRequest>(),
        Api::ListConfigResources => of_message::<m::ListConfigResourcesRequest>(),
        Api::DescribeTopicPartitions => of_message::<m::DescribeTopicPartitionsRequest>(),
        Api::ShareGroupHeartbeat => of_message::<m::ShareGroupHeartbeatRequest>(),
        Api::ShareGroupDescribe => of_message::<m::ShareGroupDescribeRequest>(),
        Api::ShareFetch => of_message::<m::ShareFetchRequest>(),
        Api::ShareAcknowledge => of_message::<m::ShareAcknowledgeRequest>(),
        Api::DescribeShareGroupOffsets => of_message::<m::DescribeShareGroupOffsetsRequest>(),
        Api::AlterShareGroupOffsets => of_message::<m::AlterShareGroupOffsetsRequest>(),
        Api::DeleteShareGroupOffsets => of_message::<m::DeleteShareGroupOffsetsRequest>(),
    }
}

fn of_message<Q: KafkaDecode + KafkaEncode + Default>() -> Codec {
    Codec {
        make: |random, api, version| encoded(&any::<Q>(random, api, version), version),
        decode: |body, version| drop(m::decode::<Q>(body, version)),
    }
}

/// Puts random parts together until they are a message.
fn any<Q>(random: &mut Random, api: Api, version: i16) -> Q
where
    Q: KafkaDecode + KafkaEncode + Default,
{
    let parts = match api.is_flexible(version) {
        true => FLEXIBLE_PARTS,
        false => PARTS,
    };
    for _ in 0..ATTEMPTS {
        let chosen = (0..PARTS_MAX).map(|_| parts[random.index(parts.len())]);
        let bytes = chosen.collect::<Vec<_>>().concat();
        if let Ok(message) = m::decode::<Q>(bytes.into(), version)
            && message.encoded_len(ApiVersion::new(version)).is_ok()
        {
            return message;
        }
    }
    Q::default()
}

fn encoded(message: &impl KafkaEncode, version: i16) -> Bytes {
    let mut out = BytesMut::new();
    let version = ApiVersion::new(version);
    message.encode_into(&mut out, version).unwrap();
    out.freeze()
}

/// The message library does not know the versions that are only refused. They lack the first field of the next one.
fn make_produce(random: &mut Random, api: Api, version: i16) -> Bytes {
    const NULL: usize = 2;
    let known = version.max(VERSION_MIN);
    let mut request = any::<m::ProduceRequest>(random, api, known);
    let topics = request.topic_data.iter_mut();
    for partition in topics.flat_map(|topic| &mut topic.partition_data) {
        partition.records = Some(batch_with_headers(&[("traceparent", "00")]));
    }
    if version == known {
        return encoded(&request, version);
    }
    request.transactional_id = None;
    encoded(&request, known).slice(NULL..)
}

fn decode_produce(body: Bytes, version: i16) {
    let Ok(request) = ProduceRequest::decode(body, version) else {
        return;
    };
    for partition in request.topics.iter().flat_map(|topic| &topic.partitions) {
        let _ = partition.is_compression_too_new(version);
        let _ = partition
            .records
            .as_ref()
            .and_then(first_record_traceparent);
    }
}
