//! What one client did with one partition, and whether the partition's log agrees with it. Pure.

use std::collections::BTreeSet;

use super::client::Writing;

#[derive(Debug, Default)]
pub(super) struct History {
    /// The client has sent the numbers below this one.
    pub sent_count: u32,
    pub acked: BTreeSet<u32>,
    /// What its consumer got, in order.
    pub read: Vec<u32>,
    /// Records from this number on may have met a change of the leader.
    pub leader_changes_from: Option<u32>,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Verdict {
    /// What Apache Kafka would not have done.
    pub violations: Vec<String>,
    /// Lost or swapped records that `Writing` permits.
    pub permitted_count: usize,
}

impl History {
    /// A record whose send failed may be missing, or anywhere in the log.
    pub fn judge(&self, writing: Writing, log: &[u32]) -> Verdict {
        let mut stored = BTreeSet::new();
        let (mut repeated, mut swapped) = (Vec::new(), Vec::new());
        let mut highest = 0;
        for &number in log {
            if !stored.insert(number) {
                repeated.push(number);
            } else if self.acked.contains(&number) {
                if number < highest {
                    swapped.push(number);
                }
                highest = highest.max(number);
            }
        }
        if writing != Writing::Idempotent {
            repeated.clear();
        }
        let lost: Vec<u32> = self.acked.difference(&stored).copied().collect();
        let invented: Vec<u32> = stored.range(self.sent_count..).copied().collect();

        let mut verdict = Verdict::default();
        for (what, mut numbers, is_exempt) in [
            ("lost", lost, writing == Writing::LeaderOnly),
            ("swapped", swapped, writing == Writing::Pipelined),
            ("stored twice", repeated, false),
            ("never sent", invented, false),
        ] {
            if let Some(first) = self.leader_changes_from.filter(|_| is_exempt) {
                let count = numbers.len();
                numbers.retain(|number| *number < first);
                verdict.permitted_count += count - numbers.len();
            }
            if !numbers.is_empty() {
                verdict.violations.push(format!("{what}: {numbers:?}"));
            }
        }
        verdict
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_kafka_would_do_is_permitted() {
        let history = History {
            sent_count: 6,
            acked: BTreeSet::from([0, 1, 3, 4, 5]),
            read: Vec::new(),
            leader_changes_from: Some(3),
        };
        let check = |writing, log: &[u32], violations: &str, permitted_count: usize| {
            let verdict = history.judge(writing, log);
            assert_eq!(verdict.violations.join("; "), violations, "{log:?}");
            assert_eq!(verdict.permitted_count, permitted_count, "{log:?}");
        };
        check(Writing::Idempotent, &[0, 1, 3, 4, 5], "", 0);
        check(
            Writing::Idempotent,
            &[0, 1, 1, 3, 4, 5],
            "stored twice: [1]",
            0,
        );
        check(Writing::OneByOne, &[0, 1, 0, 3, 4, 2, 5], "", 0);
        check(
            Writing::OneByOne,
            &[0, 1, 5, 4],
            "lost: [3]; swapped: [4]",
            0,
        );
        check(Writing::OneByOne, &[0, 1, 3, 4, 5, 6], "never sent: [6]", 0);
        check(
            Writing::Pipelined,
            &[1, 0, 5, 4],
            "lost: [3]; swapped: [0]",
            1,
        );
        check(
            Writing::LeaderOnly,
            &[0, 5, 4],
            "lost: [1]; swapped: [4]",
            1,
        );
    }
}
