//! Activations, leader changes and drains, and what the tests of plans share.

use chronik_controller_fixtures::{
    broker_ids, broker_mut, configs, image, partition_mut, topic_id, topic_mut,
};
use chronik_controller_metadata::command::ReassignmentChange;
use chronik_types::cluster_image::{DrainMode, Reassignment, ReassignmentCause, Topic};
use chronik_types::facts::ClusterFact;
use chronik_types::id::ReplicaId;
use chronik_types::topic_config::LEADER_RACKS;

use super::*;

fn targets(moves: &[ReassignmentChange]) -> Vec<(i32, Vec<i32>)> {
    let ids = |target: &[BrokerId]| target.iter().map(|id| id.0).collect();
    let row = |m: &ReassignmentChange| (m.partition.0, ids(m.target.as_deref().unwrap()));
    moves.iter().map(row).collect()
}

#[test]
fn moves_start_up_to_the_limit_and_stuck_ones_do_not_count() {
    let mut image = image(4, &[&[1], &[1], &[1], &[1]]);
    image.settings.reassignment_parallel_max = 2;
    for index in 0..4 {
        partition_mut(&mut image, index).reassignment = Some(Box::new(Reassignment {
            target: vec![BrokerId(if index == 0 { 4 } else { 2 })],
            original: vec![BrokerId(1)],
            active: index < 2,
            cause: ReassignmentCause::Request,
        }));
    }
    assert_eq!(moves_to_activate(&image, &sorted_partitions(&image), 1), []);
    broker_mut(&mut image, 4).fenced = true;
    let begun: Vec<i32> = moves_to_activate(&image, &sorted_partitions(&image), 1)
        .iter()
        .map(|at| at.partition.0)
        .collect();
    assert_eq!(begun, [2]);
}

#[test]
fn a_new_replica_counts_for_the_majority_once_it_is_in_sync() {
    let mut image = image(5, &[&[1, 4, 5, 2, 3]]);
    partition_mut(&mut image, 0).reassignment = Some(Box::new(Reassignment {
        target: broker_ids(&[1, 4, 5]),
        original: broker_ids(&[1, 2, 3]),
        active: true,
        cause: ReassignmentCause::Heal,
    }));
    for id in [2, 3] {
        broker_mut(&mut image, id).fenced = true;
    }
    for (isr, expected) in [(&[1][..], false), (&[1, 4], true)] {
        partition_mut(&mut image, 0).isr = broker_ids(isr);
        assert_eq!(
            has_live_majority(&image, sorted_partitions(&image)[0].1),
            expected
        );
    }
}

#[test]
fn leadership_returns_to_settled_preferred_leaders_and_leaves_drained_brokers() {
    let mut image = image(3, &[&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]]);
    let wanted = |image: &ClusterImage, settled: bool| -> Vec<(i32, Option<i32>)> {
        let wanted = plan_leader_changes(image, &sorted_partitions(image), |_| settled).into_iter();
        let row = |w: chronik_controller_metadata::command::WantedLeader| {
            (w.at.partition.0, w.leader.map(|id| id.0))
        };
        wanted.map(row).collect()
    };
    assert_eq!(wanted(&image, true), []);
    partition_mut(&mut image, 0).leader = Some(BrokerId(2));
    assert_eq!(wanted(&image, false), []);
    assert_eq!(wanted(&image, true), [(0, Some(1))]);
    partition_mut(&mut image, 0).isr = vec![BrokerId(2), BrokerId(3)];
    assert_eq!(wanted(&image, true), [], "it is not in sync");
    broker_mut(&mut image, 2).drain = DrainMode::Leaders;
    assert_eq!(wanted(&image, false), [(0, Some(3)), (1, Some(3))]);
    partition_mut(&mut image, 1).wanted_leader = Some(BrokerId(3));
    assert_eq!(wanted(&image, false), [(0, Some(3))], "requested once");
    partition_mut(&mut image, 0).isr = vec![BrokerId(2)];
    assert_eq!(wanted(&image, false), [], "no other replica could lead");
    image.settings.leader_balance_enable = false;
    broker_mut(&mut image, 2).drain = DrainMode::None;
    assert_eq!(wanted(&image, true), [(1, None)], "the drain has ended");
}

/// The leaders that the next plan requests; `None` takes a request back.
fn requests(image: &ClusterImage) -> Vec<Option<BrokerId>> {
    let wanted = plan_leader_changes(image, &sorted_partitions(image), |_| true).into_iter();
    wanted.map(|wanted| wanted.leader).collect()
}

#[test]
fn a_request_for_a_leader_is_taken_back_when_that_broker_is_drained() {
    let mut image = image(3, &[&[1, 2, 3]]);
    partition_mut(&mut image, 0).leader = Some(BrokerId(2));
    partition_mut(&mut image, 0).wanted_leader = Some(BrokerId(1));
    assert_eq!(requests(&image), []);
    broker_mut(&mut image, 1).drain = DrainMode::Leaders;
    assert_eq!(requests(&image), [None]);
    partition_mut(&mut image, 0).wanted_leader = None;
    assert_eq!(requests(&image), []);
}

#[test]
fn a_request_for_a_leader_is_taken_back_once_another_one_has_replaced_the_drained_broker() {
    let mut image = image(3, &[&[1, 2, 3]]);
    broker_mut(&mut image, 1).drain = DrainMode::Leaders;
    partition_mut(&mut image, 0).wanted_leader = Some(BrokerId(2));
    assert_eq!(requests(&image), []);
    partition_mut(&mut image, 0).leader = None;
    assert_eq!(requests(&image), [], "it may still be elected");
    // Broker 2 could not take over. It would not be a better leader than broker 3.
    partition_mut(&mut image, 0).leader = Some(BrokerId(3));
    assert_eq!(requests(&image), [None]);
}

/// Brokers 1, 2 and 3 are in the racks `a`, `b` and `c`. Broker 1 is down, and broker 3 has won the election.
fn without_first_rack(leader_racks: &str) -> ClusterImage {
    let mut image = image(3, &[&[1, 2, 3]]);
    for (id, rack) in (1..).zip(["a", "b", "c"]) {
        broker_mut(&mut image, id).rack = Some(rack.to_owned());
    }
    topic_mut(&mut image).configs = configs(&[(LEADER_RACKS, leader_racks)]);
    broker_mut(&mut image, 1).fenced = true;
    partition_mut(&mut image, 0).leader = Some(BrokerId(3));
    image
}

#[test]
fn leadership_goes_to_the_next_rack_of_the_list_until_the_first_returns() {
    let mut image = without_first_rack("a,b");
    assert_eq!(requests(&image), [Some(BrokerId(2))]);
    partition_mut(&mut image, 0).wanted_leader = Some(BrokerId(2));
    assert_eq!(requests(&image), [], "the request stands");
    broker_mut(&mut image, 1).fenced = false;
    assert_eq!(requests(&image), [Some(BrokerId(1))]);
}

#[test]
fn leadership_stays_unless_a_replica_in_a_better_rack_is_ready() {
    for racks in ["", "a", "a,c,b"] {
        assert_eq!(requests(&without_first_rack(racks)), [], "{racks}");
    }
    let obstacles: [fn(&mut ClusterImage); 4] = [
        |image| partition_mut(image, 0).isr = broker_ids(&[3]),
        |image| broker_mut(image, 2).drain = DrainMode::Leaders,
        |image| broker_mut(image, 3).rack = Some("b".to_owned()),
        |image| image.settings.leader_balance_enable = false,
    ];
    for (number, obstacle) in obstacles.into_iter().enumerate() {
        let mut image = without_first_rack("a,b");
        obstacle(&mut image);
        assert_eq!(requests(&image), [], "obstacle {number}");
    }
    let image = without_first_rack("a,b");
    assert_eq!(
        plan_leader_changes(&image, &sorted_partitions(&image), |_| false),
        []
    );
}

#[test]
fn a_request_for_a_better_rack_is_taken_back_when_the_list_is_removed() {
    let mut image = without_first_rack("");
    partition_mut(&mut image, 0).wanted_leader = Some(BrokerId(2));
    assert_eq!(requests(&image), [None]);
}

#[test]
fn an_operators_request_for_the_preferred_leader_stands_before_it_has_settled() {
    let mut image = without_first_rack("a,b");
    broker_mut(&mut image, 1).fenced = false;
    partition_mut(&mut image, 0).wanted_leader = Some(BrokerId(1));
    for is_enabled in [true, false] {
        image.settings.leader_balance_enable = is_enabled;
        let wanted =
            plan_leader_changes(&image, &sorted_partitions(&image), |id| id != BrokerId(1));
        assert_eq!(wanted, []);
    }
}

#[test]
fn during_a_move_a_leaving_replica_in_a_better_rack_takes_over_only_from_another_leaving_one() {
    let mut image = without_first_rack("a,b");
    request_move(&mut image, 0, &[1], ReassignmentCause::Request, true);
    assert_eq!(requests(&image), [Some(BrokerId(2))]);
    // An active move puts its target first.
    request_move(&mut image, 0, &[1, 3], ReassignmentCause::Request, true);
    partition_mut(&mut image, 0).replicas.swap(1, 2);
    assert_eq!(requests(&image), []);
}

#[test]
fn the_preferred_leader_stays_even_in_a_worse_rack() {
    let mut image = without_first_rack("c,b");
    broker_mut(&mut image, 1).fenced = false;
    partition_mut(&mut image, 0).leader = Some(BrokerId(1));
    assert_eq!(requests(&image), []);
}

#[test]
fn leaders_change_while_replicas_are_being_moved() {
    // The partition moves from brokers 1, 2 and 3 to 2, 3 and 4.
    let mut image = image(4, &[&[2, 3, 4, 1]]);
    let partition = partition_mut(&mut image, 0);
    partition.leader = Some(BrokerId(1));
    partition.isr = broker_ids(&[1, 2, 3]);
    partition.reassignment = Some(Box::new(Reassignment {
        target: broker_ids(&[2, 3, 4]),
        original: broker_ids(&[1, 2, 3]),
        active: true,
        cause: ReassignmentCause::Request,
    }));
    assert_eq!(requests(&image), [Some(BrokerId(2))]);
    broker_mut(&mut image, 2).drain = DrainMode::Leaders;
    assert_eq!(requests(&image), [], "its leader may lead");
    broker_mut(&mut image, 1).drain = DrainMode::Leaders;
    assert_eq!(requests(&image), [Some(BrokerId(3))]);
}

#[test]
fn replicas_of_a_drained_broker_move_to_the_emptiest_suitable_one() {
    let mut image = image(5, &[&[1, 2, 3], &[2, 3, 4], &[1, 3, 4]]);
    let conditions = PlanConditions {
        capacities: by_broker(&[1000; 5]),
        sizes: by_group(&[0_u64; 3]).into(),
        ..PlanConditions::default()
    };
    for (id, rack) in [(1, "a"), (2, "b"), (3, "c"), (4, "a"), (5, "b")] {
        broker_mut(&mut image, id).rack = Some(rack.to_owned());
    }
    assert!(plan_drain_moves(&image, &conditions, 100).0.is_empty());
    broker_mut(&mut image, 1).drain = DrainMode::Replicas;
    let moves = plan_drain_moves(&image, &conditions, 100).0;
    // Partition 0 keeps racks b and c, so broker 4 of rack a. Partition 2 keeps racks c and a, so broker 5 of rack b.
    assert_eq!(
        targets(&moves),
        [(0, vec![4, 2, 3]), (2, vec![5, 3, 4])],
        "{moves:?}"
    );
    assert_eq!(plan_drain_moves(&image, &conditions, 1).0.len(), 1);
    broker_mut(&mut image, 4).fenced = true;
    broker_mut(&mut image, 5).fenced = true;
    assert!(
        targets(&plan_drain_moves(&image, &conditions, 100).0)
            .iter()
            .all(|(p, _)| *p == 2),
        "partition 0 has nowhere to go"
    );
}

#[test]
fn a_broker_receives_few_automatic_moves_at_a_time_and_healing_first() {
    let mut image = image(4, &[&[1, 2][..]; 6]);
    for index in 0..6 {
        request_move(
            &mut image,
            index,
            &[1, 3],
            ReassignmentCause::Spread,
            index == 0,
        );
    }
    request_move(&mut image, 3, &[1, 3], ReassignmentCause::Heal, false);
    request_move(&mut image, 4, &[1, 3], ReassignmentCause::Request, false);
    request_move(&mut image, 5, &[1, 4], ReassignmentCause::Spread, false);
    let begun = moves_to_activate(&image, &sorted_partitions(&image), 2);
    assert_eq!(
        Vec::from_iter(begun.iter().map(|at| at.partition.0)),
        [3, 4, 5]
    );
}

#[test]
fn automatic_moves_are_taken_back_when_they_are_stuck_or_obsolete() {
    use ReassignmentCause::{Drain, Heal, Request, Spread};
    let mut image = image(4, &[&[1, 2][..]; 6]);
    for (index, cause) in [Request, Drain, Spread].into_iter().enumerate() {
        request_move(&mut image, index, &[1, 3], cause, true);
    }
    for (index, cause) in (3..).zip([Request, Heal, Spread]) {
        request_move(&mut image, index, &[1, 4], cause, false);
    }
    let taken = |image: &ClusterImage, scope: BalanceScope, down: i32| {
        let conditions = PlanConditions {
            scope,
            ..PlanConditions::default()
        };
        Vec::from_iter(
            moves_to_cancel(image, &conditions, |_, id| id.0 == down)
                .iter()
                .map(|one| one.partition.0),
        )
    };
    assert_eq!(
        taken(&image, BalanceScope::Everything, 0),
        [4],
        "broker 2 is back"
    );
    broker_mut(&mut image, 2).fenced = true;
    assert_eq!(taken(&image, BalanceScope::Everything, 3), [1, 2]);
    assert_eq!(taken(&image, BalanceScope::Heal, 0), [5]);
    assert_eq!(taken(&image, BalanceScope::Nothing, 3), [4, 5]);
}

pub fn request_move(
    image: &mut ClusterImage,
    index: usize,
    target: &[i32],
    cause: ReassignmentCause,
    active: bool,
) {
    let partition = partition_mut(image, index);
    let (target, original) = (broker_ids(target), partition.brokers().collect());
    partition.reassignment = Some(Box::new(Reassignment {
        target,
        original,
        active,
        cause,
    }));
}

pub fn partition_of<'a>(image: &'a mut ClusterImage, one: &PlannedMove) -> &'a mut Partition {
    let topic = Arc::make_mut(image.topics.get_mut(&one.at.topic_id).unwrap());
    &mut topic.partitions[usize::try_from(one.at.partition.0).unwrap()]
}

/// Makes the image show the moves as done.
pub fn complete(image: &mut ClusterImage, moves: &[PlannedMove]) {
    for one in moves {
        let isr = Vec::from_iter(
            one.to
                .iter()
                .copied()
                .filter(|id| image.is_broker_live(*id)),
        );
        let partition = partition_of(image, one);
        partition.replicas = one
            .to
            .iter()
            .map(|&broker_id| ReplicaId {
                broker_id,
                incarnation: 2,
            })
            .collect();
        (partition.leader, partition.isr, partition.reassignment) =
            (isr.first().copied(), isr, None);
    }
}

/// Brokers with one letter each as their rack, or `-`. Topics `t1`, `t2` and so on, whose Raft groups count from 0.
pub fn cluster(racks: &str, topics: &[Vec<Vec<i32>>]) -> ClusterImage {
    let mut cluster = image(i32::try_from(racks.len()).unwrap(), &[]);
    for (broker, rack) in cluster.brokers.values_mut().zip(racks.chars()) {
        broker.rack = (rack != '-').then(|| rack.to_string());
    }
    let mut groups = (0..).map(RaftGroupId);
    for (id, rows) in (1..).zip(topics) {
        let rows = Vec::from_iter(rows.iter().map(Vec::as_slice));
        let mut topic = Topic::clone(image(0, &rows).topic(topic_id(1)).unwrap());
        (topic.topic_id, topic.name) = (topic_id(id), format!("t{id}").into());
        for (partition, group) in topic.partitions.iter_mut().zip(&mut groups) {
            partition.raft_group_id = group;
        }
        cluster.put_topic(Arc::new(topic));
    }
    cluster.set_fact(ClusterFact::Level(
        chronik_types::cluster_level::ClusterLevel::FLOOR,
    ));
    cluster
}

/// Partitions on brokers 1 to 3, which lead in turn.
pub fn rotated(count: i32) -> Vec<Vec<i32>> {
    (0..count)
        .map(|index| (0..3).map(|position| (index + position) % 3 + 1).collect())
        .collect()
}

pub fn fence(image: &mut ClusterImage, id: i32) {
    broker_mut(image, id).fenced = true;
    for topic in image.topics.values_mut() {
        for partition in Arc::make_mut(topic).partitions.iter_mut() {
            partition.isr.retain(|other| other.0 != id);
            partition.leader = partition.isr.first().copied();
        }
    }
}

/// For each broker, the topic's replicas among the first `position_count` of their assignments.
pub fn counts(image: &ClusterImage, topic: u128, position_count: usize) -> Vec<usize> {
    let partitions = &image.topic(topic_id(topic)).unwrap().partitions;
    let count = |id: &BrokerId| {
        partitions
            .iter()
            .flat_map(|one| one.brokers().take(position_count))
            .filter(|other| other == id)
            .count()
    };
    image.brokers.keys().map(count).collect()
}

pub fn by_group<T: Copy>(values: &[T]) -> HashMap<RaftGroupId, T> {
    (0..).map(RaftGroupId).zip(values.iter().copied()).collect()
}

pub fn by_broker(values: &[u64]) -> BTreeMap<BrokerId, u64> {
    (1..).map(BrokerId).zip(values.iter().copied()).collect()
}
