//! The `TierAdmin` service: mounts, restores and repairs topics in the bucket. Followers forward to the leader.

use std::time::Duration;

use chronik_client::rpc;
use chronik_proto::v1;
use chronik_proto::v1::tier_admin_server::TierAdmin;
use chronik_telemetry::rpc::server_step;
use tonic::{Request, Response, Status};

use crate::controller::lanes::{self, Kind};
use crate::controller::{Controller, Route};
use crate::tier::{mount_topic, repair_bucket, restore_cluster};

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
            Route::Local => Ok(self.0.respond(
                server_step(&request, "controller.mount_topic")
                    .run(lanes::run(&self.0, Kind::Upkeep, |own| async move {
                        mount_topic(&own, request.into_inner()).await
                    }))
                    .await?,
            )),
            Route::Remote(remote) => {
                let is_trial = request.get_ref().dry_run;
                remote
                    .call(request, |channel, request| async {
                        if is_trial {
                            rpc::tier_admin(channel).try_mount(request).await
                        } else {
                            rpc::tier_admin(channel).mount_topic(request).await
                        }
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
            Route::Local => Ok(self.0.respond(
                server_step(&request, "controller.restore_cluster")
                    .run(lanes::run(&self.0, Kind::Upkeep, |own| async move {
                        restore_cluster(&own, request.into_inner()).await
                    }))
                    .await?,
            )),
            Route::Remote(remote) => {
                let is_trial = request.get_ref().dry_run || request.get_ref().read_only;
                remote
                    .call(request, |channel, request| async {
                        if is_trial {
                            rpc::tier_admin(channel).try_restore(request).await
                        } else {
                            rpc::tier_admin(channel).restore_cluster(request).await
                        }
                    })
                    .await
            }
        }
    }

    async fn try_mount(
        &self,
        request: Request<v1::MountTopicRequest>,
    ) -> Result<Response<v1::TopicsFromBucket>, Status> {
        self.mount_topic(request).await
    }

    async fn try_restore(
        &self,
        request: Request<v1::RestoreClusterRequest>,
    ) -> Result<Response<v1::TopicsFromBucket>, Status> {
        self.restore_cluster(request).await
    }

    async fn repair_bucket(
        &self,
        request: Request<v1::RepairBucketRequest>,
    ) -> Result<Response<v1::BucketRepair>, Status> {
        match self.0.route(&request, TIME_MAX).await? {
            Route::Local => Ok(Response::new(
                server_step(&request, "controller.repair_bucket")
                    .run(lanes::run(&self.0, Kind::Upkeep, |own| async move {
                        repair_bucket(&own, request.into_inner()).await
                    }))
                    .await,
            )),
            Route::Remote(remote) => {
                remote
                    .call(request, |channel, request| async {
                        rpc::tier_admin(channel).repair_bucket(request).await
                    })
                    .await
            }
        }
    }

    async fn describe_bucket_health(
        &self,
        request: Request<v1::DescribeBucketHealthRequest>,
    ) -> Result<Response<v1::BucketHealth>, Status> {
        match self.0.route(&request, Duration::ZERO).await? {
            Route::Local => Ok(Response::new(self.0.tier().health().clone())),
            Route::Remote(remote) => {
                remote
                    .call(request, |channel, request| async {
                        rpc::tier_admin(channel)
                            .describe_bucket_health(request)
                            .await
                    })
                    .await
            }
        }
    }
}
