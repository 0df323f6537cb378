//! What each step of a plan moves, and what it reports when it cannot.

use chronik_controller_fixtures::{broker_ids, broker_mut, configs, topic_id, topic_mut};
use chronik_controller_metadata::placement_policy;
use chronik_types::cluster_image::DrainMode;
use chronik_types::resource_configs::{ResourceEntry, ResourceKind};
use chronik_types::topic_config::LEADER_RACKS;
use chronik_types::topic_name::CONSUMER_OFFSETS;

use super::tests::{by_broker, by_group, cluster, complete, counts, fence, request_move, rotated};
use super::*;
use crate::sample::broker_health::BrokerFault;

const MB: u64 = 1_000_000;

fn within(scope: BalanceScope) -> PlanConditions {
    PlanConditions {
        scope,
        ..PlanConditions::default()
    }
}

/// Carries one plan out, which must leave nothing for the next.
#[track_caller]
fn settle(image: &mut ClusterImage, conditions: &PlanConditions) -> Vec<PlannedMove> {
    let moves = plan_balance(image, conditions).moves;
    complete(image, &moves);
    assert_eq!(plan_balance(image, conditions).moves, []);
    moves
}

#[track_caller]
fn assert_blocked(image: &ClusterImage, conditions: &PlanConditions, why: &str) {
    let plan = plan_balance(image, conditions);
    assert!(
        plan.moves.is_empty() && plan.obstacles.iter().any(|one| one.detail.contains(why)),
        "{plan:?}"
    );
}

fn lose(image: &mut ClusterImage, id: i32) -> PlanConditions {
    fence(image, id);
    PlanConditions {
        lost_brokers: [BrokerId(id)].into(),
        ..within(BalanceScope::Heal)
    }
}

#[test]
fn a_new_broker_gets_its_share_of_every_topic_with_the_fewest_copies() {
    for scope in [BalanceScope::Everything, BalanceScope::OperatorRebalance] {
        let mut image = cluster("----", &[rotated(48), rotated(12), rotated(4)]);
        let moves = settle(&mut image, &within(scope));
        for (topic, share) in [(1, 12), (2, 3), (3, 1)] {
            assert_eq!(counts(&image, topic, 3), [3 * share; 4]);
            assert_eq!(counts(&image, topic, 1), [share; 4]);
        }
        let copies = moves
            .iter()
            .flat_map(|one| one.to.iter().filter(|id| !one.from.contains(id)));
        assert_eq!(copies.count(), 48);
    }
}

#[test]
fn the_smallest_replicas_even_out_the_totals() {
    let mut image = cluster("--", &vec![vec![vec![1]]; 4]);
    let conditions = PlanConditions {
        sizes: by_group(&[9, 1, 8, 2]).into(),
        ..within(BalanceScope::Everything)
    };
    assert_eq!(
        Vec::from_iter(
            settle(&mut image, &conditions)
                .iter()
                .map(|one| one.group.0)
        ),
        [1, 3]
    );
}

#[test]
fn leadership_passes_through_other_brokers() {
    let mut image = cluster(
        "----",
        &[vec![vec![1, 2], vec![1, 3], vec![2, 4], vec![3, 4]]],
    );
    assert_eq!(
        settle(&mut image, &within(BalanceScope::Everything)).len(),
        2
    );
    assert_eq!(counts(&image, 1, 1), [1; 4]);
}

#[test]
fn unfinished_moves_count_as_done_and_use_up_the_limit() {
    let mut image = cluster("--", &[vec![vec![1]; 10]]);
    for index in 0..2 {
        request_move(&mut image, index, &[2], ReassignmentCause::Spread, false);
    }
    let mut conditions = within(BalanceScope::Everything);
    assert_eq!(plan_balance(&image, &conditions).moves.len(), 3);
    conditions.settings.moves_max = 3;
    assert_eq!(plan_balance(&image, &conditions).moves.len(), 1);
}

#[test]
fn an_excluded_topic_moves_only_by_command_or_to_heal() {
    let mut image = cluster("----", &[rotated(4)]);
    let exclusion = placement_policy::exclusion_fact(&image, topic_id(1)).unwrap();
    image.set_fact(exclusion);
    assert_eq!(
        plan_balance(&image, &within(BalanceScope::Everything)).moves,
        []
    );
    assert_ne!(
        plan_balance(&image, &within(BalanceScope::OperatorRebalance)).moves,
        []
    );
    let conditions = lose(&mut image, 2);
    assert_eq!(
        plan_balance(&image, &within(BalanceScope::OperatorRebalance)).moves,
        [],
        "live replicas stay while another is down"
    );
    settle(&mut image, &conditions);
    assert_eq!(counts(&image, 1, 3), [4, 0, 4, 4]);
}

#[test]
fn healing_says_what_it_lacks() {
    for (racks, replicas, why) in [
        ("---", vec![1, 2, 3], "has a replica already"),
        ("abcb", vec![1, 2, 3], "fewer racks"),
        ("----", vec![1, 2], "no leader with a majority"),
        ("abca", vec![1, 2, 3], "has room"),
    ] {
        let mut image = cluster(racks, &[vec![replicas]]);
        let conditions = PlanConditions {
            sizes: by_group(&[95]).into(),
            capacities: by_broker(&[100; 4]),
            ..lose(&mut image, 1)
        };
        assert_blocked(&image, &conditions, why);
    }
}

#[test]
fn healing_passes_over_unsound_brokers_and_those_where_a_move_stood_still() {
    let mut image = cluster("-----", &[rotated(1)]);
    let mut conditions = lose(&mut image, 2);
    let target = |conditions: &PlanConditions| plan_balance(&image, conditions).moves[0].to[1].0;
    assert_eq!(target(&conditions), 4);
    for fault in [
        BrokerFault::Unreachable,
        BrokerFault::FolderMissing,
        BrokerFault::DiskFull,
    ] {
        conditions.faults = [(BrokerId(4), fault)].into();
        assert_eq!(target(&conditions), 5);
    }
    conditions.recently_stalled = [(RaftGroupId(0), BrokerId(5))].into();
    assert_eq!(target(&conditions), 5, "no other broker is sound");
    conditions.faults.clear();
    conditions.recently_stalled = [(RaftGroupId(0), BrokerId(4))].into();
    assert_eq!(target(&conditions), 5);
    request_move(&mut image, 0, &[1, 4, 3], ReassignmentCause::Heal, true);
    assert_blocked(&image, &conditions, "has received nothing");
}

#[test]
fn a_drain_fills_no_disk_and_waits_for_sizes() {
    let rows = Vec::from_iter((0..12).map(|index| vec![index % 4 + 1]));
    let mut image = cluster("----", &[rows]);
    let sized = |size: u64| PlanConditions {
        sizes: by_group(&[size; 12]).into(),
        capacities: by_broker(&[100; 4]),
        ..PlanConditions::default()
    };
    assert_eq!(
        count_unplaceable_replicas(&image, &sized(24), BrokerId(4)),
        3
    );
    assert_eq!(
        count_unplaceable_replicas(&image, &sized(22), BrokerId(4)),
        0
    );
    broker_mut(&mut image, 4).drain = DrainMode::Replicas;
    assert_eq!(plan_drain_moves(&image, &sized(22), 100).0.len(), 3);
    assert_eq!(
        count_unplaceable_replicas(&image, &sized(22), BrokerId(3)),
        4
    );
    for (conditions, why) in [
        (sized(24), "has room"),
        (PlanConditions::default(), "sizes"),
    ] {
        let (changes, obstacles) = plan_drain_moves(&image, &conditions, 100);
        assert!(changes.is_empty());
        assert_eq!(obstacles[0].partition_count, 3);
        assert!(obstacles[0].detail.contains(why), "{obstacles:?}");
    }
}

#[test]
fn healing_changes_automatic_moves_but_not_requested_ones() {
    let mut image = cluster("abcca", &[rotated(1)]);
    let conditions = lose(&mut image, 1);
    request_move(&mut image, 0, &[1, 2, 4], ReassignmentCause::Request, false);
    assert_blocked(&image, &conditions, "partition cancel");
    request_move(&mut image, 0, &[1, 2, 4], ReassignmentCause::Drain, false);
    assert_eq!(
        settle(&mut image, &conditions)[0].to,
        broker_ids(&[5, 2, 4])
    );
}

#[test]
fn a_move_that_has_lost_its_majority_does_not_hold_up_healing() {
    let mut image = cluster("-----", &[vec![vec![1, 2, 3], vec![1, 3, 4]]]);
    let mut conditions = lose(&mut image, 1);
    conditions.settings.moves_max = 1;
    request_move(&mut image, 0, &[5, 2, 3], ReassignmentCause::Heal, true);
    fence(&mut image, 2);
    assert_eq!(plan_balance(&image, &conditions).moves.len(), 1);
    request_move(&mut image, 1, &[5, 3, 4], ReassignmentCause::Heal, false);
    assert_eq!(
        moves_to_activate(&image, &sorted_partitions(&image), 1).len(),
        1
    );
}

#[test]
fn partitions_are_spread_over_all_racks() {
    let mut image = cluster("aabc-", &[rotated(6)]);
    assert_eq!(plan_balance(&image, &within(BalanceScope::Disks)).moves, []);
    settle(&mut image, &within(BalanceScope::Everything));
    assert_eq!(counts(&image, 1, 3), [3, 3, 6, 6, 0]);
    assert_blocked(&image, &within(BalanceScope::Everything), "has no rack");
}

#[test]
fn a_full_disk_is_relieved_but_nearly_full_ones_trade_nothing() {
    let mut image = cluster("--", &[[1, 1, 1, 1, 2].map(|id| vec![id]).into()]);
    let sized = |own, other| PlanConditions {
        sizes: by_group(&[own, 4, 4, 4, other]).into(),
        capacities: by_broker(&[100, 100]),
        ..within(BalanceScope::Everything)
    };
    assert_eq!(plan_balance(&image, &sized(67, 66)).moves, []);
    assert_blocked(&image, &sized(69, 72), "fit no other broker");
    assert_blocked(&image, &sized(69, 72), "too full for its share");
    let moves = settle(&mut image, &sized(69, 60));
    assert_eq!(
        Vec::from_iter(moves.iter().map(|one| one.task)),
        [BalancerTask::Disk; 2]
    );
}

#[test]
fn a_broker_with_twice_the_average_traffic_sheds_leaders() {
    let mut image = cluster("---", &[rotated(6)]);
    let with = |traffic: [u64; 4]| PlanConditions {
        traffic: by_group(&traffic.map(|rate| rate * MB)),
        ..within(BalanceScope::Everything)
    };
    for calm in [[4, 0, 0, 4], [30, 20, 20, 30]] {
        assert_eq!(plan_balance(&image, &with(calm)).moves, []);
    }
    assert_blocked(&image, &with([90, 0, 0, 0]), "twice the average");
    let moves = settle(&mut image, &with([30, 5, 1, 30]));
    let shed = Vec::from_iter(
        moves
            .iter()
            .filter(|one| one.task == BalancerTask::Traffic)
            .map(|one| one.to[0].0),
    );
    assert_eq!(shed, [3]);
    assert_eq!(
        counts(&image, 1, 1),
        [2; 3],
        "an idle partition came in exchange"
    );
}

#[test]
fn leaders_go_to_their_racks_also_those_of_internal_topics() {
    let mut image = cluster("abcc", &[rotated(8), vec![vec![1]]]);
    topic_mut(&mut image).name = CONSUMER_OFFSETS.into();
    image.resource_configs.set(ResourceEntry {
        kind: ResourceKind::Broker,
        name: String::new(),
        configs: configs(&[(LEADER_RACKS, "c,a")]),
    });
    settle(&mut image, &within(BalanceScope::Heal));
    assert_eq!(
        [1, 2].map(|position_count| counts(&image, 1, position_count)),
        [[0, 0, 8, 0], [8, 0, 8, 0]]
    );
    assert_eq!(counts(&image, 2, 1), [1, 0, 0, 0]);
    let busy = PlanConditions {
        traffic: by_group(&[50 * MB; 8]),
        ..within(BalanceScope::Everything)
    };
    settle(&mut image, &busy);
    assert_eq!(counts(&image, 1, 1), [0, 0, 4, 4]);
    assert_eq!(counts(&image, 2, 1), [0, 0, 0, 1]);
    assert!(plan_balance(&image, &busy).obstacles.is_empty());

    topic_mut(&mut image).configs = configs(&[(LEADER_RACKS, "b")]);
    settle(&mut image, &within(BalanceScope::Heal));
    assert_eq!(counts(&image, 1, 1), [0, 8, 0, 0]);
    topic_mut(&mut image).configs = configs(&[(LEADER_RACKS, "typo")]);
    assert_blocked(&image, &within(BalanceScope::Heal), LEADER_RACKS);
}
