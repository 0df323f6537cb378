//! Which role may call which gRPC method.
//!
//! Invariant: a method that is not listed is refused to every role.

use chronik_tls::ServiceRole::{self, Broker, Controller, Gateway};

/// Service, methods, and the roles that call them. Controllers also forward the calls of other roles to their leader.
#[rustfmt::skip]
pub(super) const RIGHTS: &[(&str, &[&str], &[ServiceRole])] = &[
    // Served by brokers.
    ("Data", &["Produce"], &[Gateway, Broker]),
    ("Data", &["Fetch", "OffsetForLeaderEpoch"], &[Gateway]),
    ("Data", &["DeleteRecords", "DescribeLogs"], &[Gateway]),
    ("Data", &["ListOffsets", "DescribeProducers"], &[Gateway, Controller]),
    ("Data", &["WriteMarkers"], &[Gateway, Broker, Controller]),
    ("Groups", &["JoinGroup", "SyncGroup", "Heartbeat", "LeaveGroup", "StreamCommits"], &[Gateway]),
    ("Groups", &["DescribeGroups", "DeleteGroups", "DeleteOffsets"], &[Gateway, Controller]),
    ("Groups", &["CommitOffsets", "ListGroups"], &[Gateway, Controller]),
    ("Groups", &["FetchOffsets"], &[Gateway, Broker, Controller]),
    ("AssignedGroups", &["MemberHeartbeat"], &[Gateway]),
    ("AssignedGroups", &["DescribeAssignedGroup", "DeleteShareOffsets"], &[Gateway, Controller]),
    ("AssignedGroups", &["AlterShareOffsets"], &[Gateway, Controller]),
    ("AssignedGroups", &["DescribeShareOffsets"], &[Gateway, Broker, Controller]),
    ("AssignedGroups", &["LoadShareState", "StoreShareState"], &[Broker]),
    ("Transactions", &["InitProducer", "AddPartitions", "CommitOffsets"], &[Gateway]),
    ("Transactions", &["DescribeTransactions", "ListTransactions", "EndTransaction"], &[Gateway, Controller]),
    ("Peers", &["Exchange"], &[Broker]),
    ("Segments", &["Describe", "Read", "GetLogStarts"], &[Broker]),
    ("Tier", &["DescribeTierReplicas"], &[Broker]),
    ("Tier", &["DescribeTier"], &[Broker, Controller]),
    ("BrokerHealth", &["DescribeHealth"], &[Controller]),
    ("BrokerMirrors", &["DescribeMirrorPartitions"], &[Controller]),
    ("BrokerSamples", &["TakeSample", "DescribeReplicas"], &[Controller]),
    ("Holdings", &["DescribeHoldings", "DeleteKeptLogs", "ListSetAside", "DeleteSetAside"], &[Controller]),
    // Served by brokers and controllers.
    ("Settings", &["DescribeSettings"], &[Gateway]),
    // Served by controllers.
    ("ControllerRaft", &["Append", "Vote", "PreVote", "InstallSnapshot", "TransferLeader"], &[Controller]),
    ("ControllerRaft", &["Describe", "Join"], &[Controller]),
    ("Sessions", &["RegisterBroker", "BrokerHeartbeat", "ReportPartitions"], &[Broker, Controller]),
    ("Sessions", &["RegisterGateway", "GatewayHeartbeat"], &[Gateway, Controller]),
    ("Watch", &["WatchImage"], &[Gateway, Broker, Controller]),
    ("Admin", &["CreateTopics"], &[Gateway, Broker, Controller]),
    ("Admin", &["DeleteTopics", "CreatePartitions", "AllocateProducerIds"], &[Gateway, Controller]),
    ("Admin", &["AlterTopicConfigs", "AlterResourceConfigs", "DescribeQuorum"], &[Gateway, Controller]),
    ("Admin", &["AlterReassignments", "ListReassignments", "ElectLeaders", "UnregisterBroker"], &[Gateway, Controller]),
    ("Admin", &["ReportRecordDeletion"], &[Gateway, Controller]),
    ("Admin", &["SetBrokerDrain", "AlterClusterSettings"], &[Controller]),
    ("Decisions", &["Decide", "DescribeLevels"], &[Controller]),
    ("TierAdmin", &["MountTopic", "RestoreCluster", "TryMount", "TryRestore"], &[Controller]),
    ("TierAdmin", &["RepairBucket", "DescribeBucketHealth"], &[Controller]),
    ("Samples", &["QuerySample"], &[Controller]),
    ("MirrorAdmin", &["AskLeader"], &[Controller]),
    ("Rest", &["Forward"], &[Gateway]),
    ("Rest", &["ListRestUrls"], &[Controller]),
    ("Security", &["ChangeForClient"], &[Gateway]),
    ("SecurityAdmin", &["Change", "DescribeMembers", "DescribeController"], &[Controller]),
];

pub(super) fn may_any_role_call(path: &str) -> bool {
    ServiceRole::ALL
        .into_iter()
        .any(|role| may_call(role, path))
}

pub(super) fn may_call(role: ServiceRole, path: &str) -> bool {
    let called = path
        .strip_prefix("/chronik.v1.")
        .and_then(|rest| rest.split_once('/'));
    called.is_some_and(|(called, method)| {
        RIGHTS.iter().any(|(service, methods, roles)| {
            *service == called && methods.contains(&method) && roles.contains(&role)
        })
    })
}
