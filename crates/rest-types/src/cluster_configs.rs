//! The configs that are set for brokers and groups.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Only what is set. All other configs have their built-in defaults.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ClusterConfigs {
    /// Set for all brokers, by Kafka's names of broker configs, such as `log.retention.ms`.
    pub defaults: BTreeMap<String, String>,
    /// Set for single brokers, by their ids.
    pub brokers: BTreeMap<String, BTreeMap<String, String>>,
    /// By group id.
    pub groups: BTreeMap<String, BTreeMap<String, String>>,
    /// That of a new topic which names none. It is a setting of the controllers.
    pub replication_factor: i32,
    /// Whether a change of configs may have `expected`. Always true.
    // The commands of release 0.5 need the field.
    pub checks_expected_values: bool,
}
