//! Events of mirrors, and of switches of their topics.

use chronik_types::cluster_image::ClusterImage;
use chronik_types::id::TopicId;
use chronik_types::mirror::{Mirror, MirrorState, OwnedMirrorTopic};

use super::resources::differences;
use super::{CLUSTER, Draft, Subject, TOPIC};

/// `next` is `None` if the mirror is deleted.
pub fn of_mirror(image: &ClusterImage, name: &str, next: Option<&Mirror>) -> Option<Draft> {
    let (kind, what) = match (image.mirror(name), next) {
        (before, next) if before.as_ref() == next => return None,
        (_, None) => ("mirror-deleted", "was deleted".to_owned()),
        (None, Some(next)) => (
            "mirror-created",
            format!("was created, with the source {}", next.source.join(",")),
        ),
        (_, Some(next)) if next.is_stopped => (
            "mirror-stopped",
            "takes nothing more from its source".to_owned(),
        ),
        (Some(before), Some(next)) => {
            let changes = differences(&before.settings(), &next.settings())?.replace('\n', " ");
            ("mirror-changed", format!("was changed: {changes}"))
        }
    };
    Some(Subject::new(CLUSTER, &name).info(kind, format!("mirror '{name}' {what}")))
}

/// A new topic has the event of its creation instead.
pub fn of_topic(image: &ClusterImage, topic_id: TopicId, next: &OwnedMirrorTopic) -> Option<Draft> {
    let name = &image.topic(topic_id)?.name;
    let OwnedMirrorTopic { mirror, state, .. } = next;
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
