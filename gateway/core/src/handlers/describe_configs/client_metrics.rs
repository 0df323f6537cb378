//! Configs of a subscription to client metrics. As in Apache Kafka, an unknown subscription has the defaults.

use chronik_types::client_metrics::{CONFIGS, INTERVAL_MS, effective};
use chronik_types::resource_configs::ResourceKind;

use super::{Config, DEFAULT_SOURCE, Type};
use crate::metadata_cache::Snapshot;

/// Values that the subscription has of its own.
const SUBSCRIPTION_SOURCE: i8 = 7;

pub fn configs(snapshot: &Snapshot, subscription: &str) -> Vec<Config> {
    let resources = &snapshot.image.resource_configs;
    let own = resources.get(ResourceKind::ClientMetrics, subscription);
    let known = CONFIGS.into_iter();
    let configs = known.map(|(name, _, documentation)| {
        let value = effective(own, name).to_owned();
        let synonym = own
            .contains_key(name)
            .then(|| (name.to_owned(), value.clone(), SUBSCRIPTION_SOURCE));
        Config {
            name,
            value: Some(value),
            value_type: match name {
                INTERVAL_MS => Type::Int,
                _ => Type::List,
            },
            source: synonym
                .as_ref()
                .map_or(DEFAULT_SOURCE, |(_, _, source)| *source),
            read_only: false,
            documentation: documentation.to_owned(),
            synonyms: synonym.into_iter().collect(),
        }
    });
    configs.collect()
}
