//! Keeps the last image from before each restore of the controllers: it describes the logs that they have forgotten.
//!
//! Invariant: a topic stays in such an image until the controllers agree with it again, or an operator has decided.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use chronik_client::{load_image, save_image};
use chronik_types::cluster_image::{ClusterImage, Topic};
use chronik_types::id::{BrokerId, TopicId};
use tracing::warn;

/// In the data folder. Each image has a folder in it, named by its revision.
const FOLDER: &str = "before-restores";

pub(super) struct BeforeRestores {
    broker_id: BrokerId,
    folder: PathBuf,
    last: Arc<ClusterImage>,
    images: Vec<ClusterImage>,
    is_saved: bool,
}

impl BeforeRestores {
    pub(super) fn load(data_dir: &Path, broker_id: BrokerId) -> Self {
        let folder = data_dir.join(FOLDER);
        let load = |entry: std::fs::DirEntry| {
            let loaded = load_image(&entry.path());
            loaded
                .inspect_err(|error| warn!(%error, "ignored an image from before a restore"))
                .ok()?
        };
        let entries = std::fs::read_dir(&folder).into_iter().flatten().flatten();
        let images = entries.filter_map(load).collect();
        Self {
            broker_id,
            folder,
            last: Arc::default(),
            images,
            is_saved: true,
        }
    }

    /// Reduced to the topics with forgotten changes.
    pub(super) fn images(&self) -> &[ClusterImage] {
        &self.images
    }

    /// Takes the next image. Returns the topics whose configs it has from an outdated backup.
    pub(super) async fn follow(&mut self, image: &Arc<ClusterImage>) -> BTreeSet<TopicId> {
        let last = std::mem::replace(&mut self.last, image.clone());
        let is_new = image.is_forgotten(last.revision)
            && self.images.iter().all(|one| one.revision != last.revision);
        if is_new {
            self.images.push(ClusterImage::clone(&last));
            self.is_saved = false;
        }
        let mut outdated = BTreeSet::new();
        // After a crash, the broker may start with an image from before the restore once more.
        for before in self
            .images
            .iter_mut()
            .filter(|before| image.is_forgotten(before.revision))
        {
            let topics: Vec<Arc<Topic>> = before.topics.values().cloned().collect();
            for topic in topics {
                let Some(forgotten) = image.forgotten(before, &topic, Some(self.broker_id)) else {
                    before.remove_topic(topic.topic_id);
                    self.is_saved = false;
                    continue;
                };
                if !forgotten.configs.is_empty() && outdated.insert(topic.topic_id) && is_new {
                    warn!(topic = %topic.name, "retention and compaction are paused: its configs are outdated");
                }
            }
        }
        if !self.is_saved {
            self.save().await;
        }
        outdated
    }

    async fn save(&mut self) {
        let (folder, images) = (self.folder.clone(), self.images.clone());
        let save = move || {
            images
                .iter()
                .try_for_each(|image| save_or_remove(&folder, image))
        };
        match tokio::task::spawn_blocking(save)
            .await
            .unwrap_or_else(|error| Err(error.into()))
        {
            Ok(()) => {
                self.images.retain(|image| !image.topics.is_empty());
                self.is_saved = true;
            }
            Err(error) => warn!(%error, "cannot save the image from before a restore, will retry"),
        }
    }
}

fn save_or_remove(folder: &Path, image: &ClusterImage) -> io::Result<()> {
    let own = folder.join(image.revision.to_string());
    if image.topics.is_empty() {
        return if own.exists() {
            std::fs::remove_dir_all(own)
        } else {
            Ok(())
        };
    }
    save_image(&own, image)?;
    std::fs::File::open(folder)?.sync_all()
}
