//! The list of gateways.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Gateways {
    pub gateways: Vec<Gateway>,
    /// `page_token` for the next page. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_page_token: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Gateway {
    pub gateway_id: String,
    pub incarnation_id: String,
    pub rack: Option<String>,
    pub endpoints: Vec<Endpoint>,
    /// Where it serves records and the console. Null without `rest-listen`, and while the controllers have no leader.
    #[serde(default)]
    pub rest_url: Option<String>,
    /// One for each listener name. Empty while the controllers have no leader.
    #[serde(default)]
    pub broker_addresses: Vec<BrokerAddresses>,
}

/// How the clients of a listener reach each broker.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct BrokerAddresses {
    /// `default` for the listener without a name.
    pub listener: String,
    /// `ports`, `names` or `one-node`. A gateway of release 0.5 may also report `pooled`.
    pub form: String,
    /// The listener's value in the gateway's setting `broker-addresses`. Null if it has none.
    #[serde(default)]
    pub value: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Endpoint {
    pub host: String,
    pub port: u16,
    /// Absent for the plaintext listener without a name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listener: Option<String>,
    /// The protocol of a named listener, such as `SASL_SSL`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub protocol: Option<String>,
}
