//! The topic configs of the built-in schema registry: which records are validated, and which topic holds the schemas.

use std::collections::BTreeMap;

use super::{CLEANUP_POLICY, InvalidTopicConfig, effective_value, is_enabled};
use crate::schema_subject::{is_qualified, split_context};

/// The topic in which a registry stores its schemas.
pub const SCHEMAS_TOPIC: &str = "_schemas";
/// Gives `SCHEMAS_TOPIC` to the built-in registry, and protects it.
pub const SCHEMA_REGISTRY_STORE: &str = "schema.registry.store";

pub const KEY_SCHEMA_VALIDATION: &str = "confluent.key.schema.validation";
pub const KEY_SUBJECT_NAME_STRATEGY: &str = "confluent.key.subject.name.strategy";
pub const KEY_PAYLOAD_VALIDATION: &str = "key.payload.validation";
pub const VALUE_SCHEMA_VALIDATION: &str = "confluent.value.schema.validation";
pub const VALUE_SUBJECT_NAME_STRATEGY: &str = "confluent.value.subject.name.strategy";
pub const VALUE_PAYLOAD_VALIDATION: &str = "value.payload.validation";
pub const STRICT_PAYLOAD_VALIDATION: &str = "payload.validation.strict";
pub const VALIDATION_CONTEXT: &str = "confluent.schema.validation.context.name";

/// All configs above. Apache Kafka has none of them.
pub const REGISTRY_CONFIGS: [&str; 9] = [
    STRICT_PAYLOAD_VALIDATION,
    VALIDATION_CONTEXT,
    KEY_SCHEMA_VALIDATION,
    KEY_SUBJECT_NAME_STRATEGY,
    KEY_PAYLOAD_VALIDATION,
    VALUE_SCHEMA_VALIDATION,
    VALUE_SUBJECT_NAME_STRATEGY,
    VALUE_PAYLOAD_VALIDATION,
    SCHEMA_REGISTRY_STORE,
];

/// The default of `VALIDATION_CONTEXT`.
pub const DEFAULT_CONTEXT: &str = "default";

/// The values of the two configs for strategies, in the order of `SubjectStrategy`.
pub const SUBJECT_STRATEGIES: [&str; 3] = [
    "io.confluent.kafka.serializers.subject.TopicNameStrategy",
    "io.confluent.kafka.serializers.subject.RecordNameStrategy",
    "io.confluent.kafka.serializers.subject.TopicRecordNameStrategy",
];

/// What a topic checks in its records. `None` means that this part is not checked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicValidation {
    pub key: Option<KeyOrValueValidation>,
    pub value: Option<KeyOrValueValidation>,
    /// JSON must also fit each `format`.
    pub is_strict: bool,
    /// The schema context of the subjects, without its dot. Empty for the default one.
    pub context: String,
}

/// A key or value must name a schema of its subject.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyOrValueValidation {
    pub strategy: SubjectStrategy,
    /// It must also fit that schema.
    pub checks_payload: bool,
}

/// What the subject is named after.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SubjectStrategy {
    Topic,
    Record,
    TopicRecord,
}

impl TopicValidation {
    /// Reads a topic's own configs. `None` if they turn nothing on.
    pub fn from_configs(configs: &BTreeMap<String, String>) -> Option<Self> {
        let part = |ids, payload, strategy| {
            let checks_payload = is_enabled(configs, payload);
            (checks_payload || is_enabled(configs, ids)).then(|| KeyOrValueValidation {
                strategy: SubjectStrategy::from_name(configs.get(strategy)),
                checks_payload,
            })
        };
        let key = part(
            KEY_SCHEMA_VALIDATION,
            KEY_PAYLOAD_VALIDATION,
            KEY_SUBJECT_NAME_STRATEGY,
        );
        let value = part(
            VALUE_SCHEMA_VALIDATION,
            VALUE_PAYLOAD_VALIDATION,
            VALUE_SUBJECT_NAME_STRATEGY,
        );
        (key.is_some() || value.is_some()).then(|| Self {
            key,
            value,
            is_strict: is_enabled(configs, STRICT_PAYLOAD_VALIDATION),
            context: schema_context(configs).to_owned(),
        })
    }
}

/// The schema context of a topic's subjects, without its dot. Empty for the default one.
pub fn schema_context(configs: &BTreeMap<String, String>) -> &str {
    let context = configs.get(VALIDATION_CONTEXT).map(|name| name.trim());
    let context = context
        .filter(|name| *name != DEFAULT_CONTEXT)
        .unwrap_or_default();
    match split_context(context) {
        (name, "") if is_qualified(context) => name,
        _ => context.strip_prefix('.').unwrap_or(context),
    }
}

/// Takes `eu`, `.eu` and `:.eu:`. The last one is stored as `.eu`, which the previous release reads too.
pub(super) fn canonical_context(value: &str) -> Result<String, String> {
    let stored = match split_context(value) {
        (name, "") if is_qualified(value) => format!(".{name}"),
        _ => value.to_owned(),
    };
    if stored.contains(|one: char| one == ':' || one.is_control()) || stored.trim() != stored {
        return Err("the name of one context, such as eu, .eu or :.eu:".to_owned());
    }
    Ok(stored)
}

impl SubjectStrategy {
    fn from_name(name: Option<&String>) -> Self {
        match name.map(|name| name.trim()) {
            Some(name) if name == SUBJECT_STRATEGIES[1] => Self::Record,
            Some(name) if name == SUBJECT_STRATEGIES[2] => Self::TopicRecord,
            _ => Self::Topic,
        }
    }
}

/// Whether a topic with these configs belongs to the built-in registry.
pub fn is_registry_store(configs: &BTreeMap<String, String>) -> bool {
    is_enabled(configs, SCHEMA_REGISTRY_STORE)
}

/// Checks that only a fitting topic is given to the registry. `configs` are the topic's own, because a default can
/// change.
pub fn check_registry_store(
    name: &str,
    partition_count: usize,
    configs: &BTreeMap<String, String>,
) -> Result<(), InvalidTopicConfig> {
    let lacks = match is_registry_store(configs) {
        true if name != SCHEMAS_TOPIC => "the name _schemas",
        true if partition_count != 1 => "exactly one partition",
        _ => return check_registry_cleanup_policy(configs),
    };
    Err(InvalidTopicConfig::RegistryStore(lacks))
}

pub(super) fn check_registry_cleanup_policy(
    configs: &BTreeMap<String, String>,
) -> Result<(), InvalidTopicConfig> {
    if is_registry_store(configs) && effective_value(configs, CLEANUP_POLICY) != "compact" {
        return Err(InvalidTopicConfig::RegistryStore("cleanup.policy=compact"));
    }
    Ok(())
}
