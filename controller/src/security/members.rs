//! Collects how each controller, broker and gateway is secured.
//!
//! Invariant: a member without a report is listed as such, never taken for secured.

use std::time::Duration;

use chronik_client::{SecurityReporter, rpc};
use chronik_proto::v1;
use chronik_proto::v1::security_admin_server::SecurityAdmin;
use chronik_rest::bearer;
use futures::future::join_all;
use tonic::{Code, Request, Status};

use crate::controller::Controller;
use crate::rpc::security::SecurityRpc;

const ANSWER_WAIT: Duration = Duration::from_secs(3);

/// Asks the leader.
pub async fn members(controller: &Controller) -> Result<Vec<v1::MemberSecurity>, Status> {
    let leader = SecurityRpc(controller.clone());
    match leader
        .describe_members(Request::new(v1::DescribeSecurityRequest {}))
        .await
    {
        Ok(answer) => Ok(answer.into_inner().members),
        Err(status) if status.code() == Code::Unimplemented => Ok(members_here(controller).await),
        Err(status) => Err(status),
    }
}

/// Only the leader has the reports of brokers and gateways.
pub async fn members_here(controller: &Controller) -> Vec<v1::MemberSecurity> {
    let ids = controller.peers().ids();
    let mut members = join_all(ids.into_iter().map(async |id| v1::MemberSecurity {
        role: "controller".to_owned(),
        id: id.to_string(),
        report: report_of(controller, id).await,
    }))
    .await;
    members.extend(controller.member_levels().security(&controller.image()));
    members
}

pub fn own_report(controller: &Controller) -> v1::SecurityReport {
    let config = controller.config();
    let reporter = SecurityReporter::new(controller.peers().cluster().tls(), &config.telemetry);
    let has_tls = |credentials: &String| {
        let known = config.mirror_credentials.get(credentials);
        known
            .and_then(|one| one.protocol)
            .is_some_and(|protocol| protocol.has_tls())
    };
    let image = controller.image();
    let plaintext_mirrors = image
        .mirrors()
        .filter(|mirror| !mirror.is_stopped && !mirror.credentials.as_ref().is_some_and(has_tls))
        .map(|mirror| mirror.name.clone())
        .collect();
    v1::SecurityReport {
        has_plaintext_bucket: config.bucket.is_plaintext(),
        plaintext_mirrors,
        http_login: config.security.rest_login,
        audit_log: Some(controller.audit().is_on()),
        reset_admin: config.security.reset_admin,
        oauth_keys: controller.provider().map(bearer::key_report),
        ..reporter.report(image.revision)
    }
}

async fn report_of(controller: &Controller, id: u64) -> Option<v1::SecurityReport> {
    if id == controller.config().controller_id {
        return Some(own_report(controller));
    }
    let mut peer = rpc::security_admin(controller.peers().channel(id)?);
    let answer = tokio::time::timeout(
        ANSWER_WAIT,
        peer.describe_controller(v1::DescribeSecurityRequest {}),
    )
    .await;
    Some(answer.ok()?.ok()?.into_inner())
}
