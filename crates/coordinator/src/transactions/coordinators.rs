//! The transaction coordinators of this broker: one for each replica of `__transaction_state` that runs here. Those
//! whose replica leads serve requests.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use chronik_telemetry::log_limit::LogLimit;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::id::RaftGroupId;
use chronik_types::topic_name::TRANSACTION_STATE;
use futures::FutureExt;
use futures::future::join;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::add_partitions::AddPartitionsCommand;
use super::config::TransactionConfig;
use super::endings::{MarkersWritten, PendingMarkers, TransactionCompleter};
use super::error::TransactionError;
use super::markers::{MarkerSender, MarkerTransport};
use super::table::{TransactionDecision, TransactionTable, step_cost};
use super::transaction::{
    TransactionMetadata, TransactionPartitions, TransactionStatus, merge_partitions,
};
use crate::runtime::hosted::{HostedCoordinators, LocalReplicas};
use crate::runtime::log::CoordinatorLog;
use crate::runtime::{
    CoordinatorClock, CoordinatorDecision, CoordinatorError, CoordinatorHandle, CoordinatorOptions,
    CoordinatorResources, CoordinatorStep,
};

/// How long a request waits for the markers of the previous transaction. Gateways stop retrying after this time.
const MARKERS_WAIT_MAX: Duration = Duration::from_millis(100);

/// The coordinator of the transactional ids of one partition. Cheap to clone.
#[derive(Clone)]
pub struct TransactionCoordinator {
    coordinator: CoordinatorHandle<TransactionTable>,
    pending_markers: PendingMarkers,
    warnings: Arc<LogLimit>,
}

/// A transactional id as operators see it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransactionDescription {
    pub transaction: TransactionMetadata,
    /// The partitions in which the producer may have an open transaction: those of an ongoing one, and those that lack
    /// a marker. The search for hanging transactions relies on that.
    pub partitions: TransactionPartitions,
}

impl TransactionCoordinator {
    /// Decides a request about one transactional id.
    pub async fn decide<T: Send + 'static>(
        &self,
        transactional_id: &str,
        decide: impl FnOnce(&TransactionTable, i64) -> TransactionDecision<T> + Send + 'static,
    ) -> Result<T, TransactionError> {
        self.coordinator
            .decide(step_cost(transactional_id), decide)
            .await?
    }

    /// Waits a short time for the markers of the previous transaction, if the request cannot be stored before them.
    /// Returns `None` if it did not wait, or a marker is still missing.
    pub async fn wait_for_markers(&self, request: &AddPartitionsCommand) -> Option<MarkersWritten> {
        if request.verify_only || request.may_overlap_previous_transaction() {
            return None;
        }
        let marked = self.pending_markers.add_waiter(&request.transactional_id)?;
        timeout(MARKERS_WAIT_MAX, marked).await.ok()?.ok()
    }

    /// Responds with the partitions that are not in the transaction. With `marked`, it first completes the previous
    /// transaction, in the same round of the log. A transaction that begins while the previous one ends is stored at
    /// once, and the response waits a short time for the markers.
    pub async fn add_or_verify_partitions(
        &self,
        request: AddPartitionsCommand,
        marked: Option<MarkersWritten>,
    ) -> Result<TransactionPartitions, TransactionError> {
        let decided_at = marked.as_ref().map(|marked| marked.decided_at);
        let transactional_id = request.transactional_id.clone();
        let may_overlap = request.may_overlap_previous_transaction();
        let add = move |table: &mut TransactionTable, step: &mut CoordinatorStep<'_>| {
            let now_ms = step.now.wall_ms;
            if let Some(decided_at) = decided_at {
                let complete = table.complete(&request.transactional_id, decided_at, step.now);
                step.write(table, complete)?;
            }
            let CoordinatorDecision { records, response } =
                table.add_or_verify_partitions(&request, now_ms);
            step.write(table, records)?;
            let id = &request.transactional_id;
            let response = response.map(|missing| (missing, table.wait_for_previous_markers(id)));
            Ok::<_, CoordinatorError>(response)
        };
        // A replaced leader may confirm partitions while the markers are being written, because the next leader ends
        // the transaction in all partitions that the committed record has or covers. A batch that comes after that has
        // an old epoch.
        let needs_confirmation = move |response: &Result<_, _>| {
            !(may_overlap && matches!(response, Ok(Ok((_, Some(_))))))
        };
        let response = self
            .coordinator
            .run_leader_confirmed_if(step_cost(&transactional_id), add, needs_confirmation)
            .await;
        drop(marked);
        let response = response.flatten().unwrap_or_else(|error| Err(error.into()));
        if let Err(TransactionError::Coordinator(error @ CoordinatorError::TooLarge { .. })) =
            response
            && self.warnings.admit_now()
        {
            tracing::warn!(transactional_id, %error, "transaction has too many partitions");
        }
        let (missing, previous) = response?;
        if let Some(marked) = previous
            && !matches!(timeout(MARKERS_WAIT_MAX, marked).await, Ok(Ok(())))
        {
            return Err(TransactionError::Concurrent);
        }
        Ok(missing)
    }

    pub async fn describe(
        &self,
        transactional_id: &str,
    ) -> Result<TransactionDescription, TransactionError> {
        if transactional_id.is_empty() {
            return Err(TransactionError::InvalidRequest);
        }
        let id = transactional_id.to_owned();
        let known = move |table: &TransactionTable, _| {
            let known = table
                .get(&id)
                .map(|one| (one.clone(), table.ending_transaction(&id)));
            CoordinatorDecision::without_records(known.ok_or(TransactionError::UnknownId))
        };
        let (transaction, ending) = self.decide(transactional_id, known).await?;
        let mut partitions = match ending {
            Some(ending) => (self.pending_markers.partitions_awaiting_markers(&ending))
                .unwrap_or_else(|| ending.partitions()),
            None => TransactionPartitions::new(),
        };
        if transaction.status == TransactionStatus::Ongoing {
            merge_partitions(&mut partitions, &transaction.partitions);
        }
        Ok(TransactionDescription {
            partitions,
            transaction,
        })
    }

    /// The partitions that wait for their marker, if the transaction is being ended.
    #[cfg(test)]
    pub fn partitions_awaiting_markers(
        &self,
        transactional_id: &str,
    ) -> Option<TransactionPartitions> {
        let ending = self
            .coordinator
            .peek(|table| table.ending_transaction(transactional_id));
        self.pending_markers
            .partitions_awaiting_markers(&ending.ok()??)
    }

    #[cfg(test)]
    pub fn peek(&self, transactional_id: &str) -> Option<TransactionMetadata> {
        let get = |table: &TransactionTable| table.get(transactional_id).cloned();
        self.coordinator.peek(get).ok()?
    }

    /// Like `wait_for_markers`, for tests that must not depend on time.
    #[cfg(test)]
    pub fn wait_for_markers_unbounded(
        &self,
        transactional_id: &str,
    ) -> Option<tokio::sync::oneshot::Receiver<MarkersWritten>> {
        self.pending_markers.add_waiter(transactional_id)
    }

    /// All transactional ids, without their partitions.
    pub async fn list(&self) -> Result<Vec<(String, TransactionMetadata)>, CoordinatorError> {
        let list = |table: &TransactionTable| {
            let without_partitions = |(id, transaction): (&str, &TransactionMetadata)| {
                let transaction = TransactionMetadata {
                    partitions: TransactionPartitions::new(),
                    previous: None,
                    ..transaction.clone()
                };
                (id.to_owned(), transaction)
            };
            table.iter().map(without_partitions).collect()
        };
        self.coordinator.read(list).await
    }

    /// Whether this broker coordinates the partition's transactional ids now.
    pub fn check_leading(&self) -> Result<(), CoordinatorError> {
        self.coordinator.check_leading()
    }
}

/// Starts and stops the coordinators as the cluster image and the local replicas change.
pub struct TransactionCoordinators {
    clock: CoordinatorClock,
    resources: CoordinatorResources,
    config: Arc<TransactionConfig>,
    image: Arc<ArcSwap<ClusterImage>>,
    marker_sender: Arc<MarkerSender>,
    hosted: HostedCoordinators<TransactionCoordinator>,
}

impl TransactionCoordinators {
    /// No coordinator runs before the first `refresh`.
    pub fn new(
        config: TransactionConfig,
        image: Arc<ArcSwap<ClusterImage>>,
        transport: Arc<dyn MarkerTransport>,
        resources: CoordinatorResources,
        stop: CancellationToken,
    ) -> TransactionCoordinators {
        let hosted = HostedCoordinators::new(TRANSACTION_STATE, stop.clone());
        let markers = MarkerSender::new(image.clone(), transport, hosted.tasks.clone(), stop);
        TransactionCoordinators {
            clock: CoordinatorClock::start(),
            resources,
            config: Arc::new(config),
            image,
            marker_sender: Arc::new(markers),
            hosted,
        }
    }

    /// The monotonic clock by which the coordinators order requests.
    pub fn clock_ms(&self) -> i64 {
        self.clock.now().monotonic_ms()
    }

    pub fn get(&self, partition: RaftGroupId) -> Option<TransactionCoordinator> {
        self.hosted.get(partition)
    }

    pub fn all(&self) -> Vec<(RaftGroupId, TransactionCoordinator)> {
        self.hosted.all()
    }

    /// Call this within the Tokio runtime, after the image has changed and after replicas were opened or closed. It is
    /// cheap if nothing has changed.
    pub fn refresh(&self, replicas: &impl LocalReplicas) {
        for (partition, log) in self.hosted.refresh(&self.image.load(), replicas) {
            self.start(partition, log);
        }
    }

    /// Starts a coordinator over a partition's log, and stops the previous one. Must be called within a Tokio runtime.
    pub fn start<L: CoordinatorLog>(&self, partition: RaftGroupId, log: L) {
        let options = CoordinatorOptions {
            clock: self.clock,
            resources: self.resources.clone(),
            write_timeout: self.config.write_timeout(),
            waiting_max_bytes: self.config.write_queue_max_bytes,
        };
        let config = self.config.clone();
        let new = move || TransactionTable::new(config.clone());
        self.hosted.start(partition, |tasks, stop| {
            let (coordinator, task) =
                CoordinatorHandle::new_with_task(options, log, new, stop.clone());
            let pending_markers = PendingMarkers::default();
            let completer = TransactionCompleter {
                coordinator: coordinator.clone(),
                marker_sender: self.marker_sender.clone(),
                pending_markers: pending_markers.clone(),
            };
            // The completer runs in the coordinator's task, so it never waits for the lock of the state.
            let task = join(task, stop.run_until_cancelled_owned(completer.run()));
            coordinator.spawn(tasks, task.map(|_| ()));
            TransactionCoordinator {
                coordinator,
                pending_markers,
                warnings: Arc::default(),
            }
        });
    }

    /// Stops all coordinators, and waits for their tasks.
    pub async fn shutdown(&self) {
        self.hosted.shutdown().await;
    }
}
