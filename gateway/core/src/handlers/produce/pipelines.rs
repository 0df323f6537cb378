//! The pipelines of one connection, one for each partition, and the waits for them.
//!
//! Invariant: a failure is forgotten only with the connection.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::pipeline::{PartitionPipeline, PipelineDecision, PipelineRequest};
use crate::error::ErrorCode;
use crate::protocol::produce::TopicKey;

/// With more pipelines than this, the connection ends. No client writes to so many partitions, but one can name them.
const PIPELINES_MAX: usize = 100_000;

/// A partition as the request names it.
pub type PipelineKey = (TopicKey, i32);

#[derive(Debug, Default)]
pub struct ProducePipelines {
    table: Mutex<HashMap<PipelineKey, PipelineEntry>>,
    /// Cancelled when no further request of the connection may be read. The connection ends after the responses to
    /// those that were read, and the client sends all others again, in order.
    pub close_token: CancellationToken,
    /// Notified when a request has left a pipeline that is awaited.
    request_left: Notify,
}

#[derive(Debug, Default)]
struct PipelineEntry {
    pipeline: PartitionPipeline,
    /// The last response was a success, and requests have followed each other without a pause since.
    is_flowing: bool,
    has_waiter: bool,
}

impl ProducePipelines {
    /// Adds a request, in the order of the connection.
    pub fn enter(&self, key: &PipelineKey, request: &PipelineRequest) -> PipelineDecision {
        let mut table = self.table.lock();
        let entry = match table.get_mut(key) {
            Some(entry) => entry,
            None => table.entry(detached_key(key)).or_default(),
        };
        entry.has_waiter = false;
        let decision = entry.pipeline.enter(request);
        if matches!(decision, PipelineDecision::RefuseAndClose(_)) || table.len() > PIPELINES_MAX {
            self.close_token.cancel();
        }
        decision
    }

    /// Removes a request, because its response is about to be sent to the client. Returns the code to send.
    pub fn leave(&self, key: PipelineKey, request: &PipelineRequest, code: ErrorCode) -> ErrorCode {
        let mut table = self.table.lock();
        let Entry::Occupied(mut occupied) = table.entry(key) else {
            panic!("a pipeline stays while requests have no response");
        };
        let entry = occupied.get_mut();
        let code = entry.pipeline.leave(request, code);
        entry.is_flowing =
            code == ErrorCode::None && (entry.has_waiter || entry.pipeline.in_flight_count() > 0);
        if entry.has_waiter {
            self.request_left.notify_waiters();
        } else if entry.pipeline.is_in_initial_state() {
            occupied.remove();
        }
        code
    }

    /// Waits until no request is in flight.
    pub async fn until_idle(&self, key: &PipelineKey) {
        self.until_idle_or(key, |_| false).await;
    }

    /// Waits, before a transactional batch enters, until the transaction is known to be open in the partition or no
    /// request is in flight. So the batch that opens a transaction is on its way alone: clients end a transaction only
    /// after all responses. If the partition's leader refuses that batch at first, no other one is refused with it.
    pub async fn until_transaction_open(&self, key: &PipelineKey) {
        self.until_idle_or(key, |entry| entry.is_flowing).await;
    }

    /// The number of the stream that has the pipeline's in-flight requests.
    pub fn stream_number(&self, key: &PipelineKey) -> Option<u64> {
        Some(self.table.lock().get(key)?.pipeline.route()?.stream)
    }

    /// Whether a request that has not left its pipeline yet may be sent again: no other one is there, and none before
    /// it has failed.
    pub fn is_only_request(&self, key: &PipelineKey) -> bool {
        let table = self.table.lock();
        let pipeline = table.get(key).map(|entry| &entry.pipeline);
        pipeline
            .is_some_and(|pipeline| pipeline.in_flight_count() == 1 && pipeline.route().is_some())
    }

    /// Waits until the pipeline is idle, or `is_enough`.
    async fn until_idle_or(&self, key: &PipelineKey, is_enough: fn(&PipelineEntry) -> bool) {
        loop {
            let left = self.request_left.notified();
            match self.table.lock().get_mut(key) {
                Some(entry) if entry.pipeline.in_flight_count() > 0 => {
                    entry.has_waiter = true;
                    if is_enough(entry) {
                        return;
                    }
                }
                _ => return,
            }
            left.await;
        }
    }
}

/// A copy of the key that does not keep the request in memory. A topic's name is a slice of the request.
fn detached_key(key: &PipelineKey) -> PipelineKey {
    match &key.0 {
        TopicKey::Name(name) => (TopicKey::Name((&**name).into()), key.1),
        TopicKey::Id(_) => key.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_in_ever_more_partitions_end_the_connection() {
        let (pipelines, code) = (ProducePipelines::default(), ErrorCode::LeaderNotAvailable);
        let request = PipelineRequest {
            sequence: None,
            is_acks_all: true,
            route: Err(code),
            is_pinned: false,
        };
        for partition in 0..=PIPELINES_MAX {
            assert!(!pipelines.close_token.is_cancelled());
            let key = (TopicKey::Name("t".into()), partition as i32);
            assert_eq!(
                pipelines.enter(&key, &request),
                PipelineDecision::Refuse(code)
            );
            pipelines.leave(key, &request, code);
        }
        assert!(pipelines.close_token.is_cancelled());
    }
}
