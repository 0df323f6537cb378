//! A follower that was absent or slow gets the entries that it missed, and leaves the rest of its log alone.

use chronik_tests::checker::stall::{LOG_THREAD, Stall};
use chronik_tests::small_disk::SmallDisk;

use super::*;

const SEGMENTS: u64 = 40;
/// Several times `log.raft-keep-bytes`.
const MISSED_SEGMENTS: u64 = 20;
const FOLLOWER: &str = "broker-3";

impl AgedCluster {
    /// Writes while the follower gets nothing, and returns the bytes that it has missed.
    fn write_without_follower(&mut self, segments: u64) -> u64 {
        self.write_segments(segments);
        self.wait_until_stored(&[1, 2]);
        self.wait_for_isr(&[1, 2]);
        segments * SEGMENT_RECORDS * RECORD_BYTES
    }

    fn written_bytes(&self) -> u64 {
        self.cluster.service(FOLLOWER).process.written_bytes()
    }

    /// The follower had written `before` bytes when it returned. Entries go to its WAL and to its segments.
    fn assert_caught_up(&self, what: &str, before: u64, missed: u64) {
        self.wait_for_isr(&[1, 2, 3]);
        self.wait_until_stored(&[3]);
        let what = format!("written {what}, for {:.1} MB missed", missed as f64 / 1e6);
        assert_at_most(&what, self.written_bytes() - before, missed * 22 / 10);
        assert_eq!(self.copied_bytes(3), 0, "bytes of files were fetched");
    }
}

#[test]
fn a_restarted_follower_writes_only_what_it_missed() {
    let mut aged = AgedCluster::start("aged-restart", CleanupPolicy::Never, SEGMENTS);
    aged.cluster.stop_service(FOLLOWER);
    let missed = aged.write_without_follower(MISSED_SEGMENTS);
    aged.cluster.start_service(FOLLOWER);
    aged.assert_caught_up("after a stop", 0, missed);

    aged.cluster.kill_9(FOLLOWER);
    let missed = aged.write_without_follower(MISSED_SEGMENTS);
    // The start writes what is in the WAL to the segments again.
    let replayed = log_files::wal_size(&aged.cluster, FOLLOWER);
    aged.cluster.start_service(FOLLOWER);
    aged.assert_caught_up("after kill -9", replayed, missed);
    aged.finish_at(3);
}

#[test]
fn a_follower_whose_disk_is_two_thirds_full_returns() {
    let mut cluster = Cluster::start_with("aged-two-thirds", options());
    let disk = SmallDisk::give_to(&mut cluster, FOLLOWER);
    // The free third has to hold what is missed, the reserve, and a WAL that grows by up to 12 files.
    let mut aged = AgedCluster::fill(cluster, CleanupPolicy::Never, 68);
    aged.cluster.stop_service(FOLLOWER);
    disk.leave_free(disk.used_bytes() / 2);
    let missed = aged.write_without_follower(12);
    aged.cluster.start_service(FOLLOWER);
    aged.assert_caught_up("on a small disk", 0, missed);
    aged.finish_at(3);
}

#[test]
fn a_slow_follower_gets_what_it_lacks_from_the_next_leader() {
    let mut aged = AgedCluster::start("aged-slow", CleanupPolicy::Never, SEGMENTS);
    let before = aged.written_bytes();
    let pid = aged.cluster.service(FOLLOWER).process.pid;
    let stall = Stall::begin(pid, LOG_THREAD).unwrap();
    let missed = aged.write_without_follower(MISSED_SEGMENTS);
    aged.make_leader(2);
    drop(stall);
    aged.assert_caught_up("after a change of leader", before, missed);
    aged.finish_at(3);
}

#[test]
fn a_paused_follower_writes_only_what_it_missed() {
    let mut aged = AgedCluster::start("aged-pause", CleanupPolicy::Never, SEGMENTS);
    let before = aged.written_bytes();
    let process = aged.cluster.service(FOLLOWER).process.clone();
    process.signal(libc::SIGSTOP);
    let missed = aged.write_without_follower(MISSED_SEGMENTS);
    process.signal(libc::SIGCONT);
    aged.assert_caught_up("after a pause", before, missed);
    aged.finish_at(3);
}

#[test]
fn a_voter_that_is_absent_when_a_move_starts_copies_nothing() {
    // A move starts only if the brokers of its target have their sessions.
    let options = options().with_setting("CHRONIK_CONTROLLER_SESSION_TIMEOUT_MS", 600_000);
    let cluster = Cluster::start_with("aged-absent", options);
    let mut aged = AgedCluster::fill(cluster, CleanupPolicy::Never, SEGMENTS);
    aged.cluster.kill_9(FOLLOWER);
    let wal_bytes = log_files::wal_size(&aged.cluster, FOLLOWER);
    aged.log.write(100);
    aged.start_move(&[1, 2, 3, 4]);
    // The new replica still gets files, and not single entries.
    aged.wait_until_copied(4, aged.written_size() / 2);
    aged.cluster.start_service(FOLLOWER);
    aged.wait_until_at(&[1, 2, 3, 4]);
    aged.wait_until_stored(&[3]);
    // So little was missed that the replay of the WAL and its new files count most.
    let written = aged.written_bytes();
    assert_at_most("written by an absent voter", written, 2 * wal_bytes);
    assert_eq!(aged.copied_bytes(3), 0, "bytes of files were fetched");
    aged.finish_at(3);
}
