//! The broker's part of tiered storage, a feature: uploads to the bucket, local retention, backups, mounts, and reads
//! of the records that have left the disk. The core keeps only the tier's entries in the Raft log (`TierState`), and
//! reads through the trait `TierReader`.

pub mod settings;

mod manifests;
mod peers;
mod reads;
mod worker;

mod rpc;

use std::sync::Arc;

use chronik_broker_core::reconcile::UnusedLogTier;
use chronik_broker_replication::replica::TierReader;
use chronik_broker_replication::replicas::ReplicaRegistry;
use chronik_proto::v1;
use chronik_proto::v1::tier_server::TierServer;
use chronik_types::id::RaftGroupId;
use futures::future::BoxFuture;
use prometheus_client::registry::Registry;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

pub use crate::peers::TierPeers;
use crate::rpc::TierService;
use crate::worker::{BrokerTierMetrics, TierWorker, describe_partition};
pub use crate::worker::{TierOptions, partition_total_bytes};

/// The tier of one broker. A broker without a bucket has its metrics and its gRPC service too. Cheap to clone.
#[derive(Clone)]
pub struct TieredStorage {
    replicas: ReplicaRegistry,
    /// `None` if the broker has no bucket.
    tier: Option<Arc<TierWorker>>,
}

impl TieredStorage {
    /// Registers the metrics. Fails only if threads cannot be started.
    pub fn open(options: TierOptions, registry: &mut Registry) -> std::io::Result<TieredStorage> {
        let requests = options
            .bucket
            .as_ref()
            .map(|bucket| bucket.request_counters().clone());
        let metrics = BrokerTierMetrics::register(
            registry,
            requests.unwrap_or_default(),
            options.retention_runs.clone(),
            options.metrics_series_max,
        );
        Ok(TieredStorage {
            replicas: options.replicas.clone(),
            tier: TierWorker::open(options, metrics)?,
        })
    }

    /// What the replicas read the bucket with, if there is one.
    pub fn reader(&self) -> Option<Arc<dyn TierReader>> {
        Some(self.tier.as_ref()?.reads.clone())
    }

    /// What the reconciler checks the logs of removed replicas with, if there is a bucket.
    pub fn for_unused_logs(&self) -> Option<Arc<dyn UnusedLogTier>> {
        Some(self.tier.clone()?)
    }

    /// Measures the cache of records from the bucket, if there is one.
    pub fn cached_bytes_gauge(&self) -> Option<Box<dyn Fn() -> usize + Send + Sync>> {
        let reader = self.tier.as_ref()?.reads.reader.clone();
        Some(Box::new(move || reader.cached_bytes()))
    }

    /// What the gRPC service reports of a partition, if this broker leads it.
    pub fn describe_leader(&self, group: RaftGroupId) -> Option<v1::TierPartition> {
        let replica = self.replicas.get(group)?;
        let is_ready = replica.watch_leadership().borrow().ready;
        is_ready.then(|| describe_partition(self.tier.as_deref(), &replica))
    }

    /// Adds the gRPC service `TierWorker`.
    pub fn add_service(&self, routes: Routes) -> Routes {
        routes.add_service(TierServer::new(TierService {
            replicas: self.replicas.clone(),
            tier: self.tier.clone(),
        }))
    }

    /// The task that runs until the token is cancelled, if there is a bucket.
    pub fn into_task(self, stop: CancellationToken) -> Option<BoxFuture<'static, ()>> {
        Some(Box::pin(self.tier?.run(stop)))
    }
}

/// Registers the metrics with a value for each label, for the manual.
#[cfg(feature = "testing")]
pub fn register_metric_examples(registry: &mut Registry) {
    BrokerTierMetrics::register_examples(registry);
}
