//! OAUTHBEARER (RFC 7628) with signed JSON web tokens.
//!
//! Invariant: a bad token fails at once, with its cause. Some clients take the RFC's error message in a successful
//! response for a login.

use chronik_oauth::TokenError;

use super::{Authenticator, Failure, Login, Step, check_authorization_id, split_header};

pub async fn log_in(shared: &Authenticator, message: &[u8]) -> Result<Step, Failure> {
    let provider = shared
        .provider()
        .ok_or_else(|| Failure::new("OAUTHBEARER is not configured"))?;
    let (id, token) =
        parse(message).ok_or_else(|| Failure::new("the OAUTHBEARER message is malformed"))?;
    let checked = provider.check(token).await.map_err(|error| match error {
        TokenError::Invalid(why) => Failure::new(why),
        TokenError::Unavailable(why) => Failure::temporary(why),
    })?;
    check_authorization_id(&id, checked.identity.name())?;
    let login = Login {
        principal: checked.identity,
        expires_ms: Some(checked.expires_ms),
        key: Some(checked.key),
        credential: None,
    };
    Ok(Step::Done(login, Vec::new()))
}

/// The authorization id and the token. Extensions are ignored.
fn parse(message: &[u8]) -> Option<(String, &str)> {
    let (id, pairs) = split_header(str::from_utf8(message).ok()?)?;
    let (scheme, token) = pairs
        .split('\x01')
        .find_map(|pair| pair.strip_prefix("auth="))?
        .split_once(' ')?;
    scheme
        .eq_ignore_ascii_case("bearer")
        .then_some((id, token.trim()))
}
