//! The table of topic configs: those of Apache Kafka 4.4 and a few of our own, sorted by name.
//!
//! Invariant: the documentation of a config without effect says so.

use super::*;

const fn long_kind(min: i64) -> ConfigKind {
    ConfigKind::Long { min, max: i64::MAX }
}

const fn int_kind(min: i64) -> ConfigKind {
    ConfigKind::Int {
        min,
        max: i32::MAX as i64,
    }
}

const fn supported_key(
    name: &'static str,
    broker_name: &'static str,
    kind: ConfigKind,
    default: &'static str,
    documentation: &'static str,
) -> ConfigKey {
    ConfigKey {
        name,
        broker_name: Some(broker_name),
        default,
        kind,
        has_effect: true,
        documentation,
    }
}

/// A config that is off by default, and has no broker config.
const fn boolean_key(name: &'static str, documentation: &'static str) -> ConfigKey {
    ConfigKey {
        broker_name: None,
        ..supported_key(name, "", ConfigKind::Boolean, "false", documentation)
    }
}

const fn subject_strategy_key(name: &'static str, documentation: &'static str) -> ConfigKey {
    ConfigKey {
        kind: ConfigKind::OneOf(&SUBJECT_STRATEGIES),
        default: SUBJECT_STRATEGIES[0],
        ..boolean_key(name, documentation)
    }
}

const fn ignored_key(
    name: &'static str,
    broker_name: Option<&'static str>,
    kind: ConfigKind,
    default: &'static str,
    documentation: &'static str,
) -> ConfigKey {
    ConfigKey {
        name,
        broker_name,
        default,
        kind,
        has_effect: false,
        documentation,
    }
}

/// All known topic configs, sorted by name.
pub const TOPIC_CONFIGS: &[ConfigKey] = &[
    supported_key(
        CLEANUP_POLICY,
        "log.cleanup.policy",
        ConfigKind::List(&["compact", "delete"]),
        "delete",
        "What happens to old records. 'delete' removes them by age and size, 'compact' keeps the newest record of \
         each key; both may be given. An empty list keeps everything",
    ),
    supported_key(
        COMPRESSION_GZIP_LEVEL,
        COMPRESSION_GZIP_LEVEL,
        ConfigKind::LevelOrDefault { min: 1, max: 9 },
        "-1",
        "Compression level if compression.type is gzip; -1: gzip's default",
    ),
    ignored_key(
        COMPRESSION_LZ4_LEVEL,
        Some(COMPRESSION_LZ4_LEVEL),
        ConfigKind::Int { min: 1, max: 17 },
        "9",
        "No effect: lz4 compresses at one level, its fastest",
    ),
    supported_key(
        COMPRESSION_TYPE,
        COMPRESSION_TYPE,
        ConfigKind::OneOf(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]),
        "producer",
        "How record batches are compressed on disk. 'producer' keeps the producer's compression; with any other value \
         the leader recompresses batches that arrive in another one",
    ),
    supported_key(
        COMPRESSION_ZSTD_LEVEL,
        COMPRESSION_ZSTD_LEVEL,
        ConfigKind::Int {
            min: -131_072,
            max: 22,
        },
        "3",
        "Compression level if compression.type is zstd",
    ),
    boolean_key(
        KEY_SCHEMA_VALIDATION,
        "Refuses a record whose key names no schema of its subject in the built-in schema registry",
    ),
    subject_strategy_key(
        KEY_SUBJECT_NAME_STRATEGY,
        "What the subject of a validated key is named after: the topic, the record's type, or both",
    ),
    ConfigKey {
        kind: ConfigKind::SchemaContext,
        default: DEFAULT_CONTEXT,
        ..boolean_key(
            VALIDATION_CONTEXT,
            "The schema context of the topic's subjects, for validation and for the record routes",
        )
    },
    boolean_key(
        VALUE_SCHEMA_VALIDATION,
        "Refuses a record whose value names no schema of its subject in the built-in schema registry",
    ),
    subject_strategy_key(
        VALUE_SUBJECT_NAME_STRATEGY,
        "What the subject of a validated value is named after: the topic, the record's type, or both",
    ),
    boolean_key(
        DELETE_PROTECTION_ENABLE,
        "Refuses to delete the topic. Retention, compaction and DeleteRecords still remove records",
    ),
    supported_key(
        DELETE_RETENTION_MS,
        "log.cleaner.delete.retention.ms",
        long_kind(0),
        "86400000",
        "Milliseconds for which a compacted topic keeps the tombstone of a deleted key",
    ),
    boolean_key(
        DEAD_LETTER_GROUP_ENABLE,
        "Lets share groups write their dead letters to this topic",
    ),
    ignored_key(
        "file.delete.delay.ms",
        Some("log.segment.delete.delay.ms"),
        long_kind(0),
        "60000",
        "No effect: the files of a removed segment are deleted as soon as nothing reads them",
    ),
    ignored_key(
        "flush.messages",
        Some("log.flush.interval.messages"),
        long_kind(1),
        "9223372036854775807",
        "No effect: every record is synced to disk before it is acknowledged",
    ),
    ignored_key(
        "flush.ms",
        Some("log.flush.interval.ms"),
        long_kind(0),
        "9223372036854775807",
        "No effect: every record is synced to disk before it is acknowledged",
    ),
    ignored_key(
        FOLLOWER_THROTTLED_REPLICAS,
        None,
        ConfigKind::Replicas,
        "",
        "No effect: a broker's throttled rates apply to all of its new replicas",
    ),
    ignored_key(
        "index.interval.bytes",
        Some("log.index.interval.bytes"),
        int_kind(0),
        "4096",
        "No effect: the distance between index entries is fixed",
    ),
    boolean_key(
        KEY_PAYLOAD_VALIDATION,
        "Like confluent.key.schema.validation, and also refuses a key that does not fit its schema",
    ),
    supported_key(
        LEADER_RACKS,
        LEADER_RACKS,
        ConfigKind::Names,
        "",
        "Racks in which the leaders should be, by preference. Apache Kafka does not have this config",
    ),
    ignored_key(
        LEADER_THROTTLED_REPLICAS,
        None,
        ConfigKind::Replicas,
        "",
        "No effect: a broker's throttled rates apply to all of its new replicas",
    ),
    supported_key(
        LOCAL_RETENTION_BYTES,
        "log.local.retention.bytes",
        long_kind(-2),
        "-2",
        "With remote.storage.enable: old records that are uploaded leave the disks while at least \
         so many bytes stay there; -1: no limit, -2: as retention.bytes",
    ),
    supported_key(
        LOCAL_RETENTION_MS,
        "log.local.retention.ms",
        long_kind(-2),
        "-2",
        "With remote.storage.enable: records that are uploaded leave the disks at this age; -1: never, \
         -2: as retention.ms",
    ),
    supported_key(
        MAX_COMPACTION_LAG_MS,
        "log.cleaner.max.compaction.lag.ms",
        long_kind(1),
        "9223372036854775807",
        "Milliseconds after which a record of a compacted topic must be compacted",
    ),
    supported_key(
        MAX_DECOMPRESSED_MESSAGE_BYTES,
        MAX_DECOMPRESSED_MESSAGE_BYTES,
        ConfigKind::Int {
            min: 1,
            max: 2_147_483_639,
        },
        "2147483639",
        "Size in bytes of the largest record that a producer may send in a compressed batch, after decompression. \
         Stored records are not affected, and a batch may never have more than 128 MiB of records",
    ),
    supported_key(
        MAX_MESSAGE_BYTES,
        "message.max.bytes",
        int_kind(0),
        "1048588",
        "Size in bytes of the largest record batch that is accepted, as the producer compressed it",
    ),
    supported_key(
        MESSAGE_TIMESTAMP_AFTER_MAX_MS,
        "log.message.timestamp.after.max.ms",
        long_kind(0),
        "3600000",
        "Milliseconds by which a record's timestamp may be ahead of the broker's clock. Other records are refused; \
         does not apply if message.timestamp.type is LogAppendTime",
    ),
    supported_key(
        MESSAGE_TIMESTAMP_BEFORE_MAX_MS,
        "log.message.timestamp.before.max.ms",
        long_kind(0),
        "9223372036854775807",
        "Milliseconds by which a record's timestamp may be behind the broker's clock. Other records are refused; \
         does not apply if message.timestamp.type is LogAppendTime",
    ),
    supported_key(
        MESSAGE_TIMESTAMP_TYPE,
        "log.message.timestamp.type",
        ConfigKind::OneOf(&["CreateTime", "LogAppendTime"]),
        "CreateTime",
        "Whether records keep the producer's timestamp (CreateTime) or get the leader's (LogAppendTime)",
    ),
    supported_key(
        MIN_CLEANABLE_DIRTY_RATIO,
        "log.cleaner.min.cleanable.ratio",
        ConfigKind::Double {
            min_thousandths: 0,
            max_thousandths: 1000,
        },
        "0.5",
        "Share of new data in a compacted log at which it is compacted again, from 0 to 1",
    ),
    supported_key(
        MIN_COMPACTION_LAG_MS,
        "log.cleaner.min.compaction.lag.ms",
        long_kind(0),
        "0",
        "Milliseconds during which a new record of a compacted topic is not compacted",
    ),
    supported_key(
        MIN_INSYNC_REPLICAS,
        MIN_INSYNC_REPLICAS,
        int_kind(1),
        "1",
        "In-sync replicas that a record with acks=all needs; all replicas if the partition has fewer",
    ),
    boolean_key(
        STRICT_PAYLOAD_VALIDATION,
        "With payload validation, JSON must also fit each format of its schema",
    ),
    ignored_key(
        "preallocate",
        Some("log.preallocate"),
        ConfigKind::Boolean,
        "false",
        "No effect: the write-ahead log is always preallocated, segments never are",
    ),
    ignored_key(
        REMOTE_COPY_LAG_BYTES,
        Some("log.remote.copy.lag.bytes"),
        long_kind(-1),
        "-1",
        "No effect: the brokers' settings in [tier] decide when records are uploaded",
    ),
    ignored_key(
        REMOTE_COPY_LAG_MS,
        Some("log.remote.copy.lag.ms"),
        long_kind(-1),
        "0",
        "No effect: the brokers' settings in [tier] decide when records are uploaded",
    ),
    boolean_key(
        REMOTE_LOG_COPY_DISABLE,
        "Stops uploads; what is in the bucket stays readable",
    ),
    boolean_key(
        REMOTE_LOG_DELETE_ON_DISABLE,
        "Allows turning remote.storage.enable off, which deletes the records past the local retention that no disk has",
    ),
    boolean_key(
        REMOTE_STORAGE_ENABLE,
        "Whether records are uploaded to the bucket of the tier",
    ),
    supported_key(
        RETENTION_BYTES,
        "log.retention.bytes",
        long_kind(i64::MIN),
        "-1",
        "Size of a partition in bytes above which its oldest segments are deleted; negative: no limit",
    ),
    ConfigKey {
        kind: long_kind(0),
        default: "10737418240",
        ..boolean_key(
            RETENTION_HOLD_BYTES,
            "Most bytes that a partition keeps beyond its retention for retention.hold.groups",
        )
    },
    ConfigKey {
        kind: ConfigKind::Names,
        default: "",
        ..boolean_key(
            RETENTION_HOLD_GROUPS,
            "Consumer groups and share groups whose unread records retention keeps, up to retention.hold.bytes",
        )
    },
    supported_key(
        RETENTION_MS,
        "log.retention.ms",
        long_kind(-1),
        "604800000",
        "Age in milliseconds above which segments are deleted; -1: no limit",
    ),
    boolean_key(
        SCHEMA_REGISTRY_STORE,
        "Gives the topic _schemas to the built-in schema registry. It then takes no records from producers, cannot \
         be deleted, and keeps one partition and cleanup.policy=compact",
    ),
    supported_key(
        SEGMENT_BYTES,
        "log.segment.bytes",
        int_kind(1 << 20),
        "1073741824",
        "Size in bytes at which a segment is closed and the next one begins",
    ),
    ignored_key(
        "segment.index.bytes",
        Some("log.index.size.max.bytes"),
        int_kind(4),
        "10485760",
        "No effect: an index is as large as its segment needs",
    ),
    ignored_key(
        "segment.jitter.ms",
        Some("log.roll.jitter.ms"),
        long_kind(0),
        "0",
        "No effect: a segment is closed as soon as segment.ms says so",
    ),
    supported_key(
        SEGMENT_MS,
        "log.roll.ms",
        long_kind(1),
        "604800000",
        "Age in milliseconds at which a segment is closed and the next one begins",
    ),
    ignored_key(
        "unclean.leader.election.enable",
        Some("unclean.leader.election.enable"),
        ConfigKind::Boolean,
        "false",
        "No effect: a replica that lacks committed records is never elected, not even with 'true'. A partition \
         without a majority of its replicas waits until enough of them are back",
    ),
    boolean_key(
        VALUE_PAYLOAD_VALIDATION,
        "Like confluent.value.schema.validation, and also refuses a value that does not fit its schema",
    ),
];
