//! The four APIs for delegation tokens, which are refused as by an Apache Kafka that has them switched off. They are
//! advertised because monitors infer a cluster's version from its list of APIs.

use chronik_security::principal::IdentitySource;

use crate::error::ErrorCode;
use crate::services::RequestContext;

/// The error code, and the value of the response's timestamps.
fn refusal(context: &RequestContext) -> (i16, i64) {
    match context.principal.source() {
        IdentitySource::None => (ErrorCode::DelegationTokenRequestNotAllowed.code(), -1),
        _ => (ErrorCode::DelegationTokenAuthDisabled.code(), 0),
    }
}

pub mod create_delegation_token {
    use crate::protocol::messages::{self as m, StrBytes};
    use crate::services::RequestContext;

    const REQUESTER_FROM: i16 = 3;

    pub async fn handle(
        context: RequestContext,
        request: m::CreateDelegationTokenRequest,
    ) -> m::CreateDelegationTokenResponse {
        let (code, timestamp_ms) = super::refusal(&context);
        let requester: (StrBytes, StrBytes) = ("User".into(), context.principal.name().into());
        let owner = match request.owner_principal_name {
            Some(name) if !name.is_empty() => {
                (request.owner_principal_type.unwrap_or_default(), name)
            }
            _ => requester.clone(),
        };
        let mut response = message!(m::CreateDelegationTokenResponse {
            error_code: code,
            principal_type: owner.0,
            principal_name: owner.1,
            issue_timestamp_ms: timestamp_ms,
            expiry_timestamp_ms: timestamp_ms,
            max_timestamp_ms: timestamp_ms,
        });
        if context.version >= REQUESTER_FROM {
            response.token_requester_principal_type = requester.0;
            response.token_requester_principal_name = requester.1;
        }
        response
    }
}

pub mod renew_delegation_token {
    use crate::protocol::messages as m;
    use crate::services::RequestContext;

    pub async fn handle(
        context: RequestContext,
        _: m::RenewDelegationTokenRequest,
    ) -> m::RenewDelegationTokenResponse {
        let (code, timestamp_ms) = super::refusal(&context);
        message!(m::RenewDelegationTokenResponse {
            error_code: code,
            expiry_timestamp_ms: timestamp_ms,
        })
    }
}

pub mod expire_delegation_token {
    use crate::protocol::messages as m;
    use crate::services::RequestContext;

    pub async fn handle(
        context: RequestContext,
        _: m::ExpireDelegationTokenRequest,
    ) -> m::ExpireDelegationTokenResponse {
        let (code, timestamp_ms) = super::refusal(&context);
        message!(m::ExpireDelegationTokenResponse {
            error_code: code,
            expiry_timestamp_ms: timestamp_ms,
        })
    }
}

pub mod describe_delegation_token {
    use crate::protocol::messages as m;
    use crate::services::RequestContext;

    pub async fn handle(
        context: RequestContext,
        _: m::DescribeDelegationTokenRequest,
    ) -> m::DescribeDelegationTokenResponse {
        let (code, _) = super::refusal(&context);
        message!(m::DescribeDelegationTokenResponse { error_code: code })
    }
}
