//! OAUTHBEARER (RFC 7628) with signed JSON web tokens.
//!
//! Invariant: a bad token fails at once, with its cause. Some clients take the RFC's error message in a successful
//! response for a login.

use chronik_oauth::TokenError;
use chronik_security::logout::check_token;
use chronik_types::cluster_image::ClusterImage;

use super::{Authenticator, Failure, Login, Step, check_authorization_id, split_header};

pub async fn log_in(
    shared: &Authenticator,
    image: &ClusterImage,
    message: &[u8],
) -> Result<Step, Failure> {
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
    check_token(
        &image.resource_configs,
        checked.identity.name(),
        checked.issued_at,
    )
    .map_err(|why| Failure::new(why.to_string()))?;
    let login = Login {
        principal: checked.identity,
        expires_ms: Some(checked.expires_ms),
        issued_at: checked.issued_at,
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

#[cfg(test)]
mod tests {
    use chronik_fuzz::tokens::{AUDIENCE, ISSUER, Signer, publish};
    use chronik_fuzz::{damaged, each};
    use chronik_oauth::{OauthConfig, Provider};
    use serde_json::json;

    use crate::sasl::{Authenticator, Exchange, Mechanism};

    #[test]
    fn fuzzed_messages_do_not_log_in() {
        let keys = tempfile::NamedTempFile::new().unwrap();
        publish(keys.path(), &[&Signer::new("one", 1)]);
        let token = Signer::new("one", 2).token(json!({"exp": 1_u64 << 40}));
        let forged = format!("n,,\x01auth=Bearer {token}\x01\x01");
        let config = OauthConfig {
            jwks_file: Some(keys.path().to_owned()),
            issuer: ISSUER.to_owned(),
            audience: AUDIENCE.to_owned(),
            groups_claim: Some("groups".to_owned()),
            ..OauthConfig::default()
        };
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .build()
            .unwrap();
        let image = chronik_types::cluster_image::ClusterImage::default();
        each(300, |random| {
            let shared = Authenticator::new(Provider::open(&config, &Default::default()).unwrap());
            let (mut exchange, bytes) = (
                Exchange::new(Mechanism::OauthBearer),
                damaged(random, forged.as_bytes()),
            );
            assert!(
                runtime
                    .block_on(exchange.step(&shared, &image, &bytes))
                    .is_err()
            );
        });
    }
}
