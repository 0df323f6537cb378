//! The headers of a share group's dead letter, as Apache Kafka 4.4 names them (KIP-1191). All values are text.

/// What the name of each of these headers begins with.
pub const HEADER_PREFIX: &str = "__dlq.errors.";
pub const TOPIC: &str = "__dlq.errors.topic";
pub const PARTITION: &str = "__dlq.errors.partition";
pub const OFFSET: &str = "__dlq.errors.offset";
pub const GROUP: &str = "__dlq.errors.group";
pub const DELIVERY_COUNT: &str = "__dlq.errors.delivery.count";
pub const MESSAGE: &str = "__dlq.errors.message";

/// In the order in which a letter has them.
pub const HEADERS: [&str; 6] = [TOPIC, PARTITION, OFFSET, GROUP, DELIVERY_COUNT, MESSAGE];
