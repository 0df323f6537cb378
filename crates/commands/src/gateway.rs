//! `chronik gateway list`.

use chronik_rest_types::{BrokerAddresses, Endpoint, Gateways};
use clap::Subcommand;

use crate::output::TextTable;
use crate::request::get_and_print;
use crate::table::cell;
use crate::watch::ReadFlags;

#[derive(Subcommand)]
pub enum GatewayCommand {
    /// List registered gateways and their endpoints.
    List {
        #[command(flatten)]
        reading: ReadFlags,
    },
}

pub async fn run(command: GatewayCommand) -> anyhow::Result<()> {
    let GatewayCommand::List { reading } = command;
    get_and_print(&reading, "/v1/gateways", render).await
}

fn render(response: &Gateways) -> String {
    let mut table = TextTable::new(&[
        "GATEWAY",
        "RACK",
        "KAFKA ENDPOINTS",
        "FORM",
        "BROKER ADDRESSES",
    ]);
    for gateway in &response.gateways {
        let endpoints: Vec<String> = gateway.endpoints.iter().map(format_endpoint).collect();
        let listeners = || gateway.broker_addresses.iter();
        let values =
            listeners().filter_map(|one| Some(with_listener_prefix(one, one.value.as_ref()?)));
        table.add_row(vec![
            cell(&gateway.gateway_id),
            cell(&gateway.rack),
            endpoints.join(","),
            cell(&Vec::from_iter(
                listeners().map(|one| with_listener_prefix(one, &one.form)),
            )),
            cell(&Vec::from_iter(values)),
        ]);
    }
    table.render()
}

fn with_listener_prefix(addresses: &BrokerAddresses, text: &str) -> String {
    match addresses.listener.as_str() {
        "default" => text.to_owned(),
        name => format!("{name}://{text}"),
    }
}

fn format_endpoint(endpoint: &Endpoint) -> String {
    let address = format!("{}:{}", cell(&endpoint.host), cell(&endpoint.port));
    match &endpoint.listener {
        Some(name) => format!("{}://{address}", cell(name)),
        None => address,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::rest::RestResponse;

    #[test]
    fn the_form_of_each_listener_is_shown_if_it_is_known() {
        let endpoints = json!([{"host": "h", "port": 9092}]);
        let response = json!({"gateways": [
            {"gateway_id": "a", "incarnation_id": "i", "endpoints": endpoints},
            {"gateway_id": "b", "incarnation_id": "i", "endpoints": endpoints, "broker_addresses": [
                {"listener": "default", "form": "one-node"},
                {"listener": "outside", "form": "ports", "value": "lb:{9100+id}"},
            ]},
        ]});
        let table = render(
            &RestResponse::<Gateways>::from_document(response)
                .unwrap()
                .body,
        );
        let words = |line: &str| Vec::from_iter(line.split_whitespace()).join(" ");
        assert_eq!(
            Vec::from_iter(table.lines().skip(1).map(words)),
            [
                "a - h:9092 - -",
                "b - h:9092 one-node,outside://ports outside://lb:{9100+id}"
            ]
        );
    }
}
