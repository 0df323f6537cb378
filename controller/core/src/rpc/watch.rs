//! Streams the cluster image to watchers. Every controller serves the image that it has applied.
//!
//! Invariant: a stream's events continue from the watcher's revision without a gap. A slow watcher has a bounded number
//! of waiting events, and gets a full image when the changes that it needs are no longer kept.

use std::sync::Arc;
use std::time::Duration;

use chronik_client::rpc::ServiceRole;
use chronik_controller_metadata::image_feed::PendingUpdate;
use chronik_proto::v1;
use chronik_proto::v1::watch_server::Watch;
use chronik_types::cluster_image::ClusterImage;
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

use crate::admin::quorum::wait_for_latest_metadata;
use crate::controller::ControllerHandle;
use crate::history::has_diverged;

/// Most events that wait for one watcher.
const EVENTS_MAX: usize = 16;
/// Longest time for which a watcher that is ahead of this controller waits for it.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);

pub struct WatchRpc {
    controller: ControllerHandle,
    stop: CancellationToken,
}

impl WatchRpc {
    pub fn new(controller: ControllerHandle, stop: CancellationToken) -> Self {
        Self { controller, stop }
    }
}

type WatchEventSender = mpsc::Sender<Result<v1::WatchEvent, Status>>;

#[tonic::async_trait]
impl Watch for WatchRpc {
    type WatchImageStream = ReceiverStream<Result<v1::WatchEvent, Status>>;

    async fn watch_image(
        &self,
        request: Request<v1::WatchRequest>,
    ) -> Result<Response<Self::WatchImageStream>, Status> {
        self.controller.require_membership()?;
        let is_broker = request.extensions().get() == Some(&ServiceRole::Broker);
        let mut request = request.into_inner();
        request.with_credentials &= !is_broker;
        let (events, stream) = mpsc::channel(EVENTS_MAX);
        let controller = self.controller.clone();
        let stop = self.stop.clone();
        tokio::spawn(async move {
            controller.metrics().watchers.inc();
            tokio::select! {
                _ = stream_watch_events(&controller, request, &events) => {}
                () = events.closed() => {}
                () = controller.node().membership_state().wait_until_non_member() => {}
                () = stop.cancelled() => {}
            }
            controller.metrics().watchers.dec();
        });
        Ok(Response::new(ReceiverStream::new(stream)))
    }
}

/// Sends events until the watcher disconnects.
async fn stream_watch_events(
    controller: &ControllerHandle,
    request: v1::WatchRequest,
    events: &WatchEventSender,
) -> Option<()> {
    let feed = controller.feed();
    let mut images = feed.subscribe();
    // A controller that belongs to no cluster yet has nothing to show, but another may have.
    let has_cluster = images.wait_for(|image| !image.cluster_id.is_empty());
    tokio::time::timeout(CATCH_UP_TIMEOUT, has_cluster)
        .await
        .ok()?
        .ok()?;
    let mut revision = await_start_revision(&mut images, &request).await;
    if revision == 0 {
        // The watcher may have nothing to compare the image with, and ours may have users that were deleted since.
        // Without an image, it asks the next controller.
        let current = tokio::time::timeout(CATCH_UP_TIMEOUT, wait_for_latest_metadata(controller));
        current.await.ok()?.ok()?;
    }
    loop {
        images.borrow_and_update();
        match feed.pending_update_since(revision) {
            PendingUpdate::Nothing => images.changed().await.ok()?,
            PendingUpdate::Image(image) => {
                let (sent, event) = feed
                    .encode_image_event(image, request.with_credentials)
                    .await?;
                controller.metrics().full_images.inc();
                revision = sent;
                events.send(Ok(event)).await.ok()?;
            }
            PendingUpdate::Changes(changes) => {
                for change in changes {
                    revision = change.revision();
                    let event = change.to_watch_event(request.with_credentials, &feed.traces);
                    events.send(Ok(event)).await.ok()?;
                }
            }
        }
    }
}

/// The revision from which the stream starts: the watcher's, if it exists here. A watcher that
/// comes from a controller that was ahead waits a little, rather than going back in time.
async fn await_start_revision(
    images: &mut watch::Receiver<Arc<ClusterImage>>,
    request: &v1::WatchRequest,
) -> u64 {
    if request.cluster_id != images.borrow().cluster_id {
        return 0;
    }
    let reached = images.wait_for(|image| image.revision >= request.from_revision);
    let Ok(Ok(image)) = tokio::time::timeout(CATCH_UP_TIMEOUT, reached).await else {
        return 0;
    };
    // Changes would mix two histories in the watcher's image. It refuses the whole one.
    match has_diverged(&image, request.from_revision, &request.leadership) {
        true => 0,
        false => request.from_revision,
    }
}
