//! The configs that a mirror topic gets from its source.
//!
//! Invariant: a mirror topic has the source's effective values as its own, so this cluster's defaults do not apply. A
//! copy that cannot have them deletes nothing by itself. That is written into its configs, so it outlasts the source
//! and the leading controller.

use chronik_controller_metadata::mirror_configs::COPIED_CONFIGS;
use chronik_types::resource_configs::{ALL_BROKERS, ConfigValues, ResourceConfigs, ResourceKind};
use chronik_types::topic_config::tier::TopicTierConfig;
use chronik_types::topic_config::{self as config, InvalidTopicConfig};

/// Before 3.6, Apache Kafka had this one limit for both directions.
pub const TIMESTAMP_DIFFERENCE: &str = "message.timestamp.difference.max.ms";

const COMPACTION_LAGS: [&str; 2] = [config::MIN_COMPACTION_LAG_MS, config::MAX_COMPACTION_LAG_MS];

const RETENTION_HOLD_CONFIGS: [&str; 2] =
    [config::RETENTION_HOLD_BYTES, config::RETENTION_HOLD_GROUPS];

/// The source's configs without those of the registry that have their defaults, which Confluent's brokers report for
/// every topic.
pub fn copyable_configs(source: &ConfigValues) -> ConfigValues {
    let mut configs = source.clone();
    for key in config::REGISTRY_CONFIGS
        .into_iter()
        .filter_map(config::find_key)
    {
        if config::described_value(source, key) == key.default {
            configs.remove(key.name);
        }
    }
    configs
}

/// The configs of a new copy. One set of `local` configs serves all topics of a mirror, so a compacted one goes without
/// the tier.
pub fn for_new_copy(
    defaults: &ResourceConfigs,
    local: &ConfigValues,
    source: &ConfigValues,
) -> Result<ConfigValues, InvalidTopicConfig> {
    let mut configs = local.clone();
    merge_source_values(&mut configs, source)?;
    if config::has_cleanup_policy(&configs, "compact") {
        configs.remove(config::REMOTE_STORAGE_ENABLE);
    }
    fit_local_retention(defaults, &mut configs);
    Ok(configs)
}

/// The next configs of a copy, and why they are not the source's, if so. Its deletions are paused then.
pub fn next_configs_from_source(
    defaults: &ResourceConfigs,
    present: &ConfigValues,
    source: &ConfigValues,
) -> (ConfigValues, Option<InvalidTopicConfig>) {
    let mut configs = present.clone();
    let mut taken = merge_source_values(&mut configs, source);
    if configs != *present {
        fit_local_retention(defaults, &mut configs);
        taken = taken.and_then(|()| defaults.check_effective_topic_configs(&configs));
    }
    match taken {
        Ok(()) => (configs, None),
        Err(refusal) => (with_deletions_paused(configs), Some(refusal)),
    }
}

/// The retention stays as it is, since it has no effect without `delete`. A compacted copy stays compacted with an
/// endless lag, because that policy also gives it a backup, and decides how it is compared with its source.
pub fn with_deletions_paused(mut configs: ConfigValues) -> ConfigValues {
    let compacts = config::tier::is_compacted_and_not_tiered(&configs);
    let policy = if compacts { "compact" } else { "" };
    configs.insert(config::CLEANUP_POLICY.to_owned(), policy.to_owned());
    let [min, max] = COMPACTION_LAGS.map(|name| config::effective_number(&configs, name));
    if compacts || min > max {
        configs.extend(COMPACTION_LAGS.map(|name| (name.to_owned(), i64::MAX.to_string())));
    }
    configs
}

/// Whether neither retention nor compaction removes a record.
pub fn deletes_nothing(configs: &ConfigValues) -> bool {
    let lag_ms = config::effective_number(configs, config::MIN_COMPACTION_LAG_MS);
    !config::has_cleanup_policy(configs, "delete")
        && (!config::has_cleanup_policy(configs, "compact") || lag_ms == i64::MAX)
}

/// Whether two topics agree in all configs that a mirror copies. Both come with their cluster's defaults.
pub fn copied_configs_match(one: &ConfigValues, other: &ConfigValues) -> bool {
    let mut keys = COPIED_CONFIGS.into_iter().filter_map(config::find_key);
    keys.all(|key| config::described_value(one, key) == config::described_value(other, key))
}

/// Takes each valid value of the source. The error is that of the first other one.
fn merge_source_values(
    configs: &mut ConfigValues,
    source: &ConfigValues,
) -> Result<(), InvalidTopicConfig> {
    let limits = [
        config::MESSAGE_TIMESTAMP_AFTER_MAX_MS,
        config::MESSAGE_TIMESTAMP_BEFORE_MAX_MS,
    ];
    // Otherwise a pause would not end with a source that does not report them.
    configs.retain(|name, _| !COMPACTION_LAGS.contains(&name.as_str()));
    // A source reports these only where they are set.
    configs.retain(|name, _| {
        !config::REGISTRY_CONFIGS.contains(&name.as_str())
            && !RETENTION_HOLD_CONFIGS.contains(&name.as_str())
    });
    let mut taken = Ok(());
    for name in COPIED_CONFIGS {
        let former = source
            .get(TIMESTAMP_DIFFERENCE)
            .filter(|_| limits.contains(&name));
        // From 3.6 to 3.9 there are all three, and the former one applies where the others have no limit.
        let own = source
            .get(name)
            .filter(|value| former.is_none() || value.parse::<i64>() != Ok(i64::MAX));
        match own
            .or(former)
            .map(|value| config::canonical_value(name, value))
        {
            Some(Ok(value)) => drop(configs.insert(name.to_owned(), value)),
            Some(Err(invalid)) => taken = taken.and(Err(invalid)),
            None => {}
        }
    }
    taken
}

/// Lowers a local retention that is above the copied one, also where it is a broker's default. It does not rise again
/// with the copied one, so the disks never hold more than the operator has planned for.
fn fit_local_retention(defaults: &ResourceConfigs, configs: &mut ConfigValues) {
    let tier = TopicTierConfig::new(configs);
    if !tier.is_enabled {
        return;
    }
    let brokers = defaults
        .of_kind(ResourceKind::Broker)
        .keys()
        .map(String::as_str);
    for broker in [ALL_BROKERS].into_iter().chain(brokers) {
        let in_force = defaults.topic_configs_with_defaults(configs, broker);
        let local = TopicTierConfig::new(&in_force);
        for (name, local, whole) in [
            (
                config::LOCAL_RETENTION_MS,
                local.local_retention_ms,
                config::RETENTION_MS,
            ),
            (
                config::LOCAL_RETENTION_BYTES,
                local.local_retention_bytes,
                config::RETENTION_BYTES,
            ),
        ] {
            let whole = config::effective_number(&in_force, whole);
            if tier.is_copy_disabled && local != whole {
                // Without uploads, the disks must have all records.
                configs.insert(name.to_owned(), config::tier::SAME_AS_RETENTION.to_string());
            } else if whole >= 0 && !(0..=whole).contains(&local) {
                configs.insert(name.to_owned(), whole.to_string());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use chronik_controller_fixtures::configs;
    use chronik_types::resource_configs::ResourceEntry;

    use super::*;

    const TIER: &str = "remote.storage.enable=true";
    const ENDLESS_LAGS: &str =
        "min.compaction.lag.ms=9223372036854775807 max.compaction.lag.ms=9223372036854775807";

    fn parsed(text: &str) -> ConfigValues {
        let pairs = text
            .split_whitespace()
            .map(|one| one.split_once('=').unwrap());
        configs(&Vec::from_iter(pairs))
    }

    fn merged(
        local: &ConfigValues,
        source: &ConfigValues,
    ) -> Result<ConfigValues, InvalidTopicConfig> {
        for_new_copy(&ResourceConfigs::default(), local, source)
    }

    /// Returns whether the copy has taken the source's configs. Its own must be valid, and stay at the next sync.
    #[track_caller]
    fn follows(defaults: &ResourceConfigs, present: &str, source: &str, expected: &str) -> bool {
        let (next, refusal) = next_configs_from_source(defaults, &parsed(present), &parsed(source));
        assert_eq!(next, parsed(expected));
        assert_eq!(defaults.check_effective_topic_configs(&next), Ok(()));
        assert_eq!(deletes_nothing(&next), refusal.is_some());
        assert_eq!(
            next_configs_from_source(defaults, &next, &parsed(source)),
            (next, refusal.clone())
        );
        refusal.is_none()
    }

    #[test]
    fn replication_stays_local_and_the_former_timestamp_limit_is_translated() {
        let source = configs(&[
            ("retention.ms", "5"),
            ("min.insync.replicas", "3"),
            (TIMESTAMP_DIFFERENCE, "9"),
        ]);
        let expected = configs(&[
            ("retention.ms", "5"),
            ("min.insync.replicas", "2"),
            ("message.timestamp.after.max.ms", "9"),
            ("message.timestamp.before.max.ms", "9"),
        ]);
        assert_eq!(
            merged(&configs(&[("min.insync.replicas", "2")]), &source),
            Ok(expected)
        );
        assert!(
            merged(
                &ConfigValues::new(),
                &configs(&[("compression.type", "brotli")])
            )
            .is_err()
        );
    }

    #[test]
    fn the_former_timestamp_limit_applies_where_the_newer_ones_are_not_set() {
        let [after, before] = [
            config::MESSAGE_TIMESTAMP_AFTER_MAX_MS,
            config::MESSAGE_TIMESTAMP_BEFORE_MAX_MS,
        ];
        let source = configs(&[
            (TIMESTAMP_DIFFERENCE, "9"),
            (after, "5"),
            (before, "9223372036854775807"),
        ]);
        assert_eq!(
            merged(&ConfigValues::new(), &source),
            Ok(configs(&[(after, "5"), (before, "9")]))
        );
    }

    #[test]
    fn the_configs_of_the_registry_and_of_holds_follow_where_they_are_set() {
        let copied = |source: &str| copyable_configs(&parsed(source));
        let (on, off) = (
            "value.payload.validation=true",
            "confluent.key.schema.validation=false",
        );
        let store = "cleanup.policy=compact schema.registry.store=true";
        assert_eq!(copied(&format!("{on} {off}")), parsed(on));
        assert_eq!(copied(store), parsed(store));
        let (none, plain) = (ResourceConfigs::default(), "cleanup.policy=delete");
        assert!(follows(&none, store, plain, plain));
        let held = format!("{plain} retention.hold.groups=billing retention.hold.bytes=5");
        assert!(follows(&none, plain, &held, &held) && follows(&none, &held, plain, plain));
        let validated = format!("{plain} {on}");
        assert!(follows(&none, plain, &validated, &validated));
    }

    #[test]
    fn the_tier_keeps_no_topic_from_being_copied() {
        let local = parsed(&format!("{TIER} local.retention.ms=100"));
        for (source, expected) in [
            (
                "cleanup.policy=compact",
                "local.retention.ms=100".to_owned(),
            ),
            ("retention.ms=5", format!("{TIER} local.retention.ms=5")),
        ] {
            let expected = parsed(&format!("{source} {expected}"));
            assert_eq!(merged(&local, &parsed(source)), Ok(expected));
        }
    }

    #[test]
    fn a_copy_that_cannot_take_the_configs_of_its_source_deletes_nothing_until_it_can() {
        let none = ResourceConfigs::default();
        for (local, source, paused) in [
            (TIER, "cleanup.policy=compact", "cleanup.policy=".to_owned()),
            (
                TIER,
                "cleanup.policy=compact,delete",
                "cleanup.policy=".to_owned(),
            ),
            ("", "cleanup.policy=archive", "cleanup.policy=".to_owned()),
            (
                "",
                "cleanup.policy=delete retention.bytes=many",
                "cleanup.policy=".to_owned(),
            ),
            (
                "",
                "cleanup.policy=compact,delete compression.type=brotli",
                format!("cleanup.policy=compact {ENDLESS_LAGS}"),
            ),
            (
                "",
                "cleanup.policy=delete min.compaction.lag.ms=9 max.compaction.lag.ms=8",
                format!("cleanup.policy= {ENDLESS_LAGS}"),
            ),
        ] {
            let before = format!("{local} cleanup.policy=delete retention.ms=5");
            let source = format!("{source} retention.ms=7");
            let paused = format!("{local} {paused} retention.ms=7");
            assert!(!follows(&none, &before, &source, &paused));
            assert!(follows(
                &none,
                &paused,
                "cleanup.policy=delete retention.ms=5",
                &before
            ));
        }
    }

    #[test]
    fn a_local_retention_gives_way_to_the_copied_one() {
        let mut defaults = ResourceConfigs::default();
        defaults.set(ResourceEntry {
            kind: ResourceKind::Broker,
            name: "2".to_owned(),
            configs: parsed("log.local.retention.bytes=50"),
        });
        let no_uploads = "remote.log.copy.disable=true local.retention.bytes=-2";
        for (present, source, expected) in [
            (
                "local.retention.ms=100",
                "retention.ms=5",
                "local.retention.ms=5",
            ),
            (
                "local.retention.ms=5",
                "retention.ms=100",
                "local.retention.ms=5",
            ),
            (
                "local.retention.ms=-1",
                "retention.ms=5",
                "local.retention.ms=5",
            ),
            ("", "retention.bytes=7", "local.retention.bytes=7"),
            ("", "retention.bytes=70", ""),
            (
                &format!("{no_uploads} local.retention.ms=5"),
                "retention.ms=100",
                &format!("{no_uploads} local.retention.ms=-2"),
            ),
        ] {
            let (present, expected) = (
                format!("{TIER} {present}"),
                format!("{TIER} {source} {expected}"),
            );
            assert!(follows(&defaults, &present, source, &expected));
        }
    }
}
