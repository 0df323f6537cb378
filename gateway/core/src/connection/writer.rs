//! Writes a connection's answers in the order of its requests.
//!
//! Invariant: a client that does not read its answers keeps their memory only while no other client waits for it.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use chronik_telemetry::trace::TraceContext;
use futures::future::poll_immediate;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::transport::WriteHalf;
use super::{End, Progress, Taken};
use crate::memory::fetch::FetchMemory;
use crate::memory::ranked_pool::CHECK_INTERVAL;
use crate::metrics::Metrics;
use crate::protocol::{Api, Response};
use crate::reply::Reply;
use crate::services::Services;

/// Answers that are ready are written together, up to this size.
const WRITE_TOGETHER: usize = 256 * 1024;
/// A client is stuck if it takes fewer bytes than these in this time.
const PROGRESS_MIN_BYTES: usize = 256 * 1024;
const STUCK_AFTER: Duration = Duration::from_secs(10);

pub(super) struct Writer {
    pub write: WriteHalf,
    pub services: Arc<Services>,
    pub progress: Arc<Progress>,
    pub idle: Duration,
}

impl Writer {
    pub async fn run(mut self, mut taken: mpsc::Receiver<Taken>) -> End {
        let mut next: Option<Taken> = None;
        loop {
            let mut first = match next.take() {
                Some(first) => first,
                None => match taken.recv().await {
                    Some(first) => first,
                    None => return End::NoAnswer("no more requests"),
                },
            };
            let mut batch = Batch::default();
            let is_altering_users = &self.progress.is_altering_users;
            is_altering_users.store(
                first.api == Api::AlterUserScramCredentials,
                Ordering::Relaxed,
            );
            let reply = (&mut first.reply).await;
            is_altering_users.store(false, Ordering::Relaxed);
            if let Err(end) = batch.add(first, reply, &self.services.metrics) {
                return end;
            }
            // Other answers that are ready go out in the same write.
            while batch.size_bytes < WRITE_TOGETHER {
                let Ok(mut more) = taken.try_recv() else {
                    break;
                };
                let Some(reply) = poll_immediate(&mut more.reply).await else {
                    next = Some(more);
                    break;
                };
                if let Err(end) = batch.add(more, reply, &self.services.metrics) {
                    // The answers before this one still have to be sent.
                    let _ = self.write(batch).await;
                    return end;
                }
            }
            if let Err(end) = self.write(batch).await {
                return end;
            }
        }
    }

    async fn write(&mut self, batch: Batch) -> Result<(), End> {
        let Batch {
            mut pieces,
            size_bytes,
            answered,
            fetched,
        } = batch;
        let (written, memory) = (AtomicUsize::new(0), &self.services.memory);
        let has_records = fetched.iter().any(|share| share.bytes() > 0);
        let has_request = answered
            .iter()
            .any(|(taken, _)| taken.memory.room.is_some());
        let is_awaited = || {
            let has_room =
                has_request || self.progress.is_waiting_with_room.load(Ordering::Relaxed);
            has_records && memory.fetch.has_waiters() || has_room && memory.requests.has_waiters()
        };
        let write = timeout(self.idle, self.write.write_counted(&mut pieces, &written));
        tokio::select! {
            biased;
            outcome = write => outcome.map_err(|_| End::Idle)??,
            () = until_stuck(&written, is_awaited) => return Err(End::Slow),
        }
        self.services.metrics.bytes_out.inc_by(size_bytes as u64);
        self.progress
            .waiting
            .fetch_sub(answered.len(), Ordering::Relaxed);
        for (taken, trace) in &answered {
            self.services
                .metrics
                .answered(taken.api, taken.since.elapsed(), trace.as_deref());
        }
        Ok(())
    }
}

/// Completes when the client is stuck while its memory `is_awaited`.
async fn until_stuck(written: &AtomicUsize, is_awaited: impl Fn() -> bool) {
    let mut pace = Pace::default();
    loop {
        sleep(CHECK_INTERVAL).await;
        if pace.is_stuck(written.load(Ordering::Relaxed)) && is_awaited() {
            return;
        }
    }
}

/// How a client takes one write.
#[derive(Default)]
struct Pace {
    /// What it had taken at its last progress.
    taken_bytes: usize,
    since_progress: Duration,
}

impl Pace {
    /// Call this once in each `CHECK_INTERVAL`.
    fn is_stuck(&mut self, taken_bytes: usize) -> bool {
        self.since_progress += CHECK_INTERVAL;
        if taken_bytes - self.taken_bytes >= PROGRESS_MIN_BYTES {
            (self.taken_bytes, self.since_progress) = (taken_bytes, Duration::ZERO);
        }
        self.since_progress >= STUCK_AFTER
    }
}

/// Answers that are written together.
#[derive(Default)]
struct Batch {
    pieces: Vec<Bytes>,
    size_bytes: usize,
    /// Kept until their answers are written, because they hold the connection's share of memory.
    answered: Vec<(Taken, Option<Box<TraceContext>>)>,
    /// The same for the memory of fetched records.
    fetched: Vec<FetchMemory>,
}

impl Batch {
    fn add(&mut self, taken: Taken, mut reply: Reply, metrics: &Metrics) -> Result<(), End> {
        let mut trace = None;
        if let Reply::Send(response) | Reply::SendFetched(response, _) = &mut reply {
            trace = response.trace.take();
            metrics.count_error(taken.api, response);
        }
        match reply {
            Reply::Send(response) => self.add_pieces(response),
            Reply::SendFetched(response, memory) => {
                self.add_pieces(response);
                self.fetched.push(memory);
            }
            Reply::Nothing => {}
            Reply::Malformed(error) => return Err(End::Malformed(error)),
            Reply::Expired => return Err(End::Expired),
            Reply::Close(why) => return Err(End::NoAnswer(why)),
        }
        self.answered.push((taken, trace));
        Ok(())
    }

    fn add_pieces(&mut self, Response { mut pieces, .. }: Response) {
        self.size_bytes = pieces
            .iter()
            .fold(self.size_bytes, |sum, p| sum.saturating_add(p.len()));
        self.pieces.append(&mut pieces);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_client_is_not_stuck_however_long_it_takes() {
        for (bytes_per_second, stuck_at) in [(0, Some(10)), (1000, Some(10)), (30_000, None)] {
            let mut pace = Pace::default();
            let found = (1..1000).find(|second| pace.is_stuck(second * bytes_per_second));
            assert_eq!(found, stuck_at, "{bytes_per_second} B/s");
        }
    }
}
