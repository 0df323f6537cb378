//! `--wait`: follows moves of replicas and drains to their end, with a progress bar.
//!
//! Invariant: success means that the requested state was seen. A move that was cancelled or replaced is a failure.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use chronik_rest_types::{Drain, DrainKind, NewReassignment, Reassignment, Reassignments};

use super::{key, present};
use crate::output::{self, counted};
use crate::progress;
use crate::rest::{RestClient, RestError, RestResponse};

const INTERVAL: Duration = Duration::from_millis(500);
/// How long a controller may lag behind the one that took the request.
const LAG_MAX: Duration = Duration::from_secs(5);
/// How long a drain may be blocked, for example until the replicas of a restarted broker are in sync.
const BLOCKED_MAX: Duration = Duration::from_secs(60);
const OUTAGE_MAX: Duration = Duration::from_secs(120);
/// Steps of the bar for each partition.
const STEPS: u64 = 1_000;

pub async fn for_moves(client: &RestClient, moves: &[NewReassignment]) -> anyhow::Result<()> {
    let targets = BTreeMap::from_iter(moves.iter().map(|one| (key(one), &one.replicas)));
    let is_ours = |one: &&Reassignment| {
        targets.get(&(one.topic.clone(), one.partition)) == Some(&&one.target)
    };
    let all = counted(moves.len(), "partition");
    let bar = progress::bar(Some(moves.len() as u64 * STEPS));
    poll(LAG_MAX, async || {
        let listed = client.get::<Reassignments>("/v1/reassignments").await?;
        let left: Vec<_> = listed.reassignments.iter().filter(is_ours).collect();
        let done = moves.len().saturating_sub(left.len());
        let steps = done as u64 * STEPS + left.iter().map(|one| steps_done(one)).sum::<u64>();
        bar.set_position(steps.max(bar.position()));
        bar.set_message(format!("{done} of {all} moved"));
        if !left.is_empty() {
            return Ok(None);
        }
        let present = present(client, moves).await?;
        for one in moves {
            let replicas = present.get(&key(one)).map(|now| &now.partition.replicas);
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
    drop(bar);
    output::note(&format!("moved {all}"));
    Ok(())
}

/// By the new replica that has come least far.
fn steps_done(one: &Reassignment) -> u64 {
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
        done.saturating_mul(STEPS).checked_div(total).unwrap_or(0)
    });
    steps.min().unwrap_or(0).min(STEPS - 1)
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
    let bar = progress::bar(Some(left(begun) as u64));
    poll(BLOCKED_MAX, async || {
        let now = client.get::<Drain>(path).await?;
        ensure!(
            now.drain == begun.drain,
            "the drain was ended or changed by another request"
        );
        bar.set_position(left(begun).saturating_sub(left(&now)) as u64);
        bar.set_message(format!("{} left", counted(left(&now), noun)));
        if now.done {
            return Ok(Some(now));
        }
        ensure!(
            now.moving_count > 0 || (!is_decommission && now.stuck_leader_count < now.leader_count),
            "no other broker can take the last {}; the drain continues once one can (see `chronik balancer status`)",
            counted(left(&now), noun)
        );
        Ok(None)
    })
    .await
}

/// Repeats `look` until it has a result. A wrong state counts only once it has lasted for `patience`.
async fn poll<T>(
    patience: Duration,
    look: impl AsyncFn() -> anyhow::Result<Option<T>>,
) -> anyhow::Result<T> {
    let (mut answered_at, mut doubted_since) = (Instant::now(), None);
    loop {
        match look().await {
            Ok(Some(result)) => return Ok(result),
            Ok(None) => (answered_at, doubted_since) = (Instant::now(), None),
            Err(error) => match error.downcast_ref::<RestError>() {
                Some(failure) if failure.may_pass() && answered_at.elapsed() < OUTAGE_MAX => {}
                Some(_) => {
                    return Err(error)
                        .context("stopped waiting; the work continues in the background");
                }
                None if doubted_since.get_or_insert_with(Instant::now).elapsed() < patience => {}
                None => return Err(error),
            },
        }
        tokio::time::sleep(INTERVAL).await;
    }
}
