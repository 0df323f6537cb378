//! Decides when the wait of a check times out. It does no I/O.
//!
//! Invariant: progress never extends a limit that was given to `--wait`. Only a hold does.

use std::time::Duration;

use tokio::time::Instant;

const STALL_TIMEOUT: Duration = Duration::from_secs(300);

/// The deadline of one wait.
pub struct WaitDeadline {
    began: Instant,
    /// How long the whole wait may take, and when that ends.
    limit: Option<(Duration, Instant)>,
    /// How long nothing may progress, and when that ends.
    stall: Option<(Duration, Instant)>,
    fewest_problems: Option<usize>,
}

impl WaitDeadline {
    pub fn new(limit: Option<Duration>, stall_timeout: Option<Duration>, now: Instant) -> Self {
        let stall_timeout = stall_timeout.or(limit.is_none().then_some(STALL_TIMEOUT));
        Self {
            began: now,
            limit: limit.map(|time| (time, now + time)),
            stall: stall_timeout.map(|time| (time, now + time)),
            fewest_problems: None,
        }
    }

    pub fn expires_at(&self) -> Instant {
        let ends = self.limit.iter().chain(&self.stall).map(|(_, end)| *end);
        ends.min().expect("a wait has a limit or a stall timeout")
    }

    /// The stall timeout, if it is what ends the wait.
    pub fn limiting_stall_timeout(&self) -> Option<Duration> {
        let (time, end) = self.stall?;
        (end == self.expires_at()).then_some(time)
    }

    /// Records one result of the check. A new minimum of problems also counts as progress.
    pub fn record_check_result(
        &mut self,
        problem_count: usize,
        progress_age: Option<Duration>,
        now: Instant,
    ) {
        let fewest = self.fewest_problems.get_or_insert(problem_count);
        let age = (problem_count < *fewest).then_some(Duration::ZERO);
        *fewest = problem_count.min(*fewest);
        if let (Some(age), Some((time, end))) = (age.or(progress_age), &mut self.stall) {
            *end = (now + time.saturating_sub(age)).max(*end);
        }
    }

    /// Starts the wait again, as far as `hold` reaches from its beginning.
    pub fn extend_within_hold(&mut self, hold: Duration, now: Instant) {
        for (time, end) in self.limit.iter_mut().chain(&mut self.stall) {
            *end = (now + *time).min(self.began + hold).max(*end);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The second at which a wait ends, after results of the check: their second, problems, and the age of progress.
    fn end(limit: Option<u64>, stall: Option<u64>, results: &[(u64, usize, Option<u64>)]) -> u64 {
        let (began, seconds) = (Instant::now(), Duration::from_secs);
        let mut deadline = WaitDeadline::new(limit.map(seconds), stall.map(seconds), began);
        for (second, count, age) in results {
            deadline.record_check_result(*count, age.map(seconds), began + seconds(*second));
        }
        (deadline.expires_at() - began).as_secs()
    }

    #[test]
    fn a_wait_ends_when_nothing_has_progressed_for_its_time() {
        assert_eq!(end(None, None, &[(200, 1, None)]), 300);
        assert_eq!(
            end(None, None, &[(200, 1, Some(1)), (450, 1, Some(0))]),
            750
        );
        assert_eq!(
            end(None, None, &[(200, 1, Some(1)), (450, 1, Some(251))]),
            499
        );
        assert_eq!(end(None, Some(60), &[(50, 1, Some(9_000))]), 60);
    }

    #[test]
    fn only_fewer_problems_than_ever_are_progress() {
        let results = [(0, 5, None), (100, 4, None), (200, 6, None), (250, 4, None)];
        assert_eq!(end(None, None, &results), 400);
    }

    #[test]
    fn a_given_duration_limits_the_whole_wait() {
        assert_eq!(end(Some(60), None, &[(50, 1, Some(0))]), 60);
        assert_eq!(end(Some(3_600), None, &[(50, 1, None)]), 3_600);
        assert_eq!(end(Some(3_600), Some(60), &[(50, 1, Some(0))]), 110);
        assert_eq!(end(Some(100), Some(60), &[(50, 1, Some(0))]), 100);
    }
}
