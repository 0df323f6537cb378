//! Keeps the last image from before each restore of the controllers: it describes what they have forgotten.
//!
//! Invariant: a topic or a group stays in it until the controllers agree with it again, or an operator has decided.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context as _;
use arc_swap::ArcSwap;
use chronik_broker_replication::disk::blocking;
use chronik_client::{load_image, save_image};
use chronik_types::cluster_image::{ClusterImage, Topic};
use chronik_types::id::{BrokerId, TopicId};
use chronik_types::resource_configs::{ConfigValues, ResourceKind};
use tracing::warn;

use crate::legacy::{is_pre_restore_image_obsolete, unserved_image};

/// In the data folder. Each image has a folder in it, named by its revision.
const FOLDER: &str = "before-restores";

/// The images that the controllers may have forgotten, newest first. It includes the last one that the reconciler has
/// seen, because readers may get the first image of a restore sooner.
#[derive(Clone, Default)]
pub struct EarlierImages(Arc<ArcSwap<Vec<Arc<ClusterImage>>>>);

impl EarlierImages {
    /// Calls `read` with the group's configs. Forgotten ones stay in force, since a share group would otherwise skip
    /// records or deliver aborted ones.
    pub fn with_group_configs<T>(
        &self,
        image: &ClusterImage,
        group: &str,
        read: impl FnOnce(&ConfigValues) -> T,
    ) -> T {
        let earlier = self.0.load();
        let forgotten = earlier
            .iter()
            .find_map(|before| image.forgotten_group_configs(before, group));
        read(forgotten.unwrap_or_else(|| image.resource_configs.get(ResourceKind::Group, group)))
    }
}

pub(super) struct PreRestoreImages {
    broker_id: BrokerId,
    folder: PathBuf,
    last: Arc<ClusterImage>,
    images: Vec<Arc<ClusterImage>>,
    earlier: EarlierImages,
    is_saved: bool,
}

impl PreRestoreImages {
    /// Fails if an image is unreadable: without it, retention would resume with the configs of the backup.
    pub(super) fn load(
        data_dir: &Path,
        broker_id: BrokerId,
        saved: &Arc<ClusterImage>,
    ) -> anyhow::Result<Self> {
        let folder = data_dir.join(FOLDER);
        let images = load_images(&folder).with_context(|| {
            format!(
                "cannot read the metadata from before a restore in {}; check the retention of all topics, then move \
                 the unreadable part out of that folder",
                folder.display()
            )
        })?;
        Ok(Self {
            broker_id,
            folder,
            last: unserved_image(saved),
            images,
            earlier: EarlierImages::default(),
            is_saved: true,
        })
    }

    /// The images, reduced to the topics with forgotten changes.
    pub(super) fn images(&self) -> &[Arc<ClusterImage>] {
        &self.images
    }

    pub(super) fn earlier_images(&self) -> EarlierImages {
        self.earlier.clone()
    }

    /// Takes the next image. Returns the topics whose configs it has, or may have, from an outdated backup.
    pub(super) async fn apply_image(&mut self, image: &Arc<ClusterImage>) -> BTreeSet<TopicId> {
        // The broker has no image to serve from yet. The empty one must not displace the last.
        if image.revision == 0 {
            return BTreeSet::new();
        }
        let last = std::mem::replace(&mut self.last, image.clone());
        let is_new = image.is_revision_forgotten(last.revision)
            && self.images.iter().all(|one| one.revision != last.revision);
        if is_new {
            self.images.push(reduce_image(last));
            self.is_saved = false;
        }
        let (mut outdated, paused) = (BTreeSet::new(), image.topics_with_paused_deletions());
        // A topic that an older image has stays in the later ones, which say what has become of it.
        let mut remembered = BTreeSet::new();
        self.images.sort_by_key(|before| before.revision);
        // After a crash, the broker may start with an image from before the restore once more.
        for before in self
            .images
            .iter_mut()
            .filter(|before| image.is_revision_forgotten(before.revision))
        {
            let topics: Vec<Arc<Topic>> = before.topics.values().cloned().collect();
            for topic in topics {
                let Some(forgotten) = image.forgotten_changes(before, &topic, Some(self.broker_id))
                else {
                    let is_moving_back =
                        paused.contains(&topic.topic_id) && image.is_topic_moving_back(&topic);
                    if !is_moving_back && !remembered.contains(&topic.topic_id) {
                        Arc::make_mut(before).remove_topic(topic.topic_id);
                        self.is_saved = false;
                    }
                    continue;
                };
                remembered.insert(topic.topic_id);
                if !forgotten.configs.is_empty() && outdated.insert(topic.topic_id) && is_new {
                    warn!(topic = %topic.name, "retention and compaction are paused: its configs are outdated");
                }
            }
        }
        outdated.extend(paused);
        let mut earlier = [&self.images[..], std::slice::from_ref(image)].concat();
        earlier.sort_by_key(|one| Reverse(one.revision));
        self.earlier.0.store(Arc::new(earlier));
        if !self.is_saved
            || self
                .images
                .iter()
                .any(|before| is_pre_restore_image_obsolete(image, before))
        {
            self.save().await;
        }
        outdated
    }

    async fn save(&mut self) {
        let (folder, images, now) = (self.folder.clone(), self.images.clone(), self.last.clone());
        let save = move || {
            images
                .iter()
                .try_for_each(|image| save_or_remove_image(&folder, &now, image))
        };
        match blocking::spawn(save)
            .await
            .unwrap_or_else(|error| Err(error.into()))
        {
            Ok(()) => {
                self.images
                    .retain(|before| !is_pre_restore_image_obsolete(&self.last, before));
                self.is_saved = true;
            }
            Err(error) => warn!(%error, "cannot save the image from before a restore, will retry"),
        }
    }
}

fn load_images(folder: &Path) -> anyhow::Result<Vec<Arc<ClusterImage>>> {
    let entries = match std::fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut images = Vec::new();
    for entry in entries {
        // A crash during its first save or its removal leaves a folder without an image.
        images.extend(load_image(&entry?.path())?.map(Arc::new));
    }
    Ok(images)
}

/// The image without ACLs, quotas and the like, which no recovery reads.
fn reduce_image(mut image: Arc<ClusterImage>) -> Arc<ClusterImage> {
    let configs = &mut Arc::make_mut(&mut image).resource_configs;
    for resource in std::mem::take(configs).all() {
        if matches!(resource.kind, ResourceKind::Broker | ResourceKind::Group) {
            configs.set(resource);
        }
    }
    image
}

fn save_or_remove_image(folder: &Path, now: &ClusterImage, image: &ClusterImage) -> io::Result<()> {
    let own = folder.join(image.revision.to_string());
    if is_pre_restore_image_obsolete(now, image) {
        return if own.exists() {
            std::fs::remove_dir_all(own)
        } else {
            Ok(())
        };
    }
    save_image(&own, image)?;
    std::fs::File::open(folder)?.sync_all()
}
