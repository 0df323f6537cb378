//! The table of the Kafka APIs that the gateway implements.
//!
//! Invariant: every advertised version is implemented, except Produce 0 to 2. They are advertised because librdkafka
//! checks for them before it compresses, and rejected with UNSUPPORTED_VERSION.

use super::messages as m;
#[cfg(any(test, feature = "testing"))]
use super::rights::{self, Right};

/// Passes the table of all APIs to another macro. A row has
///
/// - the name in Kafka's documentation, the key, the versions, the first version with tagged fields,
/// - the handler: a module of `handlers`,
/// - the response that can say UNSUPPORTED_VERSION by an error code of its own, and since which version; for none
///   the connection is closed,
/// - the `rights` that ACLs have to give. `dispatch` checks those before the semicolon, on the cluster or on the name
///   in a field, and denies the whole request. The handler checks the others, through `authorization::needs`. Their
///   remarks are for the manual,
/// - what a client or operator may notice that is different from Apache Kafka, for `docs/kafka-api.md`.
macro_rules! kafka_apis {
    ($use:ident) => {
        $use! {
            Produce (0, 0..=13, flexible 9) produce []
                {; WRITE_TRANSACTIONAL_ID "for transactional batches", WRITE_TOPIC}
                "Versions 0 to 2 are listed and refused, as by Apache Kafka. acks=all waits for the disks of a \
                majority, acks=1 for that of the leader. Under load, requests wait and do not fail.";
            Fetch (1, 4..=18, flexible 12) fetch []
                {; READ_TOPIC, CLUSTER_ACTION "instead, with a replica id"}
                "The gateway itself reads from a replica in sync in its `rack`, or in the consumer's `client.rack` \
                if the gateway has none; consumers are never sent to another broker. A fetch session lives in one \
                gateway. A connection's first responses are [small](compatibility.md#sizes-of-fetches).";
            ListOffsets (2, 1..=11, flexible 6) list_offsets []
                {; DESCRIBE_TOPIC}
                "The earliest local offset is that of the leader's disk. Each replica has its own.";
            Metadata (3, 0..=13, flexible 9) metadata [MetadataResponse since 13]
                {; DESCRIBE_TOPIC, CREATE_TOPIC "to create it", CREATE_CLUSTER "in place of that",
                DESCRIBE_CLUSTER "to see its authorized operations"}
                "Brokers have their own ids and the addresses of gateways. The response waits for a moment until new \
                topics have leaders.";
            OffsetCommit (8, 2..=10, flexible 8) offset_commit []
                {READ_GROUP(group_id); READ_TOPIC} "";
            OffsetFetch (9, 1..=10, flexible 6) offset_fetch []
                {; DESCRIBE_GROUP, DESCRIBE_TOPIC}
                "A group without an offset gets the log start if the topic's \
                [retention waits for it](how-it-works.md#retention-that-waits-for-groups).";
            FindCoordinator (10, 0..=6, flexible 3) find_coordinator []
                {; DESCRIBE_GROUP "for groups", DESCRIBE_TRANSACTIONAL_ID "for transactions",
                CLUSTER_ACTION "for share partitions"}
                "Groups and transactions. The key type that only Kafka's brokers use gets INVALID_REQUEST.";
            JoinGroup (11, 0..=9, flexible 6) join_group [JoinGroupResponse]
                {READ_GROUP(group_id)} "Waits up to 3 s for a coordinator that is loading.";
            Heartbeat (12, 0..=4, flexible 4) heartbeat [HeartbeatResponse]
                {READ_GROUP(group_id)} "";
            LeaveGroup (13, 0..=5, flexible 4) leave_group [LeaveGroupResponse]
                {READ_GROUP(group_id)} "";
            SyncGroup (14, 0..=5, flexible 4) sync_group [SyncGroupResponse]
                {READ_GROUP(group_id)} "";
            DescribeGroups (15, 0..=6, flexible 5) describe_groups []
                {; DESCRIBE_GROUP} "";
            ListGroups (16, 0..=5, flexible 3) list_groups [ListGroupsResponse]
                {; DESCRIBE_GROUP "to see it", DESCRIBE_CLUSTER "to see all"} "";
            SaslHandshake (17, 0..=1, flexible 2) sasl_handshake [SaslHandshakeResponse] {}
                "No GSSAPI. During a login, a request of another API closes the connection without a response.";
            ApiVersions (18, 0..=5, flexible 3) api_versions [] {} "";
            CreateTopics (19, 2..=7, flexible 5) create_topics []
                {; CREATE_TOPIC, CREATE_CLUSTER "in place of that", DESCRIBE_CONFIGS_TOPIC "to see its configs"} "";
            DeleteTopics (20, 1..=6, flexible 4) delete_topics []
                {; DESCRIBE_TOPIC "to use or see its name", DELETE_TOPIC, DELETE_CLUSTER "in place of both"}
                "`delete.topic.enable` can be changed while the cluster runs, and the topic config \
                `delete.protection.enable` protects one topic.";
            DeleteRecords (21, 0..=2, flexible 2) delete_records []
                {; DELETE_TOPIC}
                "Succeeds once a majority has the new log start offset on disk.";
            InitProducerId (22, 0..=5, flexible 2) init_producer_id [InitProducerIdResponse]
                {WRITE_TRANSACTIONAL_ID(transactional_id); IDEMPOTENT_WRITE "without a transactional id",
                WRITE_TOPIC "in place of that, for any one topic"} "";
            OffsetForLeaderEpoch (23, 2..=4, flexible 4) offset_for_leader_epoch []
                {; DESCRIBE_TOPIC, CLUSTER_ACTION "in place of that"} "";
            AddPartitionsToTxn (24, 0..=5, flexible 3) add_partitions_to_txn [AddPartitionsToTxnResponse since 4]
                {; WRITE_TRANSACTIONAL_ID, WRITE_TOPIC, CLUSTER_ACTION "instead, from version 4 on"} "";
            AddOffsetsToTxn (25, 0..=4, flexible 3) add_offsets_to_txn [AddOffsetsToTxnResponse]
                {WRITE_TRANSACTIONAL_ID(transactional_id), READ_GROUP(group_id)} "";
            EndTxn (26, 0..=5, flexible 3) end_txn [EndTxnResponse]
                {WRITE_TRANSACTIONAL_ID(transactional_id)}
                "A late copy of a request does not end a later transaction. Up to version 4, [two cases \
                remain](transactions.md#what-kafkas-protocol-leaves-open).";
            WriteTxnMarkers (27, 1..=2, flexible 1) write_txn_markers []
                {; CLUSTER_ACTION, ALTER_CLUSTER "in place of that"} "";
            TxnOffsetCommit (28, 0..=6, flexible 3) txn_offset_commit []
                {WRITE_TRANSACTIONAL_ID(transactional_id), READ_GROUP(group_id); READ_TOPIC} "";
            DescribeAcls (29, 1..=3, flexible 2) describe_acls [DescribeAclsResponse]
                {DESCRIBE_CLUSTER}
                "Returns SECURITY_DISABLED while the gateway's `security.acls` is `off`.";
            CreateAcls (30, 1..=3, flexible 2) create_acls []
                {ALTER_CLUSTER}
                "Like DescribeAcls. Name, principal and host have at most 1,024 bytes each.";
            DeleteAcls (31, 1..=3, flexible 2) delete_acls []
                {ALTER_CLUSTER}
                "Like DescribeAcls.";
            DescribeConfigs (32, 1..=4, flexible 4) describe_configs []
                {; DESCRIBE_CONFIGS_TOPIC "for topics", DESCRIBE_CONFIGS_GROUP "for groups",
                DESCRIBE_CONFIGS_CLUSTER "for brokers and client metrics"}
                "Brokers show only the configs that have a meaning here.";
            AlterConfigs (33, 0..=2, flexible 2) alter_configs []
                {; ALTER_CONFIGS_TOPIC "for topics", ALTER_CONFIGS_GROUP "for groups",
                ALTER_CONFIGS_CLUSTER "for brokers, client metrics and copies in dead letters",
                WRITE_TOPIC "for a dead-letter topic"}
                "Like IncrementalAlterConfigs.";
            AlterReplicaLogDirs (34, 1..=2, flexible 2) alter_replica_log_dirs []
                {ALTER_CLUSTER}
                "A broker has one folder. Naming it succeeds for the partitions that are assigned to the broker.";
            DescribeLogDirs (35, 1..=5, flexible 2) describe_log_dirs [DescribeLogDirsResponse since 3]
                {DESCRIBE_CLUSTER}
                "A broker has one folder.";
            SaslAuthenticate (36, 0..=2, flexible 2) sasl_authenticate [SaslAuthenticateResponse] {}
                "The connections of a deleted user end. A bad OAUTHBEARER token fails at once, with its cause.";
            CreatePartitions (37, 0..=3, flexible 2) create_partitions []
                {; ALTER_TOPIC} "";
            CreateDelegationToken (38, 1..=3, flexible 2) create_delegation_token [CreateDelegationTokenResponse] {}
                "Always refused, as by an Apache Kafka that has delegation tokens switched off.";
            RenewDelegationToken (39, 1..=2, flexible 2) renew_delegation_token [RenewDelegationTokenResponse] {}
                "Like CreateDelegationToken.";
            ExpireDelegationToken (40, 1..=2, flexible 2) expire_delegation_token [ExpireDelegationTokenResponse] {}
                "Like CreateDelegationToken.";
            DescribeDelegationToken (41, 1..=3, flexible 2) describe_delegation_token
                [DescribeDelegationTokenResponse] {}
                "Like CreateDelegationToken.";
            DeleteGroups (42, 0..=3, flexible 2) delete_groups []
                {; DELETE_GROUP} "";
            ElectLeaders (43, 0..=2, flexible 2) elect_leaders [ElectLeadersResponse since 1]
                {ALTER_CLUSTER}
                "Preferred leaders only. Unclean elections are refused: without a majority there is no leader.";
            IncrementalAlterConfigs (44, 0..=1, flexible 1) incremental_alter_configs []
                {; ALTER_CONFIGS_TOPIC "for topics", ALTER_CONFIGS_GROUP "for groups",
                ALTER_CONFIGS_CLUSTER "for brokers, client metrics and copies in dead letters",
                WRITE_TOPIC "for a dead-letter topic"}
                "Of the broker configs, the defaults of topic configs and \
                [a few others](topic-configs.md#of-brokers-only) can be changed, such as throttles and limits \
                on connections.";
            AlterPartitionReassignments (45, 0..=1, flexible 0) alter_partition_reassignments
                [AlterPartitionReassignmentsResponse]
                {ALTER_CLUSTER} "";
            ListPartitionReassignments (46, 0..=0, flexible 0) list_partition_reassignments
                [ListPartitionReassignmentsResponse]
                {DESCRIBE_CLUSTER}
                "Moves that wait for their turn are listed, too.";
            OffsetDelete (47, 0..=0, flexible 1) offset_delete [OffsetDeleteResponse]
                {DELETE_GROUP(group_id); READ_TOPIC} "";
            DescribeClientQuotas (48, 0..=1, flexible 1) describe_client_quotas [DescribeClientQuotasResponse]
                {DESCRIBE_CONFIGS_CLUSTER} "";
            AlterClientQuotas (49, 0..=1, flexible 1) alter_client_quotas [] {ALTER_CONFIGS_CLUSTER}
                "Quotas count per gateway. An `ip` is an address, never a host name. An entity that is named twice \
                is not changed.";
            DescribeUserScramCredentials (50, 0..=0, flexible 0) describe_user_scram_credentials
                [DescribeUserScramCredentialsResponse]
                {DESCRIBE_CLUSTER} "";
            AlterUserScramCredentials (51, 0..=0, flexible 0) alter_user_scram_credentials []
                {ALTER_CLUSTER}
                "Refuses users that have a role. If REST has set both credentials from one password, replacing or \
                 deleting one removes the other.";
            DescribeQuorum (55, 0..=2, flexible 0) describe_quorum [DescribeQuorumResponse]
                {DESCRIBE_CLUSTER}
                "Shows the controllers' Raft group as `__cluster_metadata`, with log indexes as offsets. Clients \
                cannot connect to the addresses of the controllers.";
            UpdateFeatures (57, 0..=2, flexible 0) update_features [UpdateFeaturesResponse]
                {ALTER_CLUSTER}
                "The levels of `group.version`, `share.version` and `transaction.version` rise by themselves when all \
                brokers and gateways support them. They cannot be changed otherwise. `metadata.version` is always \
                4.0-IV3. It only gives consoles a version to read, as does `inter.broker.protocol.version`.";
            DescribeCluster (60, 0..=2, flexible 0) describe_cluster [DescribeClusterResponse]
                {; DESCRIBE_CLUSTER "to see its authorized operations"}
                "Describes brokers. Clients cannot reach controllers.";
            DescribeProducers (61, 0..=0, flexible 0) describe_producers []
                {; READ_TOPIC} "";
            UnregisterBroker (64, 0..=0, flexible 0) unregister_broker [UnregisterBrokerResponse]
                {ALTER_CLUSTER}
                "Refused unless the broker is stopped and holds nothing.";
            DescribeTransactions (65, 0..=0, flexible 0) describe_transactions []
                {; DESCRIBE_TRANSACTIONAL_ID, DESCRIBE_TOPIC "to see it"} "";
            ListTransactions (66, 0..=2, flexible 0) list_transactions [ListTransactionsResponse]
                {; DESCRIBE_TRANSACTIONAL_ID "to see it"} "";
            ConsumerGroupHeartbeat (68, 0..=1, flexible 0) consumer_group_heartbeat [ConsumerGroupHeartbeatResponse]
                {READ_GROUP(group_id); DESCRIBE_TOPIC "to subscribe to it"}
                "The first response already has the topics that a regular expression matches, and the next heartbeat \
                finds new ones.";
            ConsumerGroupDescribe (69, 0..=1, flexible 0) consumer_group_describe []
                {; DESCRIBE_GROUP, DESCRIBE_TOPIC "if it is assigned"} "";
            GetTelemetrySubscriptions (71, 0..=0, flexible 0) get_telemetry_subscriptions
                [GetTelemetrySubscriptionsResponse] {}
                "Advertised even if there is no collector for the metrics.";
            PushTelemetry (72, 0..=0, flexible 0) push_telemetry [PushTelemetryResponse] {}
                "Gateways send the metrics to `telemetry.otlp-endpoint`, with labels for the client.";
            ListConfigResources (74, 0..=1, flexible 0) list_config_resources [ListConfigResourcesResponse]
                {DESCRIBE_CONFIGS_CLUSTER}
                "Topics, brokers, client metrics, and the groups that have configs.";
            DescribeTopicPartitions (75, 0..=0, flexible 0) describe_topic_partitions []
                {; DESCRIBE_TOPIC} "";
            ShareGroupHeartbeat (76, 1..=1, flexible 0) share_group_heartbeat [ShareGroupHeartbeatResponse]
                {READ_GROUP(group_id); DESCRIBE_TOPIC "to subscribe to it"}
                "The first response already has partitions.";
            ShareGroupDescribe (77, 1..=1, flexible 0) share_group_describe []
                {; DESCRIBE_GROUP, DESCRIBE_TOPIC "if it is assigned"} "";
            ShareFetch (78, 1..=2, flexible 0) share_fetch [ShareFetchResponse]
                {READ_GROUP(group_id); READ_TOPIC}
                "Responds as soon as there is a record: MinBytes and BatchSize have no effect. Transaction markers \
                are never acquired. A session can be used only on the connection that opened it.";
            ShareAcknowledge (79, 1..=2, flexible 0) share_acknowledge [ShareAcknowledgeResponse]
                {READ_GROUP(group_id); READ_TOPIC} "";
            DescribeShareGroupOffsets (90, 0..=1, flexible 0) describe_share_group_offsets []
                {; DESCRIBE_GROUP, DESCRIBE_TOPIC} "";
            AlterShareGroupOffsets (91, 0..=0, flexible 0) alter_share_group_offsets
                [AlterShareGroupOffsetsResponse]
                {READ_GROUP(group_id); READ_TOPIC} "";
            DeleteShareGroupOffsets (92, 0..=0, flexible 0) delete_share_group_offsets
                [DeleteShareGroupOffsetsResponse]
                {DELETE_GROUP(group_id); READ_TOPIC} "";
        }
    };
}
pub(crate) use kafka_apis;

macro_rules! define {
    ($(
        $name:ident ($key:literal, $min:literal ..= $max:literal, flexible $flexible:literal)
        $handler:ident $refusal:tt
        {$($first:ident $(($field:ident))?),* $(; $($later:ident $($when:literal)?),*)?} $difference:literal;
    )*) => {
        /// An API of the Kafka protocol that the gateway serves.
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

            /// The rights that ACLs have to give, each with a remark unless it is always needed.
            #[cfg(any(test, feature = "testing"))]
            pub const fn rights(self) -> &'static [(Right, &'static str)] {
                match self {
                    $(Api::$name => &[$((rights::$first, ""),)* $($((rights::$later, concat!($($when)?))),*)?]),*
                }
            }

            /// What is different from Apache Kafka. Empty: nothing that a client or operator notices.
            #[cfg(feature = "testing")]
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

    /// An ApiVersions response has the old header in every version, so that a client can read the response before it
    /// knows the gateway's versions.
    pub const fn has_flexible_response_header(self, version: i16) -> bool {
        !matches!(self, Api::ApiVersions) && self.is_flexible(version)
    }
}

/// The table in the format of ApiVersions responses.
pub fn advertised_versions() -> Vec<m::api_versions_response::ApiVersion> {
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
