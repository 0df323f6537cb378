//! Tokens and keys that the tests make, from a file and from a server on loopback.

use std::path::Path;
use std::time::Duration;

use chronik_fuzz::tokens::{AUDIENCE, ISSUER, Signer, key_set, publish};
use chronik_fuzz::{damaged, each};
use serde_json::json;
use tempfile::NamedTempFile;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::time::timeout;

use super::*;

const USER: &str = "User:billing";

fn config() -> OauthConfig {
    OauthConfig {
        issuer: ISSUER.to_owned(),
        audience: AUDIENCE.to_owned(),
        ..OauthConfig::default()
    }
}

fn with_file(
    path: &Path,
    content: impl AsRef<[u8]>,
    config: OauthConfig,
) -> Result<OauthVerifier, String> {
    std::fs::write(path, content).unwrap();
    let jwks_file = Some(path.to_owned());
    OauthVerifier::open(
        &OauthConfig {
            jwks_file,
            ..config
        },
        &BTreeMap::new(),
    )
    .map(Option::unwrap)
    .map_err(|error| error.to_string())
}

/// Responds to one request after the other with these key sets, or with 403 if it lacks the paired text. Returns its
/// URL.
async fn serve(responses: Vec<(&'static str, String)>) -> Option<String> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/keys", listener.local_addr().unwrap());
    tokio::spawn(async move {
        for (needed, body) in responses {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                request.push(stream.read_u8().await.unwrap());
            }
            let is_allowed = String::from_utf8_lossy(&request).contains(needed);
            let status = if is_allowed {
                "200 OK"
            } else {
                "403 Forbidden"
            };
            let response = format!("HTTP/1.0 {status}\r\n\r\n{body}");
            stream.write_all(response.as_bytes()).await.unwrap();
        }
    });
    Some(url)
}

/// `expected` is a part of the error, or of the user with its groups in brackets.
async fn expect(provider: &OauthVerifier, token: &str, expected: &str) {
    let outcome = match provider.verify_access_token(token).await {
        Ok(VerifiedAccessToken {
            principal: identity,
            ..
        }) => format!(
            "{identity} [{}]",
            Vec::from_iter(identity.groups()).join(" ")
        ),
        Err(TokenError::Invalid(why)) => why,
        Err(TokenError::Unavailable(why)) => format!("retry: {why}"),
    };
    assert!(outcome.contains(expected), "{expected}: {outcome}");
}

/// Each case has the type in the token's header, changes to its claims, and the outcome.
async fn expect_all(config: OauthConfig, cases: &[(&str, Value, &str)]) {
    let (signer, file) = (Signer::new("one", 1), NamedTempFile::new().unwrap());
    let provider = with_file(file.path(), key_set(&[&signer]), config).unwrap();
    for (kind, changes, expected) in cases {
        let token = signer.token_with(json!({"typ": kind}), changes.clone());
        expect(&provider, &token, expected).await;
    }
}

#[tokio::test]
async fn each_fault_of_a_token_is_named() {
    let (signer, file) = (Signer::new("one", 1), NamedTempFile::new().unwrap());
    let saved = format!("\u{feff}{}\r\n", key_set(&[&signer]));
    let provider = with_file(file.path(), saved, config()).unwrap();
    let with = |changes| signer.token(changes);
    let with_algorithm = |name: &str| signer.token_with(json!({"alg": name}), Value::Null);
    for (token, expected) in [
        (with(Value::Null), USER),
        (with(json!({"exp": 1000})), "expired"),
        (with(json!({"exp": null})), "'exp'"),
        (with(json!({"nbf": 1_u64 << 40})), "not valid yet"),
        (with(json!({"iss": "other"})), "another issuer"),
        (with(json!({"iss": null})), "'iss'"),
        (with(json!({"aud": "other"})), "another audience"),
        (with(json!({"aud": null})), "'aud'"),
        (with(json!({"sub": ""})), "names no user"),
        (
            Signer::new("one", 2).token(Value::Null),
            "signature is wrong",
        ),
        (with_algorithm("none"), "not a JWT"),
        (with_algorithm("HS256"), "has no key"),
    ] {
        expect(&provider, &token, expected).await;
    }
}

#[tokio::test]
async fn only_access_tokens_log_in() {
    let event = json!({"events": {"http://schemas.openid.net/event/backchannel-logout": {}}});
    let cases = [
        ("JWT", Value::Null, USER),
        ("at+jwt", json!({"nonce": "n"}), USER),
        ("JWT", json!({"typ": "Bearer", "nonce": "n"}), USER),
        ("JWT", json!({"scp": "read", "nonce": "n"}), USER),
        ("JWT", json!({"nonce": "n"}), "is an ID token"),
        ("JWT", json!({"at_hash": "h"}), "is an ID token"),
        ("JWT", json!({"c_hash": "h"}), "is an ID token"),
        ("JWT", json!({"nonce": SESSION_NONCE}), "is an ID token"),
        (
            "JWT",
            json!({"typ": "ID", "scope": "openid"}),
            "is an ID token",
        ),
        ("JWT", json!({"token_use": "id"}), "is an ID token"),
        ("JWT", json!({"typ": "Refresh"}), "a refresh"),
        ("application/Logout+JWT", Value::Null, "a logout"),
        ("JWT", event, "a logout"),
    ];
    expect_all(config(), &cases).await;
    let lenient = OauthConfig {
        required_type: Some("id".to_owned()),
        ..config()
    };
    let cases = [
        ("JWT", json!({"token_use": "id"}), USER),
        ("JWT", json!({"c_hash": "h"}), USER),
        ("JWT", Value::Null, "not of the type 'id'"),
        ("logout+jwt", Value::Null, "a logout"),
    ];
    expect_all(lenient, &cases).await;
    let both = OauthConfig {
        required_type: Some("id, *".to_owned()),
        ..config()
    };
    let cases = [
        ("JWT", json!({"token_use": "id"}), USER),
        ("JWT", Value::Null, USER),
        ("at+jwt", Value::Null, USER),
        ("JWT", json!({"nonce": "n", "at_hash": "h"}), USER),
        ("JWT", json!({"nonce": SESSION_NONCE}), "is an ID token"),
        ("JWT", json!({"typ": "Refresh"}), "a refresh"),
    ];
    expect_all(both, &cases).await;
}

#[tokio::test]
async fn a_person_never_gets_the_name_of_the_application() {
    let entra = OauthConfig {
        subject_claim: "preferred_username".to_owned(),
        fallback_subject_claim: Some("azp".to_owned()),
        ..config()
    };
    let cases = [
        ("JWT", json!({"azp": "app", "tid": "t"}), "User:app []"),
        ("JWT", json!({"azp": "app", "scp": "kafka"}), "User:app []"),
        (
            "JWT",
            json!({"azp": "app", "scp": "kafka", "tid": "t"}),
            "names no user",
        ),
    ];
    expect_all(entra, &cases).await;
}

#[tokio::test]
async fn a_type_and_a_scope_can_be_required() {
    let strict = OauthConfig {
        required_type: Some("at+jwt".to_owned()),
        required_scope: Some("kafka".to_owned()),
        ..config()
    };
    let cases = [
        ("application/at+jwt", json!({"scope": "openid kafka"}), USER),
        ("at+jwt", json!({"scp": ["openid", "kafka"]}), USER),
        ("JWT", json!({"scope": "kafka"}), "not of the type 'at+jwt'"),
        (
            "at+jwt",
            json!({"scope": "kafka.read"}),
            "lacks the scope 'kafka'",
        ),
        ("at+jwt", Value::Null, "lacks the scope 'kafka'"),
    ];
    expect_all(strict, &cases).await;
}

#[tokio::test]
async fn names_and_groups_come_from_nested_and_fallback_claims() {
    let nested = OauthConfig {
        subject_claim: "kubernetes.io.account.name".to_owned(),
        fallback_subject_claim: Some("sub".to_owned()),
        groups_claim: Some("realm.roles".to_owned()),
        ..config()
    };
    let named = |name: Value| json!({"kubernetes.io": {"account": {"name": name}}});
    let cases = [
        ("JWT", named(json!("app")), "User:app []"),
        ("JWT", named(json!(7)), "names no user"),
        ("JWT", json!({"groups": ["other"]}), "User:billing []"),
        ("JWT", json!({"sub": null}), "'sub' names no user"),
        (
            "JWT",
            json!({"realm": {"roles": ["b", "a"]}}),
            "User:billing [a b]",
        ),
        ("JWT", json!({"realm.roles": "one"}), "User:billing [one]"),
        (
            "JWT",
            json!({"realm": {"roles": ["a", 1]}}),
            "not a list of names",
        ),
        (
            "JWT",
            json!({"realm.roles": vec!["a"; 257]}),
            "may have 256 groups",
        ),
        (
            "JWT",
            json!({"_claim_names": {"realm.roles": "source"}}),
            "fewer groups",
        ),
    ];
    expect_all(nested, &cases).await;
    expect_all(
        config(),
        &[("JWT", json!({"groups": ["a"]}), "User:billing []")],
    )
    .await;
}

#[tokio::test]
async fn a_token_without_a_key_id_is_tried_with_all_keys_and_with_new_ones() {
    let (first, second, new) = (
        Signer::new("a", 1),
        Signer::new("b", 2),
        Signer::new("c", 3),
    );
    let file = NamedTempFile::new().unwrap();
    let provider = with_file(file.path(), key_set(&[&first, &second]), config()).unwrap();
    let without_id = |signer: &Signer| signer.token_with(json!({"kid": null}), Value::Null);
    expect(&provider, &without_id(&second), USER).await;
    publish(file.path(), &[&first, &new]);
    expect(&provider, &without_id(&new), USER).await;
    expect(&provider, &without_id(&second), "signature is wrong").await;
}

#[tokio::test]
async fn keys_outlast_a_failure_of_the_provider_but_not_an_empty_key_set() {
    let (old, new) = (Signer::new("old", 1), Signer::new("new", 2));
    let (old_token, new_token) = (old.token(Value::Null), new.token(Value::Null));
    let responses = [
        key_set(&[&old]),
        "<html>".to_owned(),
        key_set(&[]),
        key_set(&[]),
    ];
    let jwks_url = serve(responses.map(|body| ("", body)).into()).await;
    let provider = OauthVerifier::open(
        &OauthConfig {
            jwks_url,
            ..config()
        },
        &BTreeMap::new(),
    )
    .unwrap()
    .unwrap();
    let state = || {
        (
            provider.worst_jwks_status().has_keys,
            provider.worst_jwks_status().failure.is_some(),
        )
    };
    let key = provider.verify_access_token(&old_token).await.unwrap().key;
    assert_eq!(
        provider
            .check_signature(&old.token(json!({"exp": 1})))
            .await,
        Ok(())
    );
    assert_eq!(state(), (true, false));

    expect(&provider, &new_token, "retry").await;
    expect(&provider, &old_token, USER).await;
    assert_eq!(
        (state(), provider.check_signature(&old_token).await),
        ((true, true), Ok(()))
    );

    let withdrawn = timeout(
        Duration::from_secs(60),
        provider.wait_until_key_withdrawn(&key),
    );
    tokio::join!(withdrawn, expect(&provider, &new_token, "has no key"))
        .0
        .unwrap();
    assert_eq!(state(), (false, true));
    expect(&provider, &old_token, "has no key").await;

    // Three pauses between reads have passed since the last one that gave keys.
    let (mut registry, mut page) = (Registry::default(), String::new());
    register_metrics(&mut registry, Some(provider.clone()));
    prometheus_client::encoding::text::encode(&mut page, &registry).unwrap();
    let age = page
        .lines()
        .find_map(|line| line.strip_prefix("chronik_oauth_keys_age_seconds "));
    assert!(age.unwrap().parse::<f64>().unwrap() >= 2.0, "{page}");
}

#[tokio::test]
async fn the_token_for_the_keys_is_read_again() {
    let (signer, file) = (Signer::new("one", 1), NamedTempFile::new().unwrap());
    std::fs::write(file.path(), "old").unwrap();
    let config = OauthConfig {
        jwks_url: serve(vec![("Bearer new\r\n", key_set(&[&signer])); 2]).await,
        jwks_token_file: Some(file.path().to_owned()),
        ..config()
    };
    let provider = OauthVerifier::open(&config, &BTreeMap::new())
        .unwrap()
        .unwrap();
    expect(&provider, &signer.token(Value::Null), "answers 403").await;
    std::fs::write(file.path(), "new\n").unwrap();
    expect(&provider, &signer.token(Value::Null), USER).await;
    assert_eq!(provider.worst_jwks_status().failure, None);
}

#[test]
fn settings_that_would_not_verify_tokens_are_refused() {
    let file = NamedTempFile::new().unwrap();
    let with = |change: fn(&mut OauthConfig)| {
        let mut config = config();
        config.jwks_url = Some("http://127.0.0.1:1".to_owned());
        change(&mut config);
        OauthVerifier::open(&config, &BTreeMap::new())
            .err()
            .map(|why| why.to_string())
    };
    let with_keys = |content: &[u8]| with_file(file.path(), content, config()).err();
    assert!(
        OauthVerifier::open(&OauthConfig::default(), &BTreeMap::new())
            .unwrap()
            .is_none()
    );
    for (error, expected) in [
        (with(|config| config.issuer.clear()), "oauth.issuer"),
        (with(|config| config.jwks_url = None), "oauth.jwks-url"),
        (
            with(|config| config.jwks_url = Some("http://provider.invalid".into())),
            "use https",
        ),
        (
            with(|config| config.groups_claim = Some(String::new())),
            "oauth.groups-claim is empty",
        ),
        (
            with(|config| config.required_scope = Some("a b".into())),
            "one scope",
        ),
        (
            with(|config| config.jwks_token_file = Some("/no/such/file".into())),
            "oauth.jwks-token-file",
        ),
        (with_keys(b"\xff\xfe{\0"), "UTF-8"),
        (
            with_keys(br#"{"keys":[{"kty":"oct","k":"YWJj"}]}"#),
            "no public key",
        ),
    ] {
        assert!(
            error.as_ref().is_some_and(|error| error.contains(expected)),
            "{expected}: {error:?}"
        );
    }
}

#[test]
fn a_token_file_works_as_editors_save_it_or_names_the_cause() {
    assert_eq!(
        read_token("\u{feff}a.b-c\r\n".as_bytes()).unwrap().expose(),
        "a.b-c"
    );
    for (saved, cause) in [
        ("\n", "empty"),
        (r#"{"access_token":"s3cret"}"#, "only the token"),
        ("Bearer s3cret", "only the token"),
        (&"a".repeat(70_000), "longer"),
    ] {
        let error = read_token(saved.as_bytes()).unwrap_err().to_string();
        assert!(
            error.contains(cause) && !error.contains("s3cret"),
            "{error}"
        );
    }
}

#[test]
fn fuzzed_tokens_do_not_log_in() {
    let (keys, file) = (
        key_set(&[&Signer::new("one", 1)]),
        NamedTempFile::new().unwrap(),
    );
    let forged = Signer::new("one", 2).token(json!({"exp": 1_u64 << 40}));
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
        .unwrap();
    each(300, |random| {
        let provider = with_file(file.path(), damaged(random, keys.as_bytes()), config())
            .or_else(|_| with_file(file.path(), &keys, config()))
            .unwrap();
        let token = String::from_utf8_lossy(&damaged(random, forged.as_bytes())).into_owned();
        assert!(
            runtime
                .block_on(provider.verify_access_token(&token))
                .is_err()
        );
    });
}

#[tokio::test]
async fn each_provider_vouches_only_for_its_own_tokens_and_names() {
    let (people, pods) = (Signer::new("one", 1), Signer::new("one", 2));
    let files = [&people, &pods].map(|signer| {
        let file = NamedTempFile::new().unwrap();
        publish(file.path(), &[signer]);
        file
    });
    let table = |index: usize, issuer: &str, prefix: Option<&str>| OauthConfig {
        jwks_file: Some(files[index].path().to_owned()),
        issuer: issuer.to_owned(),
        groups_claim: Some("groups".to_owned()),
        name_prefix: prefix.map(str::to_owned),
        ..config()
    };
    let open = |other| {
        OauthVerifier::open(
            &table(0, ISSUER, None),
            &[("pods".to_owned(), other)].into(),
        )
    };
    let provider = open(table(1, "k8s", None)).unwrap().unwrap();
    let of_pod = json!({"iss": "k8s", "groups": ["shop"]});
    for (token, expected) in [
        (
            people.token(json!({"groups": ["shop"]})),
            "User:billing [shop]",
        ),
        (pods.token(of_pod.clone()), "User:pods:billing [pods:shop]"),
        (people.token(of_pod.clone()), "signature is wrong"),
        (pods.token(Value::Null), "signature is wrong"),
        (
            Signer::new("two", 3).token(json!({"iss": "third"})),
            "another issuer",
        ),
        (
            people.token(json!({"sub": "pods:billing"})),
            "prefix of another",
        ),
        (
            people.token(json!({"groups": ["pods:shop"]})),
            "prefix of another",
        ),
    ] {
        expect(&provider, &token, expected).await;
    }
    let sharing = open(table(1, "k8s", Some(""))).unwrap().unwrap();
    expect(&sharing, &pods.token(of_pod), "User:billing [shop]").await;
    for (wrong, cause) in [
        (
            table(1, ISSUER, None),
            "[provider.pods] has the same issuer as [oauth]",
        ),
        (table(1, "", None), "provider.pods.issuer"),
        (
            table(1, "k8s", Some("a")),
            "provider.pods.name-prefix must end",
        ),
    ] {
        let refused = open(wrong).map(drop).unwrap_err().to_string();
        assert!(refused.contains(cause), "{refused}");
    }
}
