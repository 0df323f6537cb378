//! Raises the folder of a broker to the floor of the cluster level, before its storage is opened.
//!
//! Invariant: nothing is written, and nothing is registered, until a controller of the folder's cluster has shown an
//! image at the floor or above. The saved image stays as it is, because the controllers may have been restored since.

use std::time::Duration;

use chronik_telemetry::log_limit::LogLimit;
use chronik_types::backoff::Backoff;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::cluster_level::ClusterLevel;
use tokio::time::sleep;
use tonic::Status;
use tracing::{error, info};

use super::image_watch::{ImageWatchError, fetch_image_at_least};
use super::{ControllerClient, ControllerClientError, UnsupportedLevel};
use crate::{RETRY_MAX, RETRY_MIN, rpc};

/// Long enough for a large image. A connection that has died fails sooner.
const IMAGE_TIMEOUT: Duration = Duration::from_secs(60);

impl ControllerClient {
    /// Waits for the controllers, and records their level in the folder. The caller holds the folder's lock, and opens
    /// another client afterwards. Blocks on the disk, so that a caller that stops waiting leaves no write behind.
    pub async fn raise_folder_to_floor(self) -> Result<(), ControllerClientError> {
        if self.may_register() {
            return Ok(());
        }
        let image = self.wait_for_image_of_own_cluster().await;
        let level = image.level();
        if level < ClusterLevel::FLOOR {
            return Err(UnsupportedLevel::BelowFloor(level).into());
        }
        let recorded = match self.cluster().is_identity_known() {
            true => self.inner.record_level(&image),
            false => self.inner.record_cluster(&image),
        };
        recorded.map_err(|source| ControllerClientError::RecordLevel {
            folder: self.inner.data_dir.clone(),
            source,
        })?;
        info!(%level, "recorded the cluster level in the data folder");
        Ok(())
    }

    /// The image's history is not checked. Controllers that are behind the saved image have to learn that from the
    /// broker's registration, which needs the storage.
    async fn wait_for_image_of_own_cluster(&self) -> ClusterImage {
        let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
        let (reminder, other_cluster) = (LogLimit::<5>::default(), &LogLimit::<5>::default());
        loop {
            let mut address = String::new();
            let outcome = self.controllers().call_once(IMAGE_TIMEOUT, |channel| {
                address.push_str(channel.address());
                async move {
                    let image = fetch_image_at_least(channel, ClusterImage::default(), 1).await;
                    let own = image.and_then(|image| self.check_cluster(&image).map(|()| image));
                    own.map_err(|error| {
                        if is_other_cluster(&error) && other_cluster.admit_now() {
                            error!(%error, "the controllers belong to another cluster; check controllers and data-dir");
                        }
                        Status::unavailable(error.to_string())
                    })
                }
            });
            let status = match outcome.await {
                Ok(image) => return image,
                Err(status) => status,
            };
            if reminder.admit_now() {
                let error = status.message();
                info!(
                    address,
                    error, "no controller has sent the cluster level yet"
                );
            }
            sleep(backoff.next_delay_with_jitter()).await;
        }
    }
}

fn is_other_cluster(error: &ImageWatchError) -> bool {
    match error {
        ImageWatchError::Status(status) => rpc::is_wrong_cluster_error(status),
        error => matches!(error, ImageWatchError::OtherCluster(_)),
    }
}
