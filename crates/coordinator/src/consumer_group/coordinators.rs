//! The group coordinators of this broker: one for each replica of `__consumer_offsets` that runs here. Those whose
//! replica leads serve requests.

use std::sync::Arc;

use arc_swap::ArcSwap;
use chronik_types::clock::now_ms;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::id::RaftGroupId;
use chronik_types::topic_name::CONSUMER_OFFSETS;
use tokio_util::sync::CancellationToken;

use super::GroupCoordinator;
use super::cluster_view::GroupClusterView;
use super::config::GroupConfig;
use super::table::GroupTable;
use crate::runtime::hosted::{HostedCoordinators, LocalReplicas};
use crate::runtime::log::CoordinatorLog;
use crate::runtime::{
    CoordinatorClock, CoordinatorHandle, CoordinatorOptions, CoordinatorResources,
};

/// Starts and stops the coordinators as the cluster image and the local replicas change.
pub struct GroupCoordinators {
    config: Arc<GroupConfig>,
    clock: CoordinatorClock,
    resources: CoordinatorResources,
    view: Arc<ArcSwap<GroupClusterView>>,
    hosted: HostedCoordinators<GroupCoordinator>,
}

impl GroupCoordinators {
    /// No coordinator runs before the first `refresh`.
    pub fn new(
        config: GroupConfig,
        resources: CoordinatorResources,
        stop: CancellationToken,
    ) -> GroupCoordinators {
        GroupCoordinators {
            config: Arc::new(config),
            clock: CoordinatorClock::start(),
            resources,
            view: Arc::default(),
            hosted: HostedCoordinators::new(CONSUMER_OFFSETS, stop),
        }
    }

    pub fn get(&self, partition: RaftGroupId) -> Option<GroupCoordinator> {
        self.hosted.get(partition)
    }

    pub fn all(&self) -> Vec<(RaftGroupId, GroupCoordinator)> {
        self.hosted.all()
    }

    /// One task calls this, after the image has changed and after replicas were opened or closed. It is cheap if
    /// nothing has changed.
    pub fn refresh(&self, image: &Arc<ClusterImage>, replicas: &impl LocalReplicas) {
        self.update_view(image);
        for (partition, log) in self.hosted.refresh(image, replicas) {
            self.start(partition, log);
        }
    }

    /// Publishes a new image to the coordinators.
    pub(super) fn update_view(&self, image: &Arc<ClusterImage>) {
        let before = self.view.load_full();
        if Arc::ptr_eq(&before.image, image) {
            return;
        }
        let view = before.with_image(image.clone(), now_ms());
        let has_deletions = view.deleted.version != before.deleted.version;
        self.view.store(Arc::new(view));
        if has_deletions {
            self.all()
                .iter()
                .for_each(|(_, one)| one.coordinator.wake());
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
        let (config, view) = (self.config.clone(), self.view.clone());
        let new = move || GroupTable::new(config.clone(), view.clone());
        let shard = self.resources.shard_of(partition);
        let _entered = shard.enter();
        self.hosted.start(partition, |tasks, stop| {
            let (coordinator, task) = CoordinatorHandle::new_with_task(options, log, new, stop);
            coordinator.spawn(tasks, task);
            GroupCoordinator {
                coordinator,
                config: self.config.clone(),
                warnings: Arc::default(),
            }
        });
    }

    /// Stops all coordinators, and waits for their tasks.
    pub async fn shutdown(&self) {
        self.hosted.shutdown().await;
    }
}
