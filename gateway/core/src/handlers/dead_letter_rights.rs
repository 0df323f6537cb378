//! The rights that it takes to direct a group's dead letters.
//!
//! Invariant: brokers write dead letters without ACLs, so a client may only choose a topic that it could write itself.
//! A copy takes a record to a topic with other readers, and the group may come to read any topic. So copies need the
//! right that also decides which topics may get dead letters at all.

use chronik_proto::v1;
use chronik_proto::v1::config_change::Operation;
use chronik_security::acl::CLUSTER;
use chronik_types::group_config::{
    DEAD_LETTER_COPY_RECORD, DEAD_LETTER_TOPIC, GroupConfigRanges, canonical_value, effective_value,
};
use chronik_types::resource_configs::ResourceKind;

use super::topic_results::AdminOutcome;
use crate::authorization::needs::RequiredRight;
use crate::error::ErrorCode;
use crate::services::RequestContext;

/// What a request sets counts even if the image has it already, because another request may change it first.
/// If the decision rests on the image, `changes` gets an expectation that the controllers check.
pub fn authorize_group_changes(
    context: &RequestContext,
    [write_topic, alter_cluster]: [RequiredRight; 2],
    group: &str,
    changes: &mut Vec<v1::ConfigChange>,
) -> Result<(), AdminOutcome> {
    let topic = value_set_by(changes, DEAD_LETTER_TOPIC).filter(|topic| !topic.is_empty());
    if let Some(topic) = &topic {
        let why = "A group's dead-letter topic needs WRITE permission.";
        let allowed = context.authorize(write_topic, topic);
        allowed.map_err(|code| denial(code, why))?;
    }
    let snapshot = context.services.cache.load();
    let configs = snapshot
        .image
        .resource_configs
        .get(ResourceKind::Group, group);
    let copies = value_set_by(changes, DEAD_LETTER_COPY_RECORD);
    let directs_copies = match &copies {
        Some(copies) => copies == "true",
        None => topic.is_some() && effective_value(configs, DEAD_LETTER_COPY_RECORD) == "true",
    };
    if directs_copies {
        let why = "Copies of records in dead letters need ALTER_CONFIGS permission.";
        let allowed = context.authorize(alter_cluster, CLUSTER);
        allowed.map_err(|code| denial(code, why))?;
    } else if topic.is_some() && copies.is_none() && !context.is_allowed(alter_cluster, CLUSTER) {
        // The image may be stale, or copies may be switched on before this request arrives.
        changes.push(v1::ConfigChange {
            name: DEAD_LETTER_COPY_RECORD.to_owned(),
            operation: Operation::Expect.into(),
            value: "false".to_owned(),
        });
    }
    Ok(())
}

/// `None` if the config stays as it is. Empty if it is reset, or is invalid so that the controllers refuse the request.
fn value_set_by(changes: &[v1::ConfigChange], name: &str) -> Option<String> {
    let resets_others = |change: &v1::ConfigChange| change.operation() == Operation::ResetOthers;
    match changes.iter().find(|change| change.name == name) {
        Some(change) if change.operation() == Operation::Delete => Some(String::new()),
        Some(change) => {
            Some(canonical_value(name, &change.value, GroupConfigRanges::Wide).unwrap_or_default())
        }
        None => changes.iter().any(resets_others).then(String::new),
    }
}

fn denial(code: ErrorCode, why: &str) -> AdminOutcome {
    let words = code.denial_message().unwrap_or_default();
    (code, Some(format!("{} {why}", &*words).into()))
}
