//! Tests of the remaining bytes, the time left and the states, with one report in each second.

use chronik_controller_fixtures::{broker_ids, broker_mut, image, partition_mut, topic_id};
use chronik_rest_types::CatchUpState::{CatchingUp, NoRoom, NotCatchingUp, Unknown, Waiting};
use chronik_rest_types::{CatchUpMethod, CatchUpState, CatchUpSummary};
use chronik_types::cluster_image::Reassignment;

use super::*;

const BEHIND: BrokerId = BrokerId(3);

/// Partitions on three brokers, whose replicas on broker 3 are outside the ISR.
struct Case {
    image: ClusterImage,
    catch_ups: ReplicaCatchUpTracker,
    now: Instant,
}

impl Case {
    fn new(partition_count: usize) -> Case {
        let mut case = Case {
            image: image(3, &vec![&[1, 2, 3][..]; partition_count]),
            catch_ups: ReplicaCatchUpTracker::default(),
            now: Instant::now(),
        };
        for index in 0..partition_count {
            case.change(index, |partition| partition.isr = broker_ids(&[1, 2]));
        }
        case
    }

    fn change(&mut self, index: usize, change: impl FnOnce(&mut Partition)) {
        change(partition_mut(&mut self.image, index));
        let partitions = &self.image.topic(topic_id(1)).unwrap().partitions;
        let all = Vec::from_iter(partitions.iter().map(|one| (topic_id(1), one)));
        self.catch_ups
            .update_from_image(&self.image, &all, self.now);
    }

    /// Makes the replica on broker 3 the new one of a move.
    fn add_by_move(&mut self, index: usize, active: bool) {
        self.change(index, |partition| {
            partition.replicas.truncate(if active { 3 } else { 2 });
            let moving = Reassignment {
                original: broker_ids(&[1, 2]),
                target: broker_ids(&[1, 2, 3]),
                active,
                cause: Default::default(),
            };
            partition.reassignment = Some(moving.into());
        });
    }

    fn second(&mut self, followers: &[v1::MoveProgress], copies: &[v1::CopyProgress]) {
        self.now += Duration::from_secs(1);
        self.catch_ups
            .record_report(BEHIND, followers.to_vec(), copies, self.now);
    }

    fn replica(&self, group: u64) -> CatchUp {
        let mut replicas = self
            .catch_ups
            .lagging_replicas(RaftGroupId(group), self.now);
        replicas.remove(0)
    }

    #[track_caller]
    fn check(&self, group: u64, state: CatchUpState, bytes: Option<u64>, seconds: Option<u64>) {
        let shown = self.replica(group);
        assert_eq!(
            (shown.state, shown.remaining_bytes, shown.time_left_ms),
            (state.into(), bytes, seconds.map(|seconds| seconds * 1_000))
        );
    }

    fn needed(&self) -> CatchUpSummary {
        self.catch_ups.overview(self.now).needed.unwrap()
    }
}

/// A follower that has `position` of `log_entries` entries, each of 1,000 bytes.
fn follows(group: u64, position: u64, log_entries: u64) -> v1::MoveProgress {
    v1::MoveProgress {
        raft_group_id: group,
        leader_epoch: 5,
        log_entries,
        replicas: vec![v1::move_progress::Replica {
            broker_id: BEHIND.0,
            lag_entries: Some(log_entries - position),
            lag_bytes: Some((log_entries - position) * 1_000),
            ..Default::default()
        }],
    }
}

fn needs_copy(group: u64, log_entries: u64) -> v1::MoveProgress {
    let mut report = follows(group, 0, log_entries);
    (
        report.replicas[0].lag_entries,
        report.replicas[0].needs_copy,
    ) = (None, true);
    report
}

fn copy(group: u64, copied_bytes: u64, total_bytes: u64) -> v1::CopyProgress {
    v1::CopyProgress {
        raft_group_id: group,
        copied_bytes,
        total_bytes,
        ..Default::default()
    }
}

#[test]
fn the_time_left_comes_from_the_rate_at_which_the_gap_closes() {
    let mut case = Case::new(1);
    case.check(0, Unknown, None, None);
    // The follower gets 30 entries a second, while the log grows by 10.
    for second in 0..=5 {
        case.second(&[follows(0, 30 * second, 1_000 + 10 * second)], &[]);
        if second == 1 {
            case.check(0, Unknown, Some(980_000), None);
        }
    }
    case.check(0, CatchingUp, Some(900_000), Some(45));
    assert_eq!(case.replica(0).method, CatchUpMethod::Entries.into());
    let summary = case.needed();
    assert_eq!(
        (summary.time_left_ms, summary.progress_age_ms),
        (Some(45_000), Some(0))
    );
    case.now += Duration::from_secs(6);
    case.check(0, Unknown, None, None);
    assert_eq!(case.needed().state, Unknown.into());
}

#[test]
fn a_gap_that_grows_or_stays_has_no_time_and_is_no_progress() {
    let mut case = Case::new(1);
    for second in 0..=5 {
        case.second(&[follows(0, 10 * second, 100 + 20 * second)], &[]);
    }
    case.check(0, NotCatchingUp, Some(150_000), None);
    assert_eq!(case.needed().progress_age_ms, None);
    for _ in 0..=31 {
        case.second(&[follows(0, 190, 200)], &[]);
    }
    case.check(0, NotCatchingUp, Some(10_000), None);
    let summary = case.needed();
    assert_eq!(
        (summary.state, summary.progress_age_ms),
        (NotCatchingUp.into(), Some(31_000))
    );
}

#[test]
fn a_gap_that_only_retention_shrinks_has_no_time_and_is_no_progress() {
    let mut case = Case::new(1);
    for second in 0..=10 {
        let mut report = follows(0, 50, 150);
        let bytes = 100_000 - 10_000 * second;
        report.replicas[0].lag_bytes = Some(bytes);
        case.second(&[report], &[]);
        let state = if second < 3 { Unknown } else { NotCatchingUp };
        case.check(0, state, Some(bytes), None);
        let summary = case.needed();
        assert_eq!(
            (summary.state, summary.time_left_ms, summary.progress_age_ms),
            (state.into(), None, None)
        );
    }
}

#[test]
fn the_last_replica_of_a_broker_waits_for_no_other() {
    let mut case = Case::new(2);
    for second in 0..=5 {
        case.second(&[follows(0, 0, 10), follows(1, second, 10)], &[]);
    }
    case.check(0, Waiting, Some(10_000), None);
    case.change(1, |partition| partition.isr.push(BEHIND));
    case.second(&[follows(0, 0, 10)], &[]);
    case.check(0, NotCatchingUp, Some(10_000), None);
}

#[test]
fn a_new_replica_that_has_everything_needs_no_time() {
    let mut case = Case::new(1);
    case.add_by_move(0, true);
    for _ in 0..=31 {
        case.second(&[follows(0, 10, 10)], &[]);
    }
    case.check(0, CatchingUp, Some(0), Some(0));
    let moves = case.catch_ups.overview(case.now).moves.unwrap();
    assert_eq!(moves.time_left_ms, Some(0));
}

#[test]
fn a_follower_of_bursty_producers_progresses_only_below_its_smallest_gap() {
    for has_bytes in [true, false] {
        let mut case = Case::new(1);
        // It gets one entry a second, and the log grows by 10 in every tenth.
        let ages = (0..50).map(|second| {
            let mut report = follows(0, second, 100 + second / 10 * 10);
            report.replicas[0].lag_bytes.take_if(|_| !has_bytes);
            case.second(&[report], &[]);
            case.needed().progress_age_ms
        });
        assert_eq!(Vec::from_iter(ages).pop(), Some(Some(40_000)));
        case.second(&[follows(0, 50, 140)], &[]);
        assert_eq!(case.needed().progress_age_ms, Some(0));
    }
}

/// The age of the last progress after each report of a copy, in seconds.
fn ages_of_copy(case: &mut Case, copied_and_total: &[(u64, u64)]) -> Vec<u64> {
    let age = |&(copied, total): &(u64, u64)| {
        case.second(&[needs_copy(0, 100)], &[copy(0, copied, total)]);
        case.needed().progress_age_ms.unwrap() / 1_000
    };
    copied_and_total.iter().map(age).collect()
}

#[test]
fn a_copy_that_starts_again_progresses_only_beyond_its_best() {
    let reports = [10, 50, 0, 10, 50, 10, 40, 60].map(|copied| (copied, 100));
    let ages = ages_of_copy(&mut Case::new(1), &reports);
    assert_eq!(ages, [0, 0, 1, 2, 3, 4, 5, 0]);
}

#[test]
fn a_copy_progresses_while_its_restarted_broker_reads_it_again() {
    let mut case = Case::new(1);
    assert_eq!(ages_of_copy(&mut case, &[(50, 100), (50, 100)]), [0, 1]);
    let ages = [0, 20, 50, 50].map(|reread_bytes| {
        let report = v1::CopyProgress {
            reread_bytes,
            ..copy(0, 50, 100)
        };
        case.second(&[needs_copy(0, 100)], &[report]);
        case.needed().progress_age_ms.unwrap() / 1_000
    });
    assert_eq!(ages, [2, 0, 0, 1]);
}

#[test]
fn a_copy_still_progresses_after_it_drops_expired_segments_or_gets_a_larger_total() {
    let reports = [
        (50, 100),
        (20, 70),
        (21, 70),
        (60, 70),
        (60, 200),
        (61, 200),
    ];
    assert_eq!(
        ages_of_copy(&mut Case::new(1), &reports),
        [0, 1, 0, 0, 1, 0]
    );
}

#[test]
fn the_entries_after_a_copy_are_progress_unless_both_repeat() {
    let mut case = Case::new(1);
    case.second(&[follows(0, 9, 10)], &[]);
    let mut ages = Vec::new();
    for position in [100, 200] {
        ages.extend(ages_of_copy(&mut case, &[(50, 100), (90, 100)]));
        for gained in [0, 1] {
            case.second(&[follows(0, position + gained, position + 20)], &[]);
            ages.push(case.needed().progress_age_ms.unwrap() / 1_000);
        }
    }
    assert_eq!(ages, [0, 0, 1, 0, 1, 2, 3, 4]);
}

#[test]
fn each_segment_of_a_repair_is_progress() {
    let mut case = Case::new(1);
    case.change(0, |partition| partition.isr.push(BEHIND));
    for copied in [10, 90, 10, 20] {
        let mut repair = copy(0, copied, 100);
        repair.is_repair = true;
        case.second(&[], &[repair]);
    }
    assert_eq!(case.needed().progress_age_ms, Some(0));
}

#[test]
fn a_copy_without_room_is_not_needed_if_its_partition_is_fully_replicated() {
    let mut case = Case::new(1);
    case.add_by_move(0, true);
    let mut lacking = copy(0, 0, 900);
    lacking.lacking_bytes = 400;
    case.second(&[], &[lacking]);
    let copies = case.catch_ups.overview(case.now).without_room;
    assert_eq!(
        Vec::from_iter(copies.iter().map(|it| it.is_needed)),
        [false]
    );
}

#[test]
fn replicas_that_wait_for_their_turn_are_in_the_time_of_their_broker() {
    let mut case = Case::new(2);
    let followers = [needs_copy(0, 100), needs_copy(1, 200)];
    for second in 0..=5 {
        case.second(&followers, &[copy(0, 10_000 * second, 100_000)]);
    }
    case.check(0, CatchingUp, Some(50_000), Some(5));
    case.check(1, Waiting, Some(200_000), None);
    assert_eq!(case.needed().time_left_ms, Some(25_000));
    for _ in 0..=31 {
        case.second(&followers, &[copy(0, 50_000, 100_000)]);
    }
    case.check(1, NotCatchingUp, Some(200_000), None);
}

#[test]
fn small_partitions_count_when_they_join_the_isr_but_not_when_their_broker_stops() {
    let mut case = Case::new(10);
    let followers = Vec::from_iter((0..10).map(|group| follows(group, 0, 1)));
    case.second(&followers, &[]);
    for index in 0..4 {
        case.change(index, |partition| partition.isr.push(BEHIND));
        case.second(&followers, &[]);
    }
    let summary = case.needed();
    assert_eq!(
        (summary.replica_count, summary.time_left_ms),
        (6, Some(6_000))
    );
    broker_mut(&mut case.image, 3).fenced = true;
    case.change(0, |_| {});
    assert_eq!(case.catch_ups.overview(case.now).needed, None);
    assert!(case.catch_ups.replicas.is_empty() && case.catch_ups.brokers.is_empty());
}

#[test]
fn what_is_written_during_a_copy_remains_too() {
    let mut case = Case::new(1);
    for second in 0..=5 {
        let copied = copy(0, 1_000 * second, 100_000);
        case.second(&[needs_copy(0, 100 + 2 * second)], &[copied]);
    }
    case.check(0, NotCatchingUp, Some(105_000), None);
    assert_eq!(case.needed().progress_age_ms, Some(0), "the copy will end");
    case.second(&[follows(0, 100, 110)], &[]);
    let installed = case.replica(0);
    assert_eq!(
        (installed.method, installed.remaining_bytes),
        (CatchUpMethod::Entries.into(), Some(10_000))
    );
}

#[test]
fn a_copy_that_resumes_or_changes_its_total_keeps_a_true_rate() {
    let mut case = Case::new(1);
    let followers = [needs_copy(0, 1_000)];
    case.second(&followers, &[]);
    let totals = [1_000_000, 1_000_000, 900_000, 900_000, 950_000];
    for (second, total) in (0..).zip(totals) {
        case.second(&followers, &[copy(0, 510_000 + 10_000 * second, total)]);
    }
    case.check(0, CatchingUp, Some(400_000), Some(40));
    assert_eq!(case.needed().time_left_ms, Some(40_000));
    case.second(&followers, &[copy(0, u64::MAX, 5)]);
    assert_eq!(case.replica(0).remaining_bytes, Some(0));
}

#[test]
fn a_repair_and_a_lack_of_room_are_shown_while_they_are_reported() {
    let mut case = Case::new(2);
    case.change(1, |partition| partition.isr.push(BEHIND));
    let (mut lacking, mut repair) = (copy(0, 0, 900), copy(1, 30, 100));
    (lacking.lacking_bytes, repair.is_repair) = (400, true);
    case.second(&[], &[lacking, repair]);
    case.check(0, NoRoom, Some(900), None);
    assert_eq!(case.replica(1).method, CatchUpMethod::Repair.into());
    let summary = case.needed();
    assert_eq!(
        (summary.state, summary.remaining_bytes),
        (NoRoom.into(), 970)
    );
    let expected = CopyWithoutRoom {
        group: RaftGroupId(0),
        broker: BEHIND,
        lacking_bytes: 400,
        is_needed: true,
    };
    assert_eq!(case.catch_ups.overview(case.now).without_room, [expected]);
    case.now += Duration::from_secs(6);
    assert_eq!(case.catch_ups.overview(case.now).without_room, []);
    assert_eq!(
        case.catch_ups.lagging_replicas(RaftGroupId(1), case.now),
        []
    );
}

#[test]
fn moves_have_a_summary_of_their_own_and_only_they_can_stall() {
    let mut case = Case::new(4);
    (0..2).for_each(|index| case.add_by_move(index, true));
    case.add_by_move(2, false);
    let followers = [follows(0, 3, 10), follows(1, 10, 10), follows(3, 0, 50)];
    case.second(&followers, &[]);
    let moves = case.catch_ups.overview(case.now).moves.unwrap();
    assert_eq!(
        (
            moves.replica_count,
            moves.unknown_count,
            moves.remaining_bytes
        ),
        (3, 1, 7_000)
    );
    assert_eq!(case.needed().remaining_bytes, 50_000);
    assert_eq!(case.catch_ups.lag_entries_of_moves(case.now), 7);
    assert_eq!(
        case.catch_ups.positions_of_new_replicas(case.now),
        [((RaftGroupId(0), BEHIND), (Some(3), None))]
    );
    assert_eq!(case.catch_ups.move_progress(RaftGroupId(3), case.now), None);
}

#[test]
fn progress_of_the_latest_leader_is_shown_while_it_reports() {
    let mut case = Case::new(1);
    case.add_by_move(0, true);
    let shown = |case: &Case| case.catch_ups.move_progress(RaftGroupId(0), case.now);
    let (newer, mut older) = (follows(0, 3, 10), follows(0, 1, 10));
    older.leader_epoch -= 1;
    case.second(std::slice::from_ref(&newer), &[]);
    case.second(std::slice::from_ref(&older), &[]);
    assert_eq!(shown(&case), Some(newer));
    case.now += Duration::from_secs(5);
    assert_eq!(shown(&case), None);
    case.second(std::slice::from_ref(&older), &[]);
    assert_eq!(shown(&case), Some(older));
}

#[test]
fn a_report_without_bytes_shows_progress_by_entries() {
    let mut case = Case::new(1);
    for position in [1, 2] {
        let mut report = follows(0, position, 10);
        report.replicas[0].lag_bytes = None;
        case.second(&[report], &[]);
    }
    case.check(0, Unknown, None, None);
    let summary = case.needed();
    assert_eq!(
        (summary.unknown_count, summary.progress_age_ms),
        (1, Some(0))
    );
}
