//! The latest cluster image, and what is computed once per image.
//!
//! Invariant: `load` never waits, not even while a new image is stored.

pub mod first_leaders;

use std::sync::Arc;

use arc_swap::ArcSwap;
use chronik_security::access::AclAuthorizer;
use chronik_security::quota_index::QuotaIndex;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::resource_configs::ResourceKind;
use tokio::sync::watch;

use crate::client_metrics::subscriptions::MetricsSubscriptions;

/// A cluster image, and what is computed from it.
#[derive(Debug, Default)]
pub struct CachedMetadata {
    pub image: Arc<ClusterImage>,
    pub subscriptions: Arc<MetricsSubscriptions>,
    pub access: AclAuthorizer,
    /// `None` if no quota is set.
    pub quotas: Option<Arc<QuotaIndex>>,
}

impl CachedMetadata {
    /// Whether any image has been received yet.
    pub fn has_image(&self) -> bool {
        !self.image.cluster_id.is_empty()
    }

    fn updated_quotas(&self, next: &ClusterImage) -> Option<Arc<QuotaIndex>> {
        let resources = &next.resource_configs;
        if resources.has_same_resources(ResourceKind::Quota, &self.image.resource_configs) {
            return self.quotas.clone();
        }
        let has_quotas = !resources.of_kind(ResourceKind::Quota).is_empty();
        has_quotas.then(|| Arc::new(QuotaIndex::new(resources)))
    }
}

/// Holds the latest snapshot. Only the controller client writes it.
#[derive(Debug, Default)]
pub struct MetadataCache {
    current: ArcSwap<CachedMetadata>,
    changed: watch::Sender<u64>,
    users_changed: watch::Sender<()>,
}

impl MetadataCache {
    pub fn load(&self) -> Arc<CachedMetadata> {
        self.current.load_full()
    }

    pub fn quotas(&self) -> Option<Arc<QuotaIndex>> {
        self.current.load().quotas.clone()
    }

    /// Notifies of every new image.
    pub fn subscribe(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }

    /// Notifies only of images in which roles, credentials or logouts may differ.
    pub fn subscribe_to_users(&self) -> watch::Receiver<()> {
        self.users_changed.subscribe()
    }

    pub fn store(&self, image: impl Into<Arc<ClusterImage>>) {
        let image = image.into();
        let before = self.current.load();
        let subscribed = image.resource_configs.of_kind(ResourceKind::ClientMetrics);
        let subscriptions = match before
            .image
            .resource_configs
            .of_kind(ResourceKind::ClientMetrics)
            == subscribed
        {
            true => before.subscriptions.clone(),
            false => Arc::new(MetricsSubscriptions::new(subscribed)),
        };
        let is_same = |kind| {
            before
                .image
                .resource_configs
                .has_same_resources(kind, &image.resource_configs)
        };
        let has_same_users = [
            ResourceKind::Role,
            ResourceKind::Credentials,
            ResourceKind::Logouts,
        ]
        .into_iter()
        .all(is_same);
        let revision = image.revision;
        self.current.store(Arc::new(CachedMetadata {
            quotas: before.updated_quotas(&image),
            access: before.access.with_resources(&image.resource_configs),
            image,
            subscriptions,
        }));
        if !has_same_users {
            self.users_changed.send_replace(());
        }
        self.changed.send_replace(revision);
    }

    /// Waits until `condition` holds for the current snapshot, and returns that snapshot.
    pub async fn wait_until(
        &self,
        condition: impl Fn(&CachedMetadata) -> bool,
    ) -> Arc<CachedMetadata> {
        let mut changed = self.subscribe();
        loop {
            changed.mark_unchanged();
            let snapshot = self.load();
            if condition(&snapshot) {
                return snapshot;
            }
            // Cannot fail: `self` keeps the sender alive.
            if changed.changed().await.is_err() {
                return snapshot;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn waiters_see_the_image_they_wait_for() {
        let cache = MetadataCache::default();
        let image = |revision| ClusterImage {
            cluster_id: "c".to_owned(),
            revision,
            ..ClusterImage::default()
        };
        let wait = cache.wait_until(|snapshot| snapshot.image.revision >= 2);
        let change = async {
            cache.store(image(1));
            tokio::task::yield_now().await;
            cache.store(image(2));
        };
        let (snapshot, ()) = tokio::join!(wait, change);
        assert_eq!(snapshot.image.revision, 2);
    }
}
