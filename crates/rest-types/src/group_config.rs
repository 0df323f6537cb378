//! The configs of one group.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct GroupConfigList {
    /// By name.
    pub configs: Vec<GroupConfig>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct GroupConfig {
    pub name: String,
    pub value: String,
    /// `group` or `default`.
    pub source: String,
    /// The value is a default that a setting of the brokers can replace. Their settings are not shown.
    pub brokers_may_differ: bool,
    /// False if it is accepted for Kafka's tools, but changes nothing here.
    pub has_effect: bool,
    pub documentation: String,
}
