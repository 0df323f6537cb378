//! Checks of parameters that the routes of groups, transactions and events share.

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use chronik_controller_core::admin::TOPIC_REPLACED;
use chronik_proto::v1::AdminError;
use chronik_rest::error::{ApiError, ApiPath, ApiQuery};
use chronik_rest_types::{ID_IN_QUERY, IdQuery};
use chronik_security::unmatched::UnmatchedRule;
use chronik_types::cluster_image::{ClusterImage, Partition, Topic};
use chronik_types::id::TopicId;

/// The limit of Kafka's record formats.
const ID_BYTES_MAX: usize = i16::MAX as usize;

/// A group id or transactional id, from the path or the query. Clients may choose any text.
pub struct ClientChosenId(pub String);

impl<S: Send + Sync> FromRequestParts<S> for ClientChosenId {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let ApiPath(in_path) = ApiPath::<String>::from_request_parts(parts, state).await?;
        let ApiQuery(query) = ApiQuery::<IdQuery>::from_request_parts(parts, state).await?;
        if query.id.is_some() && in_path != ID_IN_QUERY {
            let detail = format!(
                "with the parameter id, the path needs '{ID_IN_QUERY}' in place of '{in_path}'"
            );
            return Err(ApiError::invalid_request(detail));
        }
        let id = query.id.unwrap_or(in_path);
        if id.len() > ID_BYTES_MAX {
            return Err(ApiError::invalid_request(format!(
                "an id has at most {ID_BYTES_MAX} bytes"
            )));
        }
        Ok(Self(id))
    }
}

/// For a name in an ACL or a quota that is legal, but looks like a mistake.
pub fn odd_name_error(why: UnmatchedRule) -> ApiError {
    ApiError::invalid_request(format!(
        "{why}; if it is meant exactly so, ask for exact names (--exact-names, REST: exact_names)"
    ))
}

/// The choice that a parameter names, in any case.
pub fn parse_choice(
    name: &str,
    given: Option<&str>,
    choices: &[&'static str],
) -> Result<Option<&'static str>, ApiError> {
    let Some(given) = given else { return Ok(None) };
    match choices
        .iter()
        .find(|choice| choice.eq_ignore_ascii_case(given))
    {
        Some(choice) => Ok(Some(choice)),
        None => Err(ApiError::invalid_request(format!(
            "{name} must be one of {}, not '{given}'",
            choices.join(", ")
        ))),
    }
}

pub fn require_topic<'a>(image: &'a ClusterImage, name: &str) -> Result<&'a Topic, ApiError> {
    Ok(image
        .topic_by_name(name)
        .ok_or_else(|| ApiError::unknown_topic(name))?)
}

/// Refuses a change that was planned on an earlier topic of this name.
pub fn check_same_topic(
    name: &str,
    present: TopicId,
    planned: Option<TopicId>,
) -> Result<(), ApiError> {
    if planned.is_some_and(|planned| planned != present) {
        return Err(changed_error(format!("{name}: {TOPIC_REPLACED}")));
    }
    Ok(())
}

/// The state on which a change was planned no longer holds.
pub fn changed_error(detail: String) -> ApiError {
    ApiError::from_admin_error(AdminError::Changed, detail).expect("this is an error")
}

pub fn require_partition(topic: &Topic, index: i32) -> Result<&Partition, ApiError> {
    topic.partition(index.into()).ok_or_else(|| {
        let detail = format!("topic '{}' has no partition {index}", topic.name);
        ApiError::from_admin_error(AdminError::UnknownPartition, detail).expect("this is an error")
    })
}
