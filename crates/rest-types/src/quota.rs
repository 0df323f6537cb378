//! Quotas, with the names that Kafka gives their entity types and keys.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// All quotas of one entity. Each gateway counts for itself.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Quota {
    /// Names by entity type: `user`, `client-id`, both, or `ip`. The name null is the default of its type.
    pub entity: BTreeMap<String, Option<String>>,
    /// By key, such as `producer_byte_rate`.
    pub values: BTreeMap<String, f64>,
    /// Only in lists: why the quotas may not apply to the clients that they seem to name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unmatched: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Quotas {
    pub quotas: Vec<Quota>,
    /// Present if there are more quotas.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_page_token: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct QuotaChange {
    /// Names by entity type: `user`, `client-id`, both, or `ip`. The name null is the default of its type.
    pub entity: BTreeMap<String, Option<String>>,
    /// By key: `producer_byte_rate`, `consumer_byte_rate`, `request_percentage`, `controller_mutation_rate`, or for
    /// `ip` only `connection_creation_rate`. Null removes a quota. Other keys stay as they are.
    pub values: BTreeMap<String, Option<f64>>,
    /// Take the names exactly as they are written, although they look like mistakes, such as `a,b` or `a*`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub exact_names: bool,
    /// Only check the request. The response has the entity as it would be stored, with its present quotas.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub validate_only: bool,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct AlteredQuota {
    /// False if the quotas were already as requested.
    pub changed: bool,
    pub quota: Quota,
}
