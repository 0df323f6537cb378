//! Shares out a fetch's bytes among brokers, so that they read nothing that the gateway would have to drop.
//!
//! Each broker gets an equal share, and reports the size of a batch that exceeds it. A second round asks for those that
//! fit, once it has the memory for them. While a client's batches are above an equal share of its own limit, the first
//! round asks only for sizes.
//!
//! Invariant: the first partition that has records gets a batch, whatever its size (KIP-74). Until there is memory for
//! that batch, the client gets no records.

use std::time::Duration;

use tokio::time::Instant;

use super::Retrieval;
use crate::memory::fetch::{ASKED_MIN_BYTES, QueuePlace};

/// How long a broker has for a batch whose memory was awaited. It may have to download it from the bucket again.
const AWAITED_BATCH_WAIT: Duration = Duration::from_secs(5);
/// How many times the size of its last answer a broker is asked for. Fast consumers reach their limit in a few fetches.
const GROWTH: usize = 4;

/// What one broker may send.
#[derive(Clone, Copy)]
pub struct Share {
    pub max_bytes: usize,
    pub first_batch_max_bytes: usize,
}

impl Retrieval<'_> {
    /// Reserves memory for a round that asks `count` brokers, beyond the `known` bytes that they have withheld. Returns
    /// a broker's share, given what it has withheld.
    pub(super) fn share_out(
        &mut self,
        count: usize,
        known: usize,
    ) -> impl Fn(usize) -> Share + use<> {
        let left = self.reading.max_bytes.saturating_sub(self.received_bytes);
        let mut spare = left.saturating_sub(known) / count;
        let is_limited = known == 0 && (count > 1 || self.received_bytes > 0);
        if known == 0 {
            self.equal_share_bytes = spare;
        }
        if is_limited && self.reading.had_large_batches {
            spare = 0;
        }
        let grown = self.reading.last_bytes.saturating_mul(GROWTH);
        // Room for what the client waits for, so that it does not get less at a time than it asked for.
        let awaited = self.reading.min_bytes.saturating_mul(2);
        let wanted = grown.max(awaited).saturating_mul(count);
        let window = self.memory.reserve(wanted.min(spare * count)) / count;
        let covered = window.max(ASKED_MIN_BYTES);
        self.covered_bytes = known + covered;
        let first_max = if is_limited {
            covered.min(spare)
        } else {
            covered
        };
        move |withheld| Share {
            max_bytes: withheld + window.min(spare),
            first_batch_max_bytes: withheld + first_max,
        }
    }

    /// Asks for the withheld batches that fit, if there is memory for them.
    pub(super) async fn fetch_withheld(&mut self, place: &QueuePlace, deadline: Instant) {
        let is_first_withheld = self.reopen_withheld();
        let known = self.wanted.iter().map(|one| one.withheld_bytes).sum();
        let left = || deadline.saturating_duration_since(Instant::now());
        if known > 0 && self.memory.try_add(known) {
            self.round(left()).await;
        } else if is_first_withheld {
            // Fetches that waited with their records could fill the pool, and wait for each other.
            self.drop_records();
            let until = if self.has_news() {
                Instant::now()
            } else {
                deadline
            };
            if self.memory.wait_for(known, place, until).await {
                // Records of other partitions would end the wait for the batch.
                let first = self.wanted.iter().position(|one| one.withheld_bytes > 0);
                for (at, wanted) in self.wanted.iter_mut().enumerate() {
                    wanted.is_open = Some(at) == first;
                }
                self.reading.min_bytes = 1;
                self.round(AWAITED_BATCH_WAIT).await;
            }
        }
        for wanted in &mut self.wanted {
            (wanted.is_open, wanted.withheld_bytes) = (false, 0);
        }
    }

    /// Reopens the partitions of the brokers whose withheld batches fit, and forgets the other batches. Returns whether
    /// one of them is the first of the client's answer.
    fn reopen_withheld(&mut self) -> bool {
        let mut left = self.reading.max_bytes.saturating_sub(self.received_bytes);
        let (mut brokers, mut is_first, mut is_first_withheld) = (Vec::new(), true, false);
        for wanted in &mut self.wanted {
            let answer = &wanted.answer;
            let size = wanted.withheld_bytes;
            self.has_large_batches |= size > self.equal_share_bytes;
            if size > 0 && (is_first || size <= left) {
                left = left.saturating_sub(size);
                brokers.push(wanted.asked);
            } else {
                wanted.withheld_bytes = 0;
            }
            is_first_withheld |= is_first && size > 0;
            is_first &= size == 0 && answer.records.is_empty();
            // The broker's earlier partitions had nothing. New records there must not take the batch's place.
            wanted.is_open = brokers.contains(&wanted.asked)
                && answer.error_code == 0
                && answer.records.is_empty();
        }
        is_first_withheld
    }

    /// Whether a batch was larger than its broker's share.
    pub fn has_large_batches(&self) -> bool {
        self.has_large_batches
    }
}
