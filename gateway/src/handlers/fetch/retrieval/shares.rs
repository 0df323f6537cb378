//! Shares out a fetch's bytes among brokers, so that they read nothing that the gateway would have to drop.
//!
//! Each broker gets an equal share, and reports the size of a first batch that exceeds it. A second round asks for
//! those that fit. While a client's batches are that large, the first round asks only for sizes.
//!
//! Invariant: the first partition that has records gets a batch, whatever its size (KIP-74).

use super::Retrieval;

/// How many times the size of its last answer a broker is asked for. Fast consumers reach their limit in a few fetches.
const GROWTH: usize = 4;

/// What one broker may send.
#[derive(Clone, Copy)]
pub struct Share {
    pub max_bytes: usize,
    pub first_batch_max_bytes: Option<usize>,
}

impl Retrieval<'_> {
    /// Reserves memory for a round that asks `count` brokers, which have withheld `known` bytes. Returns a broker's
    /// share, given what it has withheld.
    pub(super) fn share_out(
        &mut self,
        count: usize,
        known: usize,
    ) -> impl Fn(usize) -> Share + use<> {
        let left = self.reading.max_bytes.saturating_sub(self.received_bytes);
        let mut spare = left.saturating_sub(known) / count;
        let is_limited = known == 0 && (count > 1 || self.received_bytes > 0);
        if is_limited {
            self.equal_share_bytes = spare;
            if self.reading.had_large_batches {
                spare = 0;
            }
        }
        let grown = self.reading.last_bytes.saturating_mul(GROWTH);
        // Room for what the client waits for, so that it does not get less at a time than it asked for.
        let awaited = self.reading.min_bytes.saturating_mul(2);
        let wanted = grown.max(awaited).saturating_mul(count);
        let window = self.memory.reserve(wanted.min(known + spare * count)) / count;
        move |withheld| Share {
            max_bytes: window.min(withheld + spare),
            first_batch_max_bytes: is_limited.then_some(spare),
        }
    }

    /// Reopens the partitions of the brokers whose withheld batches fit, and returns whether there are any.
    pub(super) fn reopen_withheld(&mut self) -> bool {
        let mut left = self.reading.max_bytes.saturating_sub(self.received_bytes);
        let (mut brokers, mut is_first) = (Vec::new(), true);
        for wanted in &mut self.wanted {
            let answer = &self.topics[wanted.place.0].partitions[wanted.place.1];
            let size = wanted.withheld_bytes;
            self.has_large_batches |= size > self.equal_share_bytes;
            if size > 0 && (is_first || size <= left) {
                left = left.saturating_sub(size);
                brokers.push(wanted.asked);
            } else {
                wanted.withheld_bytes = 0;
            }
            is_first &= size == 0 && answer.records.is_empty();
            // The broker's earlier partitions had nothing. New records there must not take the batch's place.
            wanted.is_open = brokers.contains(&wanted.asked)
                && answer.error_code == 0
                && answer.records.is_empty();
        }
        !brokers.is_empty()
    }

    /// Whether a batch was larger than its broker's share.
    pub fn has_large_batches(&self) -> bool {
        self.has_large_batches
    }
}
