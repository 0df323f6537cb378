//! A request of each API that has rights, about the topic `t`, the group `g` and the transactional id `x`.

use super::*;
use chronik_gateway_core::protocol::Api;

pub trait Sample: Default {
    fn sample(version: i16) -> Self;
}

macro_rules! samples {
    ($r:ident, $version:ident; $($request:ident $fill:block)*) => {
        $(impl Sample for k::$request {
            #[allow(unused_mut, unused_variables)]
            fn sample($version: i16) -> Self {
                let mut $r = Self::default();
                $fill
                $r
            }
        })*

        /// Sends the sample of an API, and returns the response as text.
        pub fn call(client: &mut KafkaClient, api: Api, version: i16) -> ResponseTextFuture<'_> {
            match format!("{}Request", api.name()).as_str() {
                $(stringify!($request) => send::<k::$request>(client, version),)*
                other => panic!("{other} has no sample"),
            }
        }
    };
}

type ResponseTextFuture<'a> = futures::future::LocalBoxFuture<'a, String>;

fn send<R>(client: &mut KafkaClient, version: i16) -> ResponseTextFuture<'_>
where
    R: Sample + k::RequestResponsePair<Response: std::fmt::Debug> + 'static,
{
    Box::pin(async move { format!("{:?}", client.call(&R::sample(version), version).await) })
}

samples! {
    r, version;
    ProduceRequest {
        (r.acks, r.timeout_ms) = (-1, 10_000);
        let topic = add(&mut r.topic_data);
        if version < 13 { topic.name = "t".into() } else { topic.topic_id = T }
        add(&mut topic.partition_data).records = Some(batch_with_headers(&[]));
    }
    FetchRequest {
        let topic = add(&mut r.topics);
        if version < 13 { topic.topic = "t".into() } else { topic.topic_id = T }
        add(&mut topic.partitions);
    }
    ListOffsetsRequest {
        let topic = add(&mut r.topics);
        topic.name = "t".into();
        add(&mut topic.partitions);
    }
    MetadataRequest { add(r.topics.insert(Vec::new())).name = Some("t".into()); }
    OffsetCommitRequest {
        r.group_id = "g".into();
        let topic = add(&mut r.topics);
        if version < 10 { topic.name = "t".into() } else { topic.topic_id = T }
        add(&mut topic.partitions);
    }
    OffsetFetchRequest {
        if version < 8 {
            r.group_id = "g".into();
            let topic = add(r.topics.insert(Vec::new()));
            topic.name = "t".into();
            add(&mut topic.partition_indexes);
        } else {
            let group = add(&mut r.groups);
            group.group_id = "g".into();
            let topic = add(group.topics.insert(Vec::new()));
            if version < 10 { topic.name = "t".into() } else { topic.topic_id = T }
            add(&mut topic.partition_indexes);
        }
    }
    FindCoordinatorRequest {
        if version < 4 { r.key = "g".into() } else { r.coordinator_keys.push("g".into()) }
    }
    JoinGroupRequest { r.group_id = "g".into(); }
    HeartbeatRequest { r.group_id = "g".into(); }
    LeaveGroupRequest { r.group_id = "g".into(); }
    SyncGroupRequest { r.group_id = "g".into(); }
    DescribeGroupsRequest { r.groups.push("g".into()); }
    CreateTopicsRequest { r.topics.push(creatable("t")); }
    DeleteTopicsRequest {
        if version < 6 { r.topic_names.push("new".into()) } else { add(&mut r.topics).topic_id = T }
    }
    DeleteRecordsRequest {
        let topic = add(&mut r.topics);
        topic.name = "t".into();
        add(&mut topic.partitions);
    }
    InitProducerIdRequest { r.transactional_id = Some("x".into()); }
    OffsetForLeaderEpochRequest {
        let topic = add(&mut r.topics);
        topic.topic = "t".into();
        add(&mut topic.partitions);
    }
    AddPartitionsToTxnRequest {
        if version < 4 {
            r.v3_and_below_transactional_id = "x".into();
            let topic = add(&mut r.v3_and_below_topics);
            topic.name = "t".into();
            add(&mut topic.partitions);
        } else {
            let topic = add(&mut add(&mut r.transactions).topics);
            topic.name = "t".into();
            add(&mut topic.partitions);
        }
    }
    AddOffsetsToTxnRequest {
        r.transactional_id = "x".into();
        r.group_id = "g".into();
    }
    EndTxnRequest { r.transactional_id = "x".into(); }
    WriteTxnMarkersRequest {
        let topic = add(&mut add(&mut r.markers).topics);
        topic.name = "t".into();
        add(&mut topic.partition_indexes);
    }
    TxnOffsetCommitRequest {
        r.transactional_id = "x".into();
        r.group_id = "g".into();
        let topic = add(&mut r.topics);
        if version < 6 { topic.name = "t".into() } else { topic.topic_id = T }
        add(&mut topic.partitions);
    }
    CreateAclsRequest { add(&mut r.creations); }
    DeleteAclsRequest { add(&mut r.filters); }
    DescribeConfigsRequest {
        let resource = add(&mut r.resources);
        (resource.resource_type, resource.resource_name) = (2, "t".into());
    }
    AlterConfigsRequest {
        let resource = add(&mut r.resources);
        (resource.resource_type, resource.resource_name) = (2, "t".into());
    }
    IncrementalAlterConfigsRequest {
        let resource = add(&mut r.resources);
        (resource.resource_type, resource.resource_name) = (2, "t".into());
    }
    CreatePartitionsRequest {
        let topic = add(&mut r.topics);
        (topic.name, topic.assignments) = ("t".into(), None);
    }
    DeleteGroupsRequest { r.groups_names.push("g".into()); }
    ElectLeadersRequest {
        let topic = add(r.topic_partitions.insert(Vec::new()));
        topic.topic = "t".into();
        add(&mut topic.partitions);
    }
    AlterPartitionReassignmentsRequest {
        let topic = add(&mut r.topics);
        topic.name = "t".into();
        add(&mut topic.partitions);
    }
    OffsetDeleteRequest {
        r.group_id = "g".into();
        let topic = add(&mut r.topics);
        topic.name = "t".into();
        add(&mut topic.partitions);
    }
    AlterClientQuotasRequest { add(&mut r.entries); }
    AlterUserScramCredentialsRequest { add(&mut r.deletions).name = "billing".into(); }
    DescribeProducersRequest {
        let topic = add(&mut r.topics);
        topic.name = "t".into();
        add(&mut topic.partition_indexes);
    }
    DescribeTransactionsRequest { r.transactional_ids.push("x".into()); }
    ConsumerGroupHeartbeatRequest {
        r.group_id = "g".into();
        r.subscribed_topic_names = Some(vec!["t".into()]);
    }
    ShareGroupHeartbeatRequest {
        r.group_id = "g".into();
        r.subscribed_topic_names = Some(vec!["t".into()]);
    }
    ConsumerGroupDescribeRequest { r.group_ids.push("g".into()); }
    ShareGroupDescribeRequest { r.group_ids.push("g".into()); }
    DescribeTopicPartitionsRequest { add(&mut r.topics).name = "t".into(); }
    ShareFetchRequest {
        (r.group_id, r.member_id) = (Some("g".into()), Some("m".into()));
        r.max_records = 1;
        let topic = add(&mut r.topics);
        topic.topic_id = T;
        add(&mut topic.partitions);
    }
    ShareAcknowledgeRequest {
        (r.group_id, r.member_id) = (Some("g".into()), Some("m".into()));
        r.share_session_epoch = 1;
        let topic = add(&mut r.topics);
        topic.topic_id = T;
        add(&mut topic.partitions);
    }
    DescribeShareGroupOffsetsRequest {
        let group = add(&mut r.groups);
        group.group_id = "g".into();
        let topic = add(group.topics.insert(Vec::new()));
        topic.topic_name = "t".into();
        add(&mut topic.partitions);
    }
    AlterShareGroupOffsetsRequest {
        r.group_id = "g".into();
        let topic = add(&mut r.topics);
        topic.topic_name = "t".into();
        add(&mut topic.partitions);
    }
    DeleteShareGroupOffsetsRequest {
        r.group_id = "g".into();
        add(&mut r.topics).topic_name = "t".into();
    }
    AlterReplicaLogDirsRequest {
        let topic = add(&mut add(&mut r.dirs).topics);
        topic.name = "t".into();
        add(&mut topic.partitions);
    }
    ListGroupsRequest {}
    DescribeAclsRequest {}
    DescribeLogDirsRequest {}
    ListPartitionReassignmentsRequest {}
    DescribeClientQuotasRequest {}
    DescribeUserScramCredentialsRequest {}
    DescribeQuorumRequest {}
    UpdateFeaturesRequest {}
    DescribeClusterRequest {}
    UnregisterBrokerRequest {}
    ListTransactionsRequest {}
    ListConfigResourcesRequest {}
}
