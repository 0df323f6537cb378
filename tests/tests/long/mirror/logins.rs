//! Logins of mirrors with tokens: client credentials at a source that takes only OAUTHBEARER, and AWS's own signer.

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, SystemTime};

use aws_credential_types::Credentials;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::post;
use axum::{Json, Router};
use chronik_tests::certificates::CertificateAndKey;
use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::mirror::sync::{DEADLINE, MIRROR, quick, send, shows, write};
use chronik_tests::tools::{cached, client_source, node, run_ok};
use chronik_tests::wait::{holds, wait_quietly_for};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

const GATEWAY: &str = "gateway-1";
const ISSUER: &str = "https://issuer.invalid";
const TOPICS: &str = "/v1/mirrors/east/topics";
const SECRET: &str = "right-secret";
/// `reader` and `SECRET`.
const BASIC: &str = "Basic cmVhZGVyOnJpZ2h0LXNlY3JldA==";

#[test]
fn iam_tokens_equal_those_of_the_signer_of_aws() {
    for (region, seconds, session) in [
        ("eu-west-1", 1_700_000_000, None),
        ("us-east-2", 1_798_761_599, Some("a/b+c==")),
    ] {
        let (access, secret) = ("AKIDEXAMPLE", "an/example+key");
        let mut signer = Command::new(cached("msk-signer/bin/python"));
        signer
            .env("AWS_EC2_METADATA_DISABLED", "true")
            .arg(client_source("python/msk_token.py"))
            .args([region, &seconds.to_string(), access, secret])
            .args(session);
        let keys = Credentials::new(access, secret, session.map(str::to_owned), None, "test");
        let time = SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
        let agent = "aws-msk-iam-sasl-signer-python/1.0.2";
        let own = chronik_kafka_client::sign_msk_token(keys, region, time, agent);
        assert_eq!(
            own.expect("the keys can sign").expose(),
            run_ok(&mut signer, "", DEADLINE).trim()
        );
    }
}

/// Returns the URL of a token endpoint that hands out `token` for 2 s, and counts how often.
fn serve(runtime: &Runtime, token: &str, issued: Arc<AtomicUsize>) -> String {
    let granted = json!({"access_token": token, "token_type": "Bearer", "expires_in": 2});
    let response = move |headers: HeaderMap, form: String| {
        let is_right = headers.get("authorization").is_some_and(|one| one == BASIC)
            && form == "grant_type=client_credentials&scope=kafka";
        issued.fetch_add(usize::from(is_right), Relaxed);
        std::future::ready(if is_right {
            (StatusCode::OK, Json(granted.clone()))
        } else {
            let refusal = json!({"error": "invalid_client"});
            (StatusCode::UNAUTHORIZED, Json(refusal))
        })
    };
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0"));
    let listener = listener.expect("loopback has a free port");
    let address = listener.local_addr().expect("the port is bound");
    let router = Router::new().route("/token", post(response));
    runtime.spawn(async move { axum::serve(listener, router).await });
    format!("http://{address}/token")
}

/// Returns the address of a listener that takes only tokens, and for 2 s at a time.
fn listen_for_tokens(source: &mut Cluster, keys: &Value) -> String {
    let jwks = source.file("jwks.json");
    std::fs::write(&jwks, keys.to_string()).expect("the folder is writable");
    let authority = source.authority();
    let pair = CertificateAndKey {
        cert_file: authority.folder.join("clients.crt"),
        key_file: authority.folder.join("clients.key"),
    };
    let settings = pair.toml() + "protocol = 'SASL_SSL'\nsasl-mechanisms = ['OAUTHBEARER']";
    let address = source.add_listener(GATEWAY, "tokens", &settings);
    source.restart_with_config(GATEWAY, |text| {
        let limited = "[security]\nconnections-max-reauth-ms = 2000\n";
        let (text, jwks) = (text.replace("[security]\n", limited), jwks.display());
        format!("{text}\n[oauth]\njwks-file = '{jwks}'\nissuer = '{ISSUER}'\naudience = 'east'\n")
    });
    address
}

#[test]
fn a_mirror_logs_in_with_client_credentials_and_renews_tokens_and_sessions() {
    let mut source = Cluster::start_with("logins-source", Options::secure());
    let signed = run_ok(
        &mut node("tokens.js", &[ISSUER, "east", "reader"]),
        "",
        DEADLINE,
    );
    let signed: Value = serde_json::from_str(&signed).expect("the script prints JSON");
    let token = signed["RS256"]["reader"].as_str().expect("it is text");
    let address = listen_for_tokens(&mut source, &signed["jwks"]);
    source.add_acl("--user reader --operation all --topic t --group *");
    source.rest().create_topic("t", 1, 1, json!({}));
    write(&source, "t", 10);

    let (runtime, issued) = (Runtime::new(), Arc::new(AtomicUsize::new(0)));
    let runtime = runtime.expect("threads can be started");
    let url = serve(&runtime, token, issued.clone());
    let (file, ca_file) = (source.file("mirror.properties"), source.ca_file());
    let set_secret = |secret: &str| {
        let text = format!(
            "security.protocol=SASL_SSL\nsasl.mechanism=OAUTHBEARER\nssl.truststore.location={}\n\
             sasl.oauthbearer.token.endpoint.url={url}\n\
             sasl.jaas.config=OAuthBearerLoginModule required clientId='reader' \
             clientSecret='{secret}' scope='kafka' extension_logicalCluster='lkc-1';\n",
            ca_file.display()
        );
        std::fs::write(&file, text).expect("the folder is writable");
    };
    set_secret("wrong-secret");
    let path = file.display().to_string();
    let settings = [("PROPERTIES_FILE", path.as_str()), ("SOURCES", "127.0.0.1")];
    let options = quick(Options::smallest())
        .with_settings("CHRONIK_BROKER_MIRROR_CREDENTIALS__EAST__", &settings)
        .with_settings("CHRONIK_CONTROLLER_MIRROR_CREDENTIALS__EAST__", &settings);
    let here = source.start_another("logins", options);
    let mirror =
        json!({"name": "east", "source": [address], "topics": ["t"], "credentials": "east"});
    send(
        &here,
        "POST /v1/mirrors",
        mirror.clone(),
        409,
        "invalid_client",
    );

    set_secret(SECRET);
    send(&here, "POST /v1/mirrors", mirror, 201, "");
    shows(&here, TOPICS, r#""end_offset":10"#);
    wait_quietly_for("new tokens and sessions", DEADLINE, || {
        let audited = json!(source.audit_log(GATEWAY)).to_string();
        let renewed = audited.matches("OAUTHBEARER: re-authentication").count();
        let issued = issued.load(Relaxed);
        holds(
            renewed >= 6 && issued >= 8,
            format!("{issued} tokens, {renewed} renewed sessions"),
        )
    });
    write(&source, "t", 10);
    shows(&here, TOPICS, r#""end_offset":20"#);
    let shown = [
        shows(&here, MIRROR, "east"),
        here.log("broker-1"),
        here.log("controller-1"),
    ];
    for text in shown {
        assert!(!text.contains(SECRET) && !text.contains(token), "{text}");
    }
}
