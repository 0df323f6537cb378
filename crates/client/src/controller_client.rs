//! The controller client of brokers and gateways. Its submodules are its tasks and calls.
//!
//! Invariant: a process belongs to one cluster. While no controller responds, the last image stays in use, from memory
//! or from disk. No image below the floor of the cluster level is published, and a process registers only once it has
//! seen its cluster at the floor.

mod admin;
mod floor;
mod image_saver;
pub mod image_watch;
pub mod session;

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use chronik_types::cluster_image::ClusterImage;
use chronik_types::cluster_level::{BELOW_FLOOR_ADVICE, ClusterLevel, RecordedLevel};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{info, warn};

use crate::rpc::{self, ClusterIdentity, OwnCluster};
use crate::session_thread::SessionRuntime;
use crate::{ChangeTraces, ControllerChannels, SavedImage, SessionThread, image_file};
use image_watch::ImageWatchError;
use session::{SessionHandle, SessionMember};

/// This file has the setting `controllers` with which a gateway has saved its image. With another setting, the gateway
/// may be meant for another cluster, and does not call the controllers of that image.
const SEEDS_FILE: &str = "controllers";
/// These files have no checksum.
const DAMAGED_IDS_ADVICE: &str =
    "if the file cluster-id or founding-id is damaged, set it aside: the saved image has both ids";

/// The cluster image, and how current it is. It is empty until the process has one at the floor or above.
#[derive(Debug, Clone, Default)]
pub struct ClusterView {
    pub image: Arc<ClusterImage>,
    /// A controller has sent the image to this process. Otherwise it was only loaded from disk.
    pub live: bool,
    /// A controller is connected, so the image is up to date.
    pub connected: bool,
}

/// Which cluster a process joins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JoinPolicy {
    /// The cluster to which the data in its directory belongs; this never changes.
    ClusterOfDataDir,
    /// The cluster of the first controller that responds after the start.
    AnyCluster,
}

/// Options of the controller client.
pub struct ControllerClientOptions {
    /// Where controllers are found: `host:port` of their gRPC services, or `srv:NAME`.
    pub controllers: Vec<String>,
    /// Directory for the last cluster image.
    pub data_dir: PathBuf,
    pub join_policy: JoinPolicy,
    /// With `JoinPolicy::ClusterOfDataDir`, the client raises this whenever it has recorded a level in `data_dir`.
    pub level: RecordedLevel,
    /// The certificates and names of this process. The client sets its cluster.
    pub cluster: OwnCluster,
    pub stop: CancellationToken,
}

/// Why the client cannot start.
#[derive(Debug, thiserror::Error)]
pub enum ControllerClientError {
    #[error("a controller's address is not valid")]
    Address(#[from] rpc::InvalidAddress),
    #[error("cannot read the cluster id from {}; {DAMAGED_IDS_ADVICE}", .folder.display())]
    ClusterId {
        folder: PathBuf,
        source: std::io::Error,
    },
    #[error("{} has data of cluster level {level}, which needs a later release", .folder.display())]
    LevelTooHigh {
        folder: PathBuf,
        level: ClusterLevel,
    },
    #[error("cannot record the cluster level in {}; if the disk is full, free a little space", .folder.display())]
    RecordLevel {
        folder: PathBuf,
        source: std::io::Error,
    },
    #[error(transparent)]
    Unsupported(#[from] UnsupportedLevel),
}

/// The cluster is at a level at which this program cannot work. The process has to end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum UnsupportedLevel {
    #[error("the cluster is at level {0}, which is too old for this program: {BELOW_FLOOR_ADVICE}")]
    BelowFloor(ClusterLevel),
    #[error("the cluster is at level {0}, which needs a later release")]
    AboveTop(ClusterLevel),
}

/// Cheap to clone; all clones are the same client.
#[derive(Clone)]
pub struct ControllerClient {
    inner: Arc<ClientState>,
    tasks: TaskTracker,
}

struct ClientState {
    /// Runs the session, and the connections of `controllers`.
    session_runtime: SessionRuntime,
    controllers: ControllerChannels,
    download_controllers: ControllerChannels,
    /// What `SEEDS_FILE` has for this process.
    seeds: String,
    data_dir: PathBuf,
    join_policy: JoinPolicy,
    level: RecordedLevel,
    /// Held while the level is written, which both the watch and the saver do.
    level_write_lock: Mutex<()>,
    /// The folder had recorded the floor, or a higher level, when the client was opened.
    is_folder_at_floor: bool,
    /// The level of an image that was refused because it is below the floor.
    refused_level: watch::Sender<Option<ClusterLevel>>,
    cluster: OwnCluster,
    /// The cluster id for registrations.
    cluster_id: OnceLock<String>,
    view: watch::Sender<ClusterView>,
    /// Unlike `view`, this may be below the floor.
    saved_image: SavedImage,
    traces: ChangeTraces,
    stop: CancellationToken,
}

impl ClientState {
    /// Call this before the image is published, so that connections to its members find them.
    fn update_addresses(&self, image: &ClusterImage) {
        self.cluster.name_resolver().update_from_image(image);
        self.download_controllers.update_from_image(image);
        let _entered = self.session_runtime.runtime.enter();
        self.controllers.update_from_image(image);
    }

    fn saved_seeds_match(&self) -> bool {
        std::fs::read(self.data_dir.join(SEEDS_FILE))
            .is_ok_and(|saved| saved == self.seeds.as_bytes())
    }

    /// Binds a folder that belongs to no cluster to that of `image`. Blocks on the disk.
    fn record_cluster(&self, image: &ClusterImage) -> std::io::Result<()> {
        image_file::save_cluster(&self.data_dir, image, &rpc::founding_id(image))
    }

    /// Blocks on the disk.
    fn record_level(&self, image: &ClusterImage) -> std::io::Result<()> {
        if self.join_policy == JoinPolicy::ClusterOfDataDir {
            let _recording = self.level_write_lock.lock();
            image_file::raise_level(&self.data_dir, image)?;
        }
        self.level.raise(image.level());
        Ok(())
    }

    fn save_image(&self, image: &ClusterImage) -> std::io::Result<()> {
        self.record_level(image)?;
        image_file::save(&self.data_dir, image)?;
        let is_needed =
            || self.controllers.needs_discovery(image) || self.data_dir.join(SEEDS_FILE).exists();
        if self.join_policy == JoinPolicy::AnyCluster && is_needed() && !self.saved_seeds_match() {
            image_file::replace_file(&self.data_dir, SEEDS_FILE, self.seeds.as_bytes())?;
        }
        Ok(())
    }
}

impl ControllerClient {
    /// Loads the saved image. Nothing is sent to a controller before the first call.
    pub fn open(options: ControllerClientOptions) -> Result<Self, ControllerClientError> {
        Self::open_with_runtime(options, SessionRuntime::current())
    }

    /// Like `open`, but the session runs on `thread`, so that a busy process keeps it.
    pub fn open_on_session_thread(
        options: ControllerClientOptions,
        thread: &SessionThread,
    ) -> Result<Self, ControllerClientError> {
        Self::open_with_runtime(options, thread.session_runtime.clone())
    }

    fn open_with_runtime(
        options: ControllerClientOptions,
        session_runtime: SessionRuntime,
    ) -> Result<Self, ControllerClientError> {
        let folder = options.data_dir;
        let mut saved = load_saved_image(&folder);
        let mut is_folder_at_floor = false;
        let (cluster_id, identity) = match options.join_policy {
            JoinPolicy::AnyCluster => None,
            JoinPolicy::ClusterOfDataDir => {
                let unreadable = |source| ControllerClientError::ClusterId {
                    folder: folder.clone(),
                    source,
                };
                let level = load_folder_level(&folder)?;
                options.level.raise(level);
                is_folder_at_floor = level >= ClusterLevel::FLOOR;
                load_folder_identity(&folder, &saved).map_err(unreadable)?
            }
        }
        .unzip();
        if let (Some(ours), Some(found)) = (&identity, ClusterIdentity::from_image(&saved))
            && *ours != found
        {
            warn!(%found, advice = DAMAGED_IDS_ADVICE, "ignored the saved cluster image: it belongs to another cluster");
            saved = Arc::default();
        }
        // An image is saved only after its level, so it stands in for a missing file.
        options.level.raise(saved.level());
        let cluster = options.cluster.with_identity(identity);
        let controllers = {
            let _entered = session_runtime.runtime.enter();
            ControllerChannels::new(&options.controllers, &cluster)?
        };
        let inner = ClientState {
            session_runtime,
            controllers,
            download_controllers: ControllerChannels::new_in_order(&options.controllers, &cluster)?,
            seeds: options.controllers.join("\n"),
            view: watch::Sender::new(first_view(&saved)),
            saved_image: SavedImage::default(),
            traces: ChangeTraces::default(),
            data_dir: folder,
            join_policy: options.join_policy,
            level: options.level,
            level_write_lock: Mutex::default(),
            is_folder_at_floor,
            refused_level: watch::Sender::default(),
            cluster,
            cluster_id: cluster_id.map(OnceLock::from).unwrap_or_default(),
            stop: options.stop,
        };
        inner.saved_image.set(saved.clone());
        inner.cluster.name_resolver().update_from_image(&saved);
        if inner.join_policy == JoinPolicy::ClusterOfDataDir || inner.saved_seeds_match() {
            inner.update_addresses(&saved);
        }
        Ok(Self {
            inner: Arc::new(inner),
            tasks: TaskTracker::new(),
        })
    }

    /// Registers `member` and follows the image, until the token is cancelled.
    pub fn start_session<M: SessionMember>(&self, member: M, session: &SessionHandle<M::Session>) {
        let stop = &self.inner.stop;
        let session = session.clone().keep_alive(self.clone(), member);
        let session = stop.clone().run_until_cancelled_owned(session);
        self.tasks
            .spawn_on(session, &self.inner.session_runtime.runtime);
        let follow = image_watch::run_image_watch(self.clone(), M::CHECKS_PASSWORDS);
        self.tasks
            .spawn(stop.clone().run_until_cancelled_owned(follow));
        self.tasks
            .spawn(image_saver::save_images(self.inner.clone()));
    }

    /// The current image, and all later ones.
    pub fn watch_view(&self) -> watch::Receiver<ClusterView> {
        self.inner.view.subscribe()
    }

    /// The newest image that the process has had, also a saved one below the floor. It shows how far the controllers
    /// had come, and is not for serving.
    pub fn newest_known_image(&self) -> Arc<ClusterImage> {
        let view = self.inner.view.borrow();
        match view.live {
            true => view.image.clone(),
            false => self.inner.saved_image.get(),
        }
    }

    /// Ends when an image shows a level at which this program cannot work. A process that was down during `finalize`
    /// finds out only in this way.
    pub fn wait_for_unsupported_level(&self) -> BoxFuture<'static, UnsupportedLevel> {
        let inner = self.inner.clone();
        Box::pin(async move {
            let (mut view, mut refused) = (inner.view.subscribe(), inner.refused_level.subscribe());
            loop {
                if let Some(level) = *refused.borrow_and_update() {
                    return UnsupportedLevel::BelowFloor(level);
                }
                let level = view.borrow_and_update().image.level();
                if level > ClusterLevel::TOP {
                    return UnsupportedLevel::AboveTop(level);
                }
                tokio::select! {
                    _ = view.changed() => {}
                    _ = refused.changed() => {}
                }
            }
        })
    }

    /// The cluster of this process, for its other connections and its server.
    pub fn cluster(&self) -> &OwnCluster {
        &self.inner.cluster
    }

    pub fn saved_image(&self) -> &SavedImage {
        &self.inner.saved_image
    }

    pub fn traces(&self) -> &ChangeTraces {
        &self.inner.traces
    }

    pub fn controllers(&self) -> &ControllerChannels {
        &self.inner.controllers
    }

    /// Connections apart from those for heartbeats, which a slow download must not hold up.
    pub fn controllers_for_downloads(&self) -> &ControllerChannels {
        &self.inner.download_controllers
    }

    /// Waits for the client's tasks, which end when its token is cancelled.
    pub async fn wait_stopped(&self) {
        self.tasks.close();
        self.tasks.wait().await;
    }

    fn view_sender(&self) -> &watch::Sender<ClusterView> {
        &self.inner.view
    }

    /// The cluster to which this process belongs; empty until it is known.
    fn cluster_id(&self) -> &str {
        self.inner.cluster_id.get().map_or("", String::as_str)
    }

    /// Whether the cluster is known to have reached the floor. Controllers of an older program must not register this
    /// process, since they would then rely on it.
    fn may_register(&self) -> bool {
        self.inner.is_folder_at_floor
            || self.inner.view.borrow().image.level() >= ClusterLevel::FLOOR
    }

    /// Records a new level before its image is published, so that what the image requires can be written.
    async fn record_level(&self, image: &ClusterImage) {
        if self.inner.join_policy == JoinPolicy::ClusterOfDataDir
            && self.inner.level.get() < image.level()
        {
            let (inner, image) = (self.inner.clone(), image.clone());
            // After a failure, writers stay at the old level. The saver tries again, and logs the error.
            drop(tokio::task::spawn_blocking(move || inner.record_level(&image)).await);
        }
    }

    /// Rejects the image of another cluster than the one that this process has joined.
    fn check_cluster(&self, image: &ClusterImage) -> Result<(), ImageWatchError> {
        let theirs = ClusterIdentity::from_image(image).ok_or(ImageWatchError::NoCluster)?;
        let ours = self.cluster().identity();
        let conflict = ours.and_then(|ours| theirs.describe_mismatch(&ours));
        conflict.map_or(Ok(()), |why| Err(ImageWatchError::OtherCluster(why)))
    }

    /// Joins the cluster of the first image at the floor or above, and rejects the images of all others. Only the watch
    /// calls it.
    async fn join_or_check_cluster(&self, image: &ClusterImage) -> Result<(), ImageWatchError> {
        self.check_cluster(image)?;
        if self.cluster().is_identity_known() || image.level() < ClusterLevel::FLOOR {
            return Ok(());
        }
        if self.inner.join_policy == JoinPolicy::ClusterOfDataDir {
            let (inner, image) = (self.inner.clone(), image.clone());
            let saved = tokio::task::spawn_blocking(move || inner.record_cluster(&image)).await;
            saved
                .unwrap_or_else(|error| Err(error.into()))
                .map_err(ImageWatchError::Save)?;
        }
        let cluster_id = self
            .inner
            .cluster_id
            .get_or_init(|| image.cluster_id.clone());
        self.cluster().adopt_identity(image);
        info!(cluster_id, "joined a cluster");
        Ok(())
    }
}

/// The level that a broker's folder has recorded. Refuses a folder that this release must not touch.
pub fn load_folder_level(folder: &Path) -> Result<ClusterLevel, ControllerClientError> {
    let folder = folder.to_owned();
    match image_file::load_level(&folder) {
        Ok(level) if level > ClusterLevel::TOP => {
            Err(ControllerClientError::LevelTooHigh { folder, level })
        }
        Ok(level) => Ok(level),
        Err(source) => Err(ControllerClientError::ClusterId { folder, source }),
    }
}

/// The id and the identity of the cluster to which a folder belongs. Its saved image stands in for missing files.
fn load_folder_identity(
    folder: &Path,
    saved: &ClusterImage,
) -> std::io::Result<Option<(String, ClusterIdentity)>> {
    let cluster_id =
        image_file::load_cluster_id(folder)?.unwrap_or_else(|| saved.cluster_id.clone());
    let founding_id =
        image_file::load_founding_id(folder)?.unwrap_or_else(|| rpc::founding_id(saved));
    let identity = ClusterIdentity::new(&cluster_id, Some(&founding_id));
    Ok(identity.map(|identity| (cluster_id, identity)))
}

/// An empty image if there is none.
fn load_saved_image(folder: &Path) -> Arc<ClusterImage> {
    let loaded = image_file::load(folder).unwrap_or_else(|error| {
        warn!(
            error = &error as &dyn std::error::Error,
            "ignored the saved cluster image; waiting for a controller"
        );
        None
    });
    Arc::new(loaded.unwrap_or_default())
}

fn first_view(saved: &Arc<ClusterImage>) -> ClusterView {
    let (revision, level) = (saved.revision, saved.level());
    if level < ClusterLevel::FLOOR {
        if revision > 0 {
            info!(revision, %level, "the saved cluster image is too old to serve from; waiting for a controller");
        }
        return ClusterView::default();
    }
    info!(revision, "starting with the saved cluster image");
    ClusterView {
        image: saved.clone(),
        ..ClusterView::default()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use chronik_types::facts::ClusterFact;

    use super::*;

    fn client(folder: &Path, joins: JoinPolicy) -> ControllerClient {
        open(folder, joins).unwrap()
    }

    fn open(folder: &Path, joins: JoinPolicy) -> Result<ControllerClient, ControllerClientError> {
        ControllerClient::open(ControllerClientOptions {
            controllers: vec!["127.0.0.1:1".to_owned()],
            data_dir: folder.to_owned(),
            cluster: OwnCluster::default(),
            join_policy: joins,
            level: RecordedLevel::default(),
            stop: CancellationToken::new(),
        })
    }

    pub(super) fn image_at(cluster_id: &str, revision: u64, level: ClusterLevel) -> ClusterImage {
        let mut image = ClusterImage {
            cluster_id: cluster_id.to_owned(),
            revision,
            ..Default::default()
        };
        image.set_fact(ClusterFact::Level(level));
        image
    }

    async fn admits(client: &ControllerClient, cluster_id: &str) -> bool {
        let image = image_at(cluster_id, 1, ClusterLevel::FLOOR);
        client.join_or_check_cluster(&image).await.is_ok()
    }

    #[tokio::test]
    async fn a_client_with_data_joins_only_one_cluster() {
        let folder = tempfile::tempdir().unwrap();
        let first = client(folder.path(), JoinPolicy::ClusterOfDataDir);
        assert!(admits(&first, "ours").await);
        assert!(!admits(&first, "another").await);
        let restarted = client(folder.path(), JoinPolicy::ClusterOfDataDir);
        assert!(!admits(&restarted, "another").await);
        assert!(admits(&restarted, "ours").await);
        let without_data = client(folder.path(), JoinPolicy::AnyCluster);
        assert!(admits(&without_data, "another").await);
        assert!(!admits(&without_data, "ours").await);
    }

    #[tokio::test]
    async fn writers_get_a_level_only_once_the_folder_has_it() {
        let folder = tempfile::tempdir().unwrap();
        let client = client(folder.path(), JoinPolicy::ClusterOfDataDir);
        let mut image = ClusterImage::default();
        image.set_fact(ClusterFact::Level(ClusterLevel::TOP));
        let obstacle = folder.path().join("cluster-id");
        std::fs::create_dir(&obstacle).unwrap();
        client.record_level(&image).await;
        assert_eq!(client.inner.level.get(), ClusterLevel::FLOOR);
        std::fs::remove_dir(&obstacle).unwrap();
        client.record_level(&image).await;
        assert_eq!(client.inner.level.get(), ClusterLevel::TOP);
        assert_eq!(load_folder_level(folder.path()).unwrap(), ClusterLevel::TOP);
    }

    #[tokio::test]
    async fn a_failed_save_is_repeated_without_a_new_image() {
        let folder = tempfile::tempdir().unwrap();
        let client = client(folder.path(), JoinPolicy::ClusterOfDataDir);
        let obstacle = folder.path().join("cluster-image");
        std::fs::create_dir(&obstacle).unwrap();
        let steps = async {
            client.inner.view.send_modify(|view| {
                view.live = true;
                view.image = Arc::new(image_at("ours", 1, ClusterLevel::TOP));
            });
            let mut checks = tokio::time::interval(Duration::from_millis(150));
            // The level is the first step of a save.
            while client.inner.level.get() < ClusterLevel::TOP {
                checks.tick().await;
            }
            std::fs::remove_dir(&obstacle).unwrap();
            while !obstacle.is_file() {
                checks.tick().await;
            }
            client.inner.stop.cancel();
        };
        let both = async { tokio::join!(image_saver::save_images(client.inner.clone()), steps) };
        tokio::time::timeout(Duration::from_secs(20), both)
            .await
            .unwrap();
    }

    #[tokio::test]
    async fn a_folder_is_refused_by_releases_below_its_level() {
        let folder = tempfile::tempdir().unwrap();
        let raise =
            |level| image_file::raise_level(folder.path(), &image_at("ours", 1, level)).unwrap();
        raise(ClusterLevel::FLOOR);
        // Release 0.1 has no levels, and reads the file as text.
        assert!(std::fs::read_to_string(folder.path().join("cluster-id")).is_err());
        assert_eq!(
            client(folder.path(), JoinPolicy::ClusterOfDataDir).cluster_id(),
            "ours"
        );
        raise(ClusterLevel(ClusterLevel::TOP.0 + 1));
        raise(ClusterLevel::TOP);
        assert!(matches!(
            open(folder.path(), JoinPolicy::ClusterOfDataDir),
            Err(ControllerClientError::LevelTooHigh { .. })
        ));
    }

    #[tokio::test]
    async fn a_cluster_without_a_founding_id_differs_from_each_that_has_one() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("cluster-id"), "ours\n").unwrap();
        let upgraded = client(folder.path(), JoinPolicy::ClusterOfDataDir);
        assert!(admits(&upgraded, "ours").await);
        let founded_again = ClusterIdentity::new("ours", Some("1")).unwrap();
        assert!(
            founded_again
                .describe_mismatch(&upgraded.cluster().identity().unwrap())
                .is_some()
        );
        std::fs::write(folder.path().join("founding-id"), "1\n").unwrap();
        assert!(!admits(&client(folder.path(), JoinPolicy::ClusterOfDataDir), "ours").await);
    }
}
