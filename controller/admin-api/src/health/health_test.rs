//! Tests of what health concludes from images and from the reports of brokers and controllers.

use std::sync::Arc;

use chronik_controller_core::placement::catch_up::CopyWithoutRoom;
use chronik_controller_fixtures::{broker, broker_mut, configs, gateway, image, topic_mut};
use chronik_proto::v1;
use chronik_types::id::{BrokerId, RaftGroupId};

use super::*;
use crate::broker_reports::BrokerHealthReport;

const MAKE_ROOM: &str = "; grow the full disks, or lower the retention of a large topic on them";

fn offline(cause: &str, remedies: &str) -> String {
    format!(
        "offline partitions, which take no writes: t-0 ({cause}){remedies}; see \
         docs/runbooks.md#chronikpartitionsoffline"
    )
}

/// Starts from three brokers, one gateway, and a partition on each broker.
fn check(change: impl FnOnce(&mut ClusterImage), expected: &[(ProblemKind, usize)]) {
    let mut image = image(3, &[&[1], &[2], &[3]]);
    image.gateways.insert("g".to_owned(), gateway("g", 0));
    change(&mut image);
    let survey = BrokerReports::new(Arc::new(image), Vec::new());
    let found = [member_problems(&survey.image), partition_problems(&survey)].concat();
    let kinds: Vec<_> = found
        .iter()
        .map(|one| (one.kind.clone(), one.count))
        .collect();
    let expected = Vec::from_iter(
        expected
            .iter()
            .map(|(kind, count)| (dto::ExtensibleEnum::Known(*kind), *count)),
    );
    assert_eq!(kinds, expected, "{found:#?}");
}

/// The image shows a healthy partition on three brokers, led by the first.
fn check_responses(
    responses: Vec<(BrokerId, Result<BrokerHealthReport, String>)>,
    expected: &[&str],
) {
    let mut image = image(3, &[&[1, 2, 3]]);
    broker_mut(&mut image, 3).rpc_address = "b3:1".to_owned();
    let survey = BrokerReports::new(Arc::new(image), responses);
    let found = [
        brokers::broker_problems(&survey),
        partition_problems(&survey),
    ]
    .concat();
    assert_eq!(
        Vec::from_iter(found.iter().map(|one| &one.detail)),
        expected
    );
}

fn check_reports(change: impl FnOnce(&mut [BrokerHealthReport; 3]), expected: &[&str]) {
    let mut reports: [BrokerHealthReport; 3] = Default::default();
    let voters = vec![v1::VoterReach {
        voter_count: 3,
        reached: vec![1, 2, 3],
    }];
    reports[0].led.push(v1::LedPartition {
        raft_group_id: 0,
        voters,
    });
    change(&mut reports);
    check_responses((1..).map(BrokerId).zip(reports.map(Ok)).collect(), expected);
}

#[test]
fn states_that_need_an_operator_are_problems() {
    use ProblemKind::{BrokersDown, NoBrokers, NoGateways, PartitionsOffline};
    check(|_| {}, &[]);
    check(|image| image.gateways.clear(), &[(NoGateways, 1)]);
    let empty = |image: &mut ClusterImage| {
        image.brokers.clear();
        image.topics.clear();
    };
    check(empty, &[(NoBrokers, 1)]);
    let fence = |image: &mut ClusterImage| broker_mut(image, 2).fenced = true;
    check(fence, &[(BrokersDown, 1), (PartitionsOffline, 1)]);
}

#[test]
fn a_decommissioned_broker_that_is_stopped_is_no_problem() {
    let broker = Broker {
        fenced: true,
        drain: DrainMode::Replicas,
        ..broker(4)
    };
    check(|image| _ = image.brokers.insert(BrokerId(4), broker), &[]);
}

#[test]
fn a_listed_leader_without_a_majority_makes_its_partition_offline() {
    check_reports(|_| {}, &[]);
    check_reports(|all| all[0].led[0].voters[0].reached = vec![1, 3], &[]);
    let cut_off = |all: &mut [BrokerHealthReport; 3]| {
        all[0].led[0].voters[0].reached = vec![1];
        all[0].unreachable_peers = vec![2, 3];
    };
    let links = "connections between brokers that fail: broker 1 to broker 2, broker 1 to broker 3";
    let cause = "broker 2 is cut off from the leader, broker 3 is cut off from the leader";
    let remedy = "; repair the network between the brokers";
    check_reports(cut_off, &[links, &offline(cause, remedy)]);
    let stalled = offline("no leader accepts records", "");
    check_reports(|all| all[0].led.clear(), &[&stalled]);
    let one_link = "connections between brokers that fail: broker 1 to broker 2";
    check_reports(
        |all| (all[0].led, all[0].unreachable_peers) = (Vec::new(), vec![2]),
        &[one_link, &stalled],
    );
    // Another broker has taken over, and the image does not show it yet.
    check_reports(|all| all.swap(0, 1), &[]);
    let closed = "replicas that are assigned but do not run: t-0 on broker 2, t-0 on broker 3";
    let cause = "broker 2 does not run its replica, broker 3 does not run its replica";
    check_reports(
        |all| (all[1].not_running, all[2].not_running) = (vec![0], vec![0]),
        &[closed, &offline(cause, "")],
    );
}

#[test]
fn bad_disks_are_named_and_can_make_a_partition_offline() {
    let full = Some(v1::DiskHealth {
        is_full: true,
        // Followers stop before they have used half of the reserve, and leaders refuse records even earlier.
        available_bytes: 7 << 20,
        reserve_bytes: 8 << 20,
        ..Default::default()
    });
    let stuck = Some(v1::DiskHealth {
        is_stuck: true,
        ..Default::default()
    });
    let named =
        |id| format!("full disks, which refuse records: broker {id} (7 MiB free, reserve 8 MiB)");
    let full_leader = offline("broker 1 has a full disk", MAKE_ROOM);
    check_reports(|all| all[0].disk = full, &[&named(1), &full_leader]);
    check_reports(|all| all[1].disk = full, &[&named(2)]);
    let cause = "broker 2 has a full disk, broker 3 has a failing disk";
    let without_majority = offline(cause, MAKE_ROOM);
    let both = [
        &named(2),
        "disks whose writes hang: broker 3",
        &without_majority,
    ];
    check_reports(|all| (all[1].disk, all[2].disk) = (full, stuck), &both);
    let both = both.map(|problem| problem.replace(": broker", ": WAL of broker"));
    check_reports(
        |all| (all[1].wal_disk, all[2].wal_disk) = (full, stuck),
        &[&both[0], &both[1], &without_majority],
    );
}

#[test]
fn damage_and_failed_connections_are_named() {
    check_reports(
        |all| all[1].damaged = vec![0],
        &["damaged logs: t-0 on broker 2"],
    );
    let incomplete =
        "replicas that may have lost records and are not refilled yet: t-0 on broker 3";
    check_reports(|all| all[2].incomplete = vec![0], &[incomplete]);
    let link = "connections between brokers that fail: broker 2 to broker 3";
    check_reports(|all| all[1].unreachable_peers = vec![3], &[link]);
}

#[test]
fn an_unreachable_broker_is_named_once() {
    let peer = BrokerHealthReport {
        unreachable_peers: vec![3],
        ..BrokerHealthReport::default()
    };
    let named = "brokers that this controller cannot reach: broker 3 at b3:1 (refused)";
    check_responses(
        vec![
            (BrokerId(2), Ok(peer)),
            (BrokerId(3), Err("refused".to_owned())),
        ],
        &[named],
    );
}

#[test]
fn a_controller_that_gets_no_metadata_is_found() {
    let member = |(controller_id, at)| v1::QuorumMember {
        controller_id,
        is_voter: true,
        last_contact_unix_ms: at,
        caught_up_unix_ms: at,
        ..Default::default()
    };
    let times = [Some(60_000), Some(58_000), Some(50_000), None];
    let quorum = v1::DescribeQuorumResponse {
        members: (1..).zip(times).map(member).collect(),
        ..Default::default()
    };
    assert_eq!(controllers::lagging_voters(&quorum), [3, 4]);
}

#[test]
fn fewer_replicas_than_min_insync_replicas_get_a_warning() {
    let mut image = image(3, &[&[1, 2], &[3]]);
    assert!(too_few_replicas_warning(&image).is_none());
    topic_mut(&mut image).configs = configs(&[("min.insync.replicas", "2")]);
    assert!(
        too_few_replicas_warning(&image)
            .unwrap()
            .detail
            .ends_with(": t-1")
    );
}

#[test]
fn two_replicas_get_a_warning() {
    let warnings = |image: &mut ClusterImage| {
        crate::convert::topic_to_dto(
            image,
            image.topic_by_name("t").unwrap(),
            &Default::default(),
        )
        .warnings
    };
    let mut mixed = image(3, &[&[1], &[1, 2], &[1, 2, 3]]);
    assert!(
        two_replicas_warning(&mixed)
            .unwrap()
            .detail
            .ends_with(": t-1")
    );
    assert_eq!(warnings(&mut mixed).len(), 1);
    let mut others = image(3, &[&[1], &[1, 2, 3]]);
    assert!(two_replicas_warning(&others).is_none());
    assert!(warnings(&mut others).is_empty());
}

#[test]
fn files_that_recovery_has_set_aside_get_a_warning() {
    let report = |set_aside_file_count| {
        Ok(BrokerHealthReport {
            set_aside_file_count,
            ..BrokerHealthReport::default()
        })
    };
    let survey = BrokerReports::new(
        Arc::default(),
        vec![(BrokerId(1), report(0)), (BrokerId(2), report(3))],
    );
    assert!(
        brokers::set_aside_files_problem(&survey)
            .unwrap()
            .detail
            .ends_with("): broker 2")
    );
}

#[test]
fn a_problem_lists_examples_and_counts_all() {
    let names: Vec<String> = (0..7).map(|id| id.to_string()).collect();
    let shown = problem_if_any(ProblemKind::BrokersDown, "brokers down", &names).unwrap();
    assert_eq!(shown.count, 7);
    assert_eq!(shown.detail, "brokers down: 0, 1, 2, 3, 4 and 2 more");
}

#[test]
fn the_topics_of_users_are_named_before_internal_ones() {
    let mut image = image(1, &[&[1]]);
    let mut internal = topic_mut(&mut image).clone();
    internal.topic_id = chronik_controller_fixtures::topic_id(2);
    internal.name = "__consumer_offsets".into();
    image.put_topic(Arc::new(internal));
    assert_eq!(
        partition_names(&image, |_, _| true),
        ["t-0", "__consumer_offsets-0"]
    );
}

#[test]
fn a_copy_without_room_is_only_a_warning_unless_health_needs_its_replica() {
    let image = image(3, &[&[1, 2, 3]]);
    let copies = [(2, true), (3, false)].map(|(broker, is_needed)| CopyWithoutRoom {
        group: RaftGroupId(0),
        broker: BrokerId(broker),
        lacking_bytes: 1 << 20,
        is_needed,
    });
    let (problem, warning) = catch_up::copy_disk_space_findings(copies.to_vec(), &image);
    let details = [problem, warning].map(|one| one.unwrap().detail);
    assert_eq!(
        details
            .each_ref()
            .map(|one| one.split_once("): ").unwrap().1),
        [
            "t-0 on broker 2 (lacks 1 MiB of room)",
            "t-0 on broker 3 (lacks 1 MiB of room)"
        ]
    );
}
