//! How long a replica waits before it reopens a Raft instance that failed or did not start.
//!
//! Invariant: the delay grows with consecutive failures, so that an instance that always fails costs little.

use std::time::Duration;

use chronik_types::backoff::Backoff;
use tokio::time::Instant;

/// Delay after the first failure; doubles with each further one.
const REOPEN_MIN: Duration = Duration::from_secs(1);
const REOPEN_MAX: Duration = Duration::from_secs(60);

pub(super) struct Reopening {
    backoff: Backoff,
    retry_at: Option<Instant>,
}

impl Reopening {
    pub(super) fn new() -> Self {
        Self {
            backoff: Backoff::new(REOPEN_MIN, REOPEN_MAX),
            retry_at: None,
        }
    }

    /// Counts a failure and returns the delay before the next attempt.
    pub(super) fn count_failure(&mut self) -> Duration {
        // The instance ran for long enough that earlier failures no longer count.
        if self
            .retry_at
            .is_some_and(|at| at.elapsed() > REOPEN_MAX * 2)
        {
            self.backoff.reset();
        }
        let wait = self.backoff.next_delay();
        self.retry_at = Some(Instant::now() + wait);
        wait
    }

    /// Whether the delay is still running.
    pub(super) fn is_waiting(&self) -> bool {
        self.retry_at.is_some_and(|at| Instant::now() < at)
    }

    /// The earliest time for the next attempt.
    pub(super) fn retry_at(&self) -> Instant {
        self.retry_at.unwrap_or_else(Instant::now)
    }
}
