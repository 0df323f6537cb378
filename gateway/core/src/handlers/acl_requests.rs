//! What DescribeAcls, CreateAcls and DeleteAcls share: Kafka's codes, and the answer while ACLs are off.

use chronik_security::acl::{Operation, PatternType, Permission, ResourceType};
use chronik_security::acl_filter::{AclFilter, PatternFilter};

use super::security_changes::Failed;
use crate::config::AclMode;
use crate::error::ErrorCode;
use crate::protocol::messages::StrBytes;
use crate::protocol::messages::delete_acls_request::DeleteAclsFilter;
use crate::services::RequestContext;

/// Codes that only filters have.
const ANY: i8 = 1;
const MATCH: i8 = 2;

/// Clients that copy ACLs expect SECURITY_DISABLED from a cluster that applies none.
pub fn check_enabled(context: &RequestContext) -> Result<(), Failed> {
    if context.services.acl_mode == AclMode::Off {
        let why = "no authorizer is configured: everyone may do everything";
        return Err(Failed::new(ErrorCode::SecurityDisabled, why));
    }
    Ok(())
}

pub fn decode<T>(field: &str, code: i8, from_code: fn(i8) -> Option<T>) -> Result<T, Failed> {
    from_code(code).ok_or_else(|| {
        Failed::new(
            ErrorCode::InvalidRequest,
            format!("{field} {code} is not valid here"),
        )
    })
}

pub fn filter(wire: DeleteAclsFilter) -> Result<AclFilter, Failed> {
    let text = |text: Option<StrBytes>| text.map(|text| text.to_string());
    Ok(AclFilter {
        resource_type: unless_any(
            "resource type",
            wire.resource_type_filter,
            ResourceType::from_code,
        )?,
        pattern: match wire.pattern_type_filter {
            ANY => PatternFilter::Any,
            MATCH => PatternFilter::Match,
            code => PatternFilter::Only(decode("pattern type", code, PatternType::from_code)?),
        },
        resource_name: text(wire.resource_name_filter),
        principal: text(wire.principal_filter),
        host: text(wire.host_filter),
        operation: unless_any("operation", wire.operation, Operation::from_code)?,
        permission: unless_any(
            "permission type",
            wire.permission_type,
            Permission::from_code,
        )?,
    })
}

fn unless_any<T>(
    field: &str,
    code: i8,
    from_code: fn(i8) -> Option<T>,
) -> Result<Option<T>, Failed> {
    (code != ANY)
        .then(|| decode(field, code, from_code))
        .transpose()
}
