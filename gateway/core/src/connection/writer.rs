//! Writes a connection's responses in the order of its requests.
//!
//! Invariants: a client that does not read its responses keeps their memory only while no other client waits for it.
//! A new request wakes nothing: the connection's task polls the writer after the reader.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use chronik_telemetry::trace::TraceContext;
use futures::future::poll_immediate;
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TryRecvError;
use tokio::time::{sleep, timeout};

use super::transport::WriteHalf;
use super::{ConnectionProgress, DisconnectReason, InFlightRequest};
use crate::memory::fetch::FetchMemory;
use crate::memory::ranked_pool::CHECK_INTERVAL;
use crate::metrics::Metrics;
use crate::protocol::{Api, ResponseFrame};
use crate::reply::Reply;
use crate::services::GatewayServices;

/// Responses that are ready are written together, up to this size.
const WRITE_BATCH_BYTES: usize = 256 * 1024;
/// A client is stuck if it takes fewer bytes than these in this time.
const PROGRESS_MIN_BYTES: usize = 256 * 1024;
const STUCK_AFTER: Duration = Duration::from_secs(10);

pub(super) struct ResponseWriter {
    pub write: WriteHalf,
    pub services: Arc<GatewayServices>,
    pub progress: Arc<ConnectionProgress>,
    pub idle_timeout: Duration,
}

impl ResponseWriter {
    pub async fn run(mut self, mut requests: mpsc::Receiver<InFlightRequest>) -> DisconnectReason {
        let mut next: Option<InFlightRequest> = None;
        loop {
            let mut first = match next.take() {
                Some(first) => first,
                None => match next_request(&mut requests).await {
                    Some(first) => first,
                    None => return DisconnectReason::NoResponse("no more requests"),
                },
            };
            let mut batch = ResponseBatch::default();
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
            // Other responses that are ready go out in the same write.
            while batch.size_bytes < WRITE_BATCH_BYTES {
                let Ok(mut more) = requests.try_recv() else {
                    break;
                };
                let Some(reply) = poll_immediate(&mut more.reply).await else {
                    next = Some(more);
                    break;
                };
                if let Err(end) = batch.add(more, reply, &self.services.metrics) {
                    // The responses before this one still have to be sent.
                    let _ = self.write(batch).await;
                    return end;
                }
            }
            if let Err(end) = self.write(batch).await {
                return end;
            }
        }
    }

    async fn write(&mut self, batch: ResponseBatch) -> Result<(), DisconnectReason> {
        let ResponseBatch {
            mut pieces,
            size_bytes,
            completed,
            fetched,
        } = batch;
        let (written, memory) = (AtomicUsize::new(0), &self.services.memory);
        let has_records = fetched.iter().any(|share| share.bytes() > 0);
        let has_request = completed
            .iter()
            .any(|(request, _)| request.memory.frame_reservation.is_some());
        let is_awaited = || {
            let holds_request_memory = has_request
                || self
                    .progress
                    .is_waiting_with_large_frame
                    .load(Ordering::Relaxed);
            has_records && memory.fetch.has_waiters()
                || holds_request_memory && memory.requests.has_waiters()
        };
        // Most writes end at once, and then no timer is made.
        let is_stuck = async {
            match timeout(self.idle_timeout, until_write_stalls(&written, is_awaited)).await {
                Ok(()) => DisconnectReason::SlowClient,
                Err(_) => DisconnectReason::Idle,
            }
        };
        tokio::select! {
            biased;
            outcome = self.write.write_counted(&mut pieces, &written) => outcome?,
            end = is_stuck => return Err(end),
        }
        self.services.metrics.bytes_out.inc_by(size_bytes as u64);
        self.progress
            .in_flight_count
            .fetch_sub(completed.len(), Ordering::Relaxed);
        for (request, trace) in &completed {
            self.services.metrics.record_request(
                request.api,
                request.since.elapsed(),
                trace.as_deref(),
            );
        }
        Ok(())
    }
}

/// Returns `None` after the reader has ended.
async fn next_request(requests: &mut mpsc::Receiver<InFlightRequest>) -> Option<InFlightRequest> {
    poll_fn(|_| match requests.try_recv() {
        Err(TryRecvError::Empty) => Poll::Pending,
        received => Poll::Ready(received.ok()),
    })
    .await
}

/// Completes when the client is stuck while its memory `is_awaited`.
async fn until_write_stalls(written: &AtomicUsize, is_awaited: impl Fn() -> bool) {
    let mut detector = WriteStallDetector::default();
    loop {
        sleep(CHECK_INTERVAL).await;
        if detector.sample_and_check_stall(written.load(Ordering::Relaxed)) && is_awaited() {
            return;
        }
    }
}

/// Tracks how fast a client reads the bytes of one write.
#[derive(Default)]
struct WriteStallDetector {
    /// The bytes that had been written at the last progress.
    written_bytes: usize,
    since_progress: Duration,
}

impl WriteStallDetector {
    /// Call this once in each `CHECK_INTERVAL`.
    fn sample_and_check_stall(&mut self, written_bytes: usize) -> bool {
        self.since_progress += CHECK_INTERVAL;
        if written_bytes - self.written_bytes >= PROGRESS_MIN_BYTES {
            (self.written_bytes, self.since_progress) = (written_bytes, Duration::ZERO);
        }
        self.since_progress >= STUCK_AFTER
    }
}

/// Responses that are written together.
#[derive(Default)]
struct ResponseBatch {
    pieces: Vec<Bytes>,
    size_bytes: usize,
    /// Kept until their responses are written, because they hold the connection's share of memory.
    completed: Vec<(InFlightRequest, Option<Box<TraceContext>>)>,
    /// The same for the memory of fetched records.
    fetched: Vec<FetchMemory>,
}

impl ResponseBatch {
    fn add(
        &mut self,
        request: InFlightRequest,
        mut reply: Reply,
        metrics: &Metrics,
    ) -> Result<(), DisconnectReason> {
        let mut trace = None;
        if let Reply::Send(response) | Reply::SendFetched(response, _) = &mut reply {
            trace = response.trace.take();
            metrics.count_error(request.api, response);
        }
        match reply {
            Reply::Send(response) => self.add_pieces(response),
            Reply::SendFetched(response, memory) => {
                self.add_pieces(response);
                self.fetched.push(memory);
            }
            Reply::Nothing => {}
            Reply::Malformed(error) => return Err(DisconnectReason::Malformed(error)),
            Reply::Expired => return Err(DisconnectReason::Expired),
            Reply::Close(why) => return Err(DisconnectReason::NoResponse(why)),
        }
        self.completed.push((request, trace));
        Ok(())
    }

    fn add_pieces(&mut self, ResponseFrame { mut pieces, .. }: ResponseFrame) {
        self.size_bytes = pieces
            .iter()
            .fold(self.size_bytes, |sum, p| sum.saturating_add(p.len()));
        if self.pieces.is_empty() {
            self.pieces = pieces;
        } else {
            self.pieces.append(&mut pieces);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_client_is_not_stuck_however_long_it_takes() {
        for (bytes_per_second, stuck_at) in [(0, Some(10)), (1000, Some(10)), (30_000, None)] {
            let mut detector = WriteStallDetector::default();
            let found =
                (1..1000).find(|second| detector.sample_and_check_stall(second * bytes_per_second));
            assert_eq!(found, stuck_at, "{bytes_per_second} B/s");
        }
    }
}
