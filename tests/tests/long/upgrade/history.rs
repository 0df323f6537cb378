//! Logs of many segments, with retention and compaction running. They grow whenever a broker is down.
//!
//! Invariant: a record's value and key follow from its offset, so each replica can be checked by itself.

use std::ops::Range;

use chronik_tests::checker::fleet::Fleet;
use chronik_tests::kcat::Kcat;
use chronik_tests::wait::{holds, wait_quietly_for};
use serde_json::json;

use super::Release::Current;
use super::{DEADLINE, Upgrade};

const RECORD_BYTES: usize = 10_000;
/// The rounds that are written before the first restart.
const FIRST_ROUNDS: u64 = 5;

/// A topic with one partition.
struct OldLog {
    name: &'static str,
    records_per_round: u64,
    /// So many of the newest records must be there. A compacted topic has this many keys.
    kept_records: u64,
    is_compacted: bool,
}

/// Retention keeps what a broker has missed. A round is several times `raft-keep-bytes`.
const LONG: OldLog = OldLog {
    name: "old-long",
    records_per_round: 600,
    kept_records: 2400,
    is_compacted: false,
};
/// Retention deletes records that a broker has missed.
const SHORT: OldLog = OldLog {
    name: "old-short",
    records_per_round: 300,
    kept_records: 100,
    is_compacted: false,
};
const COMPACTED: OldLog = OldLog {
    name: "old-compacted",
    records_per_round: 150,
    kept_records: 400,
    is_compacted: true,
};
const LOGS: [OldLog; 3] = [LONG, SHORT, COMPACTED];

pub(super) struct UpgradeLogs {
    rounds: u64,
}

impl UpgradeLogs {
    /// Returns when retention and compaction have removed records.
    pub(super) fn create(fleet: &Fleet) -> Self {
        for log in &LOGS {
            log.create(fleet);
        }
        let mut history = Self { rounds: 0 };
        for _ in 0..FIRST_ROUNDS {
            history.write_round(fleet);
        }
        for log in &LOGS {
            log.wait_until_served(fleet, history.rounds);
        }
        history
    }

    /// Returns when retention has passed the earlier end of the short log.
    pub(super) fn write_round(&mut self, fleet: &Fleet) {
        for log in &LOGS {
            log.write(fleet, log.end(self.rounds)..log.end(self.rounds + 1));
        }
        let earlier_end = SHORT.end(self.rounds).cast_signed();
        self.rounds += 1;
        wait_quietly_for("retention in the short log", DEADLINE, || {
            let start = SHORT.kcat(fleet).offset_at(-2)?;
            holds(start > earlier_end, start)
        });
    }
}

impl Upgrade {
    /// A broker of this build must fetch only what it has missed of the long log, from a leader of either release.
    /// `log` is what it has logged since its start.
    pub(super) fn assert_long_log_was_not_copied(&mut self, broker: &str, log: &str) {
        let partition = format!("partition={}-0", LONG.name);
        let is_copy =
            |line: &&str| line.contains("replica installed a copy") && line.contains(&partition);
        if let Some(line) = log.lines().find(is_copy)
            && self.releases[broker] == Current
        {
            self.fail(format!(
                "{broker} has copied a whole log after a restart: {line}"
            ));
        }
    }

    /// Lets each replica of the old logs lead, and reads its records.
    pub(super) fn assert_each_replica_has_history(&mut self) {
        for log in &LOGS {
            let partition = self.fleet.rest().partition(log.name, 0);
            let mut replicas = partition.expect("REST responds").replicas;
            for _ in 0..replicas.len() {
                replicas.rotate_left(1);
                self.reassign(log.name, &replicas);
                log.wait_until_served(&self.fleet, self.history.rounds);
            }
        }
    }
}

impl OldLog {
    fn create(&self, fleet: &Fleet) {
        let mut configs = json!({"min.insync.replicas": "2", "segment.bytes": "1048576"});
        if self.is_compacted {
            configs["cleanup.policy"] = json!("compact");
            configs["min.cleanable.dirty.ratio"] = json!("0.01");
        } else {
            // The headers of a record and its batch take less than 100 bytes.
            let bytes = self.kept_records as usize * (RECORD_BYTES + 100);
            configs["retention.bytes"] = json!(bytes.to_string());
        }
        let rest = fleet.rest();
        rest.create_topic(self.name, 1, 3, configs);
        rest.wait_until_healthy(self.name, DEADLINE);
    }

    fn write(&self, fleet: &Fleet, offsets: Range<u64>) {
        let lines = String::from_iter(offsets.map(|offset| self.record(offset) + "\n"));
        let options = "-K : -X enable.idempotence=true -X batch.size=100000";
        self.kcat(fleet).write(options, &lines);
    }

    /// Waits until the first record is removed, and the leader serves all that must be left. A read that meets
    /// retention has a gap, and is repeated. A wrong record fails at once.
    fn wait_until_served(&self, fleet: &Fleet, rounds: u64) {
        let end = self.end(rounds);
        wait_quietly_for(&format!("the records of {}", self.name), DEADLINE, || {
            let read = self.kcat(fleet).read("-o beginning -f %o:%k:%s\\n");
            let offsets = Vec::from_iter(read.lines().map(|line| {
                let (offset, record) = line.split_once(':').expect("an offset and a record");
                let offset = offset.parse().expect("a number");
                assert!(
                    record == self.record(offset),
                    "{} has a wrong record at {offset}",
                    self.name
                );
                offset
            }));
            let first = *offsets.first().ok_or("there are none")?;
            let newest = end - self.kept_records;
            let whole_from = if self.is_compacted {
                newest
            } else {
                first.min(newest)
            };
            let is_whole = offsets.ends_with(&Vec::from_iter(whole_from..end));
            let found = format!(
                "{} from {first} to {:?}, of {end}",
                offsets.len(),
                offsets.last()
            );
            holds(first > 0 && is_whole, found)
        });
    }

    /// The key and the value, separated by a colon.
    fn record(&self, offset: u64) -> String {
        format!("{}:{offset:0RECORD_BYTES$}", offset % self.kept_records)
    }

    fn end(&self, rounds: u64) -> u64 {
        rounds * self.records_per_round
    }

    fn kcat(&self, fleet: &Fleet) -> Kcat {
        Kcat::at(&fleet.bootstrap(), self.name, DEADLINE)
    }
}
