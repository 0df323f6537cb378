//! The gateway's REST port before real controllers: forwarding, sessions, and the console's files.

use std::time::Duration;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::login::Login;
use chronik_tests::project_root;
use chronik_tests::rest::{Reply, Rest};
use chronik_tests::wait::{holds, wait_for};
use serde_json::json;

const DEADLINE: Duration = Duration::from_secs(60);

fn assert_serves_console(port: &Rest) {
    for (path, file, kind) in [
        ("", "index.html", "html"),
        ("console.js", "console.js", "javascript"),
        ("console.css", "console.css", "css"),
    ] {
        let line = format!("GET /{path}");
        let reply = port.exchange(&line, &[], None);
        let built =
            std::fs::read_to_string(project_root().join("console/dist").join(file)).expect(file);
        assert!(reply.text == built, "{file} differs");
        assert_eq!(
            reply.header("content-type"),
            format!("text/{kind}; charset=utf-8")
        );
        assert_eq!(reply.header("cache-control"), "no-cache");
        let policy = reply.header("content-security-policy");
        assert!(
            policy.starts_with("default-src 'self';") && policy.contains("frame-ancestors 'none'")
        );
        port.exchange(&line, &[("if-none-match", reply.header("etag"))], None)
            .assert(304, "");
    }
}

fn create_topic(port: &Rest, headers: &[(&str, &str)]) -> Reply {
    port.exchange("POST /v1/topics", headers, Some(json!({"name": "orders"})))
}

fn log_in(port: &Rest, login: &Login) -> Reply {
    port.exchange(
        "POST /v1/session",
        &[],
        Some(json!({"name": login.user, "password": login.password})),
    )
}

fn cookie(reply: &Reply) -> [(&str, &str); 1] {
    [(
        "cookie",
        reply
            .header("set-cookie")
            .split_once(';')
            .expect("a cookie")
            .0,
    )]
}

#[test]
fn an_open_gateway_serves_the_whole_api_and_reports_a_lost_answer_as_unknown() {
    let cluster = Cluster::start_with("gateway-rest", Options::smallest());
    let (gateway, controller) = (Rest::at_url(&cluster.console_url()), cluster.rest());
    create_topic(&gateway, &[]).assert(201, "orders");
    create_topic(&gateway, &[]).assert(409, "topic-already-exists");
    for (line, status, part) in [
        ("GET /v1/whoami", 200, r#""serves_records":true"#),
        ("GET /v1/topics?other=1", 400, "no query parameter 'other'"),
        ("GET /v1/topics/a%2Fb", 404, "no topic 'a/b'"),
        ("GET /v1/other", 404, "nothing at /v1/other"),
        ("PUT /v1/topics", 405, "does not support PUT"),
        ("HEAD /v1/topics", 200, ""),
        ("GET /v1/cluster/backup", 200, "SQLite format 3"),
    ] {
        gateway.exchange(line, &[], None).assert(status, part);
    }
    let (merged, own) = (
        gateway.get("/openapi.json").unwrap(),
        controller.get("/openapi.json").unwrap(),
    );
    assert!(merged["paths"]["/v1/topics/{name}/records/search"]["post"].is_object());
    for table in ["/paths", "/components/schemas"] {
        for (name, entry) in own.pointer(table).unwrap().as_object().unwrap() {
            assert_eq!(
                &merged.pointer(table).unwrap()[name],
                entry,
                "the gateway has another {name}"
            );
        }
    }
    for (service, name, value) in [
        (
            "gateway-1",
            r#"chronik_gateway_rest_responses_total{status="409"}"#,
            1.0,
        ),
        (
            "controller-1",
            r#"chronik_controller_rest_responses_total{status="409"}"#,
            1.0,
        ),
        (
            "gateway-1",
            r#"chronik_gateway_rest_request_duration_seconds_count{method="POST",route="/v1/{*path}"}"#,
            2.0,
        ),
        (
            "controller-1",
            r#"chronik_controller_rest_request_duration_seconds_count{method="POST",route="/v1/topics"}"#,
            2.0,
        ),
    ] {
        assert_eq!(cluster.metric(service, name), Ok(value), "{name}");
    }
    wait_for("the open port to be reported", DEADLINE, || {
        let open = gateway.get("/v1/cluster/security")?["open"].to_string();
        holds(open.contains("gateway-rest-login"), open)
    });

    cluster
        .service("controller-1")
        .process
        .signal(libc::SIGSTOP);
    gateway
        .exchange("DELETE /v1/topics/orders", &[], None)
        .assert(504, "unknown-outcome");
}

#[test]
fn requests_reach_whichever_controller_is_left() {
    let mut cluster = Cluster::start_with(
        "gateway-failover",
        Options {
            brokers: 1,
            ..Options::default()
        },
    );
    let gateway = Rest::at_url(&cluster.console_url());
    let wait_for_url = |port: &Rest, expected: &str| {
        wait_for("the gateway's URL", DEADLINE, || {
            let list = port.get("/v1/gateways")?;
            holds(list["gateways"][0]["rest_url"] == expected, list)
        });
    };
    for controller in cluster.rest().each(DEADLINE) {
        wait_for_url(&controller, &cluster.console_url());
    }
    gateway.get("/v1/topics").unwrap();
    cluster.kill_9("controller-1");
    gateway.get("/v1/topics").unwrap();
    gateway.create_topic_in_the_end(&json!({"name": "later"}), DEADLINE);
    wait_for_url(&gateway, &cluster.console_url());
    cluster.kill_9("controller-2");
    gateway.get("/v1/topics").unwrap();
    cluster.kill_9("controller-3");
    gateway
        .exchange("GET /v1/topics", &[], None)
        .assert(503, "no controller");
    create_topic(&gateway, &[]).assert(503, "nothing was changed");
    assert_serves_console(&gateway);
    let removal = gateway.exchange("DELETE /v1/session", &[], None);
    removal.assert(204, "");
    let with_token = format!("{}token", cookie(&removal)[0].1);
    let failed = gateway.exchange("DELETE /v1/session", &[("cookie", &with_token)], None);
    failed.assert(503, "a copy of it may still be valid");
    assert!(failed.header("set-cookie").contains("=; Max-Age=0;"));
}

#[test]
fn a_session_works_at_both_ports_until_the_password_changes() {
    let cluster = Cluster::start_with("gateway-session", Options::secure());
    let reader = cluster.create_user("reader", Some("read"));
    let admin = Rest::at_url(&cluster.console_url()).as_user(cluster.login());
    create_topic(&admin, &[]).assert(201, "");
    let gateway = Rest::at_url(&cluster.console_url())
        .as_user(&reader)
        .anonymous();
    let session = log_in(&gateway, &reader);
    session.assert(200, r#""role":"read""#);
    assert!(
        session
            .header("set-cookie")
            .ends_with("; HttpOnly; SameSite=Strict; Secure")
    );
    let search = |port: &Rest, headers: &[(&str, &str)]| {
        port.exchange(
            "POST /v1/topics/orders/records/search",
            headers,
            Some(json!({})),
        )
    };
    search(&gateway, &[]).assert(401, "");
    search(&gateway, &cookie(&session)).assert(403, "");
    search(
        &gateway,
        &cookie(&log_in(&cluster.rest().anonymous(), &cluster.admin())),
    )
    .assert(200, "");

    let ports = [gateway, cluster.rest().anonymous()];
    for port in &ports {
        assert_serves_console(port);
        let whoami = |headers: &[(&str, &str)]| port.exchange("GET /v1/whoami", headers, None);
        assert!(whoami(&[]).header("www-authenticate").starts_with("Basic"));
        let quiet = whoami(&[("x-requested-with", "console")]);
        assert_eq!((quiet.status, quiet.header("www-authenticate")), (401, ""));
        whoami(&cookie(&session)).assert(200, "reader");
        create_topic(port, &cookie(&session)).assert(403, "needs the role operate");
        let wrong = log_in(port, &reader.with_password("mistyped"));
        assert_eq!((wrong.status, wrong.header("set-cookie")), (401, ""));
        // A session cannot renew itself.
        port.exchange("POST /v1/session", &cookie(&session), Some(json!({})))
            .assert(422, "lacks the field");
        log_in(port, &reader.with_password(&"x".repeat(17_000))).assert(413, "16384 bytes");
        assert!(
            port.exchange("DELETE /v1/session", &[], None)
                .header("set-cookie")
                .contains("=; Max-Age=0;")
        );
    }

    for port in &ports {
        let ended = log_in(port, &reader);
        port.exchange("DELETE /v1/session", &cookie(&ended), None)
            .assert(204, "");
        cluster.wait_until_spread();
        search(&ports[0], &cookie(&ended)).assert(401, "the session has ended");
        ports[1]
            .exchange("GET /v1/whoami", &cookie(&ended), None)
            .assert(401, "the session has ended");
        search(&ports[0], &cookie(&session)).assert(403, "");
    }

    admin
        .exchange(
            "PATCH /v1/users/reader",
            &[],
            Some(json!({"password": "another password"})),
        )
        .assert(200, "");
    cluster.wait_until_spread();
    search(&ports[0], &cookie(&session)).assert(401, "the session has ended");
    ports[1]
        .exchange("GET /v1/whoami", &cookie(&session), None)
        .assert(401, "the session has ended");
    for service in ["gateway-1", "controller-1"] {
        let lines = wait_for("the audit line", DEADLINE, || {
            let lines = json!(cluster.audit_log(service)).to_string();
            holds(lines.contains("the session has ended"), "not written").map(|()| lines)
        });
        let written = lines + &cluster.log(service);
        let token = cookie(&session)[0].1.rsplit('.').next().unwrap();
        for secret in [&reader.password, "mistyped", "another password", token] {
            assert!(!written.contains(secret), "{service} has written {secret}");
        }
    }
}

#[test]
fn roles_apply_at_a_secured_gateway_even_if_the_controller_is_open() {
    let mut cluster = Cluster::start_with("gateway-roles", Options::secure());
    let billing = cluster.create_user("billing", None);
    cluster.kill_9("controller-1");
    cluster.start_service_with(
        "controller-1",
        &[("CHRONIK_CONTROLLER_SECURITY__REST_LOGIN", "false")],
    );
    cluster.wait_until_ready("controller-1", DEADLINE);
    cluster.rest().anonymous().get("/v1/users").unwrap();
    let gateway = Rest::at_url(&cluster.console_url()).as_user(&billing);
    wait_for("the gateway to reach the controller", DEADLINE, || {
        let identity = gateway.get("/v1/whoami")?;
        holds(
            identity["without_controller"].is_null(),
            identity.to_string(),
        )
    });
    gateway
        .exchange("GET /v1/users", &[], None)
        .assert(403, "user 'billing' has no role");
    log_in(&gateway, &billing.with_password("mistyped")).assert(401, "");
}
