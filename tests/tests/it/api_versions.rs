//! Calls every API in every advertised version with a second codec: franz-go's kmsg, which shares no code with the
//! gateway's (`clients/franz-go/versions.go`).
//!
//! The versions called must be exactly `VERSIONS`. Every response must decode to its last byte and contain what was
//! asked for.

use std::time::Duration;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::tools::run_franz_go;

const DEADLINE: Duration = Duration::from_secs(120);

/// The versions that clients can rely on. Removing one breaks clients; add new ones here.
pub const VERSIONS: &[&str] = &[
    "Produce(0): 0 to 13",
    "Fetch(1): 4 to 18",
    "ListOffsets(2): 1 to 11",
    "Metadata(3): 0 to 13",
    "OffsetCommit(8): 2 to 10",
    "OffsetFetch(9): 1 to 10",
    "FindCoordinator(10): 0 to 6",
    "JoinGroup(11): 0 to 9",
    "Heartbeat(12): 0 to 4",
    "LeaveGroup(13): 0 to 5",
    "SyncGroup(14): 0 to 5",
    "DescribeGroups(15): 0 to 6",
    "ListGroups(16): 0 to 5",
    "SaslHandshake(17): 0 to 1",
    "ApiVersions(18): 0 to 5",
    "CreateTopics(19): 2 to 7",
    "DeleteTopics(20): 1 to 6",
    "DeleteRecords(21): 0 to 2",
    "InitProducerId(22): 0 to 5",
    "OffsetForLeaderEpoch(23): 2 to 4",
    "AddPartitionsToTxn(24): 0 to 5",
    "AddOffsetsToTxn(25): 0 to 4",
    "EndTxn(26): 0 to 5",
    "WriteTxnMarkers(27): 1 to 2",
    "TxnOffsetCommit(28): 0 to 6",
    "DescribeAcls(29): 1 to 3",
    "CreateAcls(30): 1 to 3",
    "DeleteAcls(31): 1 to 3",
    "DescribeConfigs(32): 1 to 4",
    "AlterConfigs(33): 0 to 2",
    "AlterReplicaLogDirs(34): 1 to 2",
    "DescribeLogDirs(35): 1 to 5",
    "SaslAuthenticate(36): 0 to 2",
    "CreatePartitions(37): 0 to 3",
    "CreateDelegationToken(38): 1 to 3",
    "RenewDelegationToken(39): 1 to 2",
    "ExpireDelegationToken(40): 1 to 2",
    "DescribeDelegationToken(41): 1 to 3",
    "DeleteGroups(42): 0 to 3",
    "ElectLeaders(43): 0 to 2",
    "IncrementalAlterConfigs(44): 0 to 1",
    "AlterPartitionReassignments(45): 0 to 1",
    "ListPartitionReassignments(46): 0",
    "OffsetDelete(47): 0",
    "DescribeClientQuotas(48): 0 to 1",
    "AlterClientQuotas(49): 0 to 1",
    "DescribeUserScramCredentials(50): 0",
    "AlterUserScramCredentials(51): 0",
    "DescribeQuorum(55): 0 to 2",
    "UpdateFeatures(57): 0 to 2",
    "DescribeCluster(60): 0 to 2",
    "DescribeProducers(61): 0",
    "UnregisterBroker(64): 0",
    "DescribeTransactions(65): 0",
    "ListTransactions(66): 0 to 2",
    "ConsumerGroupHeartbeat(68): 0 to 1",
    "ConsumerGroupDescribe(69): 0 to 1",
    "GetTelemetrySubscriptions(71): 0",
    "PushTelemetry(72): 0",
    "ListConfigResources(74): 0 to 1",
    "DescribeTopicPartitions(75): 0",
    "ShareGroupHeartbeat(76): 1",
    "ShareGroupDescribe(77): 1",
    "ShareFetch(78): 1 to 2",
    "ShareAcknowledge(79): 1 to 2",
    "DescribeShareGroupOffsets(90): 0 to 1",
    "AlterShareGroupOffsets(91): 0",
    "DeleteShareGroupOffsets(92): 0",
];

/// Turns "Metadata(3): 0 to 13" into "3: 0 to 13", because kmsg names some APIs differently.
fn without_name(line: &str) -> String {
    let (_, key_and_range) = line
        .split_once('(')
        .unwrap_or_else(|| panic!("a bad line: {line}"));
    key_and_range.replace(')', "")
}

/// Asserts that the franz-go client reports exactly `VERSIONS` as called.
pub fn assert_all_called(output: &str) {
    let called: Vec<String> = output.lines().map(without_name).collect();
    let promised: Vec<String> = VERSIONS.iter().copied().map(without_name).collect();
    assert_eq!(called, promised);
}

#[test]
fn a_second_codec_understands_every_api_in_every_version() {
    let mut cluster = Cluster::start_with("second-codec", Options::one_controller());
    let arguments = ["-timeout", "100s"];
    let output = run_franz_go("versions", &cluster.bootstrap(), &arguments, DEADLINE);
    assert_all_called(&output);
    cluster.assert_sound();
    cluster.stop();
}
