//! Fetches from one broker of the source, for all partitions that it leads there and this broker leads here.
//!
//! Invariant: a partition is fetched from its committed end, and not while it appends. One that is slow or has errors
//! is left out for a while, so it does not hold up the others. After a change of leaders or a failed fetch, nothing is
//! taken until the source has shown the first batch of the oldest open transaction, and then the last copied batch.

use std::sync::Arc;
use std::time::Duration;

use chronik_broker_replication::replica::{MirrorEntry, MirrorFailure, SourceEpochs};
use chronik_kafka_client::{Error, ErrorCode, FetchLimits, FetchPosition, FetchSession, Fetched};
use chronik_types::clock::now_ms;
use chronik_types::epoch::LeaderEpoch;
use chronik_types::offset::Offset;
use futures::FutureExt;
use futures::future::join_all;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::copy::Answer;
use super::partition::Led;
use super::source::MirrorSource;

const LONG_POLL: Duration = Duration::from_millis(500);
/// Between two fetches without a backlog. Records gather at the source meanwhile, which saves most of the CPU time.
const INTERVAL: Duration = Duration::from_millis(50);
/// Each fetch has a cost for each partition, so the interval grows with their number.
const INTERVAL_PER_PARTITION: Duration = Duration::from_micros(50);
/// How long the next fetch waits for the appends of the last one.
const APPEND_WAIT: Duration = Duration::from_millis(250);

/// A partition, and its leader epoch at the source.
pub type Route = (Arc<Led>, LeaderEpoch);

struct Asked {
    led: Arc<Led>,
    entry: MirrorEntry,
    end: Offset,
    leader_epoch: LeaderEpoch,
    must_verify: bool,
    /// The request is for the first batch of the oldest open transaction.
    is_for_open: bool,
}

/// Runs until it is aborted.
pub async fn run(
    source: Arc<MirrorSource>,
    mut session: FetchSession,
    routes: watch::Receiver<Vec<Route>>,
) {
    for round in 0.. {
        source.throttle.paid().await;
        let (began, asked_ms) = (Instant::now(), now_ms());
        let (asked, positions, is_complete) = choose(&routes.borrow(), round, began);
        if asked.is_empty() {
            sleep(INTERVAL).await;
            continue;
        }
        let limits = FetchLimits {
            max_bytes: source.fetch_max_bytes(),
            max_wait: if is_complete { LONG_POLL } else { INTERVAL },
        };
        let answers = session.fetch(&positions, limits).await;
        let answers = answers.unwrap_or_else(|error| vec![Fetched::Failed(error); asked.len()]);
        let size = |fetched: &Fetched| match fetched {
            Fetched::Records(records) => records.batches.len(),
            _ => 0,
        };
        let bytes: usize = answers.iter().map(size).sum();
        // A source leaves out a large batch unless it is the first of the answer.
        let is_crowded = bytes > 0;
        let (mut jobs, mut ends) = (Vec::new(), Vec::new());
        for ((asked, position), fetched) in asked.into_iter().zip(&positions).zip(answers) {
            if let Fetched::Records(records) = &fetched
                && !records.batches.is_empty()
            {
                ends.push((asked.led.clone(), records.high_watermark));
            }
            jobs.extend(take(
                &source,
                asked,
                position.offset,
                asked_ms,
                is_crowded,
                fetched,
            ));
        }
        source.throttle.charge_after(began.elapsed(), bytes);
        // Jobs that take longer go on by themselves.
        let _ = timeout(APPEND_WAIT, join_all(jobs)).await;
        let has_backlog = ends
            .drain(..)
            .any(|(led, source_end)| led.replica.high_watermark() < source_end);
        if !has_backlog && bytes < limits.max_bytes / 2 {
            sleep_until(
                began + LONG_POLL.min(INTERVAL + INTERVAL_PER_PARTITION * positions.len() as u32),
            )
            .await;
        }
    }
}

/// The partitions to fetch now, and whether those are all. They take turns at the front, where a batch of any size
/// fits, in case the source grants no session.
fn choose(routes: &[Route], round: usize, now: Instant) -> (Vec<Asked>, Vec<FetchPosition>, bool) {
    let (later, first) = routes.split_at(round.checked_rem(routes.len()).unwrap_or(0));
    // Every other round is for the partitions that need an answer without the records of others.
    let is_crowded_out = |(led, _): &Route| led.progress.lock().is_crowded_out;
    let is_exclusive = round % 2 == 1 && routes.iter().any(is_crowded_out);
    let ask = |(led, leader_epoch): &Route| {
        if is_exclusive && !std::mem::take(&mut led.progress.lock().is_crowded_out) {
            return None;
        }
        let (entry, end) = led.copying().filter(|_| !led.is_busy())?;
        let mut progress = led.progress.lock();
        let skip_to = progress.skip_to.filter(|start| *start > end);
        // Records that either log has deleted cannot be compared, and are not served any longer.
        let start = led.replica.log_start_offset();
        let start = start.max(progress.skip_to.unwrap_or(start));
        let must_verify = progress.verified_in != Some(*leader_epoch) && start < end;
        if must_verify {
            // A comparison with an earlier leader of the source must not allow a promotion.
            progress.verified_in = None;
        }
        let looks_back = must_verify && !progress.is_source_short;
        let mut first_open = None;
        if looks_back && entry.phase.fetches() && progress.unmounted_in != Some(*leader_epoch) {
            let open = led.replica.open_transactions();
            first_open = open.iter().filter_map(|one| one.transaction_start).min();
        }
        let offset = if let Some(first_open) = first_open {
            first_open.max(start)
        } else if !entry.phase.fetches() {
            end.plus(-1)
        } else if looks_back {
            let search = progress.search_in(*leader_epoch);
            search.map_or(end.plus(-1), |search| search.from.max(start))
        } else {
            skip_to.unwrap_or(end)
        };
        let position = progress.may_fetch(now).then(|| FetchPosition {
            topic: led.assigned.topic.clone(),
            topic_id: led.assigned.source_topic_id,
            partition: led.assigned.partition,
            leader_epoch: *leader_epoch,
            offset,
            last_fetched_epoch: skip_to
                .map_or(entry.source_epochs.last(end), |_| SourceEpochs::UNKNOWN),
        })?;
        Some((
            Asked {
                led: led.clone(),
                entry,
                end,
                leader_epoch: *leader_epoch,
                must_verify,
                is_for_open: first_open.is_some(),
            },
            position,
        ))
    };
    let (asked, positions): (Vec<_>, _) = first.iter().chain(later).filter_map(ask).unzip();
    let is_complete = asked.len() == routes.len();
    (asked, positions, is_complete)
}

/// Handles the answer for one partition.
fn take(
    source: &Arc<MirrorSource>,
    asked: Asked,
    fetch_offset: Offset,
    asked_ms: i64,
    is_crowded: bool,
    fetched: Fetched,
) -> Option<JoinHandle<()>> {
    let Asked {
        led,
        entry,
        end,
        leader_epoch,
        must_verify,
        is_for_open,
    } = asked;
    // The partition has moved on during the fetch.
    if led.copying() != Some((entry, end)) {
        return None;
    }
    let answer = |records| Answer {
        source: source.clone(),
        led: led.clone(),
        entry,
        end,
        fetch_offset: fetch_offset.max(end),
        asked_ms,
        is_crowded,
        records,
    };
    let is_recheck = !entry.phase.fetches();
    match fetched {
        Fetched::Records(records) if is_recheck => {
            return led.spawn(answer(records).recheck().boxed());
        }
        Fetched::Diverged | Fetched::OutOfRange { .. } if is_recheck => led.end_recheck(),
        // The next fetch from the end shows whether the source's log is shorter, or only its high watermark lags.
        Fetched::Records(records) if must_verify && records.high_watermark < end => {
            led.progress.lock().is_source_short = true;
            source.postpone(&led, &"the source has fewer records than the copy");
        }
        Fetched::Records(records) if is_for_open => answer(records).check_unmounted(leader_epoch),
        Fetched::Records(_) if must_verify && fetch_offset == end => {
            led.progress.lock().is_source_short = false;
        }
        Fetched::Records(records) => {
            let answer = answer(records);
            if must_verify {
                return led.spawn(answer.verify_and_copy(leader_epoch).boxed());
            }
            led.progress.lock().verified_in = Some(leader_epoch);
            if answer.note() {
                return led.spawn(answer.copy().boxed());
            }
        }
        Fetched::Nothing => {}
        Fetched::Diverged => led.progress.lock().verdict = Some(MirrorFailure::Truncated),
        Fetched::OutOfRange { log_start_offset } => {
            led.progress.lock().skip_to = Some(log_start_offset);
            if log_start_offset <= fetch_offset {
                source.suspect(&led, MirrorFailure::Truncated, None);
            }
        }
        Fetched::Failed(error @ Error::Refused(ErrorCode::CORRUPT_MESSAGE)) => {
            source.suspect(&led, MirrorFailure::Broken, Some(&error.to_string()));
        }
        Fetched::Failed(error) => {
            led.progress.lock().verified_in = None;
            led.progress.lock().search = None;
            led.progress.lock().unmounted_in = None;
            source.postpone(&led, &error);
        }
    }
    None
}
