//! Invariant: without idempotence too, one leader appends a producer's batches in the order in which they were sent. A
//! batch that was acknowledged with acks=1 may be lost, but is never committed at another offset.

use std::collections::BTreeMap;

use chronik_types::epoch::LeaderEpoch;
use chronik_types::offset::Offset;

use super::{BatchKey, Stored};

#[derive(Default)]
pub struct OrderHolds {
    /// The client of each batch, and the number of batches that were sent before it.
    sent: BTreeMap<BatchKey, (usize, usize)>,
    last: BTreeMap<(usize, LeaderEpoch), usize>,
    offsets: BTreeMap<BatchKey, Offset>,
}

impl OrderHolds {
    pub fn sent(&mut self, client: usize, key: BatchKey) {
        self.sent.insert(key, (client, self.sent.len()));
    }

    /// Notes where a batch is, by its response or by the committed log.
    pub fn placed(&mut self, key: BatchKey, offset: Offset) -> Result<(), String> {
        match self.offsets.insert(key, offset) {
            Some(other) if other != offset => {
                Err(format!("{key:?} has the offsets {other} and {offset}"))
            }
            _ => Ok(()),
        }
    }

    pub fn committed(&mut self, batch: &Stored) -> Result<(), String> {
        let Some(&(client, number)) = self.sent.get(&batch.key) else {
            return Ok(());
        };
        if self.last.insert((client, batch.leader_epoch), number) > Some(number) {
            return Err(format!(
                "a batch of client {client} was overtaken: {batch:?}"
            ));
        }
        self.placed(batch.key, batch.base_offset)
    }
}
