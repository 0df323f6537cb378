//! Logins to a REST port with an access token of the identity provider (RFC 6750).
//!
//! Invariant: each request has its token checked, so it ends with the token's expiry and with the key that signed it.

use std::sync::Arc;

use axum::http::{HeaderMap, header};
use chronik_oauth::{Provider, TokenError};
use chronik_proto::v1::security_report::OauthKeys;
use chronik_security::secret::Secret;
use chronik_security::user::{Role, check_source};
use chronik_types::cluster_image::ClusterImage;

use crate::error::ApiError;
use crate::{Caller, session};

impl From<TokenError> for ApiError {
    fn from(error: TokenError) -> Self {
        match error {
            TokenError::Invalid(why) => Self::unauthenticated(why),
            // The cause is not for a client that has not logged in.
            TokenError::Unavailable(_) => Self::unavailable(
                "the identity provider's keys cannot be read now; the service's log has the cause",
            ),
        }
    }
}

/// `None` also if the request has a session: a proxy in front of the console may add a token of its own.
pub fn token(headers: &HeaderMap, cluster_id: &str) -> Option<Secret> {
    let value = headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    let (scheme, token) = value.split_once(' ')?;
    let counts =
        scheme.eq_ignore_ascii_case("bearer") && session::token(headers, cluster_id).is_none();
    counts.then(|| Secret::new(token.trim()))
}

/// Fills in `caller` as far as it becomes known. It calls `image` after the check, which may wait for keys.
pub async fn authenticate(
    provider: Option<&Provider>,
    token: &Secret,
    image: impl FnOnce() -> Arc<ClusterImage>,
    caller: &mut Caller,
) -> Result<(), TokenError> {
    let provider = provider.ok_or_else(|| {
        TokenError::Invalid(
            "tokens need the table [oauth] on all controllers and gateways".to_owned(),
        )
    })?;
    caller.principal = provider.check(token.expose()).await?.identity;
    let image = image();
    check_source(&image.resource_configs, &caller.principal).map_err(TokenError::Invalid)?;
    caller.role = Role::of_principal(&image.resource_configs, &caller.principal);
    Ok(())
}

/// Whether a check counts as a failed login. An outage of the provider does not.
pub fn is_wrong(checked: &Result<(), TokenError>) -> bool {
    matches!(checked, Err(TokenError::Invalid(_)))
}

/// What `cluster health` needs to know about the provider's keys in this process.
pub fn key_report(provider: &Provider) -> OauthKeys {
    let status = provider.status();
    OauthKeys {
        has_keys: status.has_keys,
        failure: status.failure,
    }
}
