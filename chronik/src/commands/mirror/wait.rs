//! `chronik mirror wait`: follows a mirror until it has caught up.
//!
//! Invariant: only an end that the source has reported since the command began counts. A lag of 0 may be old.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::ensure;
use chronik_rest_types::{MirrorPartition, MirrorTopics};

use super::{topics_path, views};
use crate::arguments::Access;
use crate::commands::{client, show};
use crate::output::counted;
use crate::progress;
use crate::rest::RestError;

const INTERVAL: Duration = Duration::from_millis(500);
const OUTAGE_MAX: Duration = Duration::from_secs(120);

pub async fn run(access: &Access, name: &str) -> anyhow::Result<()> {
    let (client, path) = (client(access)?, topics_path(name, None));
    let (began, mut asked_after) = (Instant::now(), Duration::ZERO);
    let mut list = client.get::<MirrorTopics>(&path).await?;
    let mut goals = BTreeMap::new();
    let (mut last_offsets, mut moved_at) = (0, began);
    let bar = progress::bar(None);
    loop {
        ensure!(
            list.topics
                .iter()
                .all(|topic| topic.progress.failed_count == 0),
            "the mirror cannot catch up:{}",
            views::reasons(&list.topics).trim_end()
        );
        let copying = Vec::from_iter(list.topics.iter().filter(|topic| topic.state == "copying"));
        ensure!(!copying.is_empty(), "the mirror copies no topic");
        let mut left = Vec::new();
        for topic in &copying {
            left.extend(topic.partitions.iter().map(|one| {
                let goal = goals
                    .entry((topic.source_topic_id, one.partition))
                    .or_default();
                offsets_left(one, goal, asked_after)
            }));
        }
        left.retain(|offsets| *offsets != Some(0));
        if left.is_empty() {
            drop(bar);
            return show(access, &list, |_| {
                format!("caught up: {}\n", counted(copying.len(), "topic"))
            });
        }
        let offsets = left
            .iter()
            .flatten()
            .fold(0, |sum: i64, one| sum.saturating_add(*one));
        if offsets != last_offsets {
            (last_offsets, moved_at) = (offsets, Instant::now());
        }
        ensure!(
            moved_at.elapsed() < OUTAGE_MAX.max(Duration::from_millis(access.timeout_ms)),
            "the mirror makes no progress{}",
            views::reasons(&list.topics).trim_end()
        );
        bar.set_message(format!(
            "{offsets} offsets left in {}",
            counted(left.len(), "partition")
        ));
        tokio::time::sleep(INTERVAL).await;
        asked_after = began.elapsed();
        list = through_outages(async || client.get(&path).await).await?;
    }
}

/// `None` while it is unknown. The first recent end of the source becomes the goal.
fn offsets_left(
    partition: &MirrorPartition,
    goal: &mut Option<i64>,
    waited: Duration,
) -> Option<i64> {
    let is_recent = partition
        .contact_seconds
        .is_some_and(|age| age < waited.as_secs_f64());
    *goal = goal.or(partition.source_end_offset.filter(|_| is_recent));
    Some((*goal)?.saturating_sub(partition.end_offset?).max(0))
}

/// Repeats an idempotent request while the controllers restart or elect a leader.
pub async fn through_outages<T>(
    request: impl AsyncFn() -> Result<T, RestError>,
) -> Result<T, RestError> {
    let mut failing_since = None;
    loop {
        match request().await {
            Err(error)
                if error.may_pass()
                    && failing_since.get_or_insert_with(Instant::now).elapsed() < OUTAGE_MAX =>
            {
                tokio::time::sleep(INTERVAL).await;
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
        let mut goal = None;
        let mut left = |end, source_end, age| {
            let partition = MirrorPartition {
                end_offset: Some(end),
                source_end_offset: Some(source_end),
                contact_seconds: Some(age),
                ..MirrorPartition::default()
            };
            offsets_left(&partition, &mut goal, Duration::from_secs(1))
        };
        assert_eq!(left(5, 5, 60.0), None);
        assert_eq!(left(5, 9, 0.1), Some(4));
        assert_eq!(left(10, 20, 0.1), Some(0));
    }
}
