//! Logins with tokens, by SASL and on the REST port, and how they end. `chronik-oauth` tests the tokens themselves.

use chronik_fuzz::tokens::{AUDIENCE, ISSUER, Signer, publish};
use serde_json::json;

use super::*;
use chronik_gateway_core::config::OauthConfig;

const FAILED: i16 = ErrorCode::SaslAuthenticationFailed as i16;

fn oauth(keys: &std::path::Path) -> OauthConfig {
    OauthConfig {
        jwks_file: Some(keys.to_owned()),
        issuer: ISSUER.to_owned(),
        audience: AUDIENCE.to_owned(),
        groups_claim: Some("groups".to_owned()),
        ..OauthConfig::default()
    }
}

fn sasl_message(id: &str, token: &str) -> String {
    format!("n,{id},\x01auth=Bearer {token}\x01\x01")
}

impl Cluster {
    /// Returns the file of the keys, too.
    async fn with_tokens(signers: &[&Signer]) -> (Self, tempfile::NamedTempFile) {
        Self::with_keys(signers, true).await
    }

    async fn with_keys(signers: &[&Signer], over_rest: bool) -> (Self, tempfile::NamedTempFile) {
        let keys = tempfile::NamedTempFile::new().unwrap();
        publish(keys.path(), signers);
        let mut listener = with_protocol(SecurityProtocol::SaslPlaintext);
        listener.sasl_mechanisms = vec!["OAUTHBEARER".to_owned()];
        let cluster = Self::with_outside(listener, |config| {
            config.oauth = oauth(keys.path());
            config.rest_listen = Some("127.0.0.1:0".to_owned());
            config.security.rest_login = true;
            config.security.rest_tokens = over_rest;
            config.security.denied_users = vec!["denied".to_owned()];
        });
        (cluster.await, keys)
    }

    async fn with_token(&self, id: &str, token: &str, expected_code: i16) -> KafkaClient {
        let mut client = self.client(OUTSIDE).await;
        let handshake = message!(k::SaslHandshakeRequest {
            mechanism: "OAUTHBEARER".into()
        });
        assert_eq!(client.call(&handshake, 1).await.error_code, 0);
        let request = message!(k::SaslAuthenticateRequest {
            auth_bytes: sasl_message(id, token).into()
        });
        assert_eq!(client.call(&request, 2).await.error_code, expected_code);
        client
    }

    async fn rest_status(&self, token: &str) -> u16 {
        let client = reqwest::Client::builder()
            .tls_backend_preconfigured(chronik_tls::client_config_without_roots());
        let address = self.gateway.rest_address.unwrap();
        let request = client
            .no_proxy()
            .build()
            .unwrap()
            .get(format!("http://{address}/other"));
        request
            .bearer_auth(token)
            .send()
            .await
            .unwrap()
            .status()
            .as_u16()
    }
}

#[tokio::test]
async fn a_withdrawn_key_ends_its_connections_and_rest_logins() {
    let (old, kept, new) = (
        Signer::new("old", 1),
        Signer::new("kept", 2),
        Signer::new("new", 3),
    );
    let (cluster, keys) = Cluster::with_tokens(&[&old, &kept]).await;
    // Tokens with many groups are longer than any password.
    let token = old.token(json!({"padding": "x".repeat(8000)}));
    cluster.with_token("a=admin", &token, FAILED).await;
    let mut idle = cluster.with_token("", &token, 0).await;
    let mut other = cluster.with_token("", &kept.token(Value::Null), 0).await;
    // The guard lets it pass, and there is no such route.
    assert_eq!(cluster.rest_status(&token).await, 404);
    assert_eq!(
        cluster
            .rest_status(&old.token(json!({"sub": "denied"})))
            .await,
        403
    );

    publish(keys.path(), &[&kept, &new]);
    cluster.with_token("", &new.token(Value::Null), 0).await;
    assert_eq!(idle.frame().await, None);
    cluster.gateway.until_cut("revoked").await;
    assert_eq!(cluster.rest_status(&token).await, 401);
    assert!(is_served(&mut other).await);
}

#[tokio::test]
async fn the_settings_for_a_listener_do_not_open_the_rest_port_to_tokens() {
    let signer = Signer::new("one", 1);
    let (cluster, _keys) = Cluster::with_keys(&[&signer], false).await;
    let token = signer.token(Value::Null);
    cluster.with_token("", &token, 0).await;
    assert_eq!(cluster.rest_status(&token).await, 401);
}

#[tokio::test]
async fn requests_that_were_sent_ahead_end_with_the_token() {
    let signer = Signer::new("one", 1);
    let (cluster, _keys) = Cluster::with_tokens(&[&signer]).await;
    let long_poll = fetch_test::fetch("t", &[0], 600_000, 1 << 20);
    for ends_with_produce in [false, true] {
        let expiry = chronik_types::clock::now_ms() / 1000 + 3;
        let mut client = cluster
            .with_token("", &signer.token(json!({"exp": expiry})), 0)
            .await;
        let first = client.encode(&long_poll, 11);
        let second = match ends_with_produce {
            true => client.encode(&produce("t", 0, -1, 10_000), 7),
            false => client.encode(&long_poll, 11),
        };
        client.send_raw(&[first, second].concat()).await;
        assert!(
            client.frame().await.is_some(),
            "the first fetch waits only until the expiry"
        );
        assert_eq!(client.frame().await, None);
    }
    assert!(cluster.brokers[0].state.produced.lock().is_empty());
    cluster.gateway.until_cut("expired").await;
}

#[tokio::test]
async fn a_re_authentication_with_other_groups_closes_the_connection_without_an_error() {
    let signer = Signer::new("one", 1);
    let (cluster, _keys) = Cluster::with_tokens(&[&signer]).await;
    let token = |groups: &[&str]| signer.token(json!({"groups": groups}));
    let mut client = cluster.with_token("", &token(&["a", "b"]), 0).await;
    let handshake = message!(k::SaslHandshakeRequest {
        mechanism: "OAUTHBEARER".into()
    });
    let renewal = |groups: &[&str]| {
        message!(k::SaslAuthenticateRequest {
            auth_bytes: sasl_message("", &token(groups)).into()
        })
    };
    assert_eq!(client.call(&handshake, 1).await.error_code, 0);
    assert_eq!(client.call(&renewal(&["b", "a"]), 2).await.error_code, 0);
    assert!(is_served(&mut client).await);

    // Clients take an error for final, but connect again after a close.
    let mut client = cluster.with_token("", &token(&["a", "b"]), 0).await;
    assert_eq!(client.call(&handshake, 1).await.error_code, 0);
    let request = client.encode(&renewal(&["a"]), 2);
    client.send_raw(&request).await;
    assert_eq!(client.frame().await, None);
    let mut client = cluster.with_token("", &token(&["a"]), 0).await;
    assert!(is_served(&mut client).await);
}

#[tokio::test]
async fn logging_a_user_out_ends_its_connections_and_refuses_its_older_tokens() {
    use chronik_security::change::{
        RequestOrigin, SecurityActor, SecurityChange, SecurityChangeBatch,
    };

    let signer = Signer::new("one", 1);
    let (cluster, _keys) = Cluster::with_tokens(&[&signer]).await;
    let [old, new] = [100, 101].map(|iat| signer.token(json!({"iat": iat})));
    let mut idle = cluster.with_token("", &old, 0).await;
    let mut other = (cluster.with_token("", &signer.token(json!({"sub": "other"})), 0)).await;
    let actor = SecurityActor {
        via: RequestOrigin::Rest,
        ..SecurityActor::controller()
    };
    let (name, at) = ("billing".to_owned(), 100);
    let batch = SecurityChangeBatch::new(actor, vec![SecurityChange::LogoutUser { name, at }]);
    cluster.controller.change_image(|image| {
        for resource in batch.plan(image).resources {
            image.resource_configs.set(resource);
        }
    });
    assert_eq!(idle.frame().await, None);
    cluster.with_token("", &old, FAILED).await;
    assert_eq!(cluster.rest_status(&old).await, 401);
    cluster.with_token("", &new, 0).await;
    assert_eq!(cluster.rest_status(&new).await, 404);
    assert!(is_served(&mut other).await);
}
