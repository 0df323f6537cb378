//! The transaction coordinators of this broker: one for each replica of `__transaction_state` that runs here. Those
//! whose replica leads serve requests.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::id::RaftGroupId;
use chronik_types::topic_name::TRANSACTION_STATE;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::add_partitions::AddPartitions;
use super::config::TransactionConfig;
use super::endings::{Endings, Marked, Unmarked};
use super::error::TransactionError;
use super::markers::{MarkerTransport, Markers};
use super::table::{Answer, TransactionTable};
use super::transaction::{Partitions, Transaction};
use crate::runtime::hosted::{Hosted, LocalReplicas};
use crate::runtime::log::CoordinatorLog;
use crate::runtime::{Clock, Coordinator, CoordinatorError, CoordinatorOptions, Decision, Step};

/// How long a request waits for the markers of the previous transaction. Gateways stop asking again after this time.
const MARKERS_WAIT_MAX: Duration = Duration::from_millis(100);

/// The coordinator of the transactional ids of one partition. Cheap to clone.
#[derive(Clone)]
pub struct TransactionCoordinator {
    coordinator: Coordinator<TransactionTable>,
    unmarked: Unmarked,
}

/// A transactional id as operators see it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Described {
    pub transaction: Transaction,
    /// The partitions of the transaction; once it is decided, those without a marker.
    pub partitions: Partitions,
}

impl TransactionCoordinator {
    pub async fn ask<T>(
        &self,
        decide: impl FnOnce(&TransactionTable, i64) -> Answer<T>,
    ) -> Result<T, TransactionError> {
        self.coordinator.ask(decide).await?
    }

    /// Waits a short time for the markers of the id's previous transaction. None: none was missing, or one still is.
    pub async fn wait_for_markers(&self, transactional_id: &str) -> Option<Marked> {
        let marked = self.unmarked.wait(transactional_id)?;
        timeout(MARKERS_WAIT_MAX, marked).await.ok()?.ok()
    }

    /// Answers with the partitions that are not in the transaction. With `marked`, it first completes the previous
    /// transaction, in the same round of the log.
    pub async fn add_partitions(
        &self,
        request: &AddPartitions,
        marked: Option<Marked>,
    ) -> Result<Partitions, TransactionError> {
        let decided_at = marked.as_ref().map(|marked| marked.decided_at);
        let add = |table: &mut TransactionTable, step: &mut Step<'_>| {
            let now_ms = step.now.wall_ms;
            if let Some(decided_at) = decided_at {
                let complete = table.complete(&request.transactional_id, decided_at, now_ms);
                step.write(table, complete.records)?;
            }
            let Decision { records, answer } = table.add_partitions(request, now_ms);
            step.write(table, records)?;
            Ok::<_, CoordinatorError>(answer)
        };
        let answer = self.coordinator.run_confirmed(add).await;
        drop(marked);
        answer??
    }

    pub async fn describe(&self, transactional_id: &str) -> Result<Described, TransactionError> {
        if transactional_id.is_empty() {
            return Err(TransactionError::InvalidRequest);
        }
        let known = |table: &TransactionTable, _| {
            let known = table.get(transactional_id).cloned();
            Decision::answer(known.ok_or(TransactionError::UnknownId))
        };
        let transaction = self.ask(known).await?;
        let unmarked = match transaction.status.is_ending() {
            true => self.unmarked.get(transactional_id),
            false => None,
        };
        Ok(Described {
            partitions: unmarked.unwrap_or_else(|| transaction.partitions.clone()),
            transaction,
        })
    }

    /// The partitions that wait for their marker, if the transaction is being ended.
    #[cfg(test)]
    pub fn unmarked(&self, transactional_id: &str) -> Option<Partitions> {
        self.unmarked.get(transactional_id)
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
    pub fn list(&self) -> Result<Vec<(String, Transaction)>, CoordinatorError> {
        self.coordinator.peek(|table| {
            let without_partitions = |(id, transaction): (&str, &Transaction)| {
                let transaction = Transaction {
                    partitions: Partitions::new(),
                    ..transaction.clone()
                };
                (id.to_owned(), transaction)
            };
            table.iter().map(without_partitions).collect()
        })
    }

    /// Whether this broker coordinates the partition's transactional ids now.
    pub fn check_leading(&self) -> Result<(), CoordinatorError> {
        self.coordinator.peek(|_| ())
    }
}

/// Starts and stops the coordinators as the cluster image and the local replicas change.
pub struct Transactions {
    clock: Clock,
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
        stop: CancellationToken,
    ) -> Transactions {
        let hosted = Hosted::new(TRANSACTION_STATE, stop.clone());
        let markers = Markers::new(image.clone(), transport, hosted.tasks.clone(), stop);
        Transactions {
            clock: Clock::start(),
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

    pub fn all(&self) -> Vec<TransactionCoordinator> {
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
            write_timeout: self.config.write_timeout(),
            waiting_max_bytes: self.config.write_queue_max_bytes,
        };
        let config = self.config.clone();
        let new = move || TransactionTable::new(config.clone());
        self.hosted.start(partition, |tasks, stop| {
            let coordinator = Coordinator::start(options, log, new, tasks, stop.clone());
            let unmarked = Unmarked::default();
            let endings = Endings {
                coordinator: coordinator.clone(),
                markers: self.markers.clone(),
                unmarked: unmarked.clone(),
            };
            tasks.spawn(stop.run_until_cancelled_owned(endings.run()));
            TransactionCoordinator {
                coordinator,
                unmarked,
            }
        });
    }

    /// Stops all coordinators, and waits for their tasks.
    pub async fn shutdown(&self) {
        self.hosted.shutdown().await;
    }
}
