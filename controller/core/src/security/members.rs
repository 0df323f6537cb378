//! Collects how each controller, broker and gateway is secured.
//!
//! Invariant: a member without a report is listed as such, never taken for secured.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_client::{SecurityReporter, rpc};
use chronik_kafka_client::Credentials;
use chronik_oauth::Provider;
use chronik_proto::v1;
use chronik_proto::v1::security_admin_server::SecurityAdmin;
use chronik_rest::bearer;
use chronik_types::mirror::Mirror;
use futures::future::{BoxFuture, join_all};
use tonic::{Code, Request, Status};

use crate::controller::Controller;
use crate::security::service::SecurityRpc;

const ANSWER_WAIT: Duration = Duration::from_secs(3);

/// Asks the leader.
pub fn members(controller: &Controller) -> BoxFuture<'_, Result<Vec<v1::MemberSecurity>, Status>> {
    Box::pin(async move {
        let leader = SecurityRpc(controller.clone());
        match leader
            .describe_members(Request::new(v1::DescribeSecurityRequest {}))
            .await
        {
            Ok(answer) => Ok(answer.into_inner().members),
            Err(status) if status.code() == Code::Unimplemented => {
                Ok(members_here(controller).await)
            }
            Err(status) => Err(status),
        }
    })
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
    let image = controller.image();
    v1::SecurityReport {
        has_plaintext_bucket: config.bucket.is_plaintext(),
        plaintext_mirrors: plaintext_mirrors(image.mirrors(), &config.mirror_credentials),
        short_passwords: controller
            .security()
            .short_passwords
            .of_administrators(&image.resource_configs),
        http_login: config.security.rest_login,
        audit_log: Some(controller.audit().is_on()),
        reset_admin: config.security.reset_admin,
        oauth_keys: controller.provider().map(bearer::key_report),
        took_possible_id_token: controller
            .provider()
            .is_some_and(Provider::took_possible_id_token),
        ..reporter.report(image.revision)
    }
}

fn plaintext_mirrors(
    mirrors: impl Iterator<Item = Mirror>,
    known: &BTreeMap<String, Credentials>,
) -> Vec<String> {
    let has_tls = |name: &String| known.get(name).is_some_and(Credentials::has_tls);
    mirrors
        .filter(|mirror| !mirror.is_stopped && !mirror.credentials.as_ref().is_some_and(has_tls))
        .map(|mirror| mirror.name)
        .collect()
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

#[cfg(test)]
mod tests {
    use chronik_types::listener::SecurityProtocol;

    use super::*;

    #[test]
    fn only_running_mirrors_without_tls_are_reported() {
        let known = [
            ("plain", SecurityProtocol::SaslPlaintext),
            ("tls", SecurityProtocol::SaslSsl),
        ]
        .map(|(name, protocol)| {
            let credentials = Credentials {
                protocol: Some(protocol),
                ..Credentials::default()
            };
            (name.to_owned(), credentials)
        });
        let mirrors = [
            ("a", None, false),
            ("b", Some("plain"), false),
            ("c", Some("tls"), false),
            ("d", None, true),
        ]
        .map(|(name, credentials, is_stopped)| Mirror {
            name: name.to_owned(),
            credentials: credentials.map(str::to_owned),
            is_stopped,
            ..Mirror::default()
        });
        assert_eq!(
            plaintext_mirrors(mirrors.into_iter(), &known.into()),
            ["a", "b"]
        );
    }
}
