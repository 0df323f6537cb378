//! The `TierAdmin` service: mounts, restores, takes back, rebuilds and purges topics. Followers forward to the leader.

use std::time::Duration;

use chronik_controller_core::controller::forwarding::LeaderCall;
use chronik_controller_core::controller::work_pools::{self, WorkKind};
use chronik_controller_core::leader_call;
use chronik_proto::v1;
use chronik_proto::v1::tier_admin_server::TierAdmin;
use chronik_telemetry::rpc::control_plane_server_span;
use tonic::{Request, Response, Status};

use crate::bucket_change::change_bucket;
use crate::controller::TierController;
use crate::mount::mount_topic;
use crate::restore::restore_cluster;

/// Each partition takes a few requests to the bucket.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3_600);

#[derive(Clone)]
pub struct TierAdminService(pub TierController);

#[tonic::async_trait]
impl TierAdmin for TierAdminService {
    async fn mount_topic(
        &self,
        request: Request<v1::MountTopicRequest>,
    ) -> Result<Response<v1::TopicsFromBucket>, Status> {
        let forward: LeaderCall<_, _> = if request.get_ref().dry_run {
            leader_call!(tier_admin, try_mount)
        } else {
            leader_call!(tier_admin, mount_topic)
        };
        let local = |request: Request<v1::MountTopicRequest>| async move {
            let (step, own) = (
                control_plane_server_span(&request, "controller.mount_topic"),
                self.0.clone(),
            );
            let work = |_| async move { mount_topic(&own, request.into_inner()).await };
            let response = step
                .run_within(work_pools::run(&self.0, WorkKind::Maintenance, work))
                .await?;
            Ok(self.0.respond(response))
        };
        self.0
            .on_leader(request, REQUEST_TIMEOUT, forward, local)
            .await
    }

    async fn restore_cluster(
        &self,
        request: Request<v1::RestoreClusterRequest>,
    ) -> Result<Response<v1::TopicsFromBucket>, Status> {
        let forward: LeaderCall<_, _> = if request.get_ref().dry_run || request.get_ref().read_only
        {
            leader_call!(tier_admin, try_restore)
        } else {
            leader_call!(tier_admin, restore_cluster)
        };
        let local = |request: Request<v1::RestoreClusterRequest>| async move {
            let (step, own) = (
                control_plane_server_span(&request, "controller.restore_cluster"),
                self.0.clone(),
            );
            let work = |_| async move { restore_cluster(&own, request.into_inner()).await };
            let response = step
                .run_within(work_pools::run(&self.0, WorkKind::Maintenance, work))
                .await?;
            Ok(self.0.respond(response))
        };
        self.0
            .on_leader(request, REQUEST_TIMEOUT, forward, local)
            .await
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
        let local = |request: Request<v1::RepairBucketRequest>| async move {
            let (step, own) = (
                control_plane_server_span(&request, "controller.repair_bucket"),
                self.0.clone(),
            );
            let work = |_| async move { change_bucket(&own, request.into_inner()).await };
            let response = step
                .run_within(work_pools::run(&self.0, WorkKind::Maintenance, work))
                .await;
            Ok(Response::new(response))
        };
        self.0
            .on_leader(
                request,
                REQUEST_TIMEOUT,
                leader_call!(tier_admin, repair_bucket),
                local,
            )
            .await
    }

    async fn describe_bucket_health(
        &self,
        request: Request<v1::DescribeBucketHealthRequest>,
    ) -> Result<Response<v1::BucketHealth>, Status> {
        let local = |_| async {
            let mut health = self.0.bucket_health().clone();
            health.backup_failure = self
                .0
                .server_probe_failure()
                .clone()
                .or(health.backup_failure);
            Ok(Response::new(health))
        };
        let forward: LeaderCall<_, _> = leader_call!(tier_admin, describe_bucket_health);
        self.0
            .on_leader(request, Duration::ZERO, forward, local)
            .await
    }
}
