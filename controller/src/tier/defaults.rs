//! Restores a backup's settings and configs, among them the defaults of topic configs.
//!
//! Invariant: no topic gets other defaults than it had, because another retention could delete its records.

use chronik_types::cluster_image::ClusterImage;
use chronik_types::id::TopicId;
use chronik_types::resource_configs::ResourceKind;

use super::adopt::{Failure, propose};
use super::backup::Backup;
use super::invalid;
use crate::admin::Refused;
use crate::command::Command;
use crate::controller::Controller;

/// The image as it will be after `restore_defaults`. The configs of topics are checked against it.
pub fn with_defaults(image: &ClusterImage, backup: &Backup) -> Result<ClusterImage, Refused> {
    check_defaults(image, backup)?;
    let mut image = image.clone();
    for resource in &backup.resources {
        if resource.kind == ResourceKind::Broker {
            image.resource_configs.set(resource.clone());
        }
    }
    Ok(image)
}

/// Restores the configs of brokers, which are the defaults of topics.
pub async fn restore_defaults(controller: &Controller, backup: &Backup) -> Result<(), Failure> {
    let _no_other_change = controller.settings().await;
    let why = "topics or defaults of topic configs were changed during the restore, and now conflict with the \
               backup's defaults: undo that, and restore into this cluster again";
    check_defaults(&controller.image(), backup).map_err(|_| invalid(why))?;
    for resource in &backup.resources {
        if resource.kind == ResourceKind::Broker {
            propose(controller, Command::SetResourceConfigs(resource.clone())).await?;
        }
    }
    Ok(())
}

/// Refuses a backup if its topics would get other defaults than they had, or if this cluster's own topics would.
fn check_defaults(image: &ClusterImage, backup: &Backup) -> Result<(), Refused> {
    let saved = backup.resource_configs();
    let (own, saved) = (
        image.resource_configs.of(ResourceKind::Broker),
        saved.of(ResourceKind::Broker),
    );
    let is_saved = |id: TopicId| backup.topics.iter().any(|saved| saved.topic_id == id);
    let has_other_topics =
        (image.topics.values()).any(|topic| !topic.is_internal() && !is_saved(topic.topic_id));
    let has_other_defaults = own
        .iter()
        .any(|(name, configs)| saved.get(name) != Some(configs));
    if has_other_defaults || has_other_topics && own != saved {
        let why = "the backup has other defaults of topic configs than this cluster, which could delete records: \
                   restore it into an empty cluster";
        return Err(invalid(why));
    }
    Ok(())
}

/// Restores the cluster's settings, and the configs that `restore_defaults` leaves out.
pub async fn restore_settings(controller: &Controller, backup: &Backup) -> Result<(), Failure> {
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
    use chronik_types::broker_config::ALL_BROKERS;
    use chronik_types::resource_configs::{Configs, Resource};
    use chronik_types::topic_name::CONSUMER_OFFSETS;

    use super::*;
    use crate::testing::{configs, image, topic_id, topic_mut};
    use crate::tier::backup::SavedTopic;

    fn retention(broker: &str, ms: &str) -> Resource {
        Resource {
            kind: ResourceKind::Broker,
            name: broker.to_owned(),
            configs: configs(&[("log.retention.ms", ms)]),
        }
    }

    #[test]
    fn a_restore_changes_the_defaults_of_no_topic() {
        let mut backup = Backup {
            resources: vec![retention(ALL_BROKERS, "1000")],
            ..Backup::default()
        };
        let mut empty = ClusterImage::default();
        assert_eq!(check_defaults(&empty, &backup), Ok(()));
        // The restored topics would get this default.
        empty.resource_configs.set(retention("1", "5"));
        assert!(check_defaults(&empty, &backup).is_err());

        // Topic `t` is not in the backup, and would get its default.
        let mut used = image(1, &[&[1]]);
        assert!(check_defaults(&used, &backup).is_err());
        used.resource_configs.set(retention(ALL_BROKERS, "-1"));
        assert!(check_defaults(&used, &backup).is_err());
        used.resource_configs.set(retention(ALL_BROKERS, "1000"));
        assert_eq!(check_defaults(&used, &backup), Ok(()));

        // An internal topic takes no defaults.
        let mut internal = image(1, &[&[1]]);
        topic_mut(&mut internal).name = CONSUMER_OFFSETS.into();
        assert_eq!(check_defaults(&internal, &backup), Ok(()));

        // A topic of the backup gets back the defaults that it had.
        backup.topics.push(SavedTopic {
            topic_id: topic_id(1),
            name: "t".to_owned(),
            partition_count: 1,
            replication_factor: 1,
            configs: Configs::new(),
        });
        assert_eq!(check_defaults(&image(1, &[&[1]]), &backup), Ok(()));
    }
}
