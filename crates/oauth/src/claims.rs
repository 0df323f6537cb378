//! What the claims of a verified token say: whether it is meant for a login, and its user and groups.
//!
//! Invariant: groups that cannot be read refuse the token. Left out, they would escape their DENY rules.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine as _};
use chronik_security::principal::{ANONYMOUS, GROUP_BYTES_MAX, GROUPS_MAX, Principal};
use serde::Deserialize;
use serde_json::Value;

use crate::{OauthConfig, SESSION_NONCE};

/// Types are in lower case. The names without `+jwt` are those of Keycloak and Amazon Cognito.
const ACCESS_TYPES: &[&str] = &["at+jwt", "bearer", "access"];
const ID_TYPES: &[&str] = &["id_token+jwt", "id"];
/// In `required-type`, it stands for each token that is accepted without that setting.
const ANY_ACCESS_TYPE: &str = "*";
const OTHER_TYPES: &[&str] = &["logout+jwt", "secevent+jwt", "logout", "refresh", "offline"];
/// OpenID Connect defines these for ID tokens. An access token that has one must state its type or a scope.
const ID_TOKEN_CLAIMS: [&str; 3] = ["nonce", "at_hash", "c_hash"];
const SCOPE_CLAIMS: [&str; 2] = ["scope", "scp"];
const CLIENT_CLAIMS: [&str; 2] = ["azp", "appid"];
const LOGOUT_EVENT: &str = "http://schemas.openid.net/event/backchannel-logout";

/// Refuses a token that was issued for something other than access to this cluster.
pub(crate) fn check_token_purpose(
    config: &OauthConfig,
    header_type: Option<&str>,
    claims: &Value,
) -> Result<(), String> {
    let stated = [
        header_type,
        claims["typ"].as_str(),
        claims["token_use"].as_str(),
    ];
    let mut types = Vec::from_iter(stated.into_iter().flatten().map(normalize_token_type));
    let is_any = |names: &[&str]| types.iter().any(|one| names.contains(&one.as_str()));
    let has = |name: &&str| !claims[*name].is_null();
    if is_any(OTHER_TYPES) || !claims["events"][LOGOUT_EVENT].is_null() {
        return Err(
            "the token is for a logout, an event or a refresh; send an access token".to_owned(),
        );
    }
    let is_for_access = is_any(ACCESS_TYPES) || SCOPE_CLAIMS.iter().any(has);
    let nonce = claims["nonce"].as_str().unwrap_or_default();
    let is_id_token = is_any(ID_TYPES) || !is_for_access && ID_TOKEN_CLAIMS.iter().any(has);
    let listed = config.required_type.iter().flat_map(|list| list.split(','));
    let accepted = Vec::from_iter(listed.map(|one| normalize_token_type(one.trim())));
    let wants_id_tokens = accepted.iter().any(|one| ID_TYPES.contains(&one.as_str()));
    if nonce.starts_with(SESSION_NONCE) {
        return Err("the token is an ID token; send an access token".to_owned());
    }
    if is_id_token && !wants_id_tokens {
        let why = "the token is an ID token; send an access token, or set required-type to 'id,*'";
        return Err(why.to_owned());
    }
    types.push(if is_id_token { "id" } else { ANY_ACCESS_TYPE }.to_owned());
    if let Some(required) = &config.required_type
        && !accepted.iter().any(|one| types.contains(one))
    {
        return Err(format!("the token is not of the type '{required}'"));
    }
    if let Some(required) = &config.required_scope {
        let lists = SCOPE_CLAIMS
            .into_iter()
            .filter_map(|name| string_list(&claims[name]));
        let mut scopes = lists.flatten().flat_map(|list| list.split(' '));
        if !scopes.any(|scope| scope == required.as_str()) {
            return Err(format!("the token lacks the scope '{required}'"));
        }
    }
    Ok(())
}

pub(crate) fn principal_from_claims(
    config: &OauthConfig,
    claims: &Value,
) -> Result<Principal, String> {
    let subject = match &config.fallback_subject_claim {
        // Entra gives `scp` only to a person's token, in which these claims name the application.
        Some(fallback)
            if CLIENT_CLAIMS.contains(&fallback.as_str()) && is_delegated_entra_token(claims) =>
        {
            &config.subject_claim
        }
        Some(fallback) if find_claim(claims, &config.subject_claim).is_none() => fallback,
        _ => &config.subject_claim,
    };
    let name = find_claim(claims, subject)
        .and_then(Value::as_str)
        .filter(|name| !["", "*", ANONYMOUS].contains(&name.trim()))
        .ok_or_else(|| format!("the token's claim '{subject}' names no user"))?;
    let names = match &config.groups_claim {
        Some(claim) => groups_from_claims(claims, claim)?,
        None => Vec::new(),
    };
    let prefix = config.name_prefix.as_deref().unwrap_or_default();
    let groups = names.into_iter().map(|group| [prefix, group].concat());
    Ok(Principal::token(&[prefix, name].concat(), groups))
}

/// The claim `iss` of a token that nothing has verified.
pub(crate) fn unverified_issuer(token: &str) -> Option<String> {
    #[derive(Deserialize)]
    struct IssuerClaim {
        iss: String,
    }
    let payload = BASE64.decode(token.split('.').nth(1)?).ok()?;
    Some(serde_json::from_slice::<IssuerClaim>(&payload).ok()?.iss)
}

/// Other providers give `scp` to applications too. Only Entra's tokens have `tid`.
fn is_delegated_entra_token(claims: &Value) -> bool {
    claims["scp"].is_string() && claims["tid"].is_string()
}

/// Providers leave the claim out for a user without groups.
fn groups_from_claims<'a>(claims: &'a Value, claim: &str) -> Result<Vec<&'a str>, String> {
    let Some(value) = find_claim(claims, claim) else {
        // The provider has more groups than fit into a token, and refers to a service instead.
        if !claims["_claim_names"][claim].is_null()
            || claim == "groups" && !claims["hasgroups"].is_null()
        {
            return Err(format!(
                "the provider left the claim '{claim}' out of the token; let it send fewer groups"
            ));
        }
        return Ok(Vec::new());
    };
    let names = string_list(value)
        .ok_or_else(|| format!("the token's claim '{claim}' is not a list of names"))?;
    if names.len() > GROUPS_MAX || names.iter().any(|name| name.len() > GROUP_BYTES_MAX) {
        return Err(format!(
            "the token's claim '{claim}' may have {GROUPS_MAX} groups of up to {GROUP_BYTES_MAX} bytes"
        ));
    }
    Ok(names)
}

/// A dot is part of a name if a claim has that name, as in `kubernetes.io.namespace`. Otherwise it selects a nested
/// claim.
fn find_claim<'a>(claims: &'a Value, path: &str) -> Option<&'a Value> {
    let whole = claims.get(path).filter(|value| !value.is_null());
    whole.or_else(|| {
        path.rmatch_indices('.')
            .find_map(|(at, _)| find_claim(claims.get(&path[..at])?, &path[at + 1..]))
    })
}

/// One text, or a list of texts.
fn string_list(value: &Value) -> Option<Vec<&str>> {
    match value {
        Value::String(text) => Some(vec![text.as_str()]),
        Value::Array(list) => list.iter().map(Value::as_str).collect(),
        _ => None,
    }
}

/// RFC 7515 lets a type leave out `application/`.
fn normalize_token_type(name: &str) -> String {
    name.to_ascii_lowercase()
        .trim_start_matches("application/")
        .to_owned()
}
