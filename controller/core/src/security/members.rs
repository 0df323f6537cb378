//! Collects how each controller, broker and gateway is secured.
//!
//! Invariant: a member without a report is listed as such, never taken for secured.

use std::time::Duration;

use chronik_client::{SecurityReporter, rpc};
use chronik_proto::v1;
use chronik_proto::v1::security_admin_server::SecurityAdmin;
use chronik_rest::bearer;
use futures::future::{BoxFuture, join_all};
use tonic::{Request, Status};

use crate::controller::ControllerHandle;
use crate::security::service::SecurityRpc;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// Requests the reports of all members from the leader.
pub fn fetch_security_reports(
    controller: &ControllerHandle,
) -> BoxFuture<'_, Result<Vec<v1::MemberSecurity>, Status>> {
    Box::pin(async move {
        let leader = SecurityRpc(controller.clone());
        let request = Request::new(v1::DescribeSecurityRequest {});
        Ok(leader.describe_members(request).await?.into_inner().members)
    })
}

/// Only the leader has the reports of brokers and gateways.
pub async fn collect_security_reports(controller: &ControllerHandle) -> Vec<v1::MemberSecurity> {
    let ids = controller.peers().expected_controller_ids();
    let mut members = join_all(ids.into_iter().map(async |id| v1::MemberSecurity {
        role: "controller".to_owned(),
        id: id.to_string(),
        report: fetch_controller_report(controller, id).await,
    }))
    .await;
    members.extend(
        controller
            .member_reports()
            .security_reports(&controller.image()),
    );
    members
}

pub fn own_report(controller: &ControllerHandle) -> v1::SecurityReport {
    let config = controller.config();
    let reporter = SecurityReporter::new(controller.peers().cluster().tls(), &config.telemetry);
    let image = controller.image();
    let mut report = v1::SecurityReport {
        has_plaintext_bucket: config.bucket.is_plaintext(),
        short_passwords: controller
            .security()
            .short_passwords
            .affected_administrators(&image.resource_configs),
        http_login: config.security.rest_login,
        audit_log: Some(controller.audit().is_enabled()),
        reset_admin: config.security.reset_admin,
        oauth_keys: controller.oauth_verifier().map(bearer::provider_key_status),
        ..reporter.report(image.revision)
    };
    for feature in controller.features().as_deref().into_iter().flatten() {
        feature.report_security(&image, &mut report);
    }
    report
}

async fn fetch_controller_report(
    controller: &ControllerHandle,
    id: u64,
) -> Option<v1::SecurityReport> {
    if id == controller.config().controller_id {
        return Some(own_report(controller));
    }
    let mut peer = rpc::security_admin(controller.peers().channel(id)?);
    let response = tokio::time::timeout(
        RESPONSE_TIMEOUT,
        peer.describe_controller(v1::DescribeSecurityRequest {}),
    )
    .await;
    Some(response.ok()?.ok()?.into_inner())
}
