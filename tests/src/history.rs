//! Gives a cluster a past within seconds: three logs of many segments, with retention and compaction at work.
//!
//! A slow writer goes on beside the test. So a replica that restarts, moves or is repaired finds that segments were
//! sealed, deleted and compacted meanwhile, and each replica divides its log by its own clock.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use serde_json::json;

use crate::cluster::{Cluster, Options};
use crate::kcat::Kcat;
use crate::keyed::{CleanupPolicy, KeyedLog, SEGMENT_BYTES, SEGMENT_RECORDS};
use crate::process::InteractiveProcess;
use crate::rest::Rest;
use crate::wait::{holds, paced};

const DEADLINE: Duration = Duration::from_secs(120);
/// Brokers look after their logs all the time, and a new replica copies the files of even a small log.
pub const BROKER_SETTINGS: [(&str, &str); 3] = [
    ("CHRONIK_BROKER_LOG__RETENTION_CHECK_INTERVAL_MS", "200"),
    ("CHRONIK_BROKER_LOG__COMPACTION_CHECK_INTERVAL_MS", "200"),
    ("CHRONIK_BROKER_LOG__RAFT_KEEP_BYTES", "1048576"),
];
/// The topics, and the segments that each begins with. Retention keeps what is written in about three seconds, so it
/// passes the end of a follower that is absent for longer.
const LOGS: [(&str, CleanupPolicy, u64); 3] = [
    ("history-kept", CleanupPolicy::Never, 12),
    (
        "history-trimmed",
        CleanupPolicy::Retention {
            bytes: SEGMENT_BYTES / 32,
        },
        2,
    ),
    (
        "history-compacted",
        CleanupPolicy::Compaction { keys: 500 },
        2,
    ),
];
const WRITE_INTERVAL: Duration = Duration::from_millis(100);

impl Options {
    /// For a cluster that gets `AgedLogs`.
    pub fn with_busy_maintenance(self) -> Self {
        self.with_settings("", &BROKER_SETTINGS)
    }
}

/// The three topics, on brokers 1 to 3 at first, while they are written.
pub struct AgedLogs {
    is_over: Arc<AtomicBool>,
    writer: Option<JoinHandle<Vec<KeyedLog>>>,
}

/// The three topics, after the last record was acknowledged.
pub struct WrittenHistory(Vec<KeyedLog>);

impl AgedLogs {
    /// The cluster must run `with_busy_maintenance`.
    pub fn begin(cluster: &Cluster) -> Self {
        let kcat = |topic: &str| Kcat::of(cluster, topic, DEADLINE);
        Self::begin_at(&cluster.rest(), &cluster.file(""), kcat)
    }

    /// The brokers must have `BROKER_SETTINGS`. The writers' logs go to `folder`.
    pub fn begin_at(rest: &Rest, folder: &Path, kcat: impl Fn(&str) -> Kcat) -> Self {
        let (mut logs, mut producers) = (Vec::new(), Vec::new());
        for (turn, (topic, cleanup, segments)) in LOGS.into_iter().enumerate() {
            let mut configs = cleanup.configs();
            configs["segment.ms"] = "1000".into();
            let body = json!({"name": topic, "assignments": [rotated(&[1, 2, 3], turn)],
                "configs": configs, "timeout_ms": 60_000});
            rest.create_topic_in_the_end(&body, DEADLINE);
            let mut log = KeyedLog::new(kcat(topic), cleanup);
            log.write(segments * SEGMENT_RECORDS);
            let errors = folder.join(format!("{topic}.log"));
            producers.push(log.kcat.start_writing(&errors));
            logs.push(log);
        }
        let is_over = Arc::new(AtomicBool::new(false));
        let flag = is_over.clone();
        let writer = std::thread::spawn(move || write_until(&flag, logs, producers));
        Self {
            is_over,
            writer: Some(writer),
        }
    }

    /// Asks once to move the three logs to these brokers.
    pub fn move_to(rest: &Rest, brokers: &[i64]) -> Result<(), String> {
        let mut topics = LOGS.iter().enumerate();
        topics.try_for_each(|(turn, (topic, ..))| rest.reassign(topic, &rotated(brokers, turn)))
    }

    /// Stops the writer, and waits until all its records are acknowledged.
    pub fn finish(mut self) -> Result<WrittenHistory, String> {
        self.is_over.store(true, Ordering::Relaxed);
        let writer = self.writer.take().expect("only this call takes it");
        let logs = writer.join().map_err(|_| "a writer of the history failed");
        Ok(WrittenHistory(logs?))
    }

    /// Finishes, and asserts that every replica has the right records. Their brokers must run.
    pub fn verify(self, cluster: &Cluster) {
        let checked = self.finish().and_then(|it| it.check(&cluster.rest()));
        assert_eq!(checked, Ok(()));
    }
}

impl Drop for AgedLogs {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::Relaxed);
    }
}

impl WrittenHistory {
    /// Lets each replica lead in turn, and reads its records.
    pub fn check(&self, rest: &Rest) -> Result<(), String> {
        for ((topic, cleanup, _), log) in LOGS.into_iter().zip(&self.0) {
            for broker in rest.settled_replicas(topic, DEADLINE)? {
                rest.make_leader(topic, broker, DEADLINE)?;
                let checked = log.check().and_then(|count| {
                    let is_expected = matches!(cleanup, CleanupPolicy::Never) || count < log.end;
                    holds(is_expected, "no record was ever removed")
                });
                checked.map_err(|why| format!("{topic} on broker {broker}: {why}"))?;
            }
        }
        Ok(())
    }
}

fn write_until(
    is_over: &AtomicBool,
    mut logs: Vec<KeyedLog>,
    mut producers: Vec<InteractiveProcess>,
) -> Vec<KeyedLog> {
    let rounds = paced(std::iter::repeat(()), WRITE_INTERVAL);
    for () in rounds.take_while(|()| !is_over.load(Ordering::Relaxed)) {
        for (log, producer) in logs.iter_mut().zip(&mut producers) {
            producer.write_input(&log.lines(1));
        }
    }
    for producer in producers {
        producer.finish(DEADLINE);
    }
    logs
}

/// Each log has another preferred leader.
fn rotated(brokers: &[i64], turn: usize) -> Vec<i64> {
    let mut brokers = brokers.to_vec();
    brokers.rotate_left(turn);
    brokers
}
