//! Tests of what a new image changes in a broker's assignment.

use chronik_types::resource_configs::{ResourceEntry, ResourceKind};

use super::*;
use crate::reconcile::assignment::AssignmentChange;

#[test]
fn only_brokers_that_share_a_partition_are_peers() {
    let mut image = image(&[(7, &[replica(1, 5), replica(2, 5)]), (8, &[replica(3, 5)])]);
    for id in [1, 2, 3].map(BrokerId) {
        image.brokers.insert(id, values::broker(id));
    }
    let mut assignment = BrokerAssignment::new(BrokerId(1));
    assignment.apply(&image, BTreeSet::new());
    let peers = assignment.peer_addresses(&image);
    assert_eq!(peers, BTreeMap::from([(BrokerId(2), "b:2".to_owned())]));
}

#[test]
fn only_changed_topics_are_compared() {
    let both = [replica(1, 5), replica(2, 5)];
    let mut now = image(&[(7, &both), (8, &both), (9, &both[1..])]);
    let mut assignment = BrokerAssignment::new(BrokerId(1));
    let first = assignment.apply(&now, BTreeSet::new());
    assert_eq!(
        (first.has_own_replica_changes, first.updated.len()),
        (true, 0)
    );
    assert_eq!(
        assignment.apply(&now, BTreeSet::new()),
        AssignmentChange::default()
    );
    // A leader reported another ISR.
    let topic_id = TopicId(Uuid::from_u128(1));
    let change = |now: &mut ClusterImage, index: usize, change: &dyn Fn(&mut Partition)| {
        let topic = now.topics.get_mut(&topic_id).unwrap();
        change(&mut Arc::make_mut(topic).partitions[index]);
    };
    change(&mut now, 1, &|partition| partition.isr = vec![BrokerId(1)]);
    let reported = assignment.apply(&now, BTreeSet::new());
    assert_eq!(
        (reported.has_own_replica_changes, reported.updated),
        (false, groups(&[8]))
    );
    assert_eq!(assignment.desired[&RaftGroupId(8)].state.isr, [BrokerId(1)]);
    // A partition of other brokers changes, and is then assigned to this one too.
    change(&mut now, 2, &|partition| partition.isr = vec![BrokerId(2)]);
    assert_eq!(
        assignment.apply(&now, BTreeSet::new()),
        AssignmentChange::default()
    );
    change(&mut now, 2, &|partition| partition.replicas = both.to_vec());
    assert!(
        assignment
            .apply(&now, BTreeSet::new())
            .has_own_replica_changes
    );
    change(&mut now, 0, &|partition| {
        partition.replicas = both[1..].to_vec()
    });
    assert!(
        assignment
            .apply(&now, BTreeSet::new())
            .has_own_replica_changes
    );
    let left: Vec<_> = assignment.desired.keys().copied().collect();
    assert_eq!(left, groups(&[8, 9]));
    now.remove_topic(topic_id);
    assert!(
        assignment
            .apply(&now, BTreeSet::new())
            .has_own_replica_changes
    );
    assert!(assignment.desired.is_empty() && assignment.peers.is_empty());
}

#[test]
fn a_new_default_reaches_the_replicas_of_its_broker() {
    let mut now = image(&[(7, &[replica(1, 5), replica(2, 5)])]);
    let mut assignment = BrokerAssignment::new(BrokerId(1));
    assignment.apply(&now, BTreeSet::new());
    for (broker, value, expected) in [("", "5", 5), ("2", "6", 5), ("1", "7", 7)] {
        now.resource_configs.set(ResourceEntry {
            kind: ResourceKind::Broker,
            name: broker.to_owned(),
            configs: [("log.retention.ms".to_owned(), value.to_owned())].into(),
        });
        let updated = assignment.apply(&now, BTreeSet::new()).updated;
        assert_eq!(updated.is_empty(), broker == "2");
        let state = &assignment.desired[&RaftGroupId(7)].state;
        assert_eq!(state.log.retention_ms, expected);
    }
}
