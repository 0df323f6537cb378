//! Produce streams. Stage 1 queues a request's records when it arrives; stage 2 waits for the outcome of all its
//! partitions.
//!
//! Invariant: a request with acks=0 gets no response, unless it asks for a receipt. Every other request gets exactly
//! one, at its timeout at the latest.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use chronik_proto::v1;
use chronik_service::memory::Wait;
use chronik_storage::producer_state::Confirmation;
use chronik_telemetry::SpanKind;
use chronik_telemetry::trace::{self, Span, TraceContext};
use chronik_types::epoch::LeaderEpoch;
use chronik_types::id::RaftGroupId;
use chronik_types::offset::Offset;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;
use tokio_util::sync::PollSemaphore;

use super::StreamSession;
use crate::memory::produce::{IN_FLIGHT_BYTES_MAX, ProduceMemory};
use crate::replica::{Acks, AppendError, AppendFuture, ProduceItem, Replica};
use crate::replicas::Replicas;
use crate::rpc::error::{WireError, known_leader};

/// Limit for the unanswered requests of a stream. No further request is started once it or `IN_FLIGHT_BYTES_MAX` is
/// reached.
const IN_FLIGHT_MAX: usize = 4096;
/// Minimum timeout of records with acks=0 or acks=1.
const LEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum timeout of a request.
const TIMEOUT_MAX: Duration = Duration::from_secs(300);

/// One produce stream of a gateway.
pub struct ProduceSession {
    replicas: Replicas,
    /// Bytes of records in unanswered requests.
    bytes_in_flight: Arc<AtomicUsize>,
    memory: ProduceMemory,
    waits_for_memory: PollSemaphore,
    wait: Option<Wait>,
    /// Memory for the request that is started next.
    reserved: Option<OwnedSemaphorePermit>,
}

impl ProduceSession {
    pub fn new(replicas: Replicas, memory: &ProduceMemory) -> ProduceSession {
        ProduceSession {
            replicas,
            bytes_in_flight: Arc::default(),
            waits_for_memory: PollSemaphore::new(memory.free.clone()),
            wait: None,
            memory: memory.clone(),
            reserved: None,
        }
    }
}

fn record_bytes(partitions: &[v1::PartitionProduce]) -> usize {
    partitions.iter().map(|one| one.records.len()).sum()
}

/// Counts a request's bytes while it is unanswered.
struct BytesInFlight {
    total: Arc<AtomicUsize>,
    size: usize,
}

impl BytesInFlight {
    fn new(total: &Arc<AtomicUsize>, size: usize) -> BytesInFlight {
        total.fetch_add(size, Ordering::Relaxed);
        BytesInFlight {
            total: total.clone(),
            size,
        }
    }
}

impl Drop for BytesInFlight {
    fn drop(&mut self) {
        self.total.fetch_sub(self.size, Ordering::Relaxed);
    }
}

/// One partition of a request after stage 1.
enum Started {
    Unknown {
        raft_group_id: u64,
    },
    Refused {
        replica: Arc<Replica>,
        error: AppendError,
    },
    Waiting {
        replica: Arc<Replica>,
        outcome: AppendFuture,
    },
}

fn acks(acks: i32) -> Option<Acks> {
    match acks {
        0 => Some(Acks::None),
        1 => Some(Acks::Leader),
        -1 => Some(Acks::All),
        _ => None,
    }
}

pub fn confirmation(confirmation: &v1::TransactionConfirmation) -> Confirmation {
    match confirmation.last_marker {
        None => Confirmation::Epoch,
        Some(last_marker) => Confirmation::SinceMarker(Offset(last_marker)),
    }
}

impl ProduceSession {
    fn enqueue(
        &self,
        partition: v1::PartitionProduce,
        acks: Acks,
        deadline: Instant,
        trace: Option<TraceContext>,
        memory: Option<OwnedSemaphorePermit>,
    ) -> Started {
        let raft_group_id = partition.raft_group_id;
        let Some(replica) = self.replicas.get(RaftGroupId(raft_group_id)) else {
            return Started::Unknown { raft_group_id };
        };
        let item = ProduceItem {
            records: partition.records,
            acks,
            deadline,
            leader_epoch: partition.leader_epoch.map(LeaderEpoch),
            base_offset: partition.base_offset.map(Offset),
            confirmation: partition.confirmation.as_ref().map(confirmation),
            trace,
            memory,
        };
        match replica.enqueue(item) {
            Ok(outcome) => Started::Waiting { replica, outcome },
            Err(error) => {
                replica.count_failure(&error);
                if matches!(error, AppendError::NotLeader { .. }) {
                    self.replicas.miss_leader(replica.group_id());
                }
                Started::Refused { replica, error }
            }
        }
    }
}

impl StreamSession for ProduceSession {
    type Request = v1::ProduceRequest;
    type Response = v1::ProduceResponse;
    type Answer = Pin<Box<dyn Future<Output = v1::ProduceResponse> + Send>>;

    fn poll_memory(&mut self, context: &mut Context<'_>, request: &v1::ProduceRequest) -> Poll<()> {
        let units = self.memory.units(record_bytes(&request.partitions));
        self.reserved = self.memory.try_take_small(units);
        if self.reserved.is_some() {
            // Gives up the place in the queue, if an earlier poll has taken one.
            self.waits_for_memory = PollSemaphore::new(self.memory.free.clone());
        } else if let Poll::Ready(taken) = self.waits_for_memory.poll_acquire_many(context, units) {
            self.reserved = taken;
        } else {
            self.wait.get_or_insert_with(|| self.memory.waits.begin());
            return Poll::Pending;
        }
        if let Some(wait) = self.wait.take() {
            wait.pass();
        }
        Poll::Ready(())
    }

    fn start(&mut self, request: v1::ProduceRequest) -> Option<Self::Answer> {
        let v1::ProduceRequest {
            request_id,
            acks: asked,
            timeout_ms,
            partitions,
            traceparent,
            receipt,
        } = request;
        let mut reserved = self.reserved.take();
        let Some(acks) = acks(asked) else {
            return Some(Box::pin(std::future::ready(invalid_acks(
                request_id, asked, partitions,
            ))));
        };
        let mut span = trace::span(
            TraceContext::parse(&traceparent).as_ref(),
            "broker.produce",
            SpanKind::Server,
        );
        let groups = partitions.iter().map(|one| one.raft_group_id);
        self.replicas.name_in(span.as_mut(), groups);
        let trace = span.as_ref().map(Span::context);
        let timeout = Duration::from_millis(timeout_ms.into());
        // The client's timeout is for the acknowledgement by replicas, which acks=0 and acks=1 do not wait for.
        let timeout = match acks {
            Acks::All => timeout.min(TIMEOUT_MAX),
            Acks::None | Acks::Leader => timeout.clamp(LEADER_TIMEOUT, TIMEOUT_MAX),
        };
        let deadline = Instant::now() + timeout;
        let size = record_bytes(&partitions);
        let started: Vec<Started> = partitions
            .into_iter()
            .map(|partition| {
                let memory = reserved.as_mut().and_then(|reserved| {
                    let units = self.memory.units(partition.records.len()) as usize;
                    reserved.split(units.min(reserved.num_permits()))
                });
                self.enqueue(partition, acks, deadline, trace.clone(), memory)
            })
            .collect();
        if acks == Acks::None && !receipt {
            return None;
        }
        let bytes = BytesInFlight::new(&self.bytes_in_flight, size);
        Some(Box::pin(finish(request_id, started, deadline, span, bytes)))
    }

    fn has_room(&self, in_flight: usize) -> bool {
        in_flight == 0
            || (in_flight < IN_FLIGHT_MAX
                && self.bytes_in_flight.load(Ordering::Relaxed) < IN_FLIGHT_BYTES_MAX)
    }

    fn answered(&mut self, _response: &v1::ProduceResponse) {}
}

/// Stage 2: waits for the outcome of every partition in the request.
async fn finish(
    request_id: u64,
    started: Vec<Started>,
    deadline: Instant,
    mut span: Option<Span>,
    bytes: BytesInFlight,
) -> v1::ProduceResponse {
    let mut partitions = Vec::with_capacity(started.len());
    for one in started {
        let result = match one {
            Started::Unknown { raft_group_id } => {
                failed(raft_group_id, None, WireError::unknown_partition())
            }
            Started::Refused { replica, error } => failed(
                replica.group_id().0,
                Some(&replica),
                WireError::of(&replica, &error),
            ),
            Started::Waiting { replica, outcome } => match outcome.until(deadline).await {
                Ok(appended) => v1::PartitionProduceResult {
                    raft_group_id: replica.group_id().0,
                    base_offset: appended.base_offset.0,
                    log_append_time_ms: appended.log_append_time_ms.unwrap_or(-1),
                    log_start_offset: replica.log_start_offset().0,
                    leader: known_leader(&replica),
                    ..Default::default()
                },
                Err(error) => {
                    replica.count_failure(&error);
                    failed(
                        replica.group_id().0,
                        Some(&replica),
                        WireError::of(&replica, &error),
                    )
                }
            },
        };
        if let Some(span) = &mut span
            && !result.error_message.is_empty()
        {
            span.error(result.error_message.clone());
        }
        partitions.push(result);
    }
    drop(bytes);
    v1::ProduceResponse {
        request_id,
        partitions,
    }
}

fn failed(
    raft_group_id: u64,
    replica: Option<&Replica>,
    error: WireError,
) -> v1::PartitionProduceResult {
    v1::PartitionProduceResult {
        raft_group_id,
        error: error.error.into(),
        error_message: error.message,
        base_offset: -1,
        log_append_time_ms: -1,
        log_start_offset: replica.map_or(-1, |replica| replica.log_start_offset().0),
        leader: error.leader,
        record_errors: error.record_errors,
        last_marker: error.last_marker.0,
    }
}

fn invalid_acks(
    request_id: u64,
    asked: i32,
    partitions: Vec<v1::PartitionProduce>,
) -> v1::ProduceResponse {
    let refused = |partition: v1::PartitionProduce| {
        let message = format!("acks {asked} is not 0, 1 or -1");
        let error = WireError::invalid_request(message);
        failed(partition.raft_group_id, None, error)
    };
    v1::ProduceResponse {
        request_id,
        partitions: partitions.into_iter().map(refused).collect(),
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;
    use crate::testing::requests::produce;

    #[test]
    fn a_small_request_gets_memory_while_large_ones_wait() {
        let memory = ProduceMemory::new(1 << 20);
        let mut streams = [2 << 20, 100_000, 1000]
            .map(|size| (ProduceSession::new(Replicas::default(), &memory), size));
        let are_ready = streams.each_mut().map(|(stream, size)| {
            let request = produce(1, -1, 1, vec![0; *size]);
            stream
                .poll_memory(&mut Context::from_waker(Waker::noop()), &request)
                .is_ready()
        });
        assert_eq!(are_ready, [true, false, true]);
        assert_eq!(memory.usage().used_bytes, 961 * 1024);
        assert_ne!(memory.usage().stalled_for, Duration::ZERO);
        drop(streams);
        assert_eq!(memory.usage().stalled_for, Duration::ZERO);
    }
}
