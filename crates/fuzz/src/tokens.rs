//! A key of an identity provider, which signs good and bad tokens.

use std::path::Path;
use std::time::UNIX_EPOCH;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine as _};
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use serde_json::{Value, json};

pub const ISSUER: &str = "issuer";
pub const AUDIENCE: &str = "chronik";

pub struct Signer {
    id: &'static str,
    pair: Ed25519KeyPair,
}

impl Signer {
    /// The same seed gives the same key.
    pub fn new(id: &'static str, seed: u8) -> Self {
        let pair = Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).expect("the seed has 32 bytes");
        Self { id, pair }
    }

    /// An access token of the user `billing` for 15 minutes, with `changes` to its claims.
    pub fn token(&self, changes: Value) -> String {
        self.token_with(Value::Null, changes)
    }

    /// The same, also with changes to its header.
    pub fn token_with(&self, header_changes: Value, changes: Value) -> String {
        let header = json!({"alg": "EdDSA", "kid": self.id});
        let expiry = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs() + 900;
        let claims =
            json!({"iss": ISSUER, "aud": ["x", AUDIENCE], "sub": "billing", "exp": expiry});
        let signed = [encode(header, header_changes), encode(claims, changes)].join(".");
        format!(
            "{signed}.{}",
            BASE64.encode(self.pair.sign(signed.as_bytes()))
        )
    }
}

/// The JWKS of these keys, and of one that is of no known type.
pub fn key_set(signers: &[&Signer]) -> String {
    let mut keys = vec![json!({"kty": "future"})];
    for signer in signers {
        let point = BASE64.encode(signer.pair.public_key());
        keys.push(json!({"kty": "OKP", "crv": "Ed25519", "kid": signer.id, "x": point}));
    }
    json!({"keys": keys}).to_string()
}

/// Replaces the file in one step, because a service may be reading it.
pub fn publish(path: &Path, signers: &[&Signer]) {
    let new = path.with_extension("new");
    std::fs::write(&new, key_set(signers)).expect("the folder is writable");
    std::fs::rename(&new, path).expect("the folder is writable");
}

/// A change to `null` removes the field.
fn encode(mut part: Value, changes: Value) -> String {
    if let (Some(fields), Value::Object(changes)) = (part.as_object_mut(), changes) {
        fields.extend(changes);
        fields.retain(|_, value| !value.is_null());
    }
    BASE64.encode(part.to_string())
}
