//! Tests of single decisions, and a model in which disks are lost while the group is being founded.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use uuid::Uuid;

use super::*;
use crate::identity::{CONTROLLER_ID_MAX, ControllerNodeId, INCARNATION_END};

fn unfounded_state(disk: u128) -> BootstrapState {
    BootstrapState {
        identity: ControllerIdentity::for_new_disk(Uuid::from_u128(disk)),
        restored_backup: String::new(),
        configured_ids: [1, 2, 3].into(),
    }
}

fn member(disk: u128, node_id: ControllerNodeId, founders: &[(u64, u128)]) -> BootstrapState {
    let mut state = unfounded_state(disk);
    state.identity.node_id = Some(node_id);
    state.identity.founders = founders
        .iter()
        .map(|(controller_id, disk)| FoundingMember {
            controller_id: *controller_id,
            disk_id: Uuid::from_u128(*disk),
        })
        .collect();
    state
}

fn conflict_of(decision: BootstrapDecision) -> String {
    match decision {
        BootstrapDecision::Wait(BootstrapBlocker::Conflict(why)) => why,
        other => panic!("expected a conflict, got {other:?}"),
    }
}

#[test]
fn a_node_id_contains_the_controller_id_and_incarnation() {
    let id = ControllerNodeId::new(3, 7).unwrap();
    assert_eq!((id.controller_id(), id.incarnation()), (3, 7));
    assert_eq!(ControllerNodeId::from_raft(id.to_raft()), id);
    assert_eq!(
        ControllerNodeId::new(3, 0).unwrap(),
        ControllerNodeId::founder(3)
    );
    assert_eq!(
        ControllerNodeId::founder(3).to_raft(),
        3,
        "as before incarnations existed"
    );
    assert!(ControllerNodeId::new(CONTROLLER_ID_MAX + 1, 0).is_none());
    assert!(ControllerNodeId::new(1, INCARNATION_END).is_none());
    let largest = ControllerNodeId::new(CONTROLLER_ID_MAX, INCARNATION_END - 1).unwrap();
    assert!(i64::try_from(largest.to_raft()).is_ok());
}

#[test]
fn a_group_is_founded_once_all_controllers_report_empty_disks() {
    let mut responses = BTreeMap::from([(2, unfounded_state(2))]);
    let missing = decide_bootstrap(1, &unfounded_state(1), &responses);
    assert_eq!(
        missing,
        BootstrapDecision::Wait(BootstrapBlocker::MissingPeers(vec![3]))
    );
    responses.insert(3, unfounded_state(3));
    let BootstrapDecision::FoundGroup(founders) =
        decide_bootstrap(1, &unfounded_state(1), &responses)
    else {
        panic!("all are there");
    };
    assert_eq!(
        founders,
        member(1, ControllerNodeId::founder(1), &[(1, 1), (2, 2), (3, 3)])
            .identity
            .founders
    );
}

#[test]
fn a_founding_disk_founds_and_another_disk_joins_as_a_new_member() {
    let founders = [(1, 1), (2, 2), (3, 3)];
    let mut responses = BTreeMap::from([(1, member(1, ControllerNodeId::founder(1), &founders))]);
    let ours = responses[&1].identity.founders.clone();
    let replace = BootstrapDecision::JoinAsNewMember(ours.clone());
    assert_eq!(
        decide_bootstrap(2, &unfounded_state(22), &responses),
        replace
    );
    // Controller 3 may belong to another group, so it has to respond too.
    let missing = BootstrapDecision::Wait(BootstrapBlocker::MissingPeers(vec![3]));
    assert_eq!(
        decide_bootstrap(2, &unfounded_state(2), &responses),
        missing
    );
    let mut with_third = |third: BootstrapState| {
        responses.insert(3, third);
        decide_bootstrap(2, &unfounded_state(2), &responses)
    };
    let found = BootstrapDecision::FoundGroup(ours);
    assert_eq!(with_third(unfounded_state(3)), found);
    let let_in = member(33, ControllerNodeId::new(3, 9).unwrap(), &founders);
    assert_eq!(with_third(let_in), found);
    let others = member(3, ControllerNodeId::founder(3), &[(1, 1), (2, 20), (3, 3)]);
    assert!(matches!(
        with_third(others),
        BootstrapDecision::JoinAsNewMember(_)
    ));
    // A group that was founded before founders were recorded.
    let old = BTreeMap::from([(1, member(1, ControllerNodeId::founder(1), &[]))]);
    assert_eq!(
        decide_bootstrap(2, &unfounded_state(2), &old),
        BootstrapDecision::JoinAsNewMember(Vec::new())
    );
}

#[test]
fn contradicting_answers_are_a_conflict() {
    let mut other = unfounded_state(2);
    other.configured_ids = [1, 2, 4].into();
    let why = conflict_of(decide_bootstrap(
        1,
        &unfounded_state(1),
        &BTreeMap::from([(2, other)]),
    ));
    assert!(
        why.contains("controller 2 has controllers {1, 2, 4}"),
        "{why}"
    );
    let mut restored = unfounded_state(2);
    restored.restored_backup = "b".to_owned();
    let responses = BTreeMap::from([(2, restored.clone())]);
    let why = conflict_of(decide_bootstrap(1, &unfounded_state(1), &responses));
    assert!(
        why.contains("from nothing, controller 2 from backup b"),
        "{why}"
    );
    let responses = BTreeMap::from([(1, member(1, ControllerNodeId::founder(1), &[]))]);
    let why = conflict_of(decide_bootstrap(2, &restored, &responses));
    assert!(why.contains("belongs to a group already"), "{why}");
}

/// A controller of the model: its disk, and the responses it has collected since its process started.
struct Node {
    state: BootstrapState,
    responses: BTreeMap<u64, BootstrapState>,
}

/// Responses may be arbitrarily old, processes may restart and disks may be lost at any moment.
/// A commit is a majority of founders' disks. While fewer than a majority of disks are lost,
/// any two commits share a disk, so every later leader has seen what was committed.
#[test]
fn any_two_commits_share_a_disk() {
    let mut founded = 0;
    for (seed, count) in (0..20_000).map(|seed| (seed, if seed % 2 == 0 { 3 } else { 5 })) {
        let mut random = StdRng::seed_from_u64(seed);
        let group: BTreeSet<u64> = (1..=count).collect();
        let majority = group.len() / 2 + 1;
        let mut next_disk = 100_u128;
        let mut fresh = || {
            next_disk += 1;
            let mut fresh = unfounded_state(next_disk);
            fresh.configured_ids = group.clone();
            Node {
                state: fresh,
                responses: BTreeMap::new(),
            }
        };
        let mut nodes: BTreeMap<u64, Node> = group.iter().map(|id| (*id, fresh())).collect();
        let mut lost = 0;
        let mut commits: Vec<BTreeSet<Uuid>> = Vec::new();
        for _ in 0..60 {
            let id = random.random_range(1..=count);
            let peer = random.random_range(1..=count);
            match random.random_range(0..10) {
                0 if lost + 1 < majority => {
                    lost += 1;
                    nodes.insert(id, fresh());
                }
                1 => nodes.get_mut(&id).unwrap().responses.clear(),
                2..=6 if peer != id => {
                    let response = nodes[&peer].state.clone();
                    nodes.get_mut(&id).unwrap().responses.insert(peer, response);
                }
                7..=8 => {
                    let node = nodes.get_mut(&id).unwrap();
                    if node.state.identity.node_id.is_none() {
                        let (node_id, founders) =
                            match decide_bootstrap(id, &node.state, &node.responses) {
                                BootstrapDecision::FoundGroup(founders) => {
                                    (ControllerNodeId::founder(id), founders)
                                }
                                BootstrapDecision::JoinAsNewMember(founders) => {
                                    (ControllerNodeId::new(id, 1).unwrap(), founders)
                                }
                                BootstrapDecision::Wait(_) => continue,
                            };
                        node.state.identity.node_id = Some(node_id);
                        node.state.identity.founders = founders;
                    }
                }
                _ => {
                    let founders: Vec<Uuid> = nodes
                        .values()
                        .map(|node| &node.state.identity)
                        .filter(|identity| identity.node_id.is_some_and(|n| n.incarnation() == 0))
                        .map(|identity| identity.disk_id)
                        .collect();
                    if founders.len() >= majority {
                        commits.push(founders.into_iter().take(majority).collect());
                    }
                }
            }
        }
        founded += usize::from(!commits.is_empty());
        for one in &commits {
            for other in &commits {
                assert!(
                    !one.is_disjoint(other),
                    "seed {seed}: {one:?} and {other:?}"
                );
            }
        }
    }
    assert!(founded > 0, "no group was ever founded");
}
