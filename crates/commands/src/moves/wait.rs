//! `--wait`: follows moves of replicas and drains to their end, with a progress bar.
//!
//! Invariant: success means that the requested state was seen. A move that was cancelled or replaced is a failure.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use chronik_rest_types::{
    Drain, DrainKind, LastCopyCheck, NewReassignment, Reassignment, Reassignments,
};

use super::{fetch_current_partitions, partition_key};
use crate::catch_up::{self, CatchUpTracker};
use crate::output::{self, count_with_noun};
use crate::progress::{self, WaitStatus};
use crate::rest::{RestClient, RestError, RestResponse};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a controller may lag behind the one that took the request.
const LAG_MAX: Duration = Duration::from_secs(5);
/// How long a drain may be blocked while no replica makes progress in catching up.
const BLOCKED_MAX: Duration = Duration::from_secs(60);
const OUTAGE_MAX: Duration = Duration::from_secs(120);
/// Steps of the bar for each partition.
const STEPS_PER_PARTITION: u64 = 1_000;

pub async fn for_moves(client: &RestClient, moves: &[NewReassignment]) -> anyhow::Result<()> {
    let targets = BTreeMap::from_iter(moves.iter().map(|one| (partition_key(one), &one.replicas)));
    let is_ours = |one: &&Reassignment| {
        targets.get(&(one.topic.clone(), one.partition)) == Some(&&one.target)
    };
    let all = count_with_noun(moves.len(), "partition");
    let status = WaitStatus::new(progress::bar(Some(
        moves.len() as u64 * STEPS_PER_PARTITION,
    )));
    poll_with_grace_period(LAG_MAX, async || {
        let listed = client.get::<Reassignments>("/v1/reassignments").await?;
        let left: Vec<_> = listed.reassignments.iter().filter(is_ours).collect();
        let done = moves.len().saturating_sub(left.len());
        let steps = done as u64 * STEPS_PER_PARTITION
            + left.iter().map(|one| move_progress_steps(one)).sum::<u64>();
        status.bar.set_position(steps.max(status.bar.position()));
        let message = format!("{done} of {all} moved");
        status.show(catch_up::prefix_with_summary(
            listed.catch_up.as_ref(),
            message,
        ));
        if !left.is_empty() {
            return Ok(None);
        }
        let current = fetch_current_partitions(client, moves).await?;
        for one in moves {
            let replicas = current
                .get(&partition_key(one))
                .map(|now| &now.partition.replicas);
            ensure!(
                replicas == Some(&one.replicas),
                "the move of {}-{} was cancelled or replaced, or its topic was deleted",
                one.topic,
                one.partition
            );
        }
        Ok(Some(()))
    })
    .await?;
    drop(status);
    output::note(&format!("moved {all}"));
    Ok(())
}

/// The progress of a move is that of its slowest new replica.
fn move_progress_steps(one: &Reassignment) -> u64 {
    let Some(progress) = &one.progress else {
        return 0;
    };
    let steps = progress.replicas.iter().map(|replica| {
        let entries = progress.log_entries;
        let (done, total) = match &replica.copy {
            Some(copy) => (copy.copied_bytes, copy.total_bytes),
            None => (
                entries.saturating_sub(replica.lag_entries.unwrap_or(entries)),
                entries,
            ),
        };
        done.saturating_mul(STEPS_PER_PARTITION)
            .checked_div(total)
            .unwrap_or(0)
    });
    steps.min().unwrap_or(0).min(STEPS_PER_PARTITION - 1)
}

pub async fn for_drain(
    client: &RestClient,
    path: &str,
    begun: &Drain,
) -> anyhow::Result<RestResponse<Drain>> {
    let is_decommission = begun.drain == DrainKind::Replicas.into();
    let left = |drain: &Drain| {
        if is_decommission {
            drain.replica_count
        } else {
            drain.leader_count
        }
    };
    let noun = if is_decommission { "replica" } else { "leader" };
    let status = WaitStatus::new(progress::bar(Some(left(begun) as u64)));
    let replicas = CatchUpTracker::default();
    let was_disk_needed = Cell::new(begun.waits_for.is_some());
    poll_with_grace_period(BLOCKED_MAX, async || {
        let now = client.get::<Drain>(path).await?;
        ensure!(
            now.drain == begun.drain,
            "the drain was ended or changed by another request"
        );
        status.bar.set_position(left(begun).saturating_sub(left(&now)) as u64);
        let message = format!("{} left", count_with_noun(left(&now), noun));
        status.show(catch_up::prefix_with_summary(now.catch_up.as_ref(), message));
        was_disk_needed.set(was_disk_needed.get() || now.waits_for.is_some());
        if waits_for_disk_check(&now, was_disk_needed.get())? {
            return Ok(None);
        }
        if now.done {
            return Ok(Some(now));
        }
        ensure!(
            !is_drain_blocked(&now, &replicas),
            "no other broker can take the last {}; the drain continues once one can (see `chronik balancer status`)",
            count_with_noun(left(&now), noun)
        );
        Ok(None)
    })
    .await
}

/// A check of the broker's logs against the bucket may take any time. It is an error if the check has failed, or if the
/// broker has gone down since its disk `was_needed`.
fn waits_for_disk_check(drain: &Drain, was_needed: bool) -> anyhow::Result<bool> {
    let is = |state: LastCopyCheck| drain.last_copy_check == Some(state.into());
    ensure!(
        !(was_needed && is(LastCopyCheck::Skipped)),
        "the broker has gone down while its disk was still needed: start it again"
    );
    match &drain.waits_for {
        Some(why) if !is(LastCopyCheck::Running) => {
            bail!("the broker has no replicas left, but its disk is still needed: {why}")
        }
        why => Ok(why.is_some()),
    }
}

/// A replica that is catching up can take over when it is in sync, however long that takes.
fn is_drain_blocked(drain: &Drain, replicas: &CatchUpTracker) -> bool {
    let can_hand_over =
        drain.drain != DrainKind::Replicas.into() && drain.stuck_leader_count < drain.leader_count;
    let age = replicas.progress_age(drain.catch_up.as_ref());
    drain.moving_count == 0 && !can_hand_over && age.is_none_or(|age| age > LAG_MAX)
}

/// Repeats `check` until it has a result. A wrong state counts only once it has lasted for `grace_period`.
async fn poll_with_grace_period<T>(
    grace_period: Duration,
    check: impl AsyncFn() -> anyhow::Result<Option<T>>,
) -> anyhow::Result<T> {
    let (mut last_response_at, mut wrong_state_since) = (Instant::now(), None);
    loop {
        match check().await {
            Ok(Some(result)) => return Ok(result),
            Ok(None) => (last_response_at, wrong_state_since) = (Instant::now(), None),
            Err(error) => match error.downcast_ref::<RestError>() {
                Some(failure)
                    if failure.is_transient() && last_response_at.elapsed() < OUTAGE_MAX => {}
                Some(_) => {
                    return Err(error)
                        .context("stopped waiting; the work continues in the background");
                }
                None if wrong_state_since.get_or_insert_with(Instant::now).elapsed()
                    < grace_period => {}
                None => return Err(error),
            },
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::releases_test::read;

    #[test]
    fn a_decommission_waits_for_a_running_check_and_fails_if_that_is_cut_short() {
        let outcome = |check: Option<&str>, waits_for: Option<&str>, was_needed| {
            let drain = json!({
                "broker_id": 1, "drain": "replicas", "leader_count": 0, "replica_count": 0, "moving_count": 0,
                "stuck_leader_count": 0, "done": waits_for.is_none(), "waits_for": waits_for, "last_copy_check": check,
            });
            waits_for_disk_check(&read(drain), was_needed).ok()
        };
        assert_eq!(outcome(Some("running"), Some("t-0"), true), Some(true));
        assert_eq!(outcome(Some("failed"), Some("t-0"), true), None);
        assert_eq!(outcome(Some("skipped"), None, true), None);
        assert_eq!(outcome(Some("skipped"), None, false), Some(false));
        assert_eq!(outcome(None, None, true), Some(false));
    }

    #[test]
    fn a_drain_is_not_blocked_while_a_replica_catches_up() {
        let mut drain = json!({
            "broker_id": 1, "drain": "leaders", "leader_count": 1, "replica_count": 1, "moving_count": 0,
            "stuck_leader_count": 1, "done": false,
        });
        let replicas = CatchUpTracker::default();
        assert!(is_drain_blocked(&read(drain.clone()), &replicas));
        for (age_ms, expected) in [(None, true), (Some(900), false), (Some(60_000), true)] {
            drain["catch_up"] = json!({
                "replica_count": 1, "unknown_count": 0, "remaining_bytes": 9, "state": "unknown",
                "progress_age_ms": age_ms,
            });
            assert_eq!(
                is_drain_blocked(&read(drain.clone()), &replicas),
                expected,
                "{age_ms:?}"
            );
        }
    }
}
