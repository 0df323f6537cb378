//! The order, limits and lifetime of SASL logins. The tests of `sasl/` cover the mechanisms.

use chronik_fuzz::{Random, damaged, each, panics};
use chronik_security::credential::{ScramCredential, ScramMechanism};
use chronik_security::secret::Secret;
use chronik_security::user::{ClusterUser, UserRole};
use k::alter_user_scram_credentials_request::ScramCredentialDeletion;

use super::*;

const PASSWORD: &str = "first password";
const FAILED: i16 = ErrorCode::SaslAuthenticationFailed as i16;
const ILLEGAL_STATE: i16 = ErrorCode::IllegalSaslState as i16;

impl Cluster {
    async fn with_sasl(change: impl FnOnce(&mut Config)) -> Self {
        let mut listener = with_protocol(SecurityProtocol::SaslPlaintext);
        listener.sasl_mechanisms = vec!["PLAIN".to_owned(), "SCRAM-SHA-256".to_owned()];
        let cluster = Self::with_outside(listener, change).await;
        for name in ["billing", "reader"] {
            cluster.store_user(name, Some(PASSWORD), None).await;
        }
        cluster
    }

    async fn store_user(&self, name: &str, password: Option<&str>, role: Option<UserRole>) {
        let credential = password
            .map(|text| ScramCredential::from_password(ScramMechanism::Sha256, &Secret::new(text)));
        let user = ClusterUser {
            name: name.to_owned(),
            role,
            credentials: credential.into_iter().collect(),
        };
        self.controller.change_image(|image| {
            for resource in user.to_resources() {
                image.resource_configs.set(resource);
            }
        });
        self.until_image_arrives().await;
    }

    async fn logged_in(&self, name: &str) -> KafkaClient {
        let mut client = self.client(OUTSIDE).await;
        assert_eq!(log_in(&mut client, name, PASSWORD).await, 0);
        client
    }
}

fn handshake(mechanism: &str) -> k::SaslHandshakeRequest {
    message!(k::SaslHandshakeRequest {
        mechanism: mechanism.into()
    })
}

fn plain(name: &str, password: &str) -> k::SaslAuthenticateRequest {
    message!(k::SaslAuthenticateRequest {
        auth_bytes: ["", name, password].join("\0").into()
    })
}

/// Returns the first error code, or 0.
async fn log_in(client: &mut KafkaClient, name: &str, password: &str) -> i16 {
    match client.call(&handshake("PLAIN"), 1).await.error_code {
        0 => client.call(&plain(name, password), 2).await.error_code,
        refused => refused,
    }
}

#[tokio::test]
async fn guesses_from_one_address_are_paced_and_lock_no_account() {
    let cluster = Cluster::with_sasl(|_| {}).await;
    let guess = async || log_in(&mut cluster.client(OUTSIDE).await, "billing", "wrong").await;
    let began = std::time::Instant::now();
    let codes = futures::future::join_all((0..42).map(|_| guess())).await;
    assert_eq!(codes, [FAILED; 42]);
    // 32 pass at once, and then 10 in a second.
    assert!(began.elapsed().as_millis() >= 1000);
    cluster.logged_in("billing").await;
    let delayed = "limited_logins_total{outcome=\"delayed\"}";
    cluster.until_at_least(delayed, 1.0).await;
}

#[tokio::test]
async fn a_client_logs_in_with_every_version() {
    let cluster = Cluster::with_sasl(|_| {}).await;
    for version in 0..=2 {
        let mut client = cluster.client(OUTSIDE).await;
        // ApiVersions of a future version, then of a known one.
        client.send_frame(&[0, 18, 0, 99, 0, 0, 0, 0, 0, 0]).await;
        assert_eq!(
            client
                .receive::<k::ApiVersionsRequest>(0)
                .await
                .1
                .error_code,
            ErrorCode::UnsupportedVersion.code()
        );
        assert_eq!(
            client
                .call(&protocol_test::api_versions(), 3)
                .await
                .error_code,
            0
        );
        assert_eq!(client.call(&handshake("PLAIN"), 1).await.error_code, 0);
        let response = client.call(&plain("billing", PASSWORD), version).await;
        assert_eq!((response.error_code, response.session_lifetime_ms), (0, 0));
        assert_eq!(
            log_in(&mut client, "billing", PASSWORD).await,
            ILLEGAL_STATE
        );
        assert_eq!(produce_code(&mut client, "t", 0, 10_000).await, 0);
    }
    for (password, response_size) in [(PASSWORD, Some(0)), ("wrong", None)] {
        let mut client = cluster.client(OUTSIDE).await;
        assert_eq!(client.call(&handshake("PLAIN"), 0).await.error_code, 0);
        client
            .send_frame(&plain("billing", password).auth_bytes)
            .await;
        assert_eq!(client.frame().await.map(|token| token.len()), response_size);
        assert_eq!(is_served(&mut client).await, response_size.is_some());
    }
}

#[tokio::test]
async fn no_other_api_is_served_before_or_during_a_login() {
    use crate::testing::requests::{request, versions};
    use chronik_gateway_core::protocol::Api;
    let cluster = Cluster::with_sasl(|_| {}).await;
    let is_for_login = |api| {
        matches!(
            api,
            Api::ApiVersions | Api::SaslHandshake | Api::SaslAuthenticate
        )
    };
    for (api, version) in versions()
        .into_iter()
        .filter(|(api, _)| !is_for_login(*api))
    {
        for has_handshake in [false, true] {
            let mut client = cluster.client(OUTSIDE).await;
            if has_handshake {
                client.call(&handshake("PLAIN"), 1).await;
            }
            client
                .send_frame(&request(&mut Random(1), api, version))
                .await;
            assert_eq!(client.frame().await, None, "{api:?} {version}");
        }
    }
    let mut client = cluster.client(OUTSIDE).await;
    client.send(&plain("billing", PASSWORD), 2).await;
    assert_eq!(client.frame().await, None, "a token without a handshake");
    let mut client = cluster.client(OUTSIDE).await;
    client.call(&protocol_test::api_versions(), 3).await;
    client.send(&protocol_test::api_versions(), 3).await;
    assert_eq!(client.frame().await, None, "a second ApiVersions");
    let mut client = cluster.client(OUTSIDE).await;
    client.call(&handshake("PLAIN"), 1).await;
    assert_eq!(
        log_in(&mut client, "billing", PASSWORD).await,
        ILLEGAL_STATE
    );
    assert_eq!(client.frame().await, None, "a second handshake");
}

#[tokio::test]
async fn a_failure_is_delayed_answered_and_audited_and_drops_pipelined_requests() {
    let cluster =
        Cluster::with_sasl(|config| config.security.denied_users = vec!["reader".to_owned()]).await;
    for (name, password) in [
        ("billing", "wrong"),
        (PASSWORD, "billing"),
        ("reader", PASSWORD),
    ] {
        let (mut client, began) = (cluster.client(OUTSIDE).await, Instant::now());
        client.call(&handshake("PLAIN"), 1).await;
        let both = [
            client.encode(&plain(name, password), 2),
            client.encode(&produce("t", 0, -1, 10_000), 7),
        ];
        client.send_raw(&both.concat()).await;
        assert_eq!(
            client
                .receive::<k::SaslAuthenticateRequest>(2)
                .await
                .1
                .error_code,
            FAILED
        );
        assert!(began.elapsed() >= Duration::from_millis(100));
        assert_eq!(client.frame().await, None);
    }
    assert!(cluster.brokers[0].state.produced.lock().is_empty());
    cluster.logged_in("billing").await;
    let denied = r#"logins_total{listener="outside",mechanism="PLAIN",outcome="denied"}"#;
    cluster
        .gateway
        .until_metric(denied, |count| count == 3.0)
        .await;
    let expected = [
        "denied User:billing PLAIN: wrong password",
        "denied  PLAIN: unknown user",
        "denied User:reader PLAIN: the user is in security.denied-users",
        "allowed User:billing PLAIN",
    ];
    assert_eq!(
        cluster
            .audited_logins(&["outcome", "principal", "reason"])
            .await,
        expected
    );
}

#[tokio::test]
async fn plain_is_not_offered_without_tls_by_default() {
    let cluster =
        Cluster::with_outside(with_protocol(SecurityProtocol::SaslPlaintext), |_| {}).await;
    let mut client = cluster.client(OUTSIDE).await;
    let response = client.call(&handshake("PLAIN"), 1).await;
    assert_eq!(
        response.error_code,
        ErrorCode::UnsupportedSaslMechanism.code()
    );
    let offered: Vec<_> = response
        .mechanisms
        .iter()
        .map(|name| name.as_str())
        .collect();
    assert_eq!(offered, ["SCRAM-SHA-256", "SCRAM-SHA-512"]);
    assert_eq!(client.frame().await, None);
}

#[tokio::test]
async fn a_client_logs_in_again_with_answers_outstanding_but_not_as_another() {
    let cluster =
        Cluster::with_sasl(|config| config.security.connections_max_reauth_ms = 600_000).await;
    cluster.brokers[0].set_mode(ProduceMode::Hold);
    let mut client = cluster.logged_in("billing").await;
    client.send(&produce("t", 0, -1, 60_000), 7).await;
    client.send(&handshake("PLAIN"), 1).await;
    cluster.brokers[0].state.wait_for_produced(1).await;
    cluster.brokers[0].state.released.cancel();
    assert_eq!(
        partition_of(&client.receive::<k::ProduceRequest>(7).await.1).error_code,
        0
    );
    assert_eq!(
        client
            .receive::<k::SaslHandshakeRequest>(1)
            .await
            .1
            .error_code,
        0
    );
    assert_eq!(
        client
            .call(&plain("billing", PASSWORD), 1)
            .await
            .session_lifetime_ms,
        600_000
    );
    until("a login comes too soon", async || {
        log_in(&mut client, "billing", PASSWORD).await == ILLEGAL_STATE
    })
    .await;
    assert!(is_served(&mut client).await);

    for (name, password) in [("reader", PASSWORD), ("billing", "wrong")] {
        let mut client = cluster.logged_in("billing").await;
        assert_eq!(log_in(&mut client, name, password).await, FAILED);
        assert_eq!(client.frame().await, None);
    }
    for (mechanism, expected) in [
        ("SCRAM-SHA-256", ErrorCode::UnsupportedSaslMechanism),
        ("PLAIN", ErrorCode::None),
    ] {
        let mut client = cluster.logged_in("billing").await;
        assert_eq!(
            client.call(&handshake(mechanism), 1).await.error_code,
            expected.code()
        );
        assert!(!is_served(&mut client).await);
    }
}

#[tokio::test]
async fn an_expired_session_can_only_log_in_again() {
    let cluster = Cluster::with_sasl(|config| config.security.connections_max_reauth_ms = 50).await;
    let mut earlier = cluster.logged_in("billing").await;
    let mut client = cluster.logged_in("billing").await;
    until("the session expires", async || {
        !is_served(&mut client).await
    })
    .await;
    cluster.gateway.until_cut("expired").await;
    assert_eq!(log_in(&mut earlier, "billing", PASSWORD).await, 0);
}

#[tokio::test]
async fn connections_end_when_their_user_is_deleted_or_gets_a_role_with_a_new_password() {
    let cluster = Cluster::with_sasl(|_| {}).await;
    let mut idle = cluster.logged_in("billing").await;
    let mut polling = cluster.logged_in("billing").await;
    polling
        .send(&fetch_test::fetch("t", &[0], 600_000, 1 << 20), 11)
        .await;
    let mut other = cluster.logged_in("reader").await;
    cluster.store_user("billing", None, None).await;
    assert_eq!((idle.frame().await, polling.frame().await), (None, None));
    cluster.gateway.until_cut("revoked").await;
    cluster
        .gateway
        .until_metric(r#"listener_connections{listener="outside"}"#, |open| {
            open == 1.0
        })
        .await;

    cluster.store_user("reader", Some("second"), None).await;
    assert!(is_served(&mut other).await);
    cluster
        .store_user("reader", Some("third"), Some(UserRole::Administer))
        .await;
    assert_eq!(other.frame().await, None);
}

#[tokio::test]
async fn a_client_that_deletes_its_own_password_gets_the_answer_first() {
    let cluster = Cluster::with_sasl(|_| {}).await;
    let mut client = cluster.logged_in("billing").await;
    let own = message!(ScramCredentialDeletion {
        name: "billing".into(),
        mechanism: 1
    });
    let request = message!(k::AlterUserScramCredentialsRequest {
        deletions: vec![own]
    });
    assert_eq!(client.call(&request, 0).await.results[0].error_code, 0);
    assert_eq!(client.frame().await, None);
}

#[tokio::test]
async fn connections_before_login_have_small_frames_and_a_limit_of_their_own() {
    let cluster = Cluster::with_sasl(|config| {
        (
            config.limits.max_pending_logins,
            config.limits.max_connections,
        ) = (5, 3);
    })
    .await;
    let mut begun = cluster.client(OUTSIDE).await;
    begun.call(&handshake("PLAIN"), 1).await;
    let mut silent = Vec::new();
    for _ in 0..20 {
        silent.push(cluster.client(OUTSIDE).await);
    }
    assert_eq!(silent[15].frame().await, None);
    cluster.gateway.until_cut("evicted").await;
    cluster
        .gateway
        .until_metric("pending_logins", |count| count == 5.0)
        .await;
    assert_eq!(
        begun.call(&plain("billing", PASSWORD), 2).await.error_code,
        0
    );

    let large = plain("billing", &"x".repeat(70_000));
    assert_eq!(
        cluster
            .logged_in("reader")
            .await
            .call(&large, 2)
            .await
            .error_code,
        ILLEGAL_STATE
    );
    let mut early = cluster.client(OUTSIDE).await;
    early.send_raw(&70_000_i32.to_be_bytes()).await;
    assert_eq!(early.frame().await, None);
}

#[tokio::test]
async fn large_requests_before_login_close_each_other_within_their_share_of_the_budget() {
    let cluster = Cluster::with_sasl(|config| {
        config.memory_budget_bytes = Some(128 << 20);
        config.limits.login_timeout_ms = 600_000;
    })
    .await;
    let mut begun = cluster.client(OUTSIDE).await;
    begun.call(&handshake("PLAIN"), 1).await;
    let (mut flood, frame) = (
        Vec::new(),
        [&65_000_i32.to_be_bytes()[..], &[0; 64_000]].concat(),
    );
    for _ in 0..200 {
        let mut client = cluster.client(OUTSIDE).await;
        client.send_raw(&frame).await;
        flood.push(client);
    }
    cluster.gateway.until_cut("evicted").await;
    assert!((5 << 20..=10 << 20).contains(&cluster.used_bytes("logins").await));
    assert_eq!(
        begun.call(&plain("billing", PASSWORD), 2).await.error_code,
        0
    );
    drop(flood);
    until("the memory is free", async || {
        cluster.used_bytes("logins").await == 0
    })
    .await;
}

#[tokio::test]
async fn requests_do_not_extend_the_time_for_a_login() {
    let cluster = Cluster::with_sasl(|config| config.limits.login_timeout_ms = 200).await;
    let (mut silent, mut busy) = (cluster.client(OUTSIDE).await, cluster.client(OUTSIDE).await);
    until("the deadline passes", async || {
        busy.send_frame(&[0, 18, 0, 99, 0, 0, 0, 0, 0, 0]).await;
        busy.frame().await.is_none()
    })
    .await;
    assert_eq!(silent.frame().await, None);
    cluster.gateway.until_cut("login_timeout").await;
}

#[test]
fn fuzzed_logins_cause_no_panic() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let (cluster, before) = (runtime.block_on(Cluster::with_sasl(|_| {})), panics());
    each(100, |random| {
        runtime.block_on(async {
            let mut client = cluster.client(OUTSIDE).await;
            let valid = [
                client.encode(&protocol_test::api_versions(), 3),
                client.encode(&handshake("PLAIN"), random.below(2) as i16),
                client.encode(&plain("billing", "wrong"), 2),
            ];
            client.send_raw(&damaged(random, &valid.concat())).await;
            client.end_input().await;
            while client.frame().await.is_some() {}
        });
        assert_eq!(panics(), before);
    });
}
