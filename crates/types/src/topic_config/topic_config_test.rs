//! Checks the table against Apache Kafka's configs, how values are validated and stored, and the typed getters.

use super::*;

/// Every topic config as Apache Kafka 4.4.0 describes it: name, type, default, and broker config.
const KAFKA: &str = "
cleanup.policy LIST delete log.cleanup.policy
compression.gzip.level INT -1 compression.gzip.level
compression.lz4.level INT 9 compression.lz4.level
compression.type STRING producer compression.type
compression.zstd.level INT 3 compression.zstd.level
delete.retention.ms LONG 86400000 log.cleaner.delete.retention.ms
errors.deadletterqueue.group.enable BOOLEAN false -
file.delete.delay.ms LONG 60000 log.segment.delete.delay.ms
flush.messages LONG 9223372036854775807 log.flush.interval.messages
flush.ms LONG 9223372036854775807 log.flush.interval.ms
follower.replication.throttled.replicas LIST - -
index.interval.bytes INT 4096 log.index.interval.bytes
leader.replication.throttled.replicas LIST - -
local.retention.bytes LONG -2 log.local.retention.bytes
local.retention.ms LONG -2 log.local.retention.ms
max.compaction.lag.ms LONG 9223372036854775807 log.cleaner.max.compaction.lag.ms
max.decompressed.message.bytes INT 2147483639 max.decompressed.message.bytes
max.message.bytes INT 1048588 message.max.bytes
message.timestamp.after.max.ms LONG 3600000 log.message.timestamp.after.max.ms
message.timestamp.before.max.ms LONG 9223372036854775807 log.message.timestamp.before.max.ms
message.timestamp.type STRING CreateTime log.message.timestamp.type
min.cleanable.dirty.ratio DOUBLE 0.5 log.cleaner.min.cleanable.ratio
min.compaction.lag.ms LONG 0 log.cleaner.min.compaction.lag.ms
min.insync.replicas INT 1 min.insync.replicas
preallocate BOOLEAN false log.preallocate
remote.copy.lag.bytes LONG -1 log.remote.copy.lag.bytes
remote.copy.lag.ms LONG 0 log.remote.copy.lag.ms
remote.log.copy.disable BOOLEAN false -
remote.log.delete.on.disable BOOLEAN false -
remote.storage.enable BOOLEAN false -
retention.bytes LONG -1 log.retention.bytes
retention.ms LONG 604800000 log.retention.ms
segment.bytes INT 1073741824 log.segment.bytes
segment.index.bytes INT 10485760 log.index.size.max.bytes
segment.jitter.ms LONG 0 log.roll.jitter.ms
segment.ms LONG 604800000 log.roll.ms
unclean.leader.election.enable BOOLEAN false unclean.leader.election.enable
";

fn type_of(kind: ConfigKind) -> &'static str {
    match kind {
        ConfigKind::Long { .. } => "LONG",
        ConfigKind::Int { .. } | ConfigKind::LevelOrDefault { .. } => "INT",
        ConfigKind::Double { .. } => "DOUBLE",
        ConfigKind::Boolean => "BOOLEAN",
        ConfigKind::List(_) | ConfigKind::Replicas | ConfigKind::Names => "LIST",
        ConfigKind::OneOf(_)
        | ConfigKind::AddressCounts
        | ConfigKind::SchemaContext
        | ConfigKind::TopicPrefix => "STRING",
    }
}

fn configs(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
    pairs.iter().map(owned).collect()
}

#[test]
fn names_types_and_defaults_are_kafkas() {
    let line = |key: &ConfigKey| {
        let default = if key.default.is_empty() {
            "-"
        } else {
            key.default
        };
        let broker_name = key.broker_name.unwrap_or("-");
        format!("{} {} {default} {broker_name}", key.name, type_of(key.kind))
    };
    let known: Vec<String> = TOPIC_CONFIGS
        .iter()
        .filter(|key| key.exists_in_kafka())
        .map(line)
        .collect();
    assert_eq!(known, KAFKA.trim().lines().collect::<Vec<_>>());
}

#[test]
fn every_default_is_valid_and_canonical() {
    for key in TOPIC_CONFIGS {
        assert_eq!(
            canonical_value(key.name, key.default).as_deref(),
            Ok(key.default)
        );
        assert_eq!(described_value(&BTreeMap::new(), key), key.default);
    }
}

#[test]
fn the_documentation_marks_configs_without_effect() {
    for key in TOPIC_CONFIGS {
        let says_so = key.documentation.starts_with("No effect");
        assert_eq!(says_so, !key.has_effect, "{}", key.name);
    }
}

#[test]
fn values_are_stored_as_kafka_describes_them() {
    for (name, value, expected) in [
        (CLEANUP_POLICY, " compact , delete", "compact,delete"),
        (CLEANUP_POLICY, "", ""),
        (CLEANUP_POLICY, "delete,delete", "delete"),
        (FOLLOWER_THROTTLED_REPLICAS, "*", "*"),
        (LEADER_THROTTLED_REPLICAS, "0:1, 1:2", "0:1,1:2"),
        (RETENTION_MS, " 007", "7"),
        (RETENTION_BYTES, "-5", "-5"),
        (COMPRESSION_GZIP_LEVEL, "-1", "-1"),
        (COMPRESSION_ZSTD_LEVEL, "-131072", "-131072"),
        (MIN_CLEANABLE_DIRTY_RATIO, ".25", "0.25"),
        (MIN_CLEANABLE_DIRTY_RATIO, "1", "1.0"),
        (MIN_INSYNC_REPLICAS, "2000", "2000"),
        ("preallocate", "TRUE", "true"),
        ("unclean.leader.election.enable", "true", "true"),
    ] {
        assert_eq!(
            canonical_value(name, value).as_deref(),
            Ok(expected),
            "{name}"
        );
    }
}

#[test]
fn invalid_values_and_unknown_configs_are_refused() {
    for (name, value) in [
        (MIN_INSYNC_REPLICAS, "0"),
        (MIN_INSYNC_REPLICAS, "two"),
        (MAX_MESSAGE_BYTES, "2147483648"),
        (CLEANUP_POLICY, "shred"),
        (CLEANUP_POLICY, "delete,"),
        (
            LEADER_THROTTLED_REPLICAS,
            ["0:1"; 10_000].join(",").as_str(),
        ),
        (COMPRESSION_TYPE, "none"),
        (COMPRESSION_GZIP_LEVEL, "0"),
        (COMPRESSION_LZ4_LEVEL, "-1"),
        (MIN_CLEANABLE_DIRTY_RATIO, "NaN"),
        ("preallocate", "yes"),
        (LEADER_THROTTLED_REPLICAS, "0"),
        (LEADER_THROTTLED_REPLICAS, "0:1,*"),
    ] {
        let refused = canonical_value(name, value);
        assert!(
            matches!(refused, Err(InvalidTopicConfig::InvalidValue { .. })),
            "{name}={value}: {refused:?}"
        );
    }
    let unknown = InvalidTopicConfig::UnknownKey("no.such.key".to_owned());
    assert_eq!(canonical_value("no.such.key", "1"), Err(unknown));
}

#[test]
fn the_minimum_compaction_lag_must_not_exceed_the_maximum() {
    let lags = |min, max| configs(&[(MIN_COMPACTION_LAG_MS, min), (MAX_COMPACTION_LAG_MS, max)]);
    assert_eq!(check_consistency(&lags("5", "5")), Ok(()));
    let refused = InvalidTopicConfig::CompactionLags { min: 6, max: 5 };
    assert_eq!(check_consistency(&lags("6", "5")), Err(refused));
}

#[test]
fn values_stored_by_earlier_versions_keep_their_meaning() {
    let stored = configs(&[
        (CLEANUP_POLICY, "compact, delete"),
        (MIN_CLEANABLE_DIRTY_RATIO, "0.01"),
        (RETENTION_MS, " 5 "),
    ]);
    assert!(has_cleanup_policy(&stored, "delete") && has_cleanup_policy(&stored, "compact"));
    assert_eq!(
        effective_thousandths(&stored, MIN_CLEANABLE_DIRTY_RATIO),
        10
    );
    assert_eq!(effective_number(&stored, RETENTION_MS), 5);
    let policy = find_key(CLEANUP_POLICY).unwrap();
    assert_eq!(described_value(&stored, policy), "compact,delete");
}

#[test]
fn an_empty_cleanup_policy_neither_deletes_nor_compacts() {
    let default = configs(&[]);
    assert!(has_cleanup_policy(&default, "delete") && !has_cleanup_policy(&default, "compact"));
    let none = configs(&[(CLEANUP_POLICY, "")]);
    assert!(!has_cleanup_policy(&none, "delete") && !has_cleanup_policy(&none, "compact"));
}

#[test]
fn a_topic_has_the_compression_and_level_that_were_set() {
    let check = |pairs: &[(&str, &str)], expected: Option<(CompressionType, Option<i32>)>| {
        let expected = expected.map(|(compression, level)| TopicCompression { compression, level });
        assert_eq!(compression(&configs(pairs)), expected, "{pairs:?}");
    };
    check(&[], None);
    check(&[(COMPRESSION_TYPE, "producer")], None);
    check(
        &[(COMPRESSION_TYPE, "uncompressed")],
        Some((CompressionType::None, None)),
    );
    check(
        &[(COMPRESSION_TYPE, "snappy")],
        Some((CompressionType::Snappy, None)),
    );
    check(
        &[(COMPRESSION_TYPE, "gzip")],
        Some((CompressionType::Gzip, None)),
    );
    check(
        &[(COMPRESSION_TYPE, "lz4")],
        Some((CompressionType::Lz4, None)),
    );
    check(
        &[(COMPRESSION_TYPE, "zstd"), (COMPRESSION_ZSTD_LEVEL, "-7")],
        Some((CompressionType::Zstd, Some(-7))),
    );
}

#[test]
fn racks_are_a_short_list_of_different_names() {
    assert_eq!(
        canonical_value(LEADER_RACKS, " b , a").as_deref(),
        Ok("b,a")
    );
    let many = Vec::from_iter((0..17).map(|rack| rack.to_string())).join(",");
    for invalid in ["a,,b", "a,a", "a\u{1b}b", &many] {
        assert!(canonical_value(LEADER_RACKS, invalid).is_err(), "{invalid}");
    }
}

#[test]
fn the_table_is_sorted_and_has_the_configs_of_the_registry() {
    assert!(TOPIC_CONFIGS.is_sorted_by_key(|key| key.name));
    for name in REGISTRY_CONFIGS {
        let key = find_key(name).unwrap();
        assert!(
            !key.exists_in_kafka() && key.broker_name.is_none(),
            "{name}"
        );
    }
    assert!(canonical_value(VALUE_SUBJECT_NAME_STRATEGY, "com.example.Own").is_err());
}

#[test]
fn only_a_compacted_topic_of_one_partition_with_its_name_holds_the_schemas() {
    for (name, partition_count, policy, lacks) in [
        ("_schemas", 1, "compact", None),
        ("schemas", 1, "compact", Some("the name _schemas")),
        ("_schemas", 2, "compact", Some("exactly one partition")),
        (
            "_schemas",
            1,
            "compact,delete",
            Some("cleanup.policy=compact"),
        ),
        ("_schemas", 1, "", Some("cleanup.policy=compact")),
    ] {
        let check = |store| {
            let own = configs(&[(SCHEMA_REGISTRY_STORE, store), (CLEANUP_POLICY, policy)]);
            check_registry_store(name, partition_count, &own).err()
        };
        assert_eq!(check("true"), lacks.map(InvalidTopicConfig::RegistryStore));
        assert_eq!(check("false"), None);
    }
}

#[test]
fn each_spelling_of_a_schema_context_names_that_context() {
    for (given, stored, context) in [
        ("eu", "eu", "eu"),
        (".eu", ".eu", "eu"),
        (":.eu:", ".eu", "eu"),
        (":.:", ".", ""),
        ("default", "default", ""),
    ] {
        assert_eq!(canonical_value(VALIDATION_CONTEXT, given).unwrap(), stored);
        // Earlier releases stored the value as it was given.
        for value in [given, stored] {
            assert_eq!(
                schema_context(&configs(&[(VALIDATION_CONTEXT, value)])),
                context
            );
        }
    }
    for wrong in [":.eu:orders-value", "eu:", "e\nu"] {
        assert!(
            canonical_value(VALIDATION_CONTEXT, wrong).is_err(),
            "{wrong}"
        );
    }
}
