//! Slows a group's campaigns down while its terms end without a leader. On an overloaded machine an election takes
//! longer than the next candidate waits. Each campaign would then undo the last one, and add to the load.
//!
//! Invariant: an ordinary failover, also with one split vote, is not delayed.

use std::time::Duration;

use rand::Rng as _;
use tokio::time::Instant;

const TERMS_WITHOUT_PAUSE: u32 = 2;
/// Doubles with each further term. A random part of up to the same length is added.
const PAUSE_MIN: Duration = Duration::from_millis(200);
const DOUBLINGS_MAX: u32 = 4;

/// The terms that one replica has seen since its group last had a leader.
#[derive(Debug, Default)]
pub(super) struct Contention {
    term: u64,
    term_count: u32,
    paused_until: Option<Instant>,
}

impl Contention {
    /// Returns the time before which this replica starts no campaign, so that the election of this term can finish.
    pub(super) fn observe(&mut self, term: u64, has_leader: bool, now: Instant) -> Option<Instant> {
        let is_new = std::mem::replace(&mut self.term, term) != term;
        if has_leader {
            (self.term_count, self.paused_until) = (0, None);
        } else if is_new {
            let doublings = self.term_count.checked_sub(TERMS_WITHOUT_PAUSE);
            let pause = doublings.map(|count| PAUSE_MIN * (1 << count.min(DOUBLINGS_MAX)));
            self.paused_until = pause.map(|pause| now + rand::rng().random_range(pause..pause * 2));
            self.term_count = self.term_count.saturating_add(1);
        }
        self.paused_until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_with_each_term_and_end_with_a_leader() {
        let (mut contention, now) = (Contention::default(), Instant::now());
        for (term, least_ms) in (1..).zip([0, 0, 200, 400, 800, 1600, 3200, 3200]) {
            let until = contention.observe(term, false, now);
            let pause_ms = until.map_or(0, |until| (until - now).as_millis());
            assert!((least_ms..=least_ms * 2).contains(&pause_ms), "term {term}");
            assert_eq!(contention.observe(term, false, now), until);
        }
        assert_eq!(contention.observe(8, true, now), None);
        assert_eq!(contention.observe(9, false, now), None);
    }
}
