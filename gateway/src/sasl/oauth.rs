//! OAUTHBEARER (RFC 7628) with signed JSON web tokens.
//!
//! Invariant: signature, issuer, audience and expiry are always checked. A bad token fails at once, with its cause:
//! some clients take the RFC's error message in a successful response for a login.

use std::path::PathBuf;

use chronik_security::principal::{ANONYMOUS, Principal};
use chronik_telemetry::settings;
use jsonwebtoken::errors::{Error, ErrorKind};
use jsonwebtoken::{Validation, decode, decode_header};
use serde_json::Value;

use super::jwks::Keys;
use super::{Authenticator, Failure, Login, Step, check_authorization_id, signature, split_header};

/// The same as in Apache Kafka.
const CLOCK_SKEW_SECONDS: u64 = 30;

settings! {
    /// The identity provider whose tokens OAUTHBEARER accepts.
    pub struct OauthConfig {
        /// URL of the provider's public keys. It must be https, except on loopback.
        jwks_url: Option<String> = None;
        /// File with the provider's public keys, in place of `jwks-url`.
        jwks_file: Option<PathBuf> = None;
        /// PEM file with the CAs of `jwks-url`. Unset: those of the system.
        ca_file: Option<PathBuf> = None;
        /// The value that a token's `iss` must have.
        issuer: String = String::new();
        /// The value that a token's `aud` must have or include.
        audience: String = String::new();
        /// The claim that has the user's name.
        subject_claim: String = "sub".to_owned();
    }
}

pub struct Validator {
    pub keys: Keys,
    rules: Validation,
    subject_claim: String,
}

impl OauthConfig {
    pub fn is_set(&self) -> bool {
        *self != Self::default()
    }

    /// For a gateway that has this table or offers OAUTHBEARER.
    pub fn validate(&self) -> Result<(), String> {
        Validator::new(self).map(drop)
    }
}

impl Validator {
    pub fn new(config: &OauthConfig) -> Result<Self, String> {
        if config.issuer.is_empty() || config.audience.is_empty() {
            return Err("OAUTHBEARER needs oauth.issuer and oauth.audience".to_owned());
        }
        signature::install();
        let mut rules = Validation {
            leeway: CLOCK_SKEW_SECONDS,
            validate_nbf: true,
            ..Validation::default()
        };
        rules.set_issuer(&[&config.issuer]);
        rules.set_audience(&[&config.audience]);
        rules.set_required_spec_claims(&["exp", "iss", "aud"]);
        Ok(Self {
            keys: Keys::new(config)?,
            rules,
            subject_claim: config.subject_claim.clone(),
        })
    }
}

pub async fn log_in(shared: &Authenticator, message: &[u8]) -> Result<Step, Failure> {
    let validator = shared
        .oauth
        .as_ref()
        .ok_or_else(|| Failure::new("OAUTHBEARER is not configured"))?;
    let (id, token) =
        parse(message).ok_or_else(|| Failure::new("the OAUTHBEARER message is malformed"))?;
    // Only these two are kept during the wait: a parsed header can be much larger than its text.
    let (algorithm, key_id) = decode_header(token)
        .map(|header| (header.alg, header.kid))
        .map_err(explain)?;
    let key = validator.keys.find(key_id.as_deref(), algorithm).await?;
    let rules = Validation {
        algorithms: vec![algorithm],
        ..validator.rules.clone()
    };
    let token = token.to_owned();
    let claims = shared
        .check(move || decode::<Value>(token, &key, &rules))
        .await?
        .map_err(explain)?
        .claims;
    let subject = &validator.subject_claim;
    let name = claims[subject]
        .as_str()
        .filter(|name| !["", "*", ANONYMOUS].contains(&name.trim()));
    let name =
        name.ok_or_else(|| Failure::new(format!("the token's claim '{subject}' names no user")))?;
    check_authorization_id(&id, name)?;
    let expires_ms = (claims["exp"].as_f64().unwrap_or_default() * 1000.0) as i64;
    let login = Login {
        principal: Principal::token(name, None::<&str>),
        expires_ms: Some(expires_ms),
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

/// The library's own messages can quote the token.
fn explain(error: Error) -> Failure {
    Failure::new(match error.kind() {
        ErrorKind::ExpiredSignature => "the token has expired",
        ErrorKind::ImmatureSignature => "the token is not valid yet",
        ErrorKind::InvalidIssuer => "the token is from another issuer",
        ErrorKind::InvalidAudience => "the token is for another audience",
        ErrorKind::InvalidSignature => "the token's signature is wrong",
        ErrorKind::MissingRequiredClaim(claim) | ErrorKind::InvalidClaimFormat(claim) => {
            return Failure::new(format!("the token has no valid claim '{claim}'"));
        }
        _ => "the token is not a JWT that is signed with RSA, ES256, ES384 or Ed25519",
    })
}
