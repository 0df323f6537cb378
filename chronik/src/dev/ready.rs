//! Waits until clients can use the local cluster.
//!
//! Invariant: the cluster counts as ready only if a controller responds, all brokers are registered and not fenced, all
//! gateways are registered, and `/readyz` of controllers and gateways succeeds. Existing partitions then get a limited
//! time to elect their leaders, and brokers to catch up. In a secured cluster, the administrator can log in everywhere.

use std::collections::HashSet;
use std::time::Duration;

use anyhow::ensure;
use chronik_commands::output;
use chronik_rest_types::{Brokers, Cluster, ClusterHealth, ExtensibleEnum, Gateways, ProblemKind};
use reqwest::StatusCode;

use super::probe::{ServiceProbe, read_json_body};
use super::process::ProcessRole;
use super::secrets::{ADMIN, ADMIN_PASSWORD_FILE};
use super::service_config::LocalService;

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Longest wait for leaders. A cluster with a partition that cannot get one must still start, so it can be repaired.
pub const LEADERS_WAIT_MAX: Duration = Duration::from_secs(15);
/// Problems of `cluster health` that show that the leaders are not known yet.
const LEADERS_UNKNOWN: [ExtensibleEnum<ProblemKind>; 3] = [
    ExtensibleEnum::Known(ProblemKind::NoControllerLeader),
    ExtensibleEnum::Known(ProblemKind::BrokersUnreachable),
    ExtensibleEnum::Known(ProblemKind::PartitionsOffline),
];

/// Waits until the cluster is ready. After each failed check, `waiting` gets a list of what is missing. After
/// `leaders_wait`, partitions without a leader or a full ISR cause only a warning.
pub async fn wait_until_ready(
    probe: &ServiceProbe,
    services: &[LocalService],
    leaders_wait: Duration,
    mut waiting: impl FnMut(&[String]),
) -> anyhow::Result<()> {
    if probe.is_secured() {
        wait_for_admin_login(probe, services, &mut waiting).await?;
    }
    let mut interval = tokio::time::interval(POLL_INTERVAL);
    interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        interval.tick().await;
        let missing = unmet_conditions(probe, services).await;
        if missing.is_empty() {
            break;
        }
        waiting(&missing);
    }
    let leaders = async {
        for broker in services_with_role(services, ProcessRole::Broker) {
            while !probe.is_service_ready(broker).await {
                waiting(&[format!("{} to be ready", broker.name)]);
                interval.tick().await;
            }
        }
        while partitions_have_leaders(probe, services).await != Some(true) {
            waiting(&["partitions to get leaders".to_owned()]);
            interval.tick().await;
        }
    };
    if tokio::time::timeout(leaders_wait, leaders).await.is_err() {
        output::note(
            "warning: some partitions take no writes yet, or are not in sync; see `chronik cluster health`",
        );
    }
    Ok(())
}

/// Waits until a service responds on its HTTP port, whether it is ready or not.
pub async fn wait_until_responding(
    probe: &ServiceProbe,
    service: &LocalService,
    mut waiting: impl FnMut(&[String]),
) {
    while probe.send_get(service, "/healthz").await.is_none() {
        waiting(&[format!("{} to respond", service.name)]);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Waits until all controllers and gateways have the administrator.
async fn wait_for_admin_login(
    probe: &ServiceProbe,
    services: &[LocalService],
    waiting: &mut impl FnMut(&[String]),
) -> anyhow::Result<()> {
    // A controller is ready only when it has the administrator, so a refusal after that is final.
    for service in services
        .iter()
        .filter(|one| one.role != ProcessRole::Broker)
    {
        while !probe.is_service_ready(service).await {
            waiting(&[format!("{} to be ready", service.name)]);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    for controller in services_with_role(services, ProcessRole::Controller) {
        loop {
            let response = probe
                .send_get(controller, &format!("/v1/users/{ADMIN}"))
                .await;
            let status = response.map(|response| response.status());
            ensure!(
                !matches!(
                    status,
                    Some(StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN)
                ),
                "{ADMIN} cannot log in as an administrator; write its password into {ADMIN_PASSWORD_FILE} in the data \
                 folder, or delete that file to reset the user"
            );
            if gateways_have_current_image(probe, controller, services).await == Some(true) {
                break;
            }
            waiting(&[format!("the login of {ADMIN}")]);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    Ok(())
}

fn services_with_role(
    services: &[LocalService],
    role: ProcessRole,
) -> impl Iterator<Item = &LocalService> {
    services.iter().filter(move |service| service.role == role)
}

/// Whether all partitions have leaders, and the gateways have that metadata. `None` if a service did not respond.
async fn partitions_have_leaders(probe: &ServiceProbe, services: &[LocalService]) -> Option<bool> {
    let controller = services_with_role(services, ProcessRole::Controller).next()?;
    let health = probe.send_get(controller, "/v1/cluster/health").await?;
    let health: ClusterHealth = read_json_body(health).await?;
    let mut problems = health.problems.iter();
    if problems.any(|problem| LEADERS_UNKNOWN.contains(&problem.kind)) {
        return Some(false);
    }
    gateways_have_current_image(probe, controller, services).await
}

async fn gateways_have_current_image(
    probe: &ServiceProbe,
    controller: &LocalService,
    services: &[LocalService],
) -> Option<bool> {
    let Cluster { revision, .. } = probe.get_json(controller, "/v1/cluster").await?;
    for gateway in services_with_role(services, ProcessRole::Gateway) {
        if probe.fetch_image_revision(gateway).await? < revision {
            return Some(false);
        }
    }
    Some(true)
}

async fn unmet_conditions(probe: &ServiceProbe, services: &[LocalService]) -> Vec<String> {
    let Some(controller) = services_with_role(services, ProcessRole::Controller).next() else {
        return vec!["a controller".to_owned()];
    };
    let mut missing = Vec::new();
    let brokers = probe.get_json(controller, "/v1/brokers").await;
    let gateways = probe.get_json(controller, "/v1/gateways").await;
    let (Some(brokers), Some(gateways)) = (brokers, gateways) else {
        return vec![format!("{} to answer", controller.name)];
    };
    let unfenced = unfenced_brokers(&brokers);
    let registered = registered_gateways(&gateways);
    for service in services {
        let known = match service.role {
            ProcessRole::Controller => true,
            ProcessRole::Broker => unfenced.contains(&service.id),
            ProcessRole::Gateway => registered.contains(&service.id),
        };
        if !known {
            missing.push(format!("{} to register", service.name));
        } else if service.role != ProcessRole::Broker && !probe.is_service_ready(service).await {
            missing.push(format!("{} to be ready", service.name));
        }
    }
    missing
}

fn unfenced_brokers(response: &Brokers) -> HashSet<String> {
    let unfenced = response.brokers.iter().filter(|broker| !broker.fenced);
    unfenced.map(|one| one.broker_id.to_string()).collect()
}

fn registered_gateways(response: &Gateways) -> HashSet<String> {
    let gateways = response.gateways.iter();
    gateways.map(|one| one.gateway_id.clone()).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use chronik_commands::rest::RestResponse;

    #[test]
    fn a_fenced_broker_is_not_ready() {
        let broker = |id: i32, fenced: bool| {
            json!({
                "broker_id": id, "fenced": fenced, "rpc_address": "b:1", "drain": "none", "broker_epoch": 1,
                "incarnation_id": "i", "leader_count": 0, "replica_count": 0,
            })
        };
        let response = json!({"brokers": [broker(1, false), broker(2, true)]});
        let response = RestResponse::from_document(response).unwrap().body;
        assert_eq!(unfenced_brokers(&response), HashSet::from(["1".to_owned()]));
    }

    #[test]
    fn an_answer_of_another_shape_means_not_ready() {
        for response in [
            json!(null),
            json!([]),
            json!({"brokers": 3}),
            json!({"gateways": {}}),
        ] {
            assert!(RestResponse::<Brokers>::from_document(response.clone()).is_err());
            assert!(RestResponse::<Gateways>::from_document(response).is_err());
        }
    }
}
