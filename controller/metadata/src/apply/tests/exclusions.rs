//! Which commands exclude a topic from balancing, and which end that.

use std::sync::Arc;

use chronik_types::cluster_level::ClusterLevel;
use chronik_types::facts::ClusterFact;

use super::*;
use crate::command::decision::{BalancerPolicyChange, OperatorDecision};
use crate::placement_policy::excluded_topics;

#[test]
fn a_requested_move_excludes_its_topic_except_in_a_log_without_a_level() {
    let mut state = five_brokers();
    move_to(&mut state, Some(&[1, 2, 4]));
    assert!(excluded_topics(&state.image).is_empty());
    Arc::make_mut(&mut state.image).set_fact(ClusterFact::Level(ClusterLevel::FLOOR));
    move_to(&mut state, Some(&[1, 2, 9]));
    assert!(
        excluded_topics(&state.image).is_empty(),
        "the move was refused"
    );
    move_to(&mut state, Some(&[1, 2, 5]));
    assert_eq!(excluded_topics(&state.image), [topic_id(1)].into());

    apply(
        &mut state,
        Command::DeleteTopics {
            topic_ids: vec![topic_id(1)],
            purges: false,
        },
    );
    let late = BalancerPolicyChange {
        exclude: [topic_id(1)].into(),
        ..BalancerPolicyChange::default()
    };
    apply(
        &mut state,
        Command::Decide {
            decision: OperatorDecision::ChangeBalancer(late),
        },
    );
    assert!(excluded_topics(&state.image).is_empty());
}

#[test]
fn cancelling_a_move_for_balance_excludes_its_topic() {
    use ReassignmentCause::{Balance, Heal, Spread};
    for (cause, count) in [(Spread, 1), (Heal, 0), (Balance, 0)] {
        let mut state = five_brokers();
        Arc::make_mut(&mut state.image).set_fact(ClusterFact::Level(ClusterLevel::FLOOR));
        let changes = vec![moves::planned_move(&[1, 2, 4], cause)];
        apply(&mut state, Command::AlterReassignments { changes });
        assert!(excluded_topics(&state.image).is_empty());
        move_to(&mut state, None);
        assert_eq!(excluded_topics(&state.image).len(), count, "{cause:?}");
    }
}
