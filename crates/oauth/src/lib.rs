//! Checks the signed JSON web tokens of identity providers, for SASL and for the REST ports.
//!
//! Invariant: signature, issuer, audience and expiry are always checked, and no outcome is remembered. No error quotes
//! a part of an access token.

mod claims;
mod config;
mod id_token;
mod issuer;
mod keys;
mod signature;

use std::collections::BTreeMap;
use std::io::Read;
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use chronik_security::principal::Principal;
use chronik_security::secret::Secret;
use chronik_service::config::ConfigError;
use chronik_telemetry::metrics::on_scrape;
use futures::future::join_all;
use jsonwebtoken::errors::{Error, ErrorKind};
use jsonwebtoken::{TokenData, Validation, decode, decode_header, get_current_timestamp};
use prometheus_client::registry::Registry;
use serde_json::Value;
use tokio::sync::Semaphore;

pub use config::OauthConfig;
pub use id_token::{ExpectedIdToken, IdToken, IdTokenError};
use issuer::TrustedIssuer;
use keys::JwksKey;
pub use keys::{JwksStatus, KeyFingerprint, REFRESH_INTERVAL, http_client};

/// Begins the nonce of single sign-on. Such a token is no bearer token, or it would outlast its session's logout.
pub const SESSION_NONCE: &str = "chronik-session-";

/// The same as in Apache Kafka.
pub const CLOCK_SKEW_SECONDS: u64 = 30;
/// Signatures that are checked at the same time, each on a thread that serves no requests.
const SIGNATURE_CHECKS_MAX: usize = 2;
const OTHER_ISSUER: &str = "the token is from another issuer";
const TOKEN_BYTES_MAX: usize = 64 * 1024;

/// The identity providers of a cluster. One per process, whose clones share the keys.
#[derive(Clone)]
pub struct OauthVerifier {
    /// The first is that of `[oauth]`, which also serves single sign-on.
    issuers: Arc<[TrustedIssuer]>,
    signature_permits: Arc<Semaphore>,
}

/// An access token that logs in.
#[derive(Debug, Clone)]
pub struct VerifiedAccessToken {
    pub principal: Principal,
    /// In milliseconds since 1970.
    pub expires_ms: i64,
    /// In seconds since 1970, if the token says so, and that is not in the future.
    pub issued_at: Option<u64>,
    /// The key that signed it.
    pub key: KeyFingerprint,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// The client may see the text.
    #[error("{0}")]
    Invalid(String),
    /// There is no decision now, and the client should try again. The text is for operators.
    #[error("{0}")]
    Unavailable(String),
}

impl OauthVerifier {
    /// `None` without the tables. Files must be valid now, but no provider need be reachable.
    pub fn open(
        config: &OauthConfig,
        others: &BTreeMap<String, OauthConfig>,
    ) -> Result<Option<Self>, ConfigError> {
        if !config.is_set() && others.is_empty() {
            return Ok(None);
        }
        signature::install_crypto_provider();
        Ok(Some(Self {
            issuers: TrustedIssuer::open_all(config, others)
                .map_err(ConfigError::Invalid)?
                .into(),
            signature_permits: Arc::new(Semaphore::new(SIGNATURE_CHECKS_MAX)),
        }))
    }

    /// Checks an access token.
    pub async fn verify_access_token(
        &self,
        token: &str,
    ) -> Result<VerifiedAccessToken, TokenError> {
        // The checks of the first provider explain what is wrong with a token that states no issuer.
        let issuer = match claims::unverified_issuer(token) {
            Some(stated) => self
                .find_issuer(&stated)
                .ok_or_else(|| invalid_token_error(OTHER_ISSUER))?,
            None => self.main_issuer(),
        };
        let mut rules = Validation {
            leeway: CLOCK_SKEW_SECONDS,
            validate_nbf: true,
            ..Validation::default()
        };
        rules.set_issuer(&[&issuer.config.issuer]);
        rules.set_audience(&[&issuer.config.audience]);
        rules.set_required_spec_claims(&["exp", "iss", "aud"]);
        let (token, key) = self.decode_and_verify(issuer, token, rules).await?;
        let header_type = token.header.typ.as_deref();
        claims::check_token_purpose(&issuer.config, header_type, &token.claims)
            .map_err(TokenError::Invalid)?;
        let identity = issuer
            .principal_from_claims(&token.claims)
            .map_err(TokenError::Invalid)?;
        Ok(VerifiedAccessToken {
            principal: identity,
            expires_ms: (token.claims["exp"].as_f64().unwrap_or_default() * 1000.0) as i64,
            issued_at: (token.claims["iat"].as_f64().map(|seconds| seconds as u64))
                .filter(|seconds| *seconds <= get_current_timestamp() + CLOCK_SKEW_SECONDS),
            key,
        })
    }

    /// The user and groups of claims from `[oauth]`'s provider, which the caller has verified.
    pub fn principal_from_claims(&self, claims: &Value) -> Result<Principal, TokenError> {
        self.main_issuer()
            .principal_from_claims(claims)
            .map_err(TokenError::Invalid)
    }

    /// Checks that `[oauth]`'s provider has signed a token of any kind. This checks none of its claims.
    pub async fn check_signature(&self, token: &str) -> Result<(), TokenError> {
        self.claims_if_signed(self.main_issuer(), token)
            .await
            .map(drop)
    }

    /// The user and groups that a token of any audience names. `None` if no trusted provider has signed it, or if it
    /// names no user.
    pub async fn principal_for_any_audience(
        &self,
        token: &str,
    ) -> Result<Option<Principal>, TokenError> {
        let Some(issuer) =
            claims::unverified_issuer(token).and_then(|stated| self.find_issuer(&stated))
        else {
            return Ok(None);
        };
        match self.claims_if_signed(issuer, token).await {
            Ok(claims) => Ok(issuer.principal_from_claims(&claims).ok()),
            Err(TokenError::Invalid(_)) => Ok(None),
            Err(unavailable) => Err(unavailable),
        }
    }

    /// Completes when a key that this process has used is no longer published.
    pub async fn wait_until_key_withdrawn(&self, key: &KeyFingerprint) {
        let all = self.issuers.iter();
        join_all(all.map(|issuer| issuer.keys.wait_until_key_withdrawn(key))).await;
    }

    /// Keeps the keys up to date. Never returns.
    pub async fn run_key_refresh(&self) {
        let all = self.issuers.iter();
        join_all(all.map(|issuer| issuer.keys.refresh_regularly())).await;
    }

    /// The status of the provider whose keys are in the worst state.
    pub fn worst_jwks_status(&self) -> JwksStatus {
        let all = self.issuers.iter().map(TrustedIssuer::status);
        let worst = all.max_by_key(|one| (!one.has_keys, one.failure.is_some(), one.age));
        worst.expect("there is at least one provider")
    }

    fn main_issuer(&self) -> &TrustedIssuer {
        &self.issuers[0]
    }

    /// A token only chooses among the settings. Its signature and issuer are then checked against them.
    fn find_issuer(&self, stated: &str) -> Option<&TrustedIssuer> {
        self.issuers.iter().find(|one| one.config.issuer == stated)
    }

    async fn claims_if_signed(
        &self,
        issuer: &TrustedIssuer,
        token: &str,
    ) -> Result<Value, TokenError> {
        let rules = Validation {
            required_spec_claims: Default::default(),
            validate_exp: false,
            validate_aud: false,
            ..Validation::default()
        };
        Ok(self.decode_and_verify(issuer, token, rules).await?.0.claims)
    }

    /// Reads the keys again before it refuses for lack of one: the provider may just have added it.
    async fn decode_and_verify(
        &self,
        issuer: &TrustedIssuer,
        token: &str,
        mut rules: Validation,
    ) -> Result<(TokenData<Value>, KeyFingerprint), TokenError> {
        // Only these two are kept during the wait: a parsed header can be much larger than its text.
        let (algorithm, key_id) = decode_header(token)
            .map(|header| (header.alg, header.kid))
            .map_err(to_token_error)?;
        rules.algorithms = vec![algorithm];
        let mut refusal = "the identity provider has no key with the token's id and algorithm";
        for is_second_try in [false, true] {
            if is_second_try {
                issuer
                    .keys
                    .refresh()
                    .await
                    .map_err(TokenError::Unavailable)?;
            }
            let keys = issuer.keys.matching_keys(key_id.as_deref(), algorithm);
            if keys.is_empty() {
                continue;
            }
            // The work keeps its permit even if the client leaves.
            let permit = self.signature_permits.clone().acquire_owned().await;
            let (token, rules) = (token.to_owned(), rules.clone());
            let work = move || (decode_with_any_key(&keys, &token, &rules), drop(permit)).0;
            let done = tokio::task::spawn_blocking(work).await;
            if let Some(outcome) =
                done.map_err(|error| TokenError::Unavailable(error.to_string()))?
            {
                return outcome;
            }
            refusal = "the token's signature is wrong";
            if key_id.is_some() {
                break;
            }
        }
        Err(invalid_token_error(refusal))
    }
}

/// Adds the age of the keys to the metrics of a gateway or controller.
pub fn register_metrics(registry: &mut Registry, provider: Option<OauthVerifier>) {
    on_scrape(registry, move |scrape| {
        scrape.gauge(
            "chronik_oauth_keys_age_seconds",
            "Time since the identity provider's keys were last read, or since the start if they never were. It is 0 \
             without `oauth` settings",
            provider.as_ref().map_or(0.0, |provider| provider.worst_jwks_status().age.as_secs_f64()),
        )
    });
}

/// Reads a bearer token as editors and shells save it.
pub fn read_token(source: impl Read) -> anyhow::Result<Secret> {
    let mut bytes = Vec::new();
    source
        .take(TOKEN_BYTES_MAX as u64 + 1)
        .read_to_end(&mut bytes)?;
    ensure!(
        bytes.len() <= TOKEN_BYTES_MAX,
        "the token is longer than {TOKEN_BYTES_MAX} bytes"
    );
    let text = str::from_utf8(&bytes).context("the token is not UTF-8 text")?;
    let token = text.trim_start_matches('\u{feff}').trim();
    ensure!(!token.is_empty(), "the token is empty");
    let is_part = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~+/=".contains(&byte);
    ensure!(
        token.bytes().all(is_part),
        "this is not a bearer token: give only the token, without quotes, spaces or JSON"
    );
    Ok(Secret::new(token))
}

/// `None` if none of the keys made the signature.
fn decode_with_any_key(
    keys: &[Arc<JwksKey>],
    token: &str,
    rules: &Validation,
) -> Option<Result<(TokenData<Value>, KeyFingerprint), TokenError>> {
    keys.iter()
        .find_map(|key| match decode::<Value>(token, &key.public, rules) {
            Ok(decoded) => Some(Ok((decoded, key.fingerprint.clone()))),
            Err(error) if matches!(error.kind(), ErrorKind::InvalidSignature) => None,
            Err(error) => Some(Err(to_token_error(error))),
        })
}

/// The library's own messages can quote the token.
fn to_token_error(error: Error) -> TokenError {
    invalid_token_error(match error.kind() {
        ErrorKind::ExpiredSignature => "the token has expired",
        ErrorKind::ImmatureSignature => "the token is not valid yet",
        ErrorKind::InvalidIssuer => OTHER_ISSUER,
        ErrorKind::InvalidAudience => "the token is for another audience",
        ErrorKind::MissingRequiredClaim(claim) | ErrorKind::InvalidClaimFormat(claim) => {
            return TokenError::Invalid(format!("the token has no valid claim '{claim}'"));
        }
        _ => "the token is not a JWT that is signed with RSA, ES256, ES384 or Ed25519",
    })
}

fn invalid_token_error(reason: &str) -> TokenError {
    TokenError::Invalid(reason.to_owned())
}

#[cfg(test)]
mod provider_test;
