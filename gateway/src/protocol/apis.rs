//! The table of the Kafka APIs that the gateway implements.
//!
//! Invariant: every advertised version is implemented, except Produce 0 to 2. They are advertised because
//! librdkafka checks for them before it compresses, and answered with UNSUPPORTED_VERSION.

use super::messages as m;

/// Passes the table of all APIs to another macro. A row has
///
/// - the name in Kafka's documentation, the key, the versions, the first version with tagged fields,
/// - the handler: a module of `handlers`,
/// - the response that can say UNSUPPORTED_VERSION by an error code of its own, and since which version; for none
///   the connection is closed,
/// - what a client or operator may notice that is different from Apache Kafka, for `docs/kafka-api.md`.
macro_rules! kafka_apis {
    ($use:ident) => {
        $use! {
            Produce (0, 0..=13, flexible 9) produce []
                "Versions 0 to 2 are listed and refused, as by Apache Kafka. acks=all waits for the disks of a \
                majority, acks=1 for that of the leader. Under load, requests wait and do not fail.";
            Fetch (1, 4..=18, flexible 12) fetch []
                "The gateway itself reads from a replica in sync in its `rack`, or in the consumer's `client.rack` \
                if the gateway has none; consumers are never sent to another broker. A fetch session lives in one \
                gateway. A connection's first answers are [small](compatibility.md#sizes-of-fetches).";
            ListOffsets (2, 1..=11, flexible 6) list_offsets []
                "The earliest local offset is that of the leader's disk. Each replica has its own.";
            Metadata (3, 0..=13, flexible 9) metadata [MetadataResponse since 13]
                "Brokers have their own ids and the addresses of gateways. The answer waits for a moment until new \
                topics have leaders. [librdkafka](compatibility.md#librdkafka) gets a list of its own.";
            OffsetCommit (8, 2..=10, flexible 8) offset_commit [] "";
            OffsetFetch (9, 1..=10, flexible 6) offset_fetch [] "";
            FindCoordinator (10, 0..=6, flexible 3) find_coordinator []
                "Groups and transactions. The key type that only Kafka's brokers use gets UNSUPPORTED_VERSION.";
            JoinGroup (11, 0..=9, flexible 6) join_group [JoinGroupResponse] "";
            Heartbeat (12, 0..=4, flexible 4) heartbeat [HeartbeatResponse] "";
            LeaveGroup (13, 0..=5, flexible 4) leave_group [LeaveGroupResponse] "";
            SyncGroup (14, 0..=5, flexible 4) sync_group [SyncGroupResponse] "";
            DescribeGroups (15, 0..=6, flexible 5) describe_groups [] "";
            ListGroups (16, 0..=5, flexible 3) list_groups [ListGroupsResponse] "";
            SaslHandshake (17, 0..=1, flexible 2) sasl_handshake [SaslHandshakeResponse]
                "Answers ILLEGAL_SASL_STATE, as a plaintext listener of Apache Kafka does.";
            ApiVersions (18, 0..=5, flexible 3) api_versions [] "";
            CreateTopics (19, 2..=7, flexible 5) create_topics [] "";
            DeleteTopics (20, 1..=6, flexible 4) delete_topics [] "";
            DeleteRecords (21, 0..=2, flexible 2) delete_records []
                "Succeeds once a majority has the new log start offset on disk.";
            InitProducerId (22, 0..=5, flexible 2) init_producer_id [InitProducerIdResponse] "";
            OffsetForLeaderEpoch (23, 2..=4, flexible 4) offset_for_leader_epoch [] "";
            AddPartitionsToTxn (24, 0..=5, flexible 3) add_partitions_to_txn [AddPartitionsToTxnResponse since 4] "";
            AddOffsetsToTxn (25, 0..=4, flexible 3) add_offsets_to_txn [AddOffsetsToTxnResponse] "";
            EndTxn (26, 0..=5, flexible 3) end_txn [EndTxnResponse]
                "A late copy of a request does not end a later transaction. Up to version 4, [one case \
                remains](transactions.md#what-kafkas-protocol-leaves-open).";
            WriteTxnMarkers (27, 1..=2, flexible 1) write_txn_markers [] "";
            TxnOffsetCommit (28, 0..=5, flexible 3) txn_offset_commit [] "";
            DescribeAcls (29, 1..=3, flexible 2) describe_acls [DescribeAclsResponse]
                "Answers SECURITY_DISABLED: there are no ACLs yet.";
            CreateAcls (30, 1..=3, flexible 2) create_acls [] "Answers SECURITY_DISABLED: there are no ACLs yet.";
            DeleteAcls (31, 1..=3, flexible 2) delete_acls [] "Answers SECURITY_DISABLED: there are no ACLs yet.";
            DescribeConfigs (32, 1..=4, flexible 4) describe_configs []
                "Brokers show only the configs that have a meaning here.";
            AlterConfigs (33, 0..=2, flexible 2) alter_configs [] "Like IncrementalAlterConfigs.";
            DescribeLogDirs (35, 1..=5, flexible 2) describe_log_dirs [DescribeLogDirsResponse since 3]
                "A broker has one folder.";
            SaslAuthenticate (36, 0..=2, flexible 2) sasl_authenticate [SaslAuthenticateResponse]
                "Answers ILLEGAL_SASL_STATE, as a plaintext listener of Apache Kafka does.";
            CreatePartitions (37, 0..=3, flexible 2) create_partitions [] "";
            DeleteGroups (42, 0..=2, flexible 2) delete_groups [] "";
            ElectLeaders (43, 0..=2, flexible 2) elect_leaders [ElectLeadersResponse since 1]
                "Preferred leaders only. Unclean elections are refused: without a majority there is no leader.";
            IncrementalAlterConfigs (44, 0..=1, flexible 1) incremental_alter_configs []
                "Of the broker configs, the defaults of topic configs can be changed. The throttles of \
                kafka-reassign-partitions are refused, with a hint to `chronik cluster set`.";
            AlterPartitionReassignments (45, 0..=1, flexible 0) alter_partition_reassignments
                [AlterPartitionReassignmentsResponse] "";
            ListPartitionReassignments (46, 0..=0, flexible 0) list_partition_reassignments
                [ListPartitionReassignmentsResponse] "Moves that wait for their turn are listed, too.";
            OffsetDelete (47, 0..=0, flexible 1) offset_delete [OffsetDeleteResponse] "";
            DescribeClientQuotas (48, 0..=1, flexible 1) describe_client_quotas [DescribeClientQuotasResponse]
                "There are no quotas, so none is ever listed.";
            DescribeUserScramCredentials (50, 0..=0, flexible 0) describe_user_scram_credentials
                [DescribeUserScramCredentialsResponse] "There are no users, so none is ever found.";
            DescribeQuorum (55, 0..=2, flexible 0) describe_quorum [DescribeQuorumResponse]
                "Shows the controllers' Raft group as `__cluster_metadata`, with log indexes as offsets. Clients \
                cannot connect to the addresses of the controllers.";
            UpdateFeatures (57, 0..=2, flexible 0) update_features [UpdateFeaturesResponse]
                "The levels of `group.version`, `share.version` and `transaction.version` rise by themselves when all \
                brokers and gateways support them. They cannot be changed otherwise.";
            DescribeCluster (60, 0..=2, flexible 0) describe_cluster [DescribeClusterResponse]
                "Describes brokers. Clients cannot reach controllers.";
            DescribeProducers (61, 0..=0, flexible 0) describe_producers [] "";
            UnregisterBroker (64, 0..=0, flexible 0) unregister_broker [UnregisterBrokerResponse]
                "Refused unless the broker is stopped and holds nothing.";
            DescribeTransactions (65, 0..=0, flexible 0) describe_transactions [] "";
            ListTransactions (66, 0..=2, flexible 0) list_transactions [ListTransactionsResponse] "";
            ConsumerGroupHeartbeat (68, 0..=1, flexible 0) consumer_group_heartbeat [ConsumerGroupHeartbeatResponse]
                "The first answer already has the topics that a regular expression matches, and the next heartbeat \
                finds new ones.";
            ConsumerGroupDescribe (69, 0..=1, flexible 0) consumer_group_describe [] "";
            GetTelemetrySubscriptions (71, 0..=0, flexible 0) get_telemetry_subscriptions
                [GetTelemetrySubscriptionsResponse] "Advertised even if there is no collector for the metrics.";
            PushTelemetry (72, 0..=0, flexible 0) push_telemetry [PushTelemetryResponse]
                "Gateways send the metrics to `telemetry.otlp-endpoint`, with labels for the client.";
            ListConfigResources (74, 0..=1, flexible 0) list_config_resources [ListConfigResourcesResponse]
                "Topics, brokers, client metrics, and the groups that have configs.";
            DescribeTopicPartitions (75, 0..=0, flexible 0) describe_topic_partitions [] "";
            ShareGroupHeartbeat (76, 1..=1, flexible 0) share_group_heartbeat [ShareGroupHeartbeatResponse]
                "The first answer already has partitions.";
            ShareGroupDescribe (77, 1..=1, flexible 0) share_group_describe [] "";
            ShareFetch (78, 1..=2, flexible 0) share_fetch [ShareFetchResponse]
                "Answers as soon as there is a record: MinBytes and BatchSize have no effect. Transaction markers \
                are never acquired. A session can be used only on the connection that opened it.";
            ShareAcknowledge (79, 1..=2, flexible 0) share_acknowledge [ShareAcknowledgeResponse] "";
            DescribeShareGroupOffsets (90, 0..=1, flexible 0) describe_share_group_offsets [] "";
            AlterShareGroupOffsets (91, 0..=0, flexible 0) alter_share_group_offsets
                [AlterShareGroupOffsetsResponse] "";
            DeleteShareGroupOffsets (92, 0..=0, flexible 0) delete_share_group_offsets
                [DeleteShareGroupOffsetsResponse] "";
        }
    };
}
pub(crate) use kafka_apis;

macro_rules! define {
    ($(
        $name:ident ($key:literal, $min:literal ..= $max:literal, flexible $flexible:literal)
        $handler:ident $refusal:tt $difference:literal;
    )*) => {
        /// An API of the Kafka protocol that the gateway answers.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        pub enum Api { $($name),* }

        impl Api {
            pub const ALL: &'static [Api] = &[$(Api::$name),*];

            pub fn from_key(key: i16) -> Option<Api> {
                match key { $($key => Some(Api::$name),)* _ => None }
            }

            pub const fn key(self) -> i16 {
                match self { $(Api::$name => $key),* }
            }

            pub const fn name(self) -> &'static str {
                match self { $(Api::$name => stringify!($name)),* }
            }

            /// Name of the span of a request.
            pub const fn span_name(self) -> &'static str {
                match self { $(Api::$name => concat!("kafka.", stringify!($name))),* }
            }

            /// Oldest and newest version, both inclusive.
            pub const fn versions(self) -> (i16, i16) {
                match self { $(Api::$name => ($min, $max)),* }
            }

            /// Whether requests and responses of that version have tagged fields.
            pub const fn is_flexible(self, version: i16) -> bool {
                version >= match self { $(Api::$name => $flexible),* }
            }

            /// What is different from Apache Kafka. Empty: nothing that a client or operator notices.
            pub const fn difference(self) -> &'static str {
                match self { $(Api::$name => $difference),* }
            }
        }
    };
}

kafka_apis!(define);

impl Api {
    pub const fn supports(self, version: i16) -> bool {
        let (min, max) = self.versions();
        min <= version && version <= max
    }

    /// ApiVersions is answered with the old header in every version, so that a client can
    /// read the answer before it knows the gateway's versions.
    pub const fn has_flexible_response_header(self, version: i16) -> bool {
        !matches!(self, Api::ApiVersions) && self.is_flexible(version)
    }
}

/// The table in the format of ApiVersions responses.
pub fn advertised() -> Vec<m::api_versions_response::ApiVersion> {
    Api::ALL
        .iter()
        .map(|api| {
            let (min_version, max_version) = api.versions();
            message!(m::api_versions_response::ApiVersion {
                api_key: api.key(),
                min_version: min_version,
                max_version: max_version,
            })
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use kafka_wire::API_DESCRIPTORS;

    use super::*;

    #[test]
    fn every_advertised_version_has_a_codec() {
        for api in Api::ALL {
            let descriptor = API_DESCRIPTORS
                .iter()
                .find(|descriptor| descriptor.api_key.value() == api.key())
                .unwrap();
            assert_eq!(descriptor.request.name, format!("{}Request", api.name()));
            let (min, max) = api.versions();
            let codec = descriptor.supported_versions;
            assert!(max <= codec.max().value(), "{}", api.name());
            assert!(
                min >= codec.min().value() || *api == Api::Produce,
                "{}",
                api.name()
            );
            for version in min..=max {
                let flexible = descriptor
                    .flexible_versions
                    .is_some_and(|range| version >= range.min().value());
                assert_eq!(
                    api.is_flexible(version),
                    flexible,
                    "{} {version}",
                    api.name()
                );
            }
        }
    }
}
