//! Checks of parameters that the routes of groups, transactions and events share.

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use chronik_proto::v1::AdminError;
use chronik_rest::error::{ApiError, PathOf, QueryOf};
use chronik_rest_types::{ID_IN_QUERY, IdQuery};
use chronik_types::cluster_image::{ClusterImage, Partition, Topic};

/// The limit of Kafka's record formats.
const ID_BYTES_MAX: usize = i16::MAX as usize;

/// A group id or transactional id, from the path or the query. Clients may choose any text.
pub struct AnyId(pub String);

impl<S: Send + Sync> FromRequestParts<S> for AnyId {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let PathOf(in_path) = PathOf::<String>::from_request_parts(parts, state).await?;
        let QueryOf(query) = QueryOf::<IdQuery>::from_request_parts(parts, state).await?;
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

/// The choice that a parameter names, in any case.
pub fn one_of(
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

pub fn topic<'a>(image: &'a ClusterImage, name: &str) -> Result<&'a Topic, ApiError> {
    Ok(image
        .topic_by_name(name)
        .ok_or_else(|| ApiError::unknown_topic(name))?)
}

pub fn partition(topic: &Topic, index: i32) -> Result<&Partition, ApiError> {
    topic.partition(index.into()).ok_or_else(|| {
        let detail = format!("topic '{}' has no partition {index}", topic.name);
        ApiError::of_result(AdminError::UnknownPartition, detail).expect("this is an error")
    })
}
