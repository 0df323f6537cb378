//! Tests of the plans made from images. The submodules share its images.

#[path = "reconcile/assignment_test.rs"]
mod assignment_test;
#[path = "reconcile/before_restores_test.rs"]
mod before_restores_test;

use std::collections::BTreeMap;
use std::sync::Arc;

use chronik_broker_testing::values;
use chronik_types::cluster_image::{Broker, ClusterImage, ControllerRestore, Partition, Topic};
use chronik_types::epoch::{BrokerEpoch, LeaderEpoch};
use chronik_types::facts::{ChangedItem, ClusterFact};
use chronik_types::group_index::RaftGroupIndex;
use chronik_types::id::{PartitionIndex, TopicId};
use chronik_types::recovery::{RecordedRecovery, RecoverySource};

use super::assignment::DesiredReplica;
use super::plan::{MOVED, TOPIC_DELETED};
use super::*;

fn replica(broker: i32, incarnation: u64) -> ReplicaId {
    ReplicaId {
        broker_id: BrokerId(broker),
        incarnation,
    }
}

fn image(groups: &[(u64, &[ReplicaId])]) -> ClusterImage {
    let partitions = (0..)
        .zip(groups)
        .map(|(index, (group, replicas))| Partition {
            partition: PartitionIndex(index),
            raft_group_id: RaftGroupId(*group),
            replicas: replicas.to_vec(),
            ..Partition::default()
        })
        .collect();
    let mut image = ClusterImage {
        revision: 1,
        ..Default::default()
    };
    image.put_topic(Arc::new(Topic {
        topic_id: TopicId(Uuid::from_u128(1)),
        name: "t".into(),
        configs: BTreeMap::new(),
        partitions,
    }));
    image
}

fn wanted(image: &ClusterImage, broker_id: BrokerId) -> BTreeMap<RaftGroupId, DesiredReplica> {
    let mut assignment = BrokerAssignment::new(broker_id);
    assignment.apply(image, BTreeSet::new());
    assignment.desired
}

fn check(
    image: &ClusterImage,
    running: &[(u64, ReplicaId)],
    on_disk: &[u64],
    trust: ImageTrust,
) -> ReplicaPlan {
    let running: HashMap<_, _> = running
        .iter()
        .map(|(group, id)| (RaftGroupId(*group), *id))
        .collect();
    let opened = |id: &ReplicaId| LastOpenedReplica {
        incarnation: id.incarnation,
        revision: id.incarnation,
        leadership: image.leadership_id_at_revision(id.incarnation),
        recovery: None,
    };
    let log = |group| (group, running.get(&group).map(opened));
    let on_disk = groups(on_disk).into_iter().map(log).collect();
    let mut index = RaftGroupIndex::default();
    index.update(image);
    plan_replicas(
        &index,
        &wanted(image, BrokerId(1)),
        &running,
        &on_disk,
        trust,
    )
}

fn groups(ids: &[u64]) -> Vec<RaftGroupId> {
    ids.iter().copied().map(RaftGroupId).collect()
}

fn record_deletion(image: &mut ClusterImage, group: u64) {
    for fact in image.raft_group_deletion_facts(groups(&[group])) {
        image.set_fact(fact);
    }
}

#[test]
fn assigned_replicas_are_opened_once() {
    let both = [replica(1, 5), replica(2, 5)];
    let image = image(&[(7, &both), (8, &both[1..])]);
    let first = check(&image, &[], &[7], ImageTrust::Full);
    assert_eq!(
        first,
        ReplicaPlan {
            open: groups(&[7]),
            ..ReplicaPlan::default()
        }
    );
    assert_eq!(
        check(&image, &[(7, both[0])], &[7], ImageTrust::Full),
        ReplicaPlan::default()
    );
    assert_eq!(
        check(&image, &[], &[7], ImageTrust::ExistingLogsOnly),
        first
    );
}

#[test]
fn a_replica_that_lost_its_log_is_not_opened_under_its_old_id() {
    let image = image(&[(7, &[replica(1, 5), replica(2, 5)])]);
    assert_eq!(
        check(&image, &[], &[], ImageTrust::ExistingLogsOnly),
        ReplicaPlan::default()
    );
    let opened = ReplicaPlan {
        open: groups(&[7]),
        ..ReplicaPlan::default()
    };
    assert_eq!(check(&image, &[], &[], ImageTrust::Full), opened);
}

/// Regression: after a crash, the new log on a replaced disk ran under the id of the lost one, and its vote elected a
/// leader that lacked acknowledged records.
#[test]
fn a_new_replica_waits_while_the_saved_image_names_its_predecessor() {
    let other = replica(2, 5);
    let now = image(&[(7, &[replica(1, 9), other])]);
    let waits_with =
        |saved: &ClusterImage| wanted(&now, BrokerId(1))[&RaftGroupId(7)].has_other_saved_id(saved);
    assert!(waits_with(&image(&[(7, &[replica(1, 5), other])])));
    assert!(!waits_with(&now));
    assert!(!waits_with(&image(&[(7, &[other])])));
    assert!(!waits_with(&ClusterImage::default()));
}

/// Regression: no replica began the group, because their incarnations differed.
#[test]
fn a_group_begins_with_its_first_voters_although_one_has_got_a_new_disk() {
    let image = image(&[(7, &[replica(1, 5), replica(2, 9), replica(3, 5)])]);
    let of = |broker| wanted(&image, BrokerId(broker))[&RaftGroupId(7)].clone();
    assert_eq!(
        of(1).first_voters(),
        Some([1, 2, 3].map(|id| replica(id, 5)).into())
    );
    assert_eq!(of(2).first_voters(), None);
    let after_a_move = DesiredReplica {
        has_had_leader: true,
        ..of(1)
    };
    assert_eq!(after_a_move.first_voters(), None);
}

#[test]
fn unassigned_logs_are_deleted_only_on_a_trusted_image() {
    let mut image = image(&[]);
    record_deletion(&mut image, 7);
    let running = [(7, replica(1, 5))];
    assert_eq!(
        check(&image, &running, &[7, 9], ImageTrust::ExistingLogsOnly),
        ReplicaPlan::default()
    );
    let gone = ReplicaPlan {
        close: groups(&[7]),
        delete: vec![(RaftGroupId(7), TOPIC_DELETED)],
        kept: [RaftGroupId(9)].into(),
        ..ReplicaPlan::default()
    };
    assert_eq!(check(&image, &running, &[7, 9], ImageTrust::Full), gone);
}

#[test]
fn a_new_incarnation_opens_on_the_log_of_the_old_one() {
    let image = image(&[(7, &[replica(1, 9), replica(2, 5)])]);
    let running = [(7, replica(1, 5))];
    let replaced = ReplicaPlan {
        close: groups(&[7]),
        open: groups(&[7]),
        ..ReplicaPlan::default()
    };
    assert_eq!(check(&image, &running, &[7], ImageTrust::Full), replaced);
    assert_eq!(
        check(&image, &running, &[7], ImageTrust::ExistingLogsOnly),
        ReplicaPlan::default()
    );
    // It is no first voter: the other replica has run the group since revision 5.
    assert_eq!(
        wanted(&image, BrokerId(1))[&RaftGroupId(7)].first_voters(),
        None
    );
}

#[test]
fn logs_forgotten_by_a_restore_are_kept() {
    let mut image = image(&[
        (7, &[replica(1, 5)]),
        (8, &[replica(1, 120), replica(2, 5)]),
    ]);
    image.restores.push(ControllerRestore {
        backup_revision: 10,
        revision: 100,
    });
    // 9: created after the backup. 10: its topic was deleted after the restore. 11: not running, so its creation time
    // is unknown.
    record_deletion(&mut image, 10);
    let running = [(7, replica(1, 5)), (9, replica(1, 20)), (10, replica(1, 4))];
    let on_disk = [7, 9, 10, 11];
    let kept = ReplicaPlan {
        close: groups(&[9, 10]),
        delete: vec![(RaftGroupId(10), TOPIC_DELETED)],
        kept: [9, 11].map(RaftGroupId).into(),
        open: groups(&[8]),
        ..ReplicaPlan::default()
    };
    assert_eq!(check(&image, &running, &on_disk, ImageTrust::Full), kept);
    assert_eq!(
        check(&image, &running, &on_disk, ImageTrust::ExistingLogsOnly),
        ReplicaPlan::default()
    );
    assert_eq!(
        check(&image, &[], &on_disk, ImageTrust::Untrusted),
        ReplicaPlan::default()
    );
    // A replica from before the backup whose log is missing is not created again.
    let lost = ReplicaPlan {
        lost: [RaftGroupId(7)].into(),
        open: groups(&[8]),
        ..ReplicaPlan::default()
    };
    assert_eq!(check(&image, &[], &[], ImageTrust::Full), lost);
}

fn elect(image: &mut ClusterImage, leader_epoch: i32) {
    for topic in image.topics.values_mut() {
        for partition in Arc::make_mut(topic).partitions.iter_mut() {
            partition.leader = Some(partition.replicas[0].broker_id);
            partition.leader_epoch = LeaderEpoch(leader_epoch);
        }
    }
}

#[test]
fn a_log_is_deleted_by_a_recorded_deletion_and_not_by_absence() {
    let mut image = image(&[]);
    record_deletion(&mut image, 9);
    let plan = check(&image, &[(7, replica(1, 5))], &[7, 9], ImageTrust::Full);
    assert_eq!(plan.delete, [(RaftGroupId(9), TOPIC_DELETED)]);
    assert_eq!(plan.kept, [RaftGroupId(7)].into());
}

#[test]
fn a_moved_log_stays_until_its_replacement_serves() {
    let mut image = image(&[(7, &[replica(2, 9)])]);
    assert_eq!(check(&image, &[], &[7], ImageTrust::Full).kept.len(), 1);
    elect(&mut image, 1);
    assert_eq!(
        check(&image, &[], &[7], ImageTrust::Full).delete,
        [(RaftGroupId(7), MOVED)]
    );
}

#[test]
fn a_forgotten_replica_that_was_recovered_is_deleted_after_a_move() {
    let mut image = image(&[(7, &[replica(2, 130)])]);
    image.restores.push(ControllerRestore {
        backup_revision: 10,
        revision: 100,
    });
    elect(&mut image, 1);
    image.revision = 140;
    let [ours, other] = [1, 2].map(Uuid::from_u128);
    image.set_fact(ClusterFact::Leadership(100, Some(ours)));
    let mut index = RaftGroupIndex::default();
    index.update(&image);
    let deleted = |revision, leadership| {
        let opened = LastOpenedReplica {
            incarnation: 20,
            revision,
            leadership,
            recovery: None,
        };
        let logs = [(RaftGroupId(7), Some(opened))].into();
        let (wanted, running) = (BTreeMap::new(), HashMap::new());
        plan_replicas(&index, &wanted, &running, &logs, ImageTrust::Full).delete
    };
    assert_eq!(deleted(25, Uuid::nil()), []);
    assert_eq!(deleted(110, other), []);
    assert_eq!(deleted(110, ours), [(RaftGroupId(7), MOVED)]);
}

#[test]
fn a_forgotten_replica_that_was_adopted_is_deleted_after_a_move() {
    let restored = |replicas: &[ReplicaId], revision| {
        let mut image = image(&[(7, replicas), (8, &[replica(2, 5)])]);
        image.restores.push(ControllerRestore {
            backup_revision: 10,
            revision: 100,
        });
        image.revision = revision;
        elect(&mut image, 1);
        image
    };
    // Both were opened after the backup. The registration adopts only the first.
    let opened = LastOpenedReplica {
        incarnation: 20,
        revision: 25,
        leadership: Uuid::nil(),
        recovery: None,
    };
    let mut logs: LogsOnDisk = [7, 8].map(|id| (RaftGroupId(id), Some(opened))).into();
    let adopted = restored(&[replica(1, 20), replica(2, 5)], 110);
    record_adopted_replicas(&adopted, &wanted(&adopted, BrokerId(1)), &mut logs);
    let mut index = RaftGroupIndex::default();
    index.update(&restored(&[replica(3, 120), replica(2, 5)], 130));
    let moved = plan_replicas(
        &index,
        &BTreeMap::new(),
        &HashMap::new(),
        &logs,
        ImageTrust::Full,
    );
    assert_eq!(moved.delete, [(RaftGroupId(7), MOVED)]);
    assert_eq!(moved.kept, [RaftGroupId(8)].into());
}

#[test]
fn a_forgotten_replica_is_deleted_after_a_decision_about_its_topic_and_a_later_move() {
    let deleted = |decided_at: Option<u64>, moved_at, recovery| {
        let mut image = image(&[(7, &[replica(2, 130)])]);
        image.restores.push(ControllerRestore {
            backup_revision: 10,
            revision: 100,
        });
        image.revision = 140;
        elect(&mut image, 1);
        image.set_fact(ClusterFact::ChangedAt(
            ChangedItem::Voters(RaftGroupId(7)),
            moved_at,
        ));
        if let Some(revision) = decided_at {
            image.set_fact(ClusterFact::DecidedTopic(
                TopicId(Uuid::from_u128(1)),
                revision,
            ));
        }
        let mut index = RaftGroupIndex::default();
        index.update(&image);
        let opened = LastOpenedReplica {
            incarnation: 20,
            revision: 25,
            leadership: Uuid::nil(),
            recovery,
        };
        let logs = [(RaftGroupId(7), Some(opened))].into();
        let (wanted, running) = (BTreeMap::new(), HashMap::new());
        plan_replicas(&index, &wanted, &running, &logs, ImageTrust::Full).delete
    };
    // While a broker is down, a decision has the revision after the newest image that its plan has seen.
    for decided_at in [Some(26), Some(110)] {
        let moved = [(RaftGroupId(7), MOVED)];
        assert_eq!(deleted(decided_at, Some(135), None), moved);
        assert_eq!(deleted(decided_at, None, None), []);
        // That move followed an earlier restore.
        assert_eq!(deleted(decided_at, Some(5), None), []);
    }
    // No decision has covered this replica before the move.
    for decided_at in [None, Some(25), Some(138)] {
        assert_eq!(deleted(decided_at, Some(135), None), []);
    }
    let forgotten = RecordedRecovery {
        source: RecoverySource::Replica,
        first_voter: replica(1, 20),
        leader_epoch: LeaderEpoch(1000),
        end_offset: None,
        rewinds_groups: false,
    };
    assert_eq!(deleted(Some(110), Some(135), Some(forgotten)), []);
}

#[test]
fn the_only_replica_does_not_start_again_at_offset_zero() {
    let mut image = image(&[(7, &[replica(1, 9)])]);
    assert_eq!(check(&image, &[], &[], ImageTrust::Full).open, groups(&[7]));
    elect(&mut image, 1);
    let plan = check(&image, &[], &[], ImageTrust::Full);
    assert_eq!((plan.open.len(), plan.lost.len()), (0, 1));
}

#[test]
fn other_logs_are_untouched_until_a_recovery_has_a_leader() {
    let mut image = image(&[(7, &[replica(2, 9), replica(1, 9)]), (8, &[replica(2, 9)])]);
    let recovery = RecordedRecovery {
        source: RecoverySource::Replica,
        first_voter: replica(2, 9),
        leader_epoch: LeaderEpoch(1000),
        end_offset: None,
        rewinds_groups: false,
    };
    for group in groups(&[7, 8]) {
        image.set_fact(recovery.to_fact(group));
    }
    let mut expected = ReplicaPlan {
        kept: [RaftGroupId(8)].into(),
        ..ReplicaPlan::default()
    };
    assert_eq!(check(&image, &[], &[7, 8], ImageTrust::Full), expected);
    elect(&mut image, 1001);
    expected.open = groups(&[7]);
    assert_eq!(check(&image, &[], &[7, 8], ImageTrust::Full), expected);
    assert_eq!(
        wanted(&image, BrokerId(1))[&RaftGroupId(7)].first_voters(),
        None
    );
}

#[test]
fn an_image_is_trusted_once_it_lists_this_process() {
    let mut image = image(&[]);
    let broker = |incarnation_id| Broker {
        incarnation_id,
        ..values::broker(BrokerId(1))
    };
    let us = Uuid::from_u128(5);
    let view = |image: &ClusterImage, live| ClusterView {
        image: Arc::new(image.clone()),
        live,
        connected: live,
    };
    assert_eq!(
        image_trust(&view(&image, true), BrokerId(1), us),
        ImageTrust::ExistingLogsOnly
    );
    image
        .brokers
        .insert(BrokerId(1), broker(Uuid::from_u128(4)));
    assert_eq!(
        image_trust(&view(&image, true), BrokerId(1), us),
        ImageTrust::ExistingLogsOnly
    );
    image.brokers.insert(BrokerId(1), broker(us));
    assert_eq!(
        image_trust(&view(&image, true), BrokerId(1), us),
        ImageTrust::Full
    );
    assert_eq!(
        image_trust(&view(&image, false), BrokerId(1), us),
        ImageTrust::ExistingLogsOnly
    );
    // The controllers were restored and do not know this broker's logs, since it has not registered again yet.
    image.restores.push(ControllerRestore {
        backup_revision: 1,
        revision: 100,
    });
    assert_eq!(
        image_trust(&view(&image, true), BrokerId(1), us),
        ImageTrust::Untrusted
    );
    assert_eq!(
        image_trust(&view(&image, true), BrokerId(2), us),
        ImageTrust::Untrusted
    );
    let registered = image.brokers.get_mut(&BrokerId(1)).unwrap();
    registered.broker_epoch = BrokerEpoch(101);
    assert_eq!(
        image_trust(&view(&image, true), BrokerId(1), us),
        ImageTrust::Full
    );
    assert_eq!(
        image_trust(&view(&image, false), BrokerId(1), us),
        ImageTrust::ExistingLogsOnly
    );
}
