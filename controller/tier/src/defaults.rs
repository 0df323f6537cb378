//! Restores a backup's settings and configs, among them the defaults of topic configs.
//!
//! Invariant: no topic gets other defaults than it had, because another retention could delete its records.

use std::collections::BTreeMap;

use chronik_controller_metadata::admin_refusal::AdminRefusal;
use chronik_controller_metadata::command::Command;
use chronik_types::broker_config::is_throttle_or_limit;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::id::TopicId;
use chronik_types::resource_configs::{ConfigValues, ResourceConfigs, ResourceEntry, ResourceKind};

use crate::adopt::{AdoptionError, propose};
use crate::backup::ClusterBackup;
use crate::controller::TierController;
use crate::invalid_request;

/// The image as it will be after `restore_defaults`. The configs of topics are checked against it.
pub fn image_with_defaults(
    image: &ClusterImage,
    backup: &ClusterBackup,
) -> Result<ClusterImage, AdminRefusal> {
    check_defaults_compatible(image, backup)?;
    let mut image = image.clone();
    for resource in merge_backup_defaults(&image, backup) {
        image.resource_configs.set(resource);
    }
    Ok(image)
}

/// Restores the configs of brokers, which are the defaults of topics.
pub async fn restore_defaults(
    controller: &TierController,
    backup: &ClusterBackup,
) -> Result<(), AdoptionError> {
    let _no_other_change = controller.lock_settings().await;
    let why = "topics or defaults of topic configs were changed during the restore, and now conflict with the \
               backup's defaults: undo that, and restore into this cluster again";
    check_defaults_compatible(&controller.image(), backup).map_err(|_| invalid_request(why))?;
    for resource in merge_backup_defaults(&controller.image(), backup) {
        propose(controller, Command::SetResourceConfigs(resource)).await?;
    }
    Ok(())
}

/// Throttles, limits on connections and the expiration of producers belong to the cluster that has them. Those of
/// another site could lock all clients out.
fn is_restorable_config(name: &str) -> bool {
    !is_throttle_or_limit(name)
}

/// The backup's configs of brokers, with this cluster's own values of those that are not restored.
fn merge_backup_defaults(image: &ClusterImage, backup: &ClusterBackup) -> Vec<ResourceEntry> {
    let saved = backup.resources.iter().cloned();
    let saved = saved.filter(|resource| resource.kind == ResourceKind::Broker);
    let restored = saved.map(|mut resource| {
        resource
            .configs
            .retain(|name, _| is_restorable_config(name));
        let own = image.resource_configs.get(resource.kind, &resource.name);
        let kept = own
            .clone()
            .into_iter()
            .filter(|(name, _)| !is_restorable_config(name));
        resource.configs.extend(kept);
        resource
    });
    restored.collect()
}

/// The configs that a restore concerns, by broker.
fn restorable_defaults(resources: &ResourceConfigs) -> BTreeMap<String, ConfigValues> {
    let mut by_broker = BTreeMap::new();
    for (broker, configs) in resources.of_kind(ResourceKind::Broker).iter() {
        let mut configs = ConfigValues::clone(configs);
        configs.retain(|name, _| is_restorable_config(name));
        by_broker.extend((!configs.is_empty()).then(|| (broker.clone(), configs)));
    }
    by_broker
}

/// Refuses a backup if its topics would get other defaults than they had, or if this cluster's own topics would.
fn check_defaults_compatible(
    image: &ClusterImage,
    backup: &ClusterBackup,
) -> Result<(), AdminRefusal> {
    let own = restorable_defaults(&image.resource_configs);
    let saved = restorable_defaults(&backup.resource_configs());
    let is_saved = |id: TopicId| backup.topics.iter().any(|saved| saved.topic_id == id);
    let has_other_topics =
        (image.topics.values()).any(|topic| !topic.is_internal() && !is_saved(topic.topic_id));
    let has_other_defaults = own
        .iter()
        .any(|(name, configs)| saved.get(name) != Some(configs));
    if has_other_defaults || has_other_topics && own != saved {
        let why = "the backup has other defaults of topic configs than this cluster, which could delete records: \
                   restore it into an empty cluster";
        return Err(invalid_request(why));
    }
    Ok(())
}

/// Restores the cluster's settings, and the configs that `restore_defaults` leaves out.
pub async fn restore_settings(
    controller: &TierController,
    backup: &ClusterBackup,
) -> Result<(), AdoptionError> {
    let settings = backup.settings.clone();
    propose(controller, Command::SetClusterSettings { settings }).await?;
    for resource in &backup.resources {
        if resource.kind != ResourceKind::Broker {
            propose(controller, Command::SetResourceConfigs(resource.clone())).await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use chronik_controller_fixtures::{configs, image, topic_id, topic_mut};
    use chronik_types::resource_configs::ALL_BROKERS;
    use chronik_types::topic_name::CONSUMER_OFFSETS;

    use super::*;
    use crate::backup::SavedTopic;

    fn retention(broker: &str, ms: &str) -> ResourceEntry {
        ResourceEntry {
            kind: ResourceKind::Broker,
            name: broker.to_owned(),
            configs: configs(&[("log.retention.ms", ms)]),
        }
    }

    #[test]
    fn limits_are_neither_compared_nor_restored() {
        let with = |name, value| {
            let mut resource = retention(ALL_BROKERS, "1000");
            resource.configs.extend(configs(&[(name, value)]));
            resource
        };
        let backup = ClusterBackup {
            resources: vec![with("max.connections.per.ip", "0")],
            ..ClusterBackup::default()
        };
        let (mut used, own) = (image(1, &[&[1]]), with("max.connections", "5"));
        used.resource_configs.set(own.clone());
        assert_eq!(check_defaults_compatible(&used, &backup), Ok(()));
        assert_eq!(merge_backup_defaults(&used, &backup), [own]);
    }

    #[test]
    fn a_restore_changes_the_defaults_of_no_topic() {
        let mut backup = ClusterBackup {
            resources: vec![retention(ALL_BROKERS, "1000")],
            ..ClusterBackup::default()
        };
        let mut empty = ClusterImage::default();
        assert_eq!(check_defaults_compatible(&empty, &backup), Ok(()));
        // The restored topics would get this default.
        empty.resource_configs.set(retention("1", "5"));
        assert!(check_defaults_compatible(&empty, &backup).is_err());

        // Topic `t` is not in the backup, and would get its default.
        let mut used = image(1, &[&[1]]);
        assert!(check_defaults_compatible(&used, &backup).is_err());
        used.resource_configs.set(retention(ALL_BROKERS, "-1"));
        assert!(check_defaults_compatible(&used, &backup).is_err());
        used.resource_configs.set(retention(ALL_BROKERS, "1000"));
        assert_eq!(check_defaults_compatible(&used, &backup), Ok(()));

        // An internal topic takes no defaults.
        let mut internal = image(1, &[&[1]]);
        topic_mut(&mut internal).name = CONSUMER_OFFSETS.into();
        assert_eq!(check_defaults_compatible(&internal, &backup), Ok(()));

        // A topic of the backup gets back the defaults that it had.
        backup.topics.push(SavedTopic {
            topic_id: topic_id(1),
            name: "t".to_owned(),
            partition_count: 1,
            replication_factor: 1,
            configs: ConfigValues::new(),
        });
        assert_eq!(
            check_defaults_compatible(&image(1, &[&[1]]), &backup),
            Ok(())
        );
    }
}
