//! Publishes the applied cluster image, its latest changes and their events to watchers and other readers.
//!
//! Invariant: the history holds consecutive revisions and ends at the image's revision. Watchers have
//! no queue here: a watcher names its revision and gets the changes since then, or a full image.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use chronik_client::ChangeTraces;
use chronik_proto::v1::{self, WatchEvent};
use chronik_types::cluster_image::{ClusterImage, ImageChange};
use chronik_types::cluster_level::RecordedLevel;
use chronik_types::resource_configs::ResourceKind;
use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use crate::events::EventLog;
use crate::limits::run_blocking;
use crate::partition_counts::PartitionCounts;
use crate::state_hash::StateHasher;

/// Most changes that one read returns.
const CHANGES_PER_READ_MAX: usize = 256;

/// Shared by the state machine, which publishes, and all readers. Cheap to clone.
#[derive(Debug, Clone)]
pub struct ImageFeed {
    history: Arc<Mutex<ChangeHistory>>,
    image: watch::Sender<Arc<ClusterImage>>,
    partition_counts: Arc<ArcSwap<PartitionCounts>>,
    /// True while readers must not see the image yet.
    hidden: Arc<AtomicBool>,
    /// The last image that was encoded, without and with credentials.
    encoded: Arc<[tokio::sync::Mutex<Option<EncodedImage>>; 2]>,
    events: EventLog,
    pub traces: ChangeTraces,
    pub(crate) hasher: StateHasher,
    /// The level in the database. It rises before an image with that level is published.
    pub level: RecordedLevel,
}

/// What a watcher needs next.
#[derive(Debug, Clone, PartialEq)]
pub enum PendingUpdate {
    Nothing,
    /// In order; the first change follows the watcher's revision.
    Changes(Vec<Arc<PublishedChange>>),
    Image(Arc<ClusterImage>),
}

/// A change in the history. It is encoded once for all watchers.
#[derive(Debug, PartialEq)]
pub struct PublishedChange {
    pub change: ImageChange,
    /// The encoded change, without and with credentials.
    events: [OnceLock<WatchEvent>; 2],
}

impl PublishedChange {
    pub fn revision(&self) -> u64 {
        self.change.revision
    }

    pub fn to_watch_event(&self, with_credentials: bool, traces: &ChangeTraces) -> WatchEvent {
        let mut kinds = self.change.resources.iter().map(|resource| resource.kind);
        let with_credentials =
            with_credentials && kinds.any(|kind| kind == ResourceKind::Credentials);
        let encode = || {
            let mut shown = v1::ImageChange::from(&self.change);
            shown
                .resources
                .retain(|one| with_credentials || one.kind() != v1::ResourceKind::Credentials);
            WatchEvent::from_delta(&v1::ImageDelta {
                base_revision: self.revision() - 1,
                change: Some(shown),
                traceparent: traces.traceparent(self.revision()),
            })
        };
        self.events[usize::from(with_credentials)]
            .get_or_init(encode)
            .clone()
    }
}

/// An image's revision and event.
type EncodedImage = (u64, WatchEvent);

#[derive(Debug)]
struct ChangeHistory {
    changes: VecDeque<Arc<PublishedChange>>,
    changes_max: usize,
    /// Entries in all changes together, so that a large change counts for more than a small one.
    entry_count: usize,
    entries_max: usize,
    /// Set while the image is hidden. It is kept here so that it changes under the same lock as the published image.
    hidden_image: Option<HiddenImage>,
}

#[derive(Debug, Clone)]
struct HiddenImage {
    image: Arc<ClusterImage>,
    is_restored: bool,
}

impl ImageFeed {
    pub fn new(image: Arc<ClusterImage>, changes_max: usize) -> Self {
        let history = ChangeHistory {
            changes: VecDeque::new(),
            changes_max,
            entry_count: 0,
            entries_max: changes_max.saturating_mul(50),
            hidden_image: None,
        };
        Self {
            history: Arc::new(Mutex::new(history)),
            level: RecordedLevel::new(image.level()),
            image: watch::Sender::new(image),
            partition_counts: Arc::default(),
            hidden: Arc::default(),
            encoded: Arc::default(),
            events: EventLog::default(),
            traces: ChangeTraces::default(),
            hasher: StateHasher::default(),
        }
    }

    /// The image after the last applied command, or an empty one while that is hidden.
    pub fn image(&self) -> Arc<ClusterImage> {
        self.image.borrow().clone()
    }

    /// The image after the last applied command, even if it is hidden.
    pub fn applied_image(&self) -> Arc<ClusterImage> {
        self.image_or_hidden(|_| true)
    }

    /// The image by which the controllers find and recognise each other, which they also have to do below the floor. A
    /// restored one stays hidden, because its controllers found a new group.
    pub(crate) fn image_for_peers(&self) -> Arc<ClusterImage> {
        self.image_or_hidden(|hidden| !hidden.is_restored)
    }

    fn image_or_hidden(&self, is_wanted: fn(&HiddenImage) -> bool) -> Arc<ClusterImage> {
        let image = self.image();
        if !image.cluster_id.is_empty() {
            return image;
        }
        let history = self.lock();
        let hidden = history.hidden_image.clone().filter(is_wanted);
        hidden.map_or_else(|| self.image(), |hidden| hidden.image)
    }

    /// The partition counts of an image that is at least as new as any that `image` has returned before.
    pub fn partition_state_counts(&self) -> Arc<PartitionCounts> {
        if self.is_hidden() {
            return Arc::default();
        }
        self.partition_counts.load_full()
    }

    /// Call it before the image is published.
    pub(crate) fn set_partition_state_counts(&self, counts: Arc<PartitionCounts>) {
        self.partition_counts.store(counts);
    }

    pub fn event_log(&self) -> &EventLog {
        &self.events
    }

    pub fn subscribe(&self) -> watch::Receiver<Arc<ClusterImage>> {
        self.image.subscribe()
    }

    /// In place of `image`, shows an empty one that belongs to no cluster until the next `reset`.
    pub fn hide_image_until_reset(&self, image: Arc<ClusterImage>, is_restored: bool) {
        let mut history = self.lock();
        history.clear();
        history.hidden_image = Some(HiddenImage { image, is_restored });
        self.hidden.store(true, Ordering::Release);
        self.image.send_replace(Arc::default());
    }

    pub fn is_hidden(&self) -> bool {
        self.hidden.load(Ordering::Acquire)
    }

    /// Publishes an image, and the changes that lead to it from the previous one.
    pub fn publish(&self, image: Arc<ClusterImage>, changes: Vec<ImageChange>) {
        if self.is_hidden() {
            return;
        }
        let mut history = self.lock();
        for change in changes {
            history.push(change);
        }
        self.image.send_replace(image);
    }

    /// Publishes an image that does not follow from the previous one: an installed
    /// snapshot, or the first image after a hidden one.
    pub fn reset(&self, image: Arc<ClusterImage>) {
        let mut history = self.lock();
        history.clear();
        history.hidden_image = None;
        self.hidden.store(false, Ordering::Release);
        self.image.send_replace(image);
    }

    /// What a watcher at `revision` needs; revision 0 means that it has no image.
    pub fn pending_update_since(&self, revision: u64) -> PendingUpdate {
        let history = self.lock();
        let image = self.image();
        if revision == image.revision && revision != 0 {
            return PendingUpdate::Nothing;
        }
        let Some(first) = history.changes.front().map(|change| change.revision()) else {
            return PendingUpdate::Image(image);
        };
        let next = revision + 1;
        if revision == 0 || next < first || revision > image.revision {
            return PendingUpdate::Image(image);
        }
        let skipped = usize::try_from(next - first).unwrap_or(usize::MAX);
        let changes = history
            .changes
            .iter()
            .skip(skipped)
            .take(CHANGES_PER_READ_MAX);
        PendingUpdate::Changes(changes.cloned().collect())
    }

    /// Encodes the image at `requested` or a later revision. All watchers that wait meanwhile share the next result, so
    /// any number of them that connect at once cost two encodings. `None` if this controller is stopping.
    pub fn encode_image_event(
        &self,
        requested: Arc<ClusterImage>,
        with_credentials: bool,
    ) -> BoxFuture<'_, Option<EncodedImage>> {
        Box::pin(async move {
            let mut encoded = self.encoded[usize::from(with_credentials)].lock().await;
            if encoded
                .as_ref()
                .is_none_or(|(revision, _)| *revision < requested.revision)
            {
                let image = std::cmp::max_by_key(requested, self.image(), |image| image.revision);
                let encode = if with_credentials {
                    WatchEvent::from_image
                } else {
                    WatchEvent::from_image_without_credentials
                };
                *encoded = run_blocking(move || (image.revision, encode(&image)))
                    .await
                    .ok();
            }
            encoded.clone()
        })
    }

    fn lock(&self) -> MutexGuard<'_, ChangeHistory> {
        self.history.lock()
    }
}

impl ChangeHistory {
    fn clear(&mut self) {
        self.changes.clear();
        self.entry_count = 0;
    }

    fn push(&mut self, change: ImageChange) {
        self.entry_count = self.entry_count.saturating_add(changed_item_count(&change));
        self.changes.push_back(Arc::new(PublishedChange {
            change,
            events: Default::default(),
        }));
        while self.changes.len() > self.changes_max
            || (self.entry_count > self.entries_max && self.changes.len() > 1)
        {
            let Some(oldest) = self.changes.pop_front() else {
                break;
            };
            self.entry_count -= changed_item_count(&oldest.change);
        }
    }
}

pub(crate) fn changed_item_count(change: &ImageChange) -> usize {
    let in_topics: usize = change
        .topics
        .iter()
        .map(|topic| topic.partitions.len())
        .sum();
    in_topics + change.partitions.len() + change.brokers.len() + change.gateways.len() + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(revision: u64) -> ImageChange {
        ImageChange {
            revision,
            ..Default::default()
        }
    }

    fn feed(changes_max: usize, revisions: u64) -> ImageFeed {
        let mut image = ClusterImage::default();
        let feed = ImageFeed::new(Arc::new(image.clone()), changes_max);
        for revision in 1..=revisions {
            image.apply(change(revision));
            feed.publish(Arc::new(image.clone()), vec![change(revision)]);
        }
        feed
    }

    fn revisions(missing: PendingUpdate) -> Vec<u64> {
        match missing {
            PendingUpdate::Changes(changes) => {
                changes.iter().map(|change| change.revision()).collect()
            }
            other => panic!("expected changes, got {other:?}"),
        }
    }

    #[tokio::test]
    async fn watchers_share_the_bytes_of_an_event_but_get_no_outdated_image() {
        let feed = feed(10, 5);
        let delta = || match feed.pending_update_since(4) {
            PendingUpdate::Changes(changes) => changes[0]
                .to_watch_event(false, &feed.traces)
                .delta
                .unwrap(),
            other => panic!("{other:?}"),
        };
        assert_eq!(delta().as_ptr(), delta().as_ptr());
        let whole = async || feed.encode_image_event(feed.image(), false).await.unwrap();
        let ((_, one), (_, other)) = tokio::join!(whole(), whole());
        assert_eq!(one.image.unwrap().as_ptr(), other.image.unwrap().as_ptr());
        feed.publish(
            Arc::new(ClusterImage {
                revision: 6,
                ..Default::default()
            }),
            vec![change(6)],
        );
        assert_eq!(whole().await.0, 6);
    }

    #[test]
    fn a_watcher_gets_exactly_the_missing_changes() {
        let feed = feed(10, 5);
        assert_eq!(revisions(feed.pending_update_since(2)), [3, 4, 5]);
        assert_eq!(feed.pending_update_since(5), PendingUpdate::Nothing);
        assert_eq!(
            feed.pending_update_since(0),
            PendingUpdate::Image(feed.image())
        );
    }

    #[test]
    fn a_watcher_too_far_behind_or_of_another_cluster_gets_a_full_image() {
        let feed = feed(3, 10);
        assert_eq!(revisions(feed.pending_update_since(7)), [8, 9, 10]);
        assert_eq!(
            feed.pending_update_since(6),
            PendingUpdate::Image(feed.image())
        );
        assert_eq!(
            feed.pending_update_since(11),
            PendingUpdate::Image(feed.image())
        );
        feed.reset(Arc::new(ClusterImage {
            revision: 20,
            ..Default::default()
        }));
        assert_eq!(
            feed.pending_update_since(10),
            PendingUpdate::Image(feed.image())
        );
    }
}
