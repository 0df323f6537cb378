//! Follows the cluster image: receives a full image, or the changes since the last revision it has.
//!
//! Invariant: the image never goes back to an older revision, and never changes to another cluster or history.

use std::sync::Arc;

use chronik_proto::{InvalidMessage, decode_image, uuid_bytes, v1};
use chronik_telemetry::log_limit::LogLimit;
use chronik_types::backoff::Backoff;
use chronik_types::cluster_image::{ClusterImage, ImageChange};
use chronik_types::cluster_level::ClusterLevel;
use futures::FutureExt;
use prost::bytes::Bytes;
use tokio::time::{sleep, timeout};
use tonic::{Status, Streaming};
use tracing::{debug, info, warn};

use super::{ClusterView, ControllerClient};
use crate::rpc::{ClusterIdentity, ServiceChannel};
use crate::{CALL_TIMEOUT, RETRY_MAX, RETRY_MIN, rpc};

/// Most changes that are applied before the image is published.
const CHANGES_AT_ONCE_MAX: usize = 64;
const SMALL_IMAGE_BYTES: usize = 64 << 10;

/// Why a watch ended.
#[derive(Debug, thiserror::Error)]
pub enum ImageWatchError {
    #[error("{}", .0.message())]
    Status(Box<Status>),
    #[error("no answer in time")]
    Timeout,
    #[error("the controller ended the watch")]
    Ended,
    #[error("the controller sent an invalid event: {0}")]
    Invalid(#[from] InvalidMessage),
    #[error("the change applies to revision {base}, but the image has revision {ours}")]
    Gap { base: u64, ours: u64 },
    #[error("{0}")]
    OtherCluster(String),
    #[error("the image names no cluster")]
    NoCluster,
    #[error("cannot save the cluster id: {0}")]
    Save(std::io::Error),
    #[error("the controller is at revision {theirs}, behind {ours}")]
    Behind { theirs: u64, ours: u64 },
    #[error("the controller has lost revision {0}, and has given it out again")]
    Diverged(u64),
    #[error("the image is at cluster level {0}, which is too old for this program")]
    BelowFloor(ClusterLevel),
}

impl From<Status> for ImageWatchError {
    fn from(status: Status) -> Self {
        ImageWatchError::Status(Box::new(status))
    }
}

/// The cluster image at `revision` or later. The controller behind `channel` sends what `known` lacks.
pub async fn fetch_image_at_least(
    channel: ServiceChannel,
    known: ClusterImage,
    revision: u64,
) -> Result<ClusterImage, ImageWatchError> {
    let request = v1::WatchRequest {
        from_revision: known.revision,
        cluster_id: known.cluster_id.clone(),
        with_credentials: true,
        ..Default::default()
    };
    let response = rpc::watch(channel).watch_image(request).await?;
    let (mut image, mut stream) = (known, response.into_inner());
    while image.revision < revision {
        let event = stream.message().await?.ok_or(ImageWatchError::Ended)?;
        if let Some(delta) = event.decode_delta()? {
            apply_delta(&mut image, delta)?;
        } else if let Some(whole) = event.image {
            image = decode_full_image(image, whole).await?;
        }
    }
    Ok(image)
}

/// Decodes a whole image, off the worker thread if it is large. It shares with `known` what has not changed.
async fn decode_full_image(
    known: ClusterImage,
    whole: Bytes,
) -> Result<ClusterImage, ImageWatchError> {
    let is_small = whole.len() <= SMALL_IMAGE_BYTES;
    let decode = move || Ok(decode_image(whole)?.share_memory_with(&known));
    if is_small {
        return decode();
    }
    tokio::task::spawn_blocking(decode)
        .await
        .unwrap_or(Err(ImageWatchError::Ended))
}

/// Watches until dropped, or until an image is below the floor.
pub(crate) async fn run_image_watch(client: ControllerClient, with_credentials: bool) {
    let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
    let mut from_scratch = false;
    let unregistered = LogLimit::<5>::default();
    loop {
        let (mut events, mut address) = (0u64, String::new());
        let error = match client.controllers().current_channel() {
            Ok(chosen) => {
                address.push_str(chosen.address());
                let request = watch_request(&client, from_scratch, with_credentials);
                let error =
                    watch_one_controller(&client, chosen.clone(), request, &mut events).await;
                // After a gap, the same controller sends a full image.
                if !matches!(error, ImageWatchError::Gap { .. }) {
                    client.controllers().record_failure(&chosen);
                }
                error
            }
            Err(status) => status.into(),
        };
        // What the image says about brokers and gateways may now be outdated.
        client
            .view_sender()
            .send_if_modified(|view| std::mem::replace(&mut view.connected, false));
        if let ImageWatchError::BelowFloor(level) = error {
            client.inner.refused_level.send_replace(Some(level));
            return;
        }
        from_scratch = matches!(error, ImageWatchError::Gap { .. });
        if !client.may_register() {
            // The session waits for the first image, so it cannot report this itself.
            if unregistered.admit_now() {
                info!(address, %error, "not registered with the controllers yet");
            }
        } else if events > 0 {
            backoff.reset();
            info!(%error, "lost the connection that sends the cluster image; reconnecting");
        } else {
            debug!(%error, "cannot watch the cluster image");
        }
        if let ImageWatchError::OtherCluster(_)
        | ImageWatchError::Diverged(_)
        | ImageWatchError::Save(_)
        | ImageWatchError::Invalid(_) = error
        {
            warn!(%error, "ignored a controller's cluster image; check controllers and data-dir");
            backoff.skip_to_max();
        }
        sleep(backoff.next_delay_with_jitter()).await;
    }
}

fn watch_request(
    client: &ControllerClient,
    from_scratch: bool,
    with_credentials: bool,
) -> v1::WatchRequest {
    let view = client.view_sender().borrow().clone();
    let ours = &view.image;
    // The image that a gateway has saved may be of another cluster with the same cluster id.
    let continues = !from_scratch && client.cluster().is_identity_known();
    v1::WatchRequest {
        from_revision: if continues { ours.revision } else { 0 },
        cluster_id: ours.cluster_id.clone(),
        with_credentials,
        leadership: uuid_bytes(ours.leadership_id_at_revision(ours.revision)),
    }
}

/// Follows one controller until the connection ends. Counts the events.
async fn watch_one_controller(
    client: &ControllerClient,
    channel: ServiceChannel,
    request: v1::WatchRequest,
    events: &mut u64,
) -> ImageWatchError {
    let from_revision = request.from_revision;
    let mut stream = match timeout(CALL_TIMEOUT, rpc::watch(channel).watch_image(request)).await {
        Ok(Ok(response)) => response.into_inner(),
        Ok(Err(status)) => return status.into(),
        Err(_) => return ImageWatchError::Timeout,
    };
    if from_revision > 0 {
        // The controller continues from our revision, and sends nothing until something changes.
        client.view_sender().send_if_modified(|view| {
            let before = std::mem::replace(&mut view.connected, view.live);
            before != view.connected
        });
    }
    let mut ahead = None;
    loop {
        let event = match ahead.take() {
            Some(event) => event,
            None => match stream.message().await {
                Ok(Some(event)) => event,
                Ok(None) => return ImageWatchError::Ended,
                Err(status) => return status.into(),
            },
        };
        *events += 1;
        match apply_event(client, event, &mut stream).await {
            Ok(next) => ahead = next,
            Err(error) => return error,
        }
    }
}

/// Applies one event, together with the changes after it that have already arrived: each published version
/// wakes all readers. Returns an event that arrived after these changes.
async fn apply_event(
    client: &ControllerClient,
    event: v1::WatchEvent,
    stream: &mut Streaming<v1::WatchEvent>,
) -> Result<Option<v1::WatchEvent>, ImageWatchError> {
    let mut next = None;
    let image = match (event.decode_delta()?, event.image) {
        (None, None) => return Ok(None),
        (None, Some(whole)) => {
            let ours = client.newest_known_image();
            let image = decode_full_image(ClusterImage::clone(&ours), whole).await?;
            client.join_or_check_cluster(&image).await?;
            if ClusterIdentity::from_image(&image) == ClusterIdentity::from_image(&ours) {
                check_same_history(&ours, &image)?;
            }
            image
        }
        (Some(delta), _) => {
            let mut image = ClusterImage::clone(&client.view_sender().borrow().image);
            client.traces().add_from_delta(&delta);
            apply_delta(&mut image, delta)?;
            for _ in 0..CHANGES_AT_ONCE_MAX {
                // The next read reports an end or an error again.
                let Some(Ok(Some(ready))) = stream.message().now_or_never() else {
                    break;
                };
                let Some(delta) = ready.decode_delta()? else {
                    next = Some(ready);
                    break;
                };
                client.traces().add_from_delta(&delta);
                apply_delta(&mut image, delta)?;
            }
            image
        }
    };
    if image.level() < ClusterLevel::FLOOR {
        return Err(ImageWatchError::BelowFloor(image.level()));
    }
    client.record_level(&image).await;
    client.inner.update_addresses(&image);
    client.view_sender().send_replace(ClusterView {
        image: Arc::new(image),
        live: true,
        connected: true,
    });
    Ok(next)
}

fn check_same_history(ours: &ClusterImage, next: &ClusterImage) -> Result<(), ImageWatchError> {
    if next.revision < ours.revision {
        return Err(ImageWatchError::Behind {
            theirs: next.revision,
            ours: ours.revision,
        });
    }
    match next.has_diverged_from(ours.revision, ours.leadership_id_at_revision(ours.revision)) {
        true => Err(ImageWatchError::Diverged(ours.revision)),
        false => Ok(()),
    }
}

/// Applies a delta to `image`. An empty one confirms the revision that we have.
fn apply_delta(image: &mut ClusterImage, delta: v1::ImageDelta) -> Result<(), ImageWatchError> {
    if delta.base_revision != image.revision {
        return Err(ImageWatchError::Gap {
            base: delta.base_revision,
            ours: image.revision,
        });
    }
    let Some(change) = delta.change else {
        return Ok(());
    };
    let change = ImageChange::try_from(change)?;
    if change.revision > image.revision {
        image.apply(change);
    }
    Ok(())
}

#[cfg(test)]
#[path = "image_watch_test.rs"]
mod tests;
