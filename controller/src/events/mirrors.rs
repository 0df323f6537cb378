//! Events of mirrors, and of switches of their topics.

use chronik_types::cluster_image::ClusterImage;
use chronik_types::id::TopicId;
use chronik_types::mirror::{Mirror, MirrorState, MirrorTopic};
use chronik_types::resource_configs::Resource;

use super::resources::differences;
use super::{CLUSTER, Draft, Subject, TOPIC};

pub fn of_mirror(
    image: &ClusterImage,
    Resource {
        kind,
        name,
        configs,
    }: &Resource,
) -> Option<Draft> {
    let (before, next) = (
        image.resource_configs.get(*kind, name),
        Mirror::read(name, configs),
    );
    let changes = differences(before, configs)?.replace('\n', " ");
    let (kind, what) = if configs.is_empty() {
        ("mirror-deleted", "was deleted".to_owned())
    } else if before.is_empty() {
        (
            "mirror-created",
            format!("was created, with the source {}", next.source.join(",")),
        )
    } else if next.is_stopped {
        (
            "mirror-stopped",
            "takes nothing more from its source".to_owned(),
        )
    } else {
        ("mirror-changed", format!("was changed: {changes}"))
    };
    Some(Subject::new(CLUSTER, name).info(kind, format!("mirror '{name}' {what}")))
}

/// A new topic has the event of its creation instead.
pub fn of_topic(image: &ClusterImage, resource: &Resource) -> Option<Draft> {
    let name = &image.topic(TopicId(resource.name.parse().ok()?))?.name;
    let MirrorTopic { mirror, state, .. } = MirrorTopic::read(&resource.configs)?;
    let (kind, what) = match state {
        MirrorState::Held => ("mirror-topic-held", "refuses records, to be reversed"),
        MirrorState::Copying => ("mirror-topic-copying", "copies from its end on"),
        MirrorState::Stopping => ("mirror-topic-stopping", "stops copying"),
        MirrorState::Stopped => ("mirror-topic-stopped", "takes writes"),
    };
    Some(
        Subject::new(TOPIC, name).info(kind, format!("topic '{name}' of mirror '{mirror}' {what}")),
    )
}
