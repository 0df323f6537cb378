//! `chronik mirror wait`: follows a mirror until it has caught up. A reversal does the same before it seals the source.
//!
//! Invariant: the controller first checks what would be left behind, and only then are offsets compared. Only an end
//! offset that the source has reported since the command began counts, because a lag of 0 may be stale.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::ensure;
use chronik_rest_types::{
    MirrorPartition, MirrorReadiness, MirrorReadinessQuery, MirrorTopic, MirrorTopics,
};

use super::{fetch_matching_topics, mirror_path, topics_path, views};
use crate::access::AccessFlags;
use crate::output::count_with_noun;
use crate::progress;
use crate::request::{print_response, rest_client_with_timeout};
use crate::rest::{RestClient, RestError, with_query};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const OUTAGE_MAX: Duration = Duration::from_secs(120);
/// The controller reads the source before it responds.
const READINESS_CHECK_TIME: Duration = Duration::from_secs(60);
/// A blocker must show this often in a row: a source that is in use changes while it is read.
const BLOCKED_POLLS_MAX: usize = 3;

/// One wait for the topics of a mirror.
pub struct MirrorCatchUpWait<'a> {
    client: &'a RestClient,
    name: &'a str,
    patterns: Option<&'a [String]>,
    began: Instant,
    /// The time limit for the whole wait.
    limit: Duration,
    /// The longest time without progress.
    stall_timeout: Duration,
    /// The offsets to reach, by the source's topic id and the partition.
    target_offsets: BTreeMap<(u128, i32), Option<i64>>,
}

pub async fn run(access: &AccessFlags, name: &str) -> anyhow::Result<()> {
    let timeout = Duration::from_millis(access.timeout_ms);
    let (client, path) = (
        rest_client_with_timeout(access, timeout + READINESS_CHECK_TIME)?,
        topics_path(name, None),
    );
    // This first request is not repeated, so a wrong address fails at once.
    client.get::<MirrorTopics>(&path).await?;
    let mut wait = MirrorCatchUpWait::new(&client, name, None, Duration::MAX);
    wait.stall_timeout = OUTAGE_MAX.max(timeout);
    let count = wait.until_caught_up().await?.len();
    ensure!(count > 0, "the mirror copies no topic");
    let list = retry_during_outage(async || client.get::<MirrorTopics>(&path).await).await?;
    print_response(access, &list, |_| {
        format!("caught up: {}\n", count_with_noun(count, "topic"))
    })
}

impl<'a> MirrorCatchUpWait<'a> {
    pub fn new(
        client: &'a RestClient,
        name: &'a str,
        patterns: Option<&'a [String]>,
        limit: Duration,
    ) -> Self {
        Self {
            client,
            name,
            patterns,
            began: Instant::now(),
            limit,
            stall_timeout: OUTAGE_MAX,
            target_offsets: BTreeMap::new(),
        }
    }

    /// Returns the topics that are being copied.
    pub async fn until_caught_up(mut self) -> anyhow::Result<Vec<MirrorTopic>> {
        let (mut blocked_count, mut copying_time, mut first_pending) = (0, Duration::ZERO, None);
        loop {
            let readiness = retry_during_outage(async || self.fetch_readiness().await).await?;
            let mut keeps_waiting = self.began.elapsed() < self.limit;
            if readiness.outcome == "blocked" {
                blocked_count += 1;
                keeps_waiting &= blocked_count < BLOCKED_POLLS_MAX;
            } else {
                blocked_count = 0;
                let checked_at = Instant::now();
                let topics = self.wait_for_target_offsets().await?;
                if readiness.outcome == "ready" {
                    return Ok(topics);
                }
                // The readiness was checked before the records were copied, which may take hours.
                copying_time += checked_at.elapsed();
                let waited = self.began.elapsed().saturating_sub(copying_time);
                keeps_waiting &= waited < *first_pending.get_or_insert(waited) + self.stall_timeout;
            }
            ensure!(
                keeps_waiting,
                "the mirror does not copy everything:{}",
                views::render_findings(&readiness.findings).trim_end()
            );
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn fetch_readiness(&self) -> Result<MirrorReadiness, RestError> {
        let query = MirrorReadinessQuery {
            topics: self.patterns.map(|list| list.join(",")),
        };
        let route = with_query(&format!("{}/readiness", mirror_path(self.name)), &query);
        Ok(self.client.get::<MirrorReadiness>(&route).await?.body)
    }

    /// Waits until each partition that is being copied has reached its target offset.
    async fn wait_for_target_offsets(&mut self) -> anyhow::Result<Vec<MirrorTopic>> {
        let (client, name, patterns) = (self.client, self.name, self.patterns);
        let (mut last_offsets, mut moved_at) = (0, Instant::now());
        let bar = progress::bar(None);
        loop {
            let elapsed_at_request = self.began.elapsed();
            let mut topics =
                retry_during_outage(async || fetch_matching_topics(client, name, patterns).await)
                    .await?;
            ensure!(
                topics.iter().all(|topic| topic.progress.failed_count == 0),
                "the mirror cannot catch up:{}",
                views::render_failure_reasons(&topics).trim_end()
            );
            topics.retain(|topic| topic.state == "copying");
            let mut left = Vec::new();
            for topic in &topics {
                for one in &topic.partitions {
                    let key = (topic.source_topic_id.as_u128(), one.partition);
                    let target = self.target_offsets.entry(key).or_default();
                    left.push(track_remaining_offsets(one, target, elapsed_at_request));
                }
            }
            left.retain(|offsets| *offsets != Some(0));
            if left.is_empty() {
                return Ok(topics);
            }
            let offsets = left
                .iter()
                .flatten()
                .fold(0, |sum: i64, one| sum.saturating_add(*one));
            if offsets != last_offsets {
                (last_offsets, moved_at) = (offsets, Instant::now());
            }
            ensure!(
                moved_at.elapsed() < self.stall_timeout,
                "the mirror makes no progress{}",
                views::render_failure_reasons(&topics).trim_end()
            );
            ensure!(
                elapsed_at_request < self.limit,
                "the copy has not caught up within --timeout-ms:\n{}",
                views::render_topics(&topics).trim_end()
            );
            bar.set_message(format!(
                "{offsets} offsets left in {}",
                count_with_noun(left.len(), "partition")
            ));
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Returns `None` while the number is unknown. The first recent end offset of the source becomes the target.
fn track_remaining_offsets(
    partition: &MirrorPartition,
    target: &mut Option<i64>,
    waited: Duration,
) -> Option<i64> {
    let is_recent = partition
        .contact_seconds
        .is_some_and(|age| age < waited.as_secs_f64());
    *target = target.or(partition.source_end_offset.filter(|_| is_recent));
    Some((*target)?.saturating_sub(partition.end_offset?).max(0))
}

/// Repeats an idempotent request while the controllers restart or elect a leader.
pub async fn retry_during_outage<T>(
    request: impl AsyncFn() -> Result<T, RestError>,
) -> Result<T, RestError> {
    let mut failing_since = None;
    loop {
        match request().await {
            Err(error)
                if error.is_transient()
                    && failing_since.get_or_insert_with(Instant::now).elapsed() < OUTAGE_MAX =>
            {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            outcome => return outcome,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_goal_is_the_first_end_that_the_source_reports_during_the_wait() {
        let mut target = None;
        let mut left = |end, source_end, age| {
            let partition = MirrorPartition {
                end_offset: Some(end),
                source_end_offset: Some(source_end),
                contact_seconds: Some(age),
                ..MirrorPartition::default()
            };
            track_remaining_offsets(&partition, &mut target, Duration::from_secs(1))
        };
        assert_eq!(left(5, 5, 60.0), None);
        assert_eq!(left(5, 9, 0.1), Some(4));
        assert_eq!(left(10, 20, 0.1), Some(0));
    }
}
