//! The rights that features check. Each is that of the Kafka API that does the same, and is audited under its name.

use chronik_types::schema_subject::split_context;
use chronik_types::topic_config::SCHEMAS_TOPIC;

use crate::authorization::needs::{self, RequiredRight};

pub const FETCH_FROM_TOPIC: RequiredRight = needs::fetch::READ_TOPIC;
pub const PRODUCE_TO_TOPIC: RequiredRight = needs::produce::WRITE_TOPIC;
pub const DESCRIBE_TOPIC: RequiredRight = needs::metadata::DESCRIBE_TOPIC;
pub const DELETE_FROM_TOPIC: RequiredRight = needs::delete_records::DELETE_TOPIC;
pub const CONFIGURE_TOPIC: RequiredRight = needs::incremental_alter_configs::ALTER_CONFIGS_TOPIC;
pub const COMMIT_FOR_TOPIC: RequiredRight = needs::offset_commit::READ_TOPIC;
pub const COMMIT_FOR_GROUP: RequiredRight = needs::offset_commit::READ_GROUP;
pub const FETCH_OFFSETS_OF_GROUP: RequiredRight = needs::offset_fetch::DESCRIBE_GROUP;
pub const LIST_TRANSACTIONAL_ID: RequiredRight =
    needs::list_transactions::DESCRIBE_TRANSACTIONAL_ID;

/// The topic whose ACLs a subject takes in any context: `T` for `T-key` and `T-value`, and else the one with its name.
/// A context itself takes those of the registry.
pub fn acl_topic(subject: &str) -> &str {
    match split_context(subject).1 {
        "" => SCHEMAS_TOPIC,
        name => (name.strip_suffix("-value").or(name.strip_suffix("-key"))).unwrap_or(name),
    }
}
