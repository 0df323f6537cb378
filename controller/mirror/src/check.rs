//! Reads a source cluster, and lists what a mirror would not carry over.
//!
//! Invariant: it changes nothing in either cluster. What it may not read is reported as not checked.

use std::collections::BTreeSet;

use chronik_controller_metadata::mirror_configs::COPIED_CONFIGS;
use chronik_kafka_client::{Error, SourceConfigs, SourceGroup, SourceMetadata};
use chronik_rest_types as dto;
use chronik_types::cluster_image::{ClusterImage, TWO_REPLICAS_WARNING};
use chronik_types::mirror::MirrorDefinition;
use chronik_types::resource_configs::{ALL_BROKERS, ConfigValues};
use chronik_types::topic_config;
use tonic::Status;

use crate::acls::{USERS_MISSING, image_lacks_user, is_copyable_acl};
use crate::configs::TIMESTAMP_DIFFERENCE;
use crate::controller::MirrorController;
use crate::findings::MirrorFindings;
use crate::findings::MirrorSeverity::{Blocker, Info, Warning};
use crate::patterns::NameFilter;
use crate::source::{SourceCluster, is_internal};
use crate::topics::{self, TopicSyncPlan};
use crate::{formats, patterns, settings};

/// Settings of a broker that clients notice.
const CLIENT_VISIBLE_SETTINGS: [&str; 10] = [
    "allow.everyone.if.no.acl.found",
    "auto.create.topics.enable",
    "default.replication.factor",
    "group.max.session.timeout.ms",
    "group.min.session.timeout.ms",
    "num.partitions",
    "offsets.retention.minutes",
    "ssl.principal.mapping.rules",
    "transaction.max.timeout.ms",
    "transactional.id.expiration.ms",
];
const RECORD_FORMAT: &str = "message.format.version";
/// A copy of a compacted topic fails if it is behind for `delete.retention.ms`. A first copy or a restart takes longer
/// than the first of these, and an outage may take longer than the second.
const TOMBSTONES_MS_MIN: i64 = 10_000;
const TOMBSTONES_MS_SAFE: i64 = 3_600_000;

pub async fn check_source(
    controller: &MirrorController,
    request: dto::NewMirrorCheck,
) -> Result<dto::MirrorCheck, Status> {
    let mirror = MirrorDefinition {
        source: request.source,
        credentials: request.credentials,
        topics: request.topics.unwrap_or_else(patterns::match_all_patterns),
        exclude_topics: request.exclude_topics,
        groups: patterns::match_all_patterns(),
        ..MirrorDefinition::default()
    };
    let (source, image) = (
        SourceCluster::new(controller, settings::validate_mirror(controller, mirror)?)?,
        controller.image(),
    );
    let metadata = source.fetch_mirrored_metadata(&image).await?;
    let mut findings = check_topics(controller, &source, &metadata).await?;
    if metadata.cluster_id == image.cluster_id {
        findings.add(
            Blocker,
            "same-cluster",
            "the source has this cluster's own id",
            "",
        );
    }
    if source.mirror.source.len() == 1 && metadata.brokers.len() > 1 {
        let message =
            "name several addresses of the source: a switch fails while the only one is down";
        findings.add(Warning, "one-address", message, "");
    }
    check_reserved_topics(&source, &mut findings).await?;
    formats::check_record_formats(&source, &metadata, &mut findings).await;
    let groups = source.list_groups(&metadata, Blocker, &mut findings).await;
    groups
        .iter()
        .for_each(|group| check_group(group, &mut findings));
    let acl_count = check_acls_users_quotas(&source, &image, &mut findings).await;
    if let Some((id, address)) = metadata.brokers.first_key_value() {
        let configs = source.client.describe_broker_configs(*id, address).await;
        check_broker_configs(
            &or_report_unchecked(configs, "the brokers' settings", &mut findings),
            &mut findings,
        );
    }
    Ok(dto::MirrorCheck {
        broker_count: metadata.brokers.len(),
        topic_count: metadata.topics.len(),
        partition_count: metadata
            .topics
            .iter()
            .map(|topic| topic.partitions.len())
            .sum(),
        source_cluster_id: metadata.cluster_id,
        group_count: groups.len(),
        acl_count,
        findings: findings.to_list(),
    })
}

async fn check_topics(
    controller: &MirrorController,
    source: &SourceCluster,
    metadata: &SourceMetadata,
) -> Result<MirrorFindings, Status> {
    let (described, image) = (
        topics::describe_configs(source, metadata, None).await?,
        controller.image(),
    );
    let mut new = metadata.clone();
    let copied = BTreeSet::from_iter(
        image
            .mirror_topics()
            .map(|(_, record)| record.source_topic_id),
    );
    new.topics.retain(|topic| !copied.contains(&topic.topic_id));
    let defaults = image
        .resource_configs
        .topic_configs_with_defaults(&ConfigValues::new(), ALL_BROKERS);
    let mut findings =
        TopicSyncPlan::new(controller, image, &source.mirror, &new, described.clone())
            .await?
            .findings;
    topics::report_unmatched_patterns(&controller.image(), &source.mirror, metadata, &mut findings);
    let factor = controller.config().topic_defaults.replication_factor;
    for topic in &metadata.topics {
        if let Some(Ok(configs)) = described.get(&topic.name) {
            check_configs(&topic.name, configs, &defaults, &mut findings);
            check_tombstone_retention(&topic.name, &configs.effective, &mut findings);
        }
        if topic
            .partitions
            .iter()
            .any(|partition| partition.leader.is_none())
        {
            findings.add(
                Warning,
                "source-offline",
                "a partition has no leader at the source",
                &topic.name,
            );
        }
        if let Some(first) = topic.partitions.first() {
            check_replication_factor(&topic.name, first.replica_count, factor, &mut findings);
        }
    }
    Ok(findings)
}

async fn check_reserved_topics(
    source: &SourceCluster,
    findings: &mut MirrorFindings,
) -> Result<(), Status> {
    let all = source.fetch_metadata(None).await?;
    let filter = NameFilter::new(&source.mirror.topics, &source.mirror.exclude_topics);
    for topic in &all.topics {
        if !is_internal(topic)
            && filter.includes(&topic.name)
            && !filter.includes_topic(&topic.name)
        {
            let message = "a topic that begins with __ is copied only if its pattern does too";
            findings.add(Warning, "topic-reserved", message, &topic.name);
        }
    }
    Ok(())
}

fn check_tombstone_retention(topic: &str, configs: &ConfigValues, findings: &mut MirrorFindings) {
    let kept_ms = topic_config::effective_number(configs, topic_config::DELETE_RETENTION_MS);
    if topic_config::has_cleanup_policy(configs, "compact") && kept_ms < TOMBSTONES_MS_SAFE {
        let severity = if kept_ms < TOMBSTONES_MS_MIN {
            Blocker
        } else {
            Warning
        };
        let message = format!(
            "the copy fails once it is {kept_ms} ms behind: raise delete.retention.ms at the source"
        );
        findings.add(severity, "tombstones-short-lived", message, topic);
    }
}

/// A copy gets this cluster's default, but an operator may choose the source's factor for it.
fn check_replication_factor(
    topic: &str,
    at_source: usize,
    default: i32,
    findings: &mut MirrorFindings,
) {
    if i32::try_from(at_source) != Ok(default) {
        let message = format!(
            "the replication factor is {at_source} at the source, and {default} here by default"
        );
        findings.add(Info, "replication-factor", message, topic);
    }
    if at_source == 2 || default == 2 {
        let message = format!("in Chronik, {TWO_REPLICAS_WARNING}");
        findings.add(Warning, "two-replicas", message, topic);
    }
}

fn check_configs(
    topic: &str,
    configs: &SourceConfigs,
    defaults: &ConfigValues,
    findings: &mut MirrorFindings,
) {
    for name in configs.set.iter().map(String::as_str) {
        let value = &configs.effective[name];
        let (severity, kind, what) = match topic_config::find_key(name) {
            _ if turns_validation_on(name, value) => (
                Warning,
                "config-validation",
                "is copied: after the switch, the topic takes records only with the built-in schema registry",
            ),
            _ if COPIED_CONFIGS.contains(&name) || name == TIMESTAMP_DIFFERENCE => continue,
            None if name == RECORD_FORMAT
                && ["0.8", "0.9", "0.10"]
                    .iter()
                    .any(|old| value.starts_with(old)) =>
            {
                (
                    Blocker,
                    "record-format",
                    "cannot be copied: records need the format of Kafka 0.11 or later",
                )
            }
            None if name == RECORD_FORMAT => continue,
            None => (Warning, "config-unknown", "does not exist here"),
            Some(_) if topic_config::effective_value(defaults, name) == value => continue,
            Some(key) if key.has_effect => (
                Warning,
                "config-local",
                "is not copied: set it here if you need it",
            ),
            Some(_) => (
                Info,
                "config-without-effect",
                "is not copied, and would have no effect here",
            ),
        };
        findings.add(severity, kind, format!("{name}={value} {what}"), topic);
    }
}

fn turns_validation_on(name: &str, value: &str) -> bool {
    let alone = ConfigValues::from([(name.to_owned(), value.to_owned())]);
    topic_config::TopicValidation::from_configs(&alone).is_some()
}

fn check_group(group: &SourceGroup, findings: &mut MirrorFindings) {
    if group.is_share_group() {
        let message =
            "only a share group's start offsets are copied: later records are delivered again";
        findings.add(Warning, "share-group", message, &group.id);
    } else if group.group_type == "streams" {
        let message = "there are no streams groups here: the offsets are copied, but set group.protocol=classic";
        findings.add(Warning, "streams-group", message, &group.id);
    }
}

/// Returns the number of ACLs.
async fn check_acls_users_quotas(
    source: &SourceCluster,
    image: &ClusterImage,
    findings: &mut MirrorFindings,
) -> usize {
    let client = &source.client;
    let (acls, users, quotas) = tokio::join!(
        client.describe_acls(),
        client.list_scram_users(),
        client.list_quota_entities()
    );
    let acls = or_report_unchecked(acls, "ACLs", findings).unwrap_or_default();
    if !acls.is_empty() {
        findings.add(
            Info,
            "acls",
            "the source has ACLs, which a mirror copies only on request",
            "",
        );
    }
    for acl in acls.iter().filter(|acl| !is_copyable_acl(acl)) {
        let message = "ACLs for the cluster, for users and for delegation tokens are not copied";
        findings.add(Warning, "acl-not-copied", message, &acl.to_string());
    }
    let users = or_report_unchecked(users, "users", findings)
        .into_iter()
        .map(|name| format!("User:{name}"));
    for principal in BTreeSet::from_iter(users.chain(acls.iter().map(|acl| acl.principal.clone())))
    {
        if !principal.starts_with("User:") {
            findings.add(
                Warning,
                "principal-type",
                "here, a Group matches only tokens that name it, and other types than User match no client",
                &principal,
            );
        } else if image_lacks_user(image, &principal) {
            findings.add(Warning, "users-missing", USERS_MISSING, &principal);
        }
    }
    for entity in or_report_unchecked(quotas, "quotas", findings) {
        findings.add(
            Warning,
            "quota",
            "quotas are not copied: see `chronik quota`",
            &entity,
        );
    }
    acls.len()
}

fn check_broker_configs(configs: &SourceConfigs, findings: &mut MirrorFindings) {
    for name in &configs.set {
        let value = &configs.effective[name];
        let is_class =
            name.ends_with(".class") || name.ends_with(".class.name") || name == "metric.reporters";
        let is_built_in = value.is_empty()
            || value.starts_with("org.apache.kafka.")
            || value.starts_with("kafka.");
        let (severity, kind, message) = if is_class && !is_built_in {
            (Warning, "plug-in", "Java plug-ins do not run here")
        } else if name.ends_with("sasl.enabled.mechanisms") && value.contains("GSSAPI") {
            (
                Warning,
                "kerberos",
                "there is no Kerberos here: clients need another way to log in",
            )
        } else if CLIENT_VISIBLE_SETTINGS.contains(&name.as_str()) {
            (
                Info,
                "broker-setting",
                "settings of brokers are not copied, and clients may rely on these",
            )
        } else {
            continue;
        };
        findings.add(severity, kind, message, &format!("{name}={value}"));
    }
}

fn or_report_unchecked<T: Default>(
    result: Result<T, Error>,
    what: &str,
    findings: &mut MirrorFindings,
) -> T {
    result.unwrap_or_else(|error| {
        findings.add(
            Warning,
            "not-checked",
            format!("cannot check {what}: {error}"),
            "",
        );
        T::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_replicas_at_either_end_get_a_warning() {
        for (at_source, default, expected) in [
            (3, 3, ""),
            (1, 3, "replication-factor"),
            (2, 2, "two-replicas"),
            (2, 3, "two-replicas replication-factor"),
            (3, 2, "two-replicas replication-factor"),
        ] {
            let mut findings = MirrorFindings::default();
            check_replication_factor("t", at_source, default, &mut findings);
            let kinds = Vec::from_iter(findings.to_list().into_iter().map(|one| one.kind));
            assert_eq!(kinds.join(" "), expected, "{at_source} {default}");
        }
    }

    #[test]
    fn a_compacted_topic_must_keep_its_tombstones_for_a_while() {
        for (policy, kept_ms, expected) in [
            ("compact", "100", "blocker"),
            ("compact,delete", "60000", "warning"),
            ("compact", "86400000", ""),
            ("delete", "100", ""),
        ] {
            let configs = [("cleanup.policy", policy), ("delete.retention.ms", kept_ms)];
            let mut findings = MirrorFindings::default();
            check_tombstone_retention(
                "t",
                &chronik_controller_fixtures::configs(&configs),
                &mut findings,
            );
            let found = String::from_iter(findings.to_list().into_iter().map(|one| one.severity));
            assert_eq!(found, expected, "{policy} {kept_ms}");
        }
    }

    #[test]
    fn only_settings_that_do_not_carry_over_are_listed() {
        let of_topic = |configs: &SourceConfigs, findings: &mut MirrorFindings| {
            check_configs("t", configs, &ConfigValues::new(), findings)
        };
        let (topic, broker): (fn(&_, &mut _), fn(&_, &mut _)) = (of_topic, check_broker_configs);
        for (check, name, value, expected) in [
            (topic, "retention.ms", "5", ""),
            (topic, "min.insync.replicas", "1", ""),
            (topic, "min.insync.replicas", "2", "config-local"),
            (topic, "flush.ms", "5", "config-without-effect"),
            (topic, "key.payload.validation", "true", "config-validation"),
            (topic, "key.payload.validation", "false", ""),
            (topic, "vendor.feature", "true", "config-unknown"),
            (topic, RECORD_FORMAT, "0.10.2-IV0", "record-format"),
            (topic, RECORD_FORMAT, "0.11.0-IV2", ""),
            (
                broker,
                "authorizer.class.name",
                "kafka.security.authorizer.AclAuthorizer",
                "",
            ),
            (
                broker,
                "authorizer.class.name",
                "com.example.Authorizer",
                "plug-in",
            ),
            (
                broker,
                "sasl.enabled.mechanisms",
                "PLAIN,GSSAPI",
                "kerberos",
            ),
        ] {
            let configs = SourceConfigs {
                effective: chronik_controller_fixtures::configs(&[(name, value)]),
                set: vec![name.to_owned()],
            };
            let mut findings = MirrorFindings::default();
            check(&configs, &mut findings);
            assert_eq!(
                String::from_iter(findings.to_list().into_iter().map(|one| one.kind)),
                expected,
                "{name}={value}"
            );
        }
    }
}
