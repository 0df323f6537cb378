//! The `TierAdmin` service: mounts and restores topics from S3. Followers forward to the leader.

use std::time::Duration;

use chronik_client::rpc;
use chronik_proto::v1;
use chronik_proto::v1::tier_admin_server::TierAdmin;
use tonic::{Request, Response, Status};

use crate::controller::{Controller, Route};
use crate::tier::{mount_topic, restore_cluster};

/// Each partition takes a few requests to the bucket.
const TIME_MAX: Duration = Duration::from_secs(3_600);

#[derive(Clone)]
pub struct TierRpc(pub Controller);

#[tonic::async_trait]
impl TierAdmin for TierRpc {
    async fn mount_topic(
        &self,
        request: Request<v1::MountTopicRequest>,
    ) -> Result<Response<v1::TopicsFromBucket>, Status> {
        match self.0.route(&request, TIME_MAX).await? {
            Route::Local => Ok(self
                .0
                .respond(mount_topic(&self.0, request.into_inner()).await?)),
            Route::Remote(remote) => {
                remote
                    .call(request, |channel, request| async {
                        rpc::tier_admin(channel).mount_topic(request).await
                    })
                    .await
            }
        }
    }

    async fn restore_cluster(
        &self,
        request: Request<v1::RestoreClusterRequest>,
    ) -> Result<Response<v1::TopicsFromBucket>, Status> {
        match self.0.route(&request, TIME_MAX).await? {
            Route::Local => Ok(self
                .0
                .respond(restore_cluster(&self.0, request.into_inner()).await?)),
            Route::Remote(remote) => {
                remote
                    .call(request, |channel, request| async {
                        rpc::tier_admin(channel).restore_cluster(request).await
                    })
                    .await
            }
        }
    }
}
