//! What the plans contain, and that planning comes to an end.

use std::collections::BTreeSet;

use chronik_types::cluster_image::{Reassignment, ReassignmentCause};
use chronik_types::id::ReplicaId;
use proptest::prelude::*;

use super::*;
use crate::command::ReassignmentChange;
use crate::testing::{broker_ids, broker_mut, image, partition_mut};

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
    assert_eq!(activations(&image), []);
    broker_mut(&mut image, 4).fenced = true;
    let begun: Vec<i32> = activations(&image)
        .iter()
        .map(|at| at.partition.0)
        .collect();
    assert_eq!(begun, [2]);
}

#[test]
fn leadership_returns_to_settled_preferred_leaders_and_leaves_drained_brokers() {
    let mut image = image(3, &[&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]]);
    let wanted = |image: &ClusterImage, settled: bool| -> Vec<(i32, Option<i32>)> {
        let wanted = wanted_leaders(image, |_| settled).into_iter();
        let row = |w: crate::command::WantedLeader| (w.at.partition.0, w.leader.map(|id| id.0));
        wanted.map(row).collect()
    };
    assert_eq!(wanted(&image, true), []);
    partition_mut(&mut image, 0).leader = Some(BrokerId(2));
    assert_eq!(wanted(&image, false), []);
    assert_eq!(wanted(&image, true), [(0, Some(1))]);
    partition_mut(&mut image, 0).isr = vec![BrokerId(2), BrokerId(3)];
    assert_eq!(wanted(&image, true), [], "it is not in sync");
    broker_mut(&mut image, 2).drain = Drain::Leaders;
    assert_eq!(wanted(&image, false), [(0, Some(3)), (1, Some(3))]);
    partition_mut(&mut image, 1).wanted_leader = Some(BrokerId(3));
    assert_eq!(wanted(&image, false), [(0, Some(3))], "requested once");
    partition_mut(&mut image, 0).isr = vec![BrokerId(2)];
    assert_eq!(wanted(&image, false), [], "no other replica could lead");
    image.settings.leader_balance_enable = false;
    broker_mut(&mut image, 2).drain = Drain::None;
    assert_eq!(wanted(&image, true), [(1, None)], "the drain has ended");
}

/// The leaders that the next plan requests; `None` takes a request back.
fn requests(image: &ClusterImage) -> Vec<Option<BrokerId>> {
    let wanted = wanted_leaders(image, |_| true).into_iter();
    wanted.map(|wanted| wanted.leader).collect()
}

#[test]
fn a_request_for_a_leader_is_taken_back_when_that_broker_is_drained() {
    let mut image = image(3, &[&[1, 2, 3]]);
    partition_mut(&mut image, 0).leader = Some(BrokerId(2));
    partition_mut(&mut image, 0).wanted_leader = Some(BrokerId(1));
    assert_eq!(requests(&image), []);
    broker_mut(&mut image, 1).drain = Drain::Leaders;
    assert_eq!(requests(&image), [None]);
    partition_mut(&mut image, 0).wanted_leader = None;
    assert_eq!(requests(&image), []);
}

#[test]
fn a_request_for_a_leader_is_taken_back_once_another_one_has_replaced_the_drained_broker() {
    let mut image = image(3, &[&[1, 2, 3]]);
    broker_mut(&mut image, 1).drain = Drain::Leaders;
    partition_mut(&mut image, 0).wanted_leader = Some(BrokerId(2));
    assert_eq!(requests(&image), []);
    partition_mut(&mut image, 0).leader = None;
    assert_eq!(requests(&image), [], "it may still be elected");
    // Broker 2 could not take over. It would not be a better leader than broker 3.
    partition_mut(&mut image, 0).leader = Some(BrokerId(3));
    assert_eq!(requests(&image), [None]);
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
    broker_mut(&mut image, 2).drain = Drain::Leaders;
    assert_eq!(requests(&image), [], "its leader may lead");
    broker_mut(&mut image, 1).drain = Drain::Leaders;
    assert_eq!(requests(&image), [Some(BrokerId(3))]);
}

#[test]
fn replicas_of_a_drained_broker_move_to_the_emptiest_suitable_one() {
    let mut image = image(5, &[&[1, 2, 3], &[2, 3, 4], &[1, 3, 4]]);
    for (id, rack) in [(1, "a"), (2, "b"), (3, "c"), (4, "a"), (5, "b")] {
        broker_mut(&mut image, id).rack = Some(rack.to_owned());
    }
    assert!(drain_moves(&image, 100).is_empty());
    broker_mut(&mut image, 1).drain = Drain::Replicas;
    let moves = drain_moves(&image, 100);
    // Partition 0 keeps racks b and c, so broker 4 of rack a. Partition 2 keeps racks c and a, so broker 5 of rack b.
    assert_eq!(
        targets(&moves),
        [(0, vec![4, 2, 3]), (2, vec![5, 3, 4])],
        "{moves:?}"
    );
    assert_eq!(drain_moves(&image, 1).len(), 1);
    broker_mut(&mut image, 4).fenced = true;
    broker_mut(&mut image, 5).fenced = true;
    assert!(
        targets(&drain_moves(&image, 100))
            .iter()
            .all(|(p, _)| *p == 2),
        "partition 0 has nowhere to go"
    );
}

#[test]
fn a_new_broker_gets_its_share_with_few_moves() {
    let rows: [&[i32]; 12] = [&[1, 2, 3]; 12];
    let image = image(4, &rows);
    let moves = balance_moves(&image);
    // 36 replicas on 4 brokers: 9 each, so 9 have to move. Other partitions only change their order.
    let moved = targets(&moves)
        .iter()
        .filter(|(_, t)| t.contains(&4))
        .count();
    assert_eq!(moved, 9);
    let after = applied(&image, &moves);
    assert_eq!(balance_moves(&after), []);
}

/// The image after the moves.
fn applied(image: &ClusterImage, moves: &[ReassignmentChange]) -> ClusterImage {
    let mut image = image.clone();
    for one in moves {
        let replica = |id: &BrokerId| ReplicaId {
            broker_id: *id,
            incarnation: 2,
        };
        let partition = partition_mut(&mut image, usize::try_from(one.partition.0).unwrap());
        partition.replicas = one.target.as_ref().unwrap().iter().map(replica).collect();
    }
    image
}

proptest! {
    #[test]
    fn any_image_is_balanced_by_one_plan(
        seeds in proptest::collection::vec(proptest::sample::subsequence(vec![1, 2, 3, 4, 5], 1..=3), 1..30),
        rack_count in 0..4_usize,
    ) {
        let rows: Vec<&[i32]> = seeds.iter().map(Vec::as_slice).collect();
        let mut image = image(5, &rows);
        for broker in image.brokers.values_mut() {
            let number = usize::try_from(broker.broker_id.0).unwrap();
            broker.rack = number.checked_rem(rack_count).map(|rack| rack.to_string());
        }
        let racks_of = |image: &ClusterImage, partition: &Partition| {
            let racks = partition.brokers().filter_map(|id| image.brokers[&id].rack.clone());
            racks.collect::<BTreeSet<_>>().len()
        };
        let moves = balance_moves(&image);
        let after = applied(&image, &moves);
        let pairs = partitions(&image).into_iter().zip(partitions(&after));
        for ((_, before), (_, after_move)) in pairs {
            let distinct: BTreeSet<_> = after_move.brokers().collect();
            prop_assert_eq!(distinct.len(), before.replicas.len());
            prop_assert!(racks_of(&after, after_move) >= racks_of(&image, before));
        }
        if rack_count == 0 {
            let count = |id: i32| {
                let held = partitions(&after).into_iter();
                held.filter(|(_, p)| p.replica_on(BrokerId(id)).is_some()).count()
            };
            let counts: Vec<usize> = (1..=5).map(count).collect();
            let spread = counts.iter().max().unwrap() - counts.iter().min().unwrap();
            prop_assert!(spread <= 1, "{counts:?}");
        }
        prop_assert_eq!(balance_moves(&after), vec![]);
    }
}
