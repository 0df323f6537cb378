//! The code flow against a provider whose responses each test sets.

use chronik_fuzz::tokens::{Signer, publish};
use serde_json::json;

use super::*;
use crate::sign_on::test_provider::TestProvider;

const CONSOLE: &str = "https://console.invalid/";

#[test]
fn console_urls_are_written_as_browsers_report_them() {
    let check = |url: &str| {
        let config = SsoConfig {
            console_urls: vec![url.to_owned()],
            ..SsoConfig::default()
        };
        config.check_console_urls().is_ok()
    };
    assert!(check("https://a.example/") && check("http://127.0.0.1:8090/chronik/"));
    for wrong in [
        "https://a.example",
        "https://a.example:443/",
        "https://a.example/?next=/",
        "https://a.example/#/",
        "https://user@a.example/",
        "a.example/",
    ] {
        assert!(!check(wrong), "{wrong}");
    }
}

/// A flow against `provider`, and the folder with its keys.
fn flow(provider: &TestProvider) -> (SignOnFlow, tempfile::TempDir) {
    let folder = tempfile::tempdir().unwrap();
    let keys = folder.path().join("keys.json");
    publish(&keys, &[&Signer::new("one", 1)]);
    let oauth = OauthConfig {
        jwks_file: Some(keys),
        issuer: provider.issuer.clone(),
        audience: "chronik".to_owned(),
        groups_claim: Some("groups".to_owned()),
        ..OauthConfig::default()
    };
    let config = SsoConfig {
        client_id: Some("console".to_owned()),
        console_urls: vec![CONSOLE.to_owned()],
        ..SsoConfig::default()
    };
    let flow = SignOnFlow::from_config(
        &config,
        OauthVerifier::open(&oauth, &Default::default())
            .unwrap()
            .as_ref(),
        &oauth,
    );
    (flow.unwrap().unwrap(), folder)
}

/// What the provider returns to the browser whose secret is `secret`.
fn code() -> SignOnCode {
    SignOnCode {
        console_url: CONSOLE.to_owned(),
        code: Some("code".to_owned()),
        state: derive_from_secret("secret", "state"),
        error: None,
        error_description: None,
    }
}

#[tokio::test]
async fn a_login_asks_for_a_code_with_state_nonce_and_pkce() {
    let provider = TestProvider::start().await;
    let (flow, _folder) = flow(&provider);
    let (url, secret) = flow
        .start(CONSOLE, SignOnPrompt::IfNeeded)
        .await
        .ok()
        .unwrap();
    assert!(url.starts_with(&provider.url("/login?")), "{url}");
    let verifier = PkceCodeVerifier::new(derive_from_secret(secret.expose(), "verifier"));
    let challenge = PkceCodeChallenge::from_code_verifier_sha256(&verifier);
    let expected = [
        ("response_type", "code"),
        ("client_id", "console"),
        ("state", &derive_from_secret(secret.expose(), "state")),
        ("code_challenge", challenge.as_str()),
        ("code_challenge_method", "S256"),
        ("redirect_uri", CONSOLE),
        ("scope", "openid profile email"),
        ("nonce", &derive_nonce(secret.expose())),
    ]
    .map(|(name, value)| (name.to_owned(), value.to_owned()));
    let url = Url::parse(&url).unwrap();
    assert_eq!(Vec::from_iter(url.query_pairs().into_owned()), expected);
}

#[tokio::test]
async fn a_login_can_make_the_provider_show_its_page() {
    let provider = TestProvider::start().await;
    let (flow, _folder) = flow(&provider);
    let (url, _) = flow
        .start(CONSOLE, SignOnPrompt::Always)
        .await
        .ok()
        .unwrap();
    assert!(url.ends_with("&prompt=login"), "{url}");
}

#[tokio::test]
async fn a_refusal_names_the_settings_to_check_and_shows_no_free_text() {
    let provider = TestProvider::start().await;
    let (flow, _folder) = flow(&provider);
    let detail = async |secret: &str, callback| {
        let outcome = flow.finish(Some(Secret::new(secret)), callback).await;
        outcome.err().unwrap().0.detail
    };
    let refusal = |error: &str| SignOnCode {
        code: None,
        error: Some(error.to_owned()),
        error_description: Some("free text".to_owned()),
        ..code()
    };
    for (error, end) in [
        (
            "invalid_scope",
            "(invalid_scope); the provider must allow this client each of sso.scopes",
        ),
        (
            "invalid_client",
            "(invalid_client); check sso.client-id and sso.scopes",
        ),
        ("access_denied", "(access_denied)"),
        ("call this number", "(no error code)"),
        (&"x".repeat(41), "(no error code)"),
        ("", "(no error code)"),
    ] {
        let expected = format!("the identity provider has refused the login {end}");
        assert_eq!(detail("secret", refusal(error)).await, expected);
    }
    let foreign = detail("another", refusal("invalid_scope")).await;
    assert!(foreign.starts_with("the state is not"), "{foreign}");
    let response = json!({"error": "invalid_client", "error_description": "free text"});
    provider.serve("/token", 401, "application/json", &response);
    assert_eq!(
        detail("secret", code()).await,
        "the identity provider has refused the code (invalid_client); \
         check sso.client-id and sso.client-secret-file"
    );
}

#[tokio::test]
async fn the_token_endpoint_must_send_a_well_formed_id_token() {
    let provider = TestProvider::start().await;
    let (flow, _folder) = flow(&provider);
    let right = Signer::new("one", 1).token(json!({"iss": provider.issuer, "iat": 1}));
    for (id_token, session) in [
        (json!(right), Some(format!("secret~{right}"))),
        (json!("a.b.c"), None),
        (json!(null), None),
    ] {
        let tokens = json!({"access_token": "a", "token_type": "Bearer", "id_token": id_token});
        provider.serve("/token", 200, "application/json", &tokens);
        let outcome = flow.finish(Some(Secret::new("secret")), code()).await;
        assert_eq!(
            outcome.ok().as_ref().map(Secret::expose),
            session.as_deref()
        );
    }
}

#[tokio::test]
async fn both_tokens_of_a_sign_on_must_name_the_same_person() {
    let provider = TestProvider::start().await;
    let (flow, _folder) = flow(&provider);
    let token = |mut claims: serde_json::Value| {
        claims["iss"] = json!(provider.issuer);
        Signer::new("one", 1).token(claims)
    };
    let id_token = token(json!({"iat": 1, "groups": ["a"]}));
    for (claims, refusal) in [
        (json!({"groups": ["a"]}), None),
        (json!({"aud": "account"}), None),
        (
            json!({"sub": "ana", "groups": ["a"]}),
            Some("'billing', but the access token 'ana'"),
        ),
        (
            json!({"groups": ["a", "b"]}),
            Some("only the access token has the group 'b'"),
        ),
        (
            json!({"aud": "account", "groups": ["b"]}),
            Some("only the access token"),
        ),
        (json!({}), Some("only the ID token has the group 'a'")),
    ] {
        let tokens =
            json!({"access_token": token(claims), "token_type": "Bearer", "id_token": id_token});
        provider.serve("/token", 200, "application/json", &tokens);
        let outcome = flow.finish(Some(Secret::new("secret")), code()).await;
        match (outcome.err().map(|error| error.0.detail), refusal) {
            (Some(detail), Some(cause)) => assert!(detail.contains(cause), "{detail}"),
            (detail, cause) => assert_eq!(detail.as_deref(), cause),
        }
    }
}
