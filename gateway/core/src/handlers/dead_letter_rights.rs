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
use chronik_types::resource_configs::{ConfigValues, ResourceKind};

use super::topic_results::AdminOutcome;
use crate::authorization::needs::RequiredRight;
use crate::error::ErrorCode;
use crate::services::RequestContext;

/// Changes that leave the dead letters as they are, or only switch something off, need nothing.
pub fn authorize_group_changes(
    context: &RequestContext,
    [write_topic, alter_cluster]: [RequiredRight; 2],
    group: &str,
    changes: &[v1::ConfigChange],
) -> Result<(), AdminOutcome> {
    let snapshot = context.services.cache.load();
    let configs = snapshot
        .image
        .resource_configs
        .get(ResourceKind::Group, group);
    let [(old_topic, topic), (old_copies, copies)] = [DEAD_LETTER_TOPIC, DEAD_LETTER_COPY_RECORD]
        .map(|name| {
            (
                effective_value(configs, name),
                value_after(configs, changes, name),
            )
        });
    let is_redirected = topic != old_topic && !topic.is_empty();
    if is_redirected {
        let why = "A group's dead-letter topic needs WRITE permission.";
        let allowed = context.authorize(write_topic, &topic);
        allowed.map_err(|code| denial(code, why))?;
    }
    if copies == "true" && (is_redirected || copies != old_copies) {
        let why = "Copies of records in dead letters need ALTER_CONFIGS permission.";
        let allowed = context.authorize(alter_cluster, CLUSTER);
        allowed.map_err(|code| denial(code, why))?;
    }
    Ok(())
}

/// The controllers refuse an invalid value, and list operations on these configs.
fn value_after(configs: &ConfigValues, changes: &[v1::ConfigChange], name: &str) -> String {
    let default = || effective_value(&ConfigValues::new(), name).to_owned();
    let resets_others = |change: &v1::ConfigChange| change.operation() == Operation::ResetOthers;
    match changes.iter().find(|change| change.name == name) {
        Some(change) if change.operation() == Operation::Delete => default(),
        Some(change) => canonical_value(name, &change.value, GroupConfigRanges::Wide)
            .unwrap_or_else(|_| default()),
        None if changes.iter().any(resets_others) => default(),
        None => effective_value(configs, name).to_owned(),
    }
}

fn denial(code: ErrorCode, why: &str) -> AdminOutcome {
    let words = code.denial_message().unwrap_or_default();
    (code, Some(format!("{} {why}", &*words).into()))
}
