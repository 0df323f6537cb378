//! Reports the brokers that a gateway cannot reach, from the heartbeats of the gateways.
//!
//! Invariant: a broker that is down, or that this controller cannot reach either, is not reported again here.

use std::collections::HashMap;

use chronik_controller_core::controller::Controller;
use chronik_controller_core::health::problem;
use chronik_controller_core::rpc::rest::gateway_urls;
use chronik_proto::v1;
use chronik_rest_types::{HealthProblem, ProblemKind};
use chronik_types::id::BrokerId;
use tokio::time::timeout;

use super::ANSWER_TIMEOUT;
use crate::survey::BrokerReports;

/// By gateway id.
pub type Reports = HashMap<String, v1::AddressReport>;

/// Empty if the leading controller does not answer in time.
pub async fn reports(controller: &Controller) -> Reports {
    let answer = timeout(ANSWER_TIMEOUT, gateway_urls(controller)).await;
    answer.ok().flatten().unwrap_or_default().addresses
}

pub fn cut_off(reports: &Reports, survey: &BrokerReports) -> Option<HealthProblem> {
    let mut names = Vec::new();
    for (gateway, report) in reports {
        let brokers = report.unreachable_brokers.iter().copied().map(BrokerId);
        names.extend(
            brokers
                .filter(|id| survey.is_up(*id))
                .map(|id| format!("gateway {gateway} to broker {id}")),
        );
    }
    names.sort_unstable();
    let what = "connections from gateways to brokers that fail, so that clients cannot write or read there";
    problem(ProblemKind::GatewaysCutOff, what, &names)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use chronik_controller_fixtures::{broker_mut, image};

    use super::*;

    #[test]
    fn a_gateway_that_cannot_reach_a_working_broker_is_a_problem() {
        let mut image = image(3, &[&[1, 2, 3]]);
        broker_mut(&mut image, 2).fenced = true;
        let answers = vec![(BrokerId(3), Err("refused".to_owned()))];
        let survey = BrokerReports::new(Arc::new(image), answers);
        let found = |unreachable_brokers: Vec<i32>| {
            let report = v1::AddressReport {
                unreachable_brokers,
                ..Default::default()
            };
            cut_off(&Reports::from([("g".to_owned(), report)]), &survey)
        };
        assert!(found(vec![2, 3]).is_none());
        let detail = found(vec![1, 2, 3]).unwrap().detail;
        assert!(detail.ends_with(": gateway g to broker 1"), "{detail}");
    }
}
