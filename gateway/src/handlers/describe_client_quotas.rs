//! DescribeClientQuotas, versions 0 and 1. There are no quotas, so a valid filter finds none.
//!
//! Invariant: an invalid filter gets the error that Apache Kafka returns for it.

use super::topic_results::shortened;
use crate::error::ErrorCode;
use crate::protocol::messages as m;
use crate::protocol::messages::describe_client_quotas_request::ComponentData;
use crate::services::Context;

/// What a quota can be for. One for an address is for nothing else.
const ADDRESS: &str = "ip";
const ENTITY_TYPES: [&str; 3] = ["user", "client-id", ADDRESS];

/// Match types: a name, the default of all names, any name.
const EXACT: i8 = 0;
const DEFAULT: i8 = 1;
const SPECIFIED: i8 = 2;

pub async fn handle(
    _: Context,
    request: m::DescribeClientQuotasRequest,
) -> m::DescribeClientQuotasResponse {
    match check(&request.components) {
        Ok(()) => m::DescribeClientQuotasResponse::default(),
        Err((code, why)) => message!(m::DescribeClientQuotasResponse {
            error_code: code.code(),
            error_message: Some(shortened(&why)),
            entries: None,
        }),
    }
}

/// Checks the parts of a filter in their order, as Apache Kafka does.
fn check(filter: &[ComponentData]) -> Result<(), (ErrorCode, String)> {
    let invalid = |why: String| Err((ErrorCode::InvalidRequest, why));
    let mut named: Vec<&str> = Vec::with_capacity(ENTITY_TYPES.len());
    for component in filter {
        let entity_type = &*component.entity_type;
        if entity_type.is_empty() {
            return invalid("an entity type is empty".to_owned());
        }
        if named.contains(&entity_type) {
            return invalid(format!("the filter names entity type {entity_type} twice"));
        }
        if !ENTITY_TYPES.contains(&entity_type) {
            let why = format!("there are no quotas for entity type {entity_type}");
            return Err((ErrorCode::UnsupportedVersion, why));
        }
        match (component.match_type, &component.match_) {
            (EXACT, Some(_)) | (DEFAULT | SPECIFIED, None) => named.push(entity_type),
            (EXACT, None) => return invalid(format!("{entity_type} has no name to match")),
            (DEFAULT | SPECIFIED, Some(_)) => {
                return invalid(format!("{entity_type} has a name that is not used"));
            }
            (other, _) => return invalid(format!("unknown match type {other}")),
        }
    }
    if named.contains(&ADDRESS) && named.len() > 1 {
        return invalid("an address cannot be combined with a user or client id".to_owned());
    }
    Ok(())
}
