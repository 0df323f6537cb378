//! Keeps gauges and coordinators in line with the cluster image, the links and the replicas.
//!
//! Invariant: level-triggered. Each pass derives everything from the current state, however many changes it missed.

use std::sync::Arc;

use arc_swap::ArcSwap;
use chronik_coordinator::consumer_group::ConsumerGroups;
use chronik_coordinator::transactions::Transactions;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::epoch::BrokerEpoch;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::controller_client::ClusterView;
use crate::metrics::BrokerMetrics;
use crate::peers::LinkTable;
use crate::replicas::Replicas;

/// The task's inputs and what it updates.
pub(super) struct Observer {
    pub(super) view: watch::Receiver<ClusterView>,
    pub(super) links: watch::Receiver<LinkTable>,
    pub(super) missing: watch::Receiver<usize>,
    pub(super) epoch: watch::Receiver<Option<BrokerEpoch>>,
    pub(super) image: Arc<ArcSwap<ClusterImage>>,
    pub(super) groups: Arc<ConsumerGroups>,
    pub(super) transactions: Arc<Transactions>,
    pub(super) replicas: Replicas,
    pub(super) metrics: BrokerMetrics,
}

impl Observer {
    pub(super) async fn run(mut self, stop: CancellationToken) {
        loop {
            self.refresh();
            let changed = tokio::select! {
                () = stop.cancelled() => return,
                changed = self.view.changed() => changed,
                changed = self.links.changed() => changed,
                changed = self.missing.changed() => changed,
                changed = self.epoch.changed() => changed,
            };
            if changed.is_err() {
                return;
            }
        }
    }

    fn refresh(&mut self) {
        let view = self.view.borrow_and_update().clone();
        let missing = *self.missing.borrow_and_update();
        let revision = view.image.revision;
        self.image.store(view.image.clone());
        self.groups.refresh(&view.image, &self.replicas);
        self.transactions.refresh(&self.replicas);

        let gauge = |value: usize| i64::try_from(value).unwrap_or(i64::MAX);
        let connected = self
            .links
            .borrow_and_update()
            .0
            .values()
            .filter(|s| s.is_up())
            .count();
        let registered = self.epoch.borrow_and_update().is_some();
        self.metrics.traffic.forget_deleted(&view.image);
        self.metrics.replicas.set(gauge(self.replicas.count()));
        self.metrics.replicas_missing.set(gauge(missing));
        self.metrics.peers_connected.set(gauge(connected));
        self.metrics.registered.set(i64::from(registered));
        self.metrics
            .image_revision
            .set(i64::try_from(revision).unwrap_or(i64::MAX));
    }
}
