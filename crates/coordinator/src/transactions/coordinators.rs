//! The transaction coordinators of this broker: one for each replica of `__transaction_state` that runs here. Those
//! whose replica leads serve requests.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use chronik_telemetry::log_limit::LogLimit;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::cluster_level::ClusterLevel;
use chronik_types::id::RaftGroupId;
use chronik_types::topic_name::TRANSACTION_STATE;
use futures::FutureExt;
use futures::future::join;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::add_partitions::AddPartitions;
use super::config::TransactionConfig;
use super::endings::{Endings, Marked, Unmarked};
use super::error::TransactionError;
use super::markers::{MarkerTransport, Markers};
use super::table::{Answer, TransactionTable, cost_of};
use super::transaction::{Partitions, Status, Transaction, merge};
use crate::runtime::hosted::{Hosted, LocalReplicas};
use crate::runtime::log::CoordinatorLog;
use crate::runtime::{
    Clock, Coordinator, CoordinatorError, CoordinatorOptions, CoordinatorResources,
    CoordinatorStep, Decision,
};

/// How long a request waits for the markers of the previous transaction. Gateways stop asking again after this time.
const MARKERS_WAIT_MAX: Duration = Duration::from_millis(100);

/// The coordinator of the transactional ids of one partition. Cheap to clone.
#[derive(Clone)]
pub struct TransactionCoordinator {
    coordinator: Coordinator<TransactionTable>,
    unmarked: Unmarked,
    image: Arc<ArcSwap<ClusterImage>>,
    warnings: Arc<LogLimit>,
}

/// A transactional id as operators see it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransactionDescription {
    pub transaction: Transaction,
    /// The partitions in which the producer may have an open transaction: those of an ongoing one, and those that lack
    /// a marker. The search for hanging transactions relies on that.
    pub partitions: Partitions,
}

impl TransactionCoordinator {
    /// Decides a request about one transactional id.
    pub async fn ask<T: Send + 'static>(
        &self,
        transactional_id: &str,
        decide: impl FnOnce(&TransactionTable, i64) -> Answer<T> + Send + 'static,
    ) -> Result<T, TransactionError> {
        self.coordinator
            .ask(cost_of(transactional_id), decide)
            .await?
    }

    /// Waits a short time for the markers of the previous transaction, if the request cannot be stored before them.
    /// None: it did not wait, or a marker is still missing.
    pub async fn wait_for_markers(&self, request: &AddPartitions) -> Option<Marked> {
        if request.verify_only || request.may_overlap(self.level()) {
            return None;
        }
        let marked = self.unmarked.wait(&request.transactional_id)?;
        timeout(MARKERS_WAIT_MAX, marked).await.ok()?.ok()
    }

    /// Answers with the partitions that are not in the transaction. With `marked`, it first completes the previous
    /// transaction, in the same round of the log. A transaction that begins while the previous one ends is stored at
    /// once, and the answer waits a short time for the markers.
    pub async fn add_partitions(
        &self,
        request: AddPartitions,
        marked: Option<Marked>,
    ) -> Result<Partitions, TransactionError> {
        let decided_at = marked.as_ref().map(|marked| marked.decided_at);
        let (transactional_id, level) = (request.transactional_id.clone(), self.level());
        let may_overlap = request.may_overlap(level);
        let add = move |table: &mut TransactionTable, step: &mut CoordinatorStep<'_>| {
            let now_ms = step.now.wall_ms;
            if let Some(decided_at) = decided_at {
                let complete = table.complete(&request.transactional_id, decided_at, step.now);
                step.write(table, complete)?;
            }
            let Decision { records, answer } = table.add_partitions(&request, level, now_ms);
            step.write(table, records)?;
            let id = &request.transactional_id;
            let answer = answer.map(|missing| (missing, table.wait_for_previous(id)));
            Ok::<_, CoordinatorError>(answer)
        };
        // A replaced leader may confirm partitions beside the markers, because the next one ends the transaction in all
        // that the committed record has or covers. A batch that comes after that has an old epoch.
        let needs_confirmation =
            move |answer: &Result<_, _>| !(may_overlap && matches!(answer, Ok(Ok((_, Some(_))))));
        let answer = self
            .coordinator
            .run_confirmed_if(cost_of(&transactional_id), add, needs_confirmation)
            .await;
        drop(marked);
        let answer = answer.flatten().unwrap_or_else(|error| Err(error.into()));
        if let Err(TransactionError::Coordinator(error @ CoordinatorError::TooLarge { .. })) =
            answer
            && self.warnings.is_due()
        {
            tracing::warn!(transactional_id, %error, "transaction has too many partitions");
        }
        let (missing, previous) = answer?;
        if let Some(marked) = previous
            && !matches!(timeout(MARKERS_WAIT_MAX, marked).await, Ok(Ok(())))
        {
            return Err(TransactionError::Concurrent);
        }
        Ok(missing)
    }

    fn level(&self) -> ClusterLevel {
        self.image.load().level()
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
            let known = table.get(&id).map(|one| (one.clone(), table.ending(&id)));
            Decision::answer(known.ok_or(TransactionError::UnknownId))
        };
        let (transaction, ending) = self.ask(transactional_id, known).await?;
        let mut partitions = match ending {
            Some(ending) => (self.unmarked.get(&ending)).unwrap_or_else(|| ending.partitions()),
            None => Partitions::new(),
        };
        if transaction.status == Status::Ongoing {
            merge(&mut partitions, &transaction.partitions);
        }
        Ok(TransactionDescription {
            partitions,
            transaction,
        })
    }

    /// The partitions that wait for their marker, if the transaction is being ended.
    #[cfg(test)]
    pub fn unmarked(&self, transactional_id: &str) -> Option<Partitions> {
        let ending = self
            .coordinator
            .peek(|table| table.ending(transactional_id));
        self.unmarked.get(&ending.ok()??)
    }

    #[cfg(test)]
    pub fn peek(&self, transactional_id: &str) -> Option<Transaction> {
        let get = |table: &TransactionTable| table.get(transactional_id).cloned();
        self.coordinator.peek(get).ok()?
    }

    /// Like `wait_for_markers`, for tests that must not depend on time.
    #[cfg(test)]
    pub fn wait_without_limit(
        &self,
        transactional_id: &str,
    ) -> Option<tokio::sync::oneshot::Receiver<Marked>> {
        self.unmarked.wait(transactional_id)
    }

    /// All transactional ids, without their partitions.
    pub async fn list(&self) -> Result<Vec<(String, Transaction)>, CoordinatorError> {
        let list = |table: &TransactionTable| {
            let without_partitions = |(id, transaction): (&str, &Transaction)| {
                let transaction = Transaction {
                    partitions: Partitions::new(),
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
pub struct Transactions {
    clock: Clock,
    resources: CoordinatorResources,
    config: Arc<TransactionConfig>,
    image: Arc<ArcSwap<ClusterImage>>,
    markers: Arc<Markers>,
    hosted: Hosted<TransactionCoordinator>,
}

impl Transactions {
    /// No coordinator runs before the first `refresh`.
    pub fn new(
        config: TransactionConfig,
        image: Arc<ArcSwap<ClusterImage>>,
        transport: Arc<dyn MarkerTransport>,
        resources: CoordinatorResources,
        stop: CancellationToken,
    ) -> Transactions {
        let hosted = Hosted::new(TRANSACTION_STATE, stop.clone());
        let markers = Markers::new(image.clone(), transport, hosted.tasks.clone(), stop);
        Transactions {
            clock: Clock::start(),
            resources,
            config: Arc::new(config),
            image,
            markers: Arc::new(markers),
            hosted,
        }
    }

    /// The monotonic clock by which the coordinators order requests.
    pub fn clock_ms(&self) -> i64 {
        self.clock.now().moment_ms()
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
            let (coordinator, task) = Coordinator::with_task(options, log, new, stop.clone());
            let unmarked = Unmarked::default();
            let endings = Endings {
                coordinator: coordinator.clone(),
                markers: self.markers.clone(),
                unmarked: unmarked.clone(),
            };
            // In the same task, the endings never wait for the lock of the state.
            let task = join(task, stop.run_until_cancelled_owned(endings.run()));
            coordinator.spawn(tasks, task.map(|_| ()));
            TransactionCoordinator {
                coordinator,
                unmarked,
                image: self.image.clone(),
                warnings: Arc::default(),
            }
        });
    }

    /// Stops all coordinators, and waits for their tasks.
    pub async fn shutdown(&self) {
        self.hosted.shutdown().await;
    }
}
