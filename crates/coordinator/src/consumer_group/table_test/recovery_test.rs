//! Tests of where groups continue after an operator has recovered a partition.

use chronik_proto::v1;
use chronik_types::epoch::LeaderEpoch;
use chronik_types::id::{BrokerId, ReplicaId};
use chronik_types::recovery::{RecordedRecovery, RecoverySource};

use super::*;

/// Gives up the records of `t0` from `end_offset` on.
fn recover(c: &mut Coordinator, leader_epoch: i32, end_offset: i64, rewinds_groups: bool) {
    let mut image = ClusterImage::clone(&c.view.load().image);
    let group = image.topic(topic_id("t")).unwrap().partitions[0].raft_group_id;
    let recovery = RecordedRecovery {
        source: RecoverySource::Replica,
        first_voter: ReplicaId {
            broker_id: BrokerId(1),
            incarnation: 1,
        },
        leader_epoch: LeaderEpoch(leader_epoch),
        end_offset: Some(end_offset),
        rewinds_groups,
    };
    image.set_fact(recovery.to_fact(group));
    c.set_image(image);
}

/// What consumers get. The lag must count from the same offsets.
fn offsets(c: &Coordinator) -> Vec<i64> {
    let fetched = c.table.fetch_offsets("g", &outside(), None).unwrap();
    let offsets = Vec::from_iter(fetched.into_iter().map(|one| one.value.unwrap().offset));
    assert_eq!(c.table.sample()[0].topics[0].positions, offsets);
    offsets
}

fn claim(c: &mut Coordinator, owner: u64, leader_epoch: i32) -> (Option<i64>, Vec<u64>) {
    let progress = c
        .run(|table, step| {
            table.claim_share_state(step, "g", partition("t0"), (owner, leader_epoch))
        })
        .unwrap();
    let counts = progress.ranges.iter().map(|range| range.offset_count);
    (progress.start_offset, counts.collect())
}

fn reset_share_group(c: &mut Coordinator, offset: i64) {
    c.run(|table, step| table.alter_share_offsets(step, "g", &[(partition("t0"), offset)]))
        .unwrap();
}

#[test]
fn a_group_beyond_the_lost_offset_continues_there_until_it_commits_again() {
    let mut c = Coordinator::new();
    c.commit(&outside(), "t0 t1").unwrap();
    recover(&mut c, 10, 9, true);
    assert_eq!(offsets(&c), [7, 7]);
    recover(&mut c, 20, 5, true);
    assert_eq!(offsets(&c), [5, 7]);
    c.fail_over();
    assert_eq!(offsets(&c), [5, 7]);

    c.commit(&outside(), "t0").unwrap();
    c.fail_over();
    assert_eq!(offsets(&c), [7, 7]);
    recover(&mut c, 30, 6, true);
    assert_eq!(offsets(&c), [6, 7]);
}

#[test]
fn a_running_consumer_that_commits_its_old_position_again_is_rewound() {
    let mut c = Coordinator::new();
    recover(&mut c, 10, 5, true);
    for (leader_epoch, expected) in [(3, 5), (11, 7), (0, 7)] {
        let commit = OffsetCommit {
            topic: "t".to_owned(),
            topic_id: topic_id("t").0,
            partition: 0,
            offset: 7,
            leader_epoch,
            metadata: String::new(),
        };
        c.run(|table, step| table.commit(step, "g", &outside(), vec![commit], None))
            .unwrap();
        assert_eq!(offsets(&c), [expected], "epoch {leader_epoch}");
    }
}

#[test]
fn a_recovery_of_the_previous_release_rewinds_nothing_and_adds_no_field() {
    let mut c = Coordinator::new();
    recover(&mut c, 10, 5, false);
    c.commit(&outside(), "t0").unwrap();
    assert_eq!(offsets(&c), [7]);
    let fetched = c.table.fetch_offsets("g", &outside(), None).unwrap();
    assert_eq!(fetched[0].value.as_ref().unwrap().recovery_epoch, None);
}

#[test]
fn a_share_group_forgets_what_it_did_with_the_lost_records() {
    let mut c = Coordinator::new();
    reset_share_group(&mut c, 2);
    claim(&mut c, 1, 3);
    let range = |offset_count, is_finished| v1::ShareRange {
        offset_count,
        is_finished,
        ..Default::default()
    };
    let state = v1::ShareState {
        owner: 1,
        sequence: 1,
        leader_epoch: 3,
        progress: Some(v1::ShareProgress {
            start_offset: Some(2),
            ranges: vec![range(1, false), range(4, true), range(2, false)],
        }),
    };
    c.run(|table, step| table.store_share_state(step, "g", partition("t0"), state))
        .unwrap();
    recover(&mut c, 10, 5, true);
    assert_eq!(claim(&mut c, 2, 11), (Some(2), vec![1, 2]));
    recover(&mut c, 20, 1, true);
    assert_eq!(claim(&mut c, 3, 21), (Some(1), Vec::new()));

    recover(&mut c, 30, 1, true);
    reset_share_group(&mut c, 8);
    assert_eq!(claim(&mut c, 4, 31), (Some(8), Vec::new()));
}
