//! Checks how the gateways address the brokers.
//!
//! Invariant: no finding is a problem, so none changes the exit code.

use std::collections::{BTreeMap, BTreeSet};

use chronik_rest_types::{Gateway, Gateways};

use super::{Finding, FindingStatus};
use crate::rest::{RestClient, RestError};

const CHECK: &str = "addresses";
const POOLED_ADVICE: &str =
    "Choose a form in `broker-addresses` before you upgrade this gateway (docs/addresses.md).";
const DIFFERENT_ADVICE: &str = "Give these gateways the same entry in `broker-addresses`, with the address of their \
    load balancer. Only gateways in different racks should differ (docs/addresses.md).";
const UNKNOWN_ADVICE: &str = "Try again. This needs a leading controller.";

pub async fn check_broker_addressing(client: &RestClient) -> Result<Vec<Finding>, RestError> {
    let gateways = client.get::<Gateways>("/v1/gateways").await?.body.gateways;
    let mut findings = list_address_forms(&gateways);
    findings.extend(check_gateways_agree(&gateways));
    Ok(findings)
}

fn list_address_forms(gateways: &[Gateway]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for gateway in gateways {
        let name = format!("gateway {}", gateway.gateway_id);
        if gateway.broker_addresses.is_empty() {
            let detail = "its broker addresses are not reported".to_owned();
            findings.push(Finding::new(
                CHECK,
                &name,
                FindingStatus::Unknown,
                detail,
                UNKNOWN_ADVICE,
            ));
        }
        for one in &gateway.broker_addresses {
            let detail = format!("listener {} has the form {}", one.listener, one.form);
            // Only a gateway of release 0.5 reports this form.
            let status = FindingStatus::from_conditions(one.form == "pooled", false);
            findings.push(Finding::new(CHECK, &name, status, detail, POOLED_ADVICE));
        }
    }
    findings
}

/// A client that asks two such gateways gets two addresses for one broker.
fn check_gateways_agree(gateways: &[Gateway]) -> Vec<Finding> {
    let mut by_listener_and_rack: BTreeMap<_, Vec<(&str, &str)>> = BTreeMap::new();
    for gateway in gateways {
        for one in &gateway.broker_addresses {
            let key = (&one.listener, &gateway.rack);
            let value = one.value.as_deref().unwrap_or(&one.form);
            let entries = by_listener_and_rack.entry(key).or_default();
            entries.push((value, gateway.gateway_id.as_str()));
        }
    }
    let mut findings = Vec::new();
    for ((listener, _), entries) in by_listener_and_rack {
        if BTreeSet::from_iter(entries.iter().map(|(value, _)| value)).len() > 1 {
            let each = Vec::from_iter(entries.iter().map(|(value, id)| format!("{value} on {id}")));
            let detail = format!(
                "gateways advertise different broker addresses: {}",
                each.join(", ")
            );
            let subject = format!("listener {listener}");
            findings.push(Finding::new(
                CHECK,
                &subject,
                FindingStatus::Warning,
                detail,
                DIFFERENT_ADVICE,
            ));
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use chronik_rest_types::BrokerAddresses;

    use super::*;

    fn gateway(id: &str, rack: &str, value: Option<&str>) -> Gateway {
        Gateway {
            gateway_id: id.to_owned(),
            incarnation_id: String::new(),
            rack: Some(rack.to_owned()),
            endpoints: Vec::new(),
            rest_url: None,
            broker_addresses: vec![BrokerAddresses {
                listener: "default".to_owned(),
                form: value.map_or("one-node", |_| "ports").to_owned(),
                value: value.map(str::to_owned),
            }],
        }
    }

    #[test]
    fn a_pooled_listener_is_a_warning_and_no_report_is_unknown() {
        let status = |gateway| list_address_forms(&[gateway])[0].status;
        assert_eq!(status(gateway("g", "a", None)), FindingStatus::Ok);
        let mut pooled = gateway("g", "a", None);
        pooled.broker_addresses[0].form = "pooled".to_owned();
        assert_eq!(status(pooled), FindingStatus::Warning);
        let mut silent = gateway("g", "a", None);
        silent.broker_addresses.clear();
        assert_eq!(status(silent), FindingStatus::Unknown);
    }

    #[test]
    fn different_addresses_are_a_warning_only_within_a_rack() {
        let beside = |rack, value| {
            check_gateways_agree(&[
                gateway("g", "a", Some("x:{1+id}")),
                gateway("h", rack, value),
            ])
        };
        assert!(beside("a", Some("x:{1+id}")).is_empty());
        assert!(beside("b", Some("y:{1+id}")).is_empty());
        assert_eq!(beside("a", None).len(), 1);
        let found = beside("a", Some("y:{1+id}"));
        assert_eq!(found[0].status, FindingStatus::Warning);
        assert!(
            found[0].detail.ends_with("x:{1+id} on g, y:{1+id} on h"),
            "{found:?}"
        );
    }
}
