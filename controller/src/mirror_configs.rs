//! Which topic configs a mirror copies, and the refusal of local changes to what it copies.
//!
//! Invariant: a mirror topic has the source's effective values as its own, so this cluster's defaults do not apply.

use chronik_proto::v1::AdminError;
use chronik_types::cluster_image::{ClusterImage, Topic};
use chronik_types::resource_configs::Configs;
use chronik_types::topic_config::{self as config, InvalidConfig};

use crate::refused::Refused;

pub const COPIED: [&str; 11] = [
    config::CLEANUP_POLICY,
    config::COMPRESSION_TYPE,
    config::DELETE_RETENTION_MS,
    config::MAX_COMPACTION_LAG_MS,
    config::MAX_MESSAGE_BYTES,
    config::MESSAGE_TIMESTAMP_AFTER_MAX_MS,
    config::MESSAGE_TIMESTAMP_BEFORE_MAX_MS,
    config::MESSAGE_TIMESTAMP_TYPE,
    config::MIN_COMPACTION_LAG_MS,
    config::RETENTION_BYTES,
    config::RETENTION_MS,
];
/// Before 3.6, Apache Kafka had this one limit for both directions.
pub const TIMESTAMP_DIFFERENCE: &str = "message.timestamp.difference.max.ms";

/// The `local` configs with those that are copied.
pub fn merged(local: &Configs, source: &Configs) -> Result<Configs, InvalidConfig> {
    let limits = [
        config::MESSAGE_TIMESTAMP_AFTER_MAX_MS,
        config::MESSAGE_TIMESTAMP_BEFORE_MAX_MS,
    ];
    let mut configs = local.clone();
    for name in COPIED {
        let former = source
            .get(TIMESTAMP_DIFFERENCE)
            .filter(|_| limits.contains(&name));
        // From 3.6 to 3.9 there are all three, and the former one applies where the others have no limit.
        let own = source
            .get(name)
            .filter(|value| former.is_none() || value.parse::<i64>() != Ok(i64::MAX));
        if let Some(value) = own.or(former) {
            configs.insert(name.to_owned(), config::canonical(name, value)?);
        }
    }
    Ok(configs)
}

/// One set of local configs serves all new topics of a mirror. This drops what the copied ones rule out: the tier for a
/// compacted topic, and a local retention above the whole.
pub fn fit_tier(configs: &mut Configs) {
    if config::has_cleanup(configs, "compact") {
        configs.remove(config::REMOTE_STORAGE_ENABLE);
    }
    for (local, whole) in [
        (config::LOCAL_RETENTION_MS, config::RETENTION_MS),
        (config::LOCAL_RETENTION_BYTES, config::RETENTION_BYTES),
    ] {
        let whole = config::effective_number(configs, whole);
        if whole >= 0 && !(0..=whole).contains(&config::effective_number(configs, local)) {
            configs.remove(local);
        }
    }
}

pub fn check_change(image: &ClusterImage, topic: &Topic, next: &Configs) -> Result<(), Refused> {
    let changed = COPIED
        .into_iter()
        .find(|name| topic.configs.get(*name) != next.get(*name));
    changed.map_or(Ok(()), |name| {
        refuse(image, topic, AdminError::InvalidConfig, name)
    })
}

pub fn check_growth(image: &ClusterImage, topic: &Topic) -> Result<(), Refused> {
    refuse(
        image,
        topic,
        AdminError::InvalidPartitions,
        "the number of partitions",
    )
}

fn refuse(
    image: &ClusterImage,
    topic: &Topic,
    error: AdminError,
    what: &str,
) -> Result<(), Refused> {
    image.mirrored_by(topic.topic_id).map_or(Ok(()), |mirror| {
        Err(Refused::new(
            error,
            format!("mirror '{mirror}' copies {what}: change it at the source"),
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::configs;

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
        assert!(merged(&Configs::new(), &configs(&[("compression.type", "brotli")])).is_err());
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
            merged(&Configs::new(), &source),
            Ok(configs(&[(after, "5"), (before, "9")]))
        );
    }

    #[test]
    fn the_tier_keeps_no_topic_from_being_copied() {
        let local = configs(&[
            ("remote.storage.enable", "true"),
            ("local.retention.ms", "100"),
        ]);
        for (copied, dropped) in [
            (("cleanup.policy", "compact"), "remote.storage.enable"),
            (("retention.ms", "5"), "local.retention.ms"),
        ] {
            let mut all = merged(&local, &configs(&[copied])).unwrap();
            fit_tier(&mut all);
            assert_eq!(
                (all.len(), all.get(dropped), config::check_together(&all)),
                (2, None, Ok(()))
            );
        }
    }
}
