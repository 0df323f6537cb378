//! Produce streams. Stage 1 queues a request's records when it arrives; stage 2 waits for the outcome of all its
//! partitions.
//!
//! Invariant: a request with acks=0 gets no response, unless it asks for a receipt. Every other request gets exactly
//! one, at its timeout at the latest.

use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use chronik_proto::v1;
use chronik_service::memory::WaiterGuard;
use chronik_storage::producer_state::CoordinatorConfirmation;
use chronik_telemetry::SpanKind;
use chronik_telemetry::trace::{self, RequestSpan, TraceContext};
use chronik_types::epoch::LeaderEpoch;
use chronik_types::id::RaftGroupId;
use chronik_types::offset::Offset;
use futures::future::{Either, select};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::PollSemaphore;

use super::StreamHandler;
use crate::memory::produce::{IN_FLIGHT_BYTES_MAX, ProduceMemory};
use crate::replica::{AppendError, AppendFuture, ProduceItem, Replica, RequiredAcks};
use crate::replicas::ReplicaRegistry;
use crate::rpc::error::{PartitionWireError, known_leader};

/// Limit for the in-flight requests of a stream. No further request is started once it or `IN_FLIGHT_BYTES_MAX` is
/// reached.
const IN_FLIGHT_MAX: usize = 4096;
/// Minimum timeout of records with acks=0 or acks=1.
const LEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum timeout of a request.
const TIMEOUT_MAX: Duration = Duration::from_secs(300);

/// One produce stream of a gateway.
pub struct ProduceStreamHandler {
    replicas: ReplicaRegistry,
    /// Bytes of records in in-flight requests.
    bytes_in_flight: Arc<AtomicUsize>,
    memory: ProduceMemory,
    waits_for_memory: PollSemaphore,
    wait: Option<WaiterGuard>,
    /// Memory for the request that is started next.
    reserved: Option<OwnedSemaphorePermit>,
}

impl ProduceStreamHandler {
    pub fn new(replicas: ReplicaRegistry, memory: &ProduceMemory) -> ProduceStreamHandler {
        ProduceStreamHandler {
            replicas,
            bytes_in_flight: Arc::default(),
            waits_for_memory: PollSemaphore::new(memory.free.clone()),
            wait: None,
            memory: memory.clone(),
            reserved: None,
        }
    }
}

fn total_records_size(partitions: &[v1::PartitionProduce]) -> usize {
    partitions.iter().map(|one| one.records.len()).sum()
}

/// Counts a request's bytes while it is in flight.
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
enum PartitionAppend {
    UnknownPartition {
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

fn acks_from_wire(acks: i32) -> Option<RequiredAcks> {
    match acks {
        0 => Some(RequiredAcks::None),
        1 => Some(RequiredAcks::Leader),
        -1 => Some(RequiredAcks::All),
        _ => None,
    }
}

pub fn confirmation_from_wire(
    confirmation: &v1::TransactionConfirmation,
) -> CoordinatorConfirmation {
    match confirmation.last_marker {
        None => CoordinatorConfirmation::Epoch,
        Some(last_marker) => CoordinatorConfirmation::SinceMarker(Offset(last_marker)),
    }
}

impl ProduceStreamHandler {
    fn enqueue(
        &self,
        partition: v1::PartitionProduce,
        acks: RequiredAcks,
        deadline: Instant,
        trace: Option<TraceContext>,
        memory: Option<OwnedSemaphorePermit>,
    ) -> PartitionAppend {
        let raft_group_id = partition.raft_group_id;
        let Some(replica) = self.replicas.get(RaftGroupId(raft_group_id)) else {
            return PartitionAppend::UnknownPartition { raft_group_id };
        };
        let item = ProduceItem {
            records: partition.records,
            acks,
            deadline,
            leader_epoch: partition.leader_epoch.map(LeaderEpoch),
            base_offset: partition.base_offset.map(Offset),
            confirmation: partition.confirmation.as_ref().map(confirmation_from_wire),
            trace,
            memory,
        };
        match replica.enqueue(item) {
            Ok(outcome) => PartitionAppend::Waiting { replica, outcome },
            Err(error) => {
                replica.record_append_failure(&error);
                if matches!(error, AppendError::NotLeader { .. }) {
                    self.replicas.record_leaderless_request(replica.group_id());
                }
                PartitionAppend::Refused { replica, error }
            }
        }
    }
}

impl StreamHandler for ProduceStreamHandler {
    type Request = v1::ProduceRequest;
    type Response = v1::ProduceResponse;
    type ResponseFuture = Pin<Box<dyn Future<Output = v1::ProduceResponse> + Send>>;

    fn poll_memory(&mut self, context: &mut Context<'_>, request: &v1::ProduceRequest) -> Poll<()> {
        let units = self
            .memory
            .bytes_to_units(total_records_size(&request.partitions));
        self.reserved = self.memory.try_take_small(units);
        if self.reserved.is_some() {
            // Gives up the place in the queue, if an earlier poll has taken one.
            self.waits_for_memory = PollSemaphore::new(self.memory.free.clone());
        } else if let Poll::Ready(taken) = self.waits_for_memory.poll_acquire_many(context, units) {
            self.reserved = taken;
        } else {
            self.wait
                .get_or_insert_with(|| self.memory.waits.begin_wait());
            return Poll::Pending;
        }
        if let Some(wait) = self.wait.take() {
            wait.complete();
        }
        Poll::Ready(())
    }

    fn start(&mut self, request: v1::ProduceRequest) -> Option<Self::ResponseFuture> {
        let v1::ProduceRequest {
            request_id,
            acks: requested_acks,
            timeout_ms,
            partitions,
            traceparent,
            receipt,
        } = request;
        let mut reserved = self.reserved.take();
        let Some(acks) = acks_from_wire(requested_acks) else {
            return Some(Box::pin(std::future::ready(invalid_acks_response(
                request_id,
                requested_acks,
                partitions,
            ))));
        };
        let mut span = trace::span(
            TraceContext::parse(&traceparent).as_ref(),
            "broker.produce",
            SpanKind::Server,
        );
        let groups = partitions.iter().map(|one| one.raft_group_id);
        self.replicas.add_partitions_to_span(span.as_mut(), groups);
        let trace = span.as_ref().map(RequestSpan::context);
        let timeout = Duration::from_millis(timeout_ms.into());
        // The client's timeout is for the acknowledgement by replicas, which acks=0 and acks=1 do not wait for.
        let timeout = match acks {
            RequiredAcks::All => timeout.min(TIMEOUT_MAX),
            RequiredAcks::None | RequiredAcks::Leader => timeout.clamp(LEADER_TIMEOUT, TIMEOUT_MAX),
        };
        let deadline = Instant::now() + timeout;
        let size = total_records_size(&partitions);
        let started: Vec<PartitionAppend> = partitions
            .into_iter()
            .map(|partition| {
                let memory = reserved.as_mut().and_then(|reserved| {
                    let units = self.memory.bytes_to_units(partition.records.len()) as usize;
                    reserved.split(units.min(reserved.num_permits()))
                });
                self.enqueue(partition, acks, deadline, trace.clone(), memory)
            })
            .collect();
        if acks == RequiredAcks::None && !receipt {
            return None;
        }
        let bytes = BytesInFlight::new(&self.bytes_in_flight, size);
        Some(Box::pin(collect_response(
            request_id, started, deadline, span, bytes,
        )))
    }

    fn has_capacity(&self, in_flight: usize) -> bool {
        in_flight == 0
            || (in_flight < IN_FLIGHT_MAX
                && self.bytes_in_flight.load(Ordering::Relaxed) < IN_FLIGHT_BYTES_MAX)
    }

    fn on_response_sent(&mut self, _response: &v1::ProduceResponse) {}
}

/// Stage 2: waits for the outcome of every partition in the request.
async fn collect_response(
    request_id: u64,
    started: Vec<PartitionAppend>,
    deadline: Instant,
    mut span: Option<RequestSpan>,
    bytes: BytesInFlight,
) -> v1::ProduceResponse {
    let mut partitions = Vec::with_capacity(started.len());
    let mut timer = pin!(sleep_until(deadline));
    for one in started {
        let result = match one {
            PartitionAppend::UnknownPartition { raft_group_id } => {
                error_result(raft_group_id, None, PartitionWireError::unknown_partition())
            }
            PartitionAppend::Refused { replica, error } => error_result(
                replica.group_id().0,
                Some(&replica),
                PartitionWireError::from_replica_error(&replica, &error),
            ),
            PartitionAppend::Waiting { replica, outcome } => {
                let outcome = match select(outcome, timer.as_mut()).await {
                    Either::Left((outcome, _)) => outcome,
                    Either::Right(_) => Err(AppendError::TimedOut),
                };
                match outcome {
                    Ok(appended) => v1::PartitionProduceResult {
                        raft_group_id: replica.group_id().0,
                        base_offset: appended.base_offset.0,
                        log_append_time_ms: appended.log_append_time_ms.unwrap_or(-1),
                        log_start_offset: replica.log_start_offset().0,
                        leader: known_leader(&replica),
                        ..Default::default()
                    },
                    Err(error) => {
                        replica.record_append_failure(&error);
                        error_result(
                            replica.group_id().0,
                            Some(&replica),
                            PartitionWireError::from_replica_error(&replica, &error),
                        )
                    }
                }
            }
        };
        if let Some(span) = &mut span
            && !result.error_message.is_empty()
        {
            span.set_error(result.error_message.clone());
        }
        partitions.push(result);
    }
    drop(bytes);
    v1::ProduceResponse {
        request_id,
        partitions,
    }
}

fn error_result(
    raft_group_id: u64,
    replica: Option<&Replica>,
    error: PartitionWireError,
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

fn invalid_acks_response(
    request_id: u64,
    asked: i32,
    partitions: Vec<v1::PartitionProduce>,
) -> v1::ProduceResponse {
    let refused = |partition: v1::PartitionProduce| {
        let message = format!("acks {asked} is not 0, 1 or -1");
        let error = PartitionWireError::invalid_request(message);
        error_result(partition.raft_group_id, None, error)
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
        let mut streams = [2 << 20, 100_000, 1000].map(|size| {
            (
                ProduceStreamHandler::new(ReplicaRegistry::default(), &memory),
                size,
            )
        });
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
