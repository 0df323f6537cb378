//! gRPC between services: how connections are made, and the controller client of brokers and gateways.
//!
//! Invariant: a process belongs to one cluster. While no controller answers, the last image stays
//! in use, from memory or from disk.

mod admin;
mod controllers;
mod image_file;
mod image_watch;
mod message_starts;
pub mod rpc;
mod session;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use chronik_types::cluster_image::ClusterImage;
use tokio::sync::{Mutex, watch};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{info, warn};

pub use controllers::{CallError, Controllers, call_error};
pub use image_file::{ImageFileError, load as load_image};
pub use image_watch::{WatchError, image_at};
pub use session::{Member, Registered, Session, Sessions};

/// Time limit for a controller to register a member, to accept a report or to open a watch.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_MIN: Duration = Duration::from_millis(50);
const RETRY_MAX: Duration = Duration::from_secs(1);
/// Time from a change of the image until it is saved, so that several changes take one write.
const SAVE_DELAY: Duration = Duration::from_millis(200);

/// The cluster image, and how current it is.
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
pub enum Joins {
    /// The cluster to which the data in its directory belongs; this never changes.
    ClusterOfData,
    /// The cluster of the first controller that answers after the start.
    AnyCluster,
}

/// Options of the controller client.
pub struct ClientOptions {
    /// `host:port` of each controller's gRPC services.
    pub controllers: Vec<String>,
    /// Directory for the last cluster image.
    pub data_dir: PathBuf,
    pub joins: Joins,
    pub stop: CancellationToken,
}

/// Why the client cannot start.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error("a controller's address is not valid")]
    Address(#[from] rpc::InvalidAddress),
    #[error("cannot read the cluster id from {}", .folder.display())]
    ClusterId {
        folder: PathBuf,
        source: std::io::Error,
    },
}

/// Cheap to clone; all clones are the same client.
#[derive(Clone)]
pub struct ControllerClient {
    inner: Arc<Inner>,
    tasks: TaskTracker,
}

struct Inner {
    controllers: Controllers,
    data_dir: PathBuf,
    joins: Joins,
    /// Empty until it is known. Locked while the first id is saved, because session and watch may
    /// learn it at the same time.
    cluster_id: Mutex<String>,
    view: watch::Sender<ClusterView>,
    stop: CancellationToken,
}

impl ControllerClient {
    /// Loads the saved image. Nothing is sent to a controller before the first call.
    pub fn open(options: ClientOptions) -> Result<Self, ClientError> {
        let folder = options.data_dir;
        let cluster_id = match options.joins {
            Joins::AnyCluster => None,
            Joins::ClusterOfData => {
                image_file::load_cluster_id(&folder).map_err(|source| ClientError::ClusterId {
                    folder: folder.clone(),
                    source,
                })?
            }
        };
        let cluster_id = cluster_id.unwrap_or_default();
        let inner = Inner {
            controllers: Controllers::new(&options.controllers)?,
            view: watch::Sender::new(saved_view(&folder, &cluster_id)),
            data_dir: folder,
            joins: options.joins,
            cluster_id: Mutex::new(cluster_id),
            stop: options.stop,
        };
        Ok(Self {
            inner: Arc::new(inner),
            tasks: TaskTracker::new(),
        })
    }

    /// Registers `member` and follows the image, until the token is cancelled.
    pub fn start<M: Member>(&self, member: M, session: &Session<M::Session>) {
        let stop = &self.inner.stop;
        let session = session.clone().keep(self.clone(), member);
        self.tasks
            .spawn(stop.clone().run_until_cancelled_owned(session));
        let follow = image_watch::follow(self.clone());
        self.tasks
            .spawn(stop.clone().run_until_cancelled_owned(follow));
        self.tasks.spawn(save_images(self.inner.clone()));
    }

    /// The current image, and all later ones.
    pub fn view(&self) -> watch::Receiver<ClusterView> {
        self.inner.view.subscribe()
    }

    pub fn controllers(&self) -> &Controllers {
        &self.inner.controllers
    }

    /// Waits for the client's tasks, which end when its token is cancelled.
    pub async fn stopped(&self) {
        self.tasks.close();
        self.tasks.wait().await;
    }

    pub(crate) fn view_sender(&self) -> &watch::Sender<ClusterView> {
        &self.inner.view
    }

    /// The cluster to which this process belongs; empty until it is known.
    pub(crate) async fn cluster_id(&self) -> String {
        self.inner.cluster_id.lock().await.clone()
    }

    /// Compares a controller's cluster id with ours, and keeps the first one. Returns false if the
    /// controller belongs to another cluster: then ignore what it sends.
    pub(crate) async fn is_our_cluster(&self, cluster_id: &str) -> bool {
        let mut ours = self.inner.cluster_id.lock().await;
        if !ours.is_empty() {
            return *ours == cluster_id;
        }
        if cluster_id.is_empty() {
            return true;
        }
        if self.inner.joins == Joins::ClusterOfData {
            let (folder, id) = (self.inner.data_dir.clone(), cluster_id.to_owned());
            let save = move || image_file::save_cluster_id(&folder, &id);
            match tokio::task::spawn_blocking(save).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => {
                    warn!(%error, "cannot save the cluster id");
                    return false;
                }
                Err(_) => return false,
            }
        }
        cluster_id.clone_into(&mut ours);
        info!(cluster_id, "joined a cluster");
        true
    }
}

fn saved_view(folder: &Path, cluster_id: &str) -> ClusterView {
    match image_file::load(folder) {
        Ok(Some(image)) if cluster_id.is_empty() || image.cluster_id == cluster_id => {
            info!(
                revision = image.revision,
                "starting with the saved cluster image"
            );
            return ClusterView {
                image: Arc::new(image),
                ..ClusterView::default()
            };
        }
        Ok(Some(image)) => {
            let found = image.cluster_id;
            warn!(
                found,
                "ignored the saved cluster image: it belongs to another cluster"
            );
        }
        Ok(None) => {}
        Err(error) => warn!(
            error = &error as &dyn std::error::Error,
            "ignored the saved cluster image; waiting for a controller"
        ),
    }
    ClusterView::default()
}

/// Saves the images that controllers send, with a delay that combines several changes, and the last
/// one when the process stops.
async fn save_images(inner: Arc<Inner>) {
    let mut view = inner.view.subscribe();
    let mut saved = view.borrow().image.revision;
    while !inner.stop.is_cancelled() {
        let is_new = |view: &ClusterView| view.live && view.image.revision != saved;
        let next = async {
            drop(view.wait_for(is_new).await);
            sleep(SAVE_DELAY).await;
        };
        tokio::select! {
            () = next => {}
            () = inner.stop.cancelled() => {}
        }
        let last = inner.view.borrow().clone();
        if !is_new(&last) {
            continue;
        }
        let folder = inner.data_dir.clone();
        let revision = last.image.revision;
        let save = move || image_file::save(&folder, &last.image);
        if let Ok(Err(error)) = tokio::task::spawn_blocking(save).await {
            warn!(%error, "cannot save the cluster image; check data-dir");
        }
        // After a failed save, the next image is saved instead of trying again.
        saved = revision;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(folder: &Path, joins: Joins) -> ControllerClient {
        ControllerClient::open(ClientOptions {
            controllers: vec!["127.0.0.1:1".to_owned()],
            data_dir: folder.to_owned(),
            joins,
            stop: CancellationToken::new(),
        })
        .unwrap()
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_client_with_data_joins_only_one_cluster() {
        let folder = tempfile::tempdir().unwrap();
        let first = client(folder.path(), Joins::ClusterOfData);
        let joins = (0..8).map(|_| {
            let client = first.clone();
            tokio::spawn(async move { client.is_our_cluster("ours").await })
        });
        for joined in futures::future::join_all(joins).await {
            assert!(joined.unwrap());
        }
        assert!(!first.is_our_cluster("another").await);
        let restarted = client(folder.path(), Joins::ClusterOfData);
        assert!(!restarted.is_our_cluster("another").await);
        let without_data = client(folder.path(), Joins::AnyCluster);
        assert!(without_data.is_our_cluster("another").await);
        assert!(!without_data.is_our_cluster("ours").await);
    }
}
