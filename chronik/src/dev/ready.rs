//! Waits until clients can use the local cluster.
//!
//! Invariant: the cluster counts as ready only if a controller answers, all brokers are registered and not fenced, all
//! gateways are registered, and `/readyz` of every service succeeds. Existing partitions then get a limited time to
//! elect their leaders.

use std::collections::HashSet;
use std::time::Duration;

use serde_json::Value;

use super::process::Role;
use super::service_config::Service;
use crate::output;

const ASK_INTERVAL: Duration = Duration::from_millis(20);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// Longest wait for leaders. A cluster with a partition that cannot get one must still start, so it can be repaired.
const LEADERS_WAIT_MAX: Duration = Duration::from_secs(15);
/// Problems of `cluster health` that show that the leaders are not known yet.
const LEADERS_UNKNOWN: [&str; 3] = [
    "no-controller-leader",
    "brokers-unreachable",
    "partitions-offline",
];

/// Waits until the cluster is ready. After each failed check, `waiting` gets a list of what is missing.
pub async fn wait_until_ready(services: &[Service], mut waiting: impl FnMut(&[String])) {
    let http = client();
    let mut interval = tokio::time::interval(ASK_INTERVAL);
    interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        interval.tick().await;
        let missing = missing(&http, services).await;
        if missing.is_empty() {
            break;
        }
        waiting(&missing);
    }
    let leaders = async {
        while has_leaders(&http, services).await != Some(true) {
            waiting(&["partitions to get leaders".to_owned()]);
            interval.tick().await;
        }
    };
    if tokio::time::timeout(LEADERS_WAIT_MAX, leaders)
        .await
        .is_err()
    {
        output::note("warning: some partitions take no writes yet; see `chronik cluster health`");
    }
}

/// Whether all partitions have leaders, and the gateways have that metadata. `None`: a service did not answer.
async fn has_leaders(http: &reqwest::Client, services: &[Service]) -> Option<bool> {
    let with_role = |role| services.iter().filter(move |service| service.role == role);
    let controller = &with_role(Role::Controller).next()?.http_address;
    let health = http.get(format!("http://{controller}/v1/cluster/health"));
    let health = health.send().await.ok()?;
    if health.status() == reqwest::StatusCode::NOT_FOUND {
        // A controller of the first release, from --program-dir.
        return Some(true);
    }
    let health: Value = health.json().await.ok()?;
    let mut problems = health["problems"].as_array()?.iter();
    if problems.any(|problem| LEADERS_UNKNOWN.iter().any(|kind| problem["kind"] == *kind)) {
        return Some(false);
    }
    let revision = get(http, controller, "/v1/cluster").await?["revision"].as_u64()?;
    for gateway in with_role(Role::Gateway) {
        if image_revision(http, &gateway.http_address).await? < revision {
            return Some(false);
        }
    }
    Some(true)
}

async fn image_revision(http: &reqwest::Client, gateway: &str) -> Option<u64> {
    let answer = http.get(format!("http://{gateway}/metrics")).send().await;
    let metrics = answer.ok()?.text().await.ok()?;
    let mut lines = metrics.lines();
    lines.find_map(|line| {
        line.strip_prefix("chronik_gateway_image_revision ")?
            .parse()
            .ok()
    })
}

pub fn client() -> reqwest::Client {
    reqwest::Client::builder()
        .no_proxy()
        .timeout(ANSWER_TIMEOUT)
        .build()
        .expect("no TLS or resolver settings that could be invalid")
}

async fn missing(http: &reqwest::Client, services: &[Service]) -> Vec<String> {
    let Some(controller) = services
        .iter()
        .find(|service| service.role == Role::Controller)
    else {
        return vec!["a controller".to_owned()];
    };
    let mut missing = Vec::new();
    let brokers = get(http, &controller.http_address, "/v1/brokers").await;
    let gateways = get(http, &controller.http_address, "/v1/gateways").await;
    let (Some(brokers), Some(gateways)) = (brokers, gateways) else {
        return vec![format!("{} to answer", controller.name)];
    };
    let unfenced = unfenced_brokers(&brokers);
    let registered = registered_gateways(&gateways);
    for service in services {
        let known = match service.role {
            Role::Controller => true,
            Role::Broker => unfenced.contains(&service.id),
            Role::Gateway => registered.contains(&service.id),
        };
        if !known {
            missing.push(format!("{} to register", service.name));
        } else if !is_ready(http, &service.http_address).await {
            missing.push(format!("{} to be ready", service.name));
        }
    }
    missing
}

fn unfenced_brokers(answer: &Value) -> HashSet<String> {
    let brokers = answer["brokers"].as_array().into_iter().flatten();
    brokers
        .filter(|broker| broker["fenced"] == Value::Bool(false))
        .filter_map(|broker| broker["broker_id"].as_i64())
        .map(|id| id.to_string())
        .collect()
}

fn registered_gateways(answer: &Value) -> HashSet<String> {
    let gateways = answer["gateways"].as_array().into_iter().flatten();
    gateways
        .filter_map(|gateway| gateway["gateway_id"].as_str())
        .map(str::to_owned)
        .collect()
}

async fn get(http: &reqwest::Client, address: &str, path: &str) -> Option<Value> {
    let answer = http
        .get(format!("http://{address}{path}"))
        .send()
        .await
        .ok()?;
    answer.error_for_status().ok()?.json().await.ok()
}

async fn is_ready(http: &reqwest::Client, address: &str) -> bool {
    let answer = http.get(format!("http://{address}/readyz")).send().await;
    answer.is_ok_and(|answer| answer.status().is_success())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_fenced_broker_is_not_ready() {
        let answer = json!({"brokers": [
            {"broker_id": 1, "fenced": false}, {"broker_id": 2, "fenced": true}, {"broker_id": 3},
        ]});
        assert_eq!(unfenced_brokers(&answer), HashSet::from(["1".to_owned()]));
    }

    #[test]
    fn an_answer_of_another_shape_means_not_ready() {
        for answer in [
            json!(null),
            json!([]),
            json!({"brokers": 3}),
            json!({"gateways": {}}),
        ] {
            assert!(unfenced_brokers(&answer).is_empty());
            assert!(registered_gateways(&answer).is_empty());
        }
    }
}
