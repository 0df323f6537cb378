//! The headers of a share group's dead letter, as Apache Kafka 4.4 names them (KIP-1191), and two of our own.
//! All values are text. Also the rules for a topic that gets dead letters.

use crate::broker_config::{DEAD_LETTER_AUTO_CREATE, DEAD_LETTER_PREFIX, effective_value};
use crate::record_batch::CompressionType;
use crate::resource_configs::{ConfigValues, split_list};
use crate::topic_config::{CLEANUP_POLICY, DEAD_LETTER_GROUP_ENABLE, is_enabled};

/// What the name of each of these headers begins with.
pub const HEADER_PREFIX: &str = "__dlq.errors.";
pub const TOPIC: &str = "__dlq.errors.topic";
pub const PARTITION: &str = "__dlq.errors.partition";
pub const OFFSET: &str = "__dlq.errors.offset";
pub const GROUP: &str = "__dlq.errors.group";
pub const DELIVERY_COUNT: &str = "__dlq.errors.delivery.count";
pub const MESSAGE: &str = "__dlq.errors.message";

/// The headers that every dead letter has, in their order.
pub const HEADERS: [&str; 6] = [TOPIC, PARTITION, OFFSET, GROUP, DELIVERY_COUNT, MESSAGE];

/// Only in a dead letter with a copy whose transaction was not known to be committed: `aborted` or `unknown`.
pub const TRANSACTION: &str = "__dlq.errors.transaction";
/// Only in a dead letter with a copy that fits its own topic only if it is compressed: the name of the original's
/// codec.
pub const COMPRESSION: &str = "__dlq.errors.compression";

/// The group whose offsets record the progress of `chronik group resend`. Followed by a dot and a share group's id, it
/// names the group for the runs of only that share group.
pub const RESEND_GROUP: &str = "chronik-resend";

pub fn is_resend_group(id: &str) -> bool {
    let rest = id.strip_prefix(RESEND_GROUP);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

/// The values of the header `COMPRESSION`.
pub const CODECS: [(CompressionType, &str); 4] = [
    (CompressionType::Gzip, "gzip"),
    (CompressionType::Snappy, "snappy"),
    (CompressionType::Lz4, "lz4"),
    (CompressionType::Zstd, "zstd"),
];

/// Why a topic cannot get dead letters.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidDeadLetterTopic {
    #[error(
        "the name '{topic}' does not begin with '{prefix}', as errors.deadletterqueue.topic.name.prefix demands"
    )]
    WrongPrefix { topic: String, prefix: String },
    #[error("the topic '{0}' does not exist")]
    Missing(String),
    #[error("the topic '{0}' lacks errors.deadletterqueue.group.enable=true")]
    NotEnabled(String),
    #[error("the topic '{0}' is compacted, which would delete letters")]
    Compacted(String),
}

/// Checks that a topic can get dead letters, or that the first one creates it. `own` are its configs if it exists, and
/// `defaults` are the configs of all brokers.
pub fn check_topic(
    name: &str,
    own: Option<&ConfigValues>,
    defaults: &ConfigValues,
) -> Result<(), InvalidDeadLetterTopic> {
    let prefix = effective_value(defaults, DEAD_LETTER_PREFIX);
    if !name.starts_with(prefix) {
        let (topic, prefix) = (name.to_owned(), prefix.to_owned());
        return Err(InvalidDeadLetterTopic::WrongPrefix { topic, prefix });
    }
    let Some(own) = own else {
        return match effective_value(defaults, DEAD_LETTER_AUTO_CREATE) {
            "true" => Ok(()),
            _ => Err(InvalidDeadLetterTopic::Missing(name.to_owned())),
        };
    };
    if !is_enabled(own, DEAD_LETTER_GROUP_ENABLE) {
        return Err(InvalidDeadLetterTopic::NotEnabled(name.to_owned()));
    }
    let default_policy = effective_value(defaults, "log.cleanup.policy");
    let policy = own
        .get(CLEANUP_POLICY)
        .map_or(default_policy, String::as_str);
    if split_list(policy).contains(&"compact") {
        return Err(InvalidDeadLetterTopic::Compacted(name.to_owned()));
    }
    Ok(())
}
