//! The route that lists the topics whose records the caller may read. It needs neither a role nor a controller.

use std::sync::Arc;

use axum::extract::State;
use axum::{Extension, Json};
use chronik_rest::Caller;
use chronik_rest_types::{Problem, ReadableTopic, ReadableTopics};

use super::{Records, context};
use crate::authorization::needs::fetch::READ_TOPIC;

/// The topics on which the caller has the ACL READ. Works without controllers. Only on gateways.
#[utoipa::path(get, path = "/v1/readable-topics", tag = "records",
    responses((status = 200, body = ReadableTopics),
        (status = 503, body = Problem, content_type = "application/problem+json")))]
pub(super) async fn list_readable_topics(
    State(shared): State<Arc<Records>>,
    Extension(caller): Extension<Caller>,
) -> Json<ReadableTopics> {
    let context = context(&shared.services, caller);
    let snapshot = shared.services.cache.load();
    let mut topics = Vec::new();
    for topic in snapshot.image.topics.values() {
        if context.may(READ_TOPIC, &topic.name) {
            topics.push(ReadableTopic {
                name: topic.name.to_string(),
                partition_count: topic.partitions.len(),
            });
        }
    }
    topics.sort_unstable_by(|one, other| one.name.cmp(&other.name));
    Json(ReadableTopics { topics })
}
