//! What every request must pass: its site, its login and its role.

use chronik_controller_metadata::config::Config;
use serde_json::json;

use super::{PASSWORD, Secured, login};
use crate::common::until;

const ROLES: [&str; 4] = ["none", "read", "operate", "administer"];

/// Each route of the description, with its role. Those for sessions come before a login.
fn routes() -> Vec<(String, String)> {
    let mut routes = Vec::new();
    for (path, item) in chronik_controller::openapi_document()["paths"]
        .as_object()
        .unwrap()
    {
        for (method, operation) in item.as_object().unwrap() {
            let role = operation["x-chronik-role"].as_str().unwrap();
            routes.push((format!("{} {path}", method.to_uppercase()), role.to_owned()));
        }
    }
    routes.retain(|(route, _)| !route.ends_with(" /v1/session") && !route.contains(" /v1/sso"));
    routes
}

#[tokio::test]
async fn every_route_needs_a_login_and_its_role() {
    let secured = Secured::start(1).await;
    for role in ROLES {
        secured.create_user(role, role).await;
    }
    let mut routes = routes();
    assert!(routes.len() > 50);
    let others = [
        ("GET /metrics", "read"),
        ("GET /openapi.json", "none"),
        ("GET /other", "none"),
        ("PUT /v1/topics", "administer"),
    ];
    routes.extend(others.map(|(route, role)| (route.to_owned(), role.to_owned())));
    let rank = |role: &str| ROLES.iter().position(|known| *known == role).unwrap();
    for (route, needed) in routes {
        let route = route.replace("{broker_id}", "1").replace("{name}", "t");
        for route in [route.replace("GET", "HEAD"), route] {
            let reply = secured.send(&route, "", "").await;
            assert!(
                reply.status == 401 && reply.text.contains("www-authenticate: Basic"),
                "{route}: {reply:?}"
            );
            for role in ROLES {
                let status = secured.as_user(role, &route).await.status;
                assert_ne!(status, 401, "{route} as {role}");
                let lacks_acl = role == "none"
                    && route.ends_with("/v1/groups/{group_id}")
                    && !route.starts_with("DELETE");
                assert_eq!(
                    status == 403,
                    rank(role) < rank(&needed) || lacks_acl,
                    "{route} as {role}: {status}"
                );
            }
        }
    }
    assert_eq!(secured.send("GET /healthz", "", "").await.status, 200);
}

#[test]
fn readers_change_nothing_and_only_administrators_get_around_acls() {
    let reserved = [
        "/backup",
        "/v1/users",
        "/v1/group-roles",
        "/v1/acls",
        "POST /v1/tier/",
        "/tier/contents",
        "POST /v1/recovery/",
        // These can have credentials sent to any address.
        "/v1/mirror-",
        "PATCH /v1/mirrors/",
    ];
    for (route, role) in routes() {
        if reserved.iter().any(|part| route.contains(part)) || route == "POST /v1/mirrors" {
            assert_eq!(role, "administer", "{route}");
        }
        assert!(
            route.starts_with("GET") || ROLES[2..].contains(&role.as_str()),
            "{route}"
        );
        let for_any_user = [
            "GET /v1/whoami",
            "GET /v1/topics",
            "GET /v1/groups",
            "GET /v1/groups/{group_id}",
        ];
        assert_eq!(role == "none", for_any_user.contains(&route.as_str()));
    }
}

#[tokio::test]
async fn an_unknown_user_gets_the_answer_to_a_wrong_password() {
    let secured = Secured::start(1).await;
    secured
        .change(
            "POST /v1/users",
            json!({"name": "by-token", "role": "read"}),
            201,
        )
        .await;
    let wrong = secured
        .send("GET /v1/cluster", &login("admin", "s3cret"), "")
        .await;
    assert_eq!(wrong.status, 401);
    for (user, password) in [("s3cret", PASSWORD), ("ANONYMOUS", ""), ("by-token", "")] {
        assert_eq!(
            secured
                .send("GET /v1/cluster", &login(user, password), "")
                .await
                .body,
            wrong.body
        );
    }
    let log = secured
        .audited(&["User:by-token", "denied", "wrong user name or password"])
        .await;
    assert!(!log.contains("s3cret"), "{log}");
    let metrics = secured.as_user("admin", "GET /metrics").await.text;
    assert!(
        metrics.contains("rest_requests_total{result=\"wrong_login\"} 4"),
        "{metrics}"
    );
}

#[tokio::test]
async fn a_refusal_does_not_wait_for_the_body() {
    let secured = Secured::start(1).await;
    let headers = "Content-Type: application/json\r\nContent-Length: 4000000\r\n";
    assert_eq!(
        secured.send("POST /v1/topics", headers, "").await.status,
        401
    );
}

#[tokio::test]
async fn a_controller_without_an_image_allows_nothing() {
    let alone = Secured::launch(1, 3, |_| {}).await;
    assert_eq!(alone.send("GET /v1/topics", "", "").await.status, 401);
    assert_eq!(alone.as_user("admin", "GET /v1/topics").await.status, 503);
    assert_eq!(alone.send("GET /healthz", "", "").await.status, 200);
}

#[tokio::test]
async fn a_follower_authorizes_before_it_forwards_and_audits_the_user() {
    let secured = Secured::start(3).await;
    secured.create_user("reader", "read").await;
    let (route, forwarded) = ("PATCH /v1/cluster/settings", "chronik-forwarded: 1\r\n");
    assert_eq!(secured.send(route, forwarded, "").await.status, 401);
    assert_eq!(
        secured
            .send(route, &(login("reader", PASSWORD) + forwarded), "")
            .await
            .status,
        403
    );
    secured
        .change(route, json!({"leader_balance_enable": false}), 200)
        .await;
    secured
        .audited(&["User:reader", route, "denied", "needs the role operate"])
        .await;
    secured
        .audited(&[
            "User:admin",
            "127.0.0.1",
            route,
            "leader_balance_enable",
            "allowed",
            "200 OK",
        ])
        .await;
    // The leader's line for the change itself.
    let log = secured
        .audited(&["User:admin", "\"resource\":\"reader"])
        .await;
    assert!(!log.contains("/readyz") && !log.contains("s3cret"), "{log}");
}

#[tokio::test]
async fn a_web_page_cannot_use_an_open_port() {
    let adjust = |config: &mut Config| {
        config.security.rest_login = false;
        config.security.rest_hosts = vec!["listed.test".to_owned()];
        config.controllers[0].rest_address = "advertised.test:8080".to_owned();
    };
    let open = Secured::launch(1, 1, adjust).await.ready().await;
    for (headers, status) in [
        ("Host: localhost:8080\r\n", 200),
        ("Host: listed.test\r\n", 200),
        ("Host: advertised.test:8080\r\n", 200),
        ("Host: page.test\r\n", 403),
        ("Host: localhost\r\nOrigin: http://page.test\r\n", 403),
    ] {
        for route in [
            "GET /v1/users",
            "GET /metrics",
            "GET /openapi.json",
            "POST /v1/cluster/upgrade/finalize",
        ] {
            let reply = open.send(route, headers, "").await;
            assert_eq!(reply.status, status, "{route} {headers}");
            assert_eq!(reply.text.contains("security.rest-hosts"), status == 403);
        }
    }
    let probe = open
        .send("GET /healthz", "Host: balancer.test\r\n", "")
        .await;
    assert_eq!(probe.status, 200);
    // A login that was not checked is not believed.
    let identity = open.as_user("admin", "GET /v1/whoami").await.body;
    let cluster = open.as_user("admin", "GET /v1/cluster").await.body;
    assert_eq!(
        identity,
        json!({
            "name": "ANONYMOUS", "role": "administer", "cluster_id": cluster["cluster_id"], "login_required": false,
            "serves_records": false,
        })
    );
}

#[tokio::test]
async fn the_password_of_metrics_opens_nothing_else() {
    fn with_password(config: &mut Config) {
        config.telemetry.metrics_password_file = config.security.admin_password_file.clone();
    }
    fn without_login(config: &mut Config) {
        with_password(config);
        config.security.rest_login = false;
    }
    for (adjust, status) in [
        (with_password as fn(&mut Config), 401),
        (without_login, 200),
    ] {
        let secured = Secured::launch(1, 1, adjust).await.ready().await;
        assert_eq!(secured.send("GET /metrics", "", "").await.status, 401);
        assert_eq!(
            secured.as_user("prometheus", "GET /metrics").await.status,
            200
        );
        assert_eq!(
            secured.as_user("prometheus", "GET /v1/topics").await.status,
            status
        );
    }
}

#[tokio::test]
async fn an_administrator_with_a_short_password_is_reported_until_it_changes() {
    let secured = Secured::start(1).await;
    let user = json!({"name": "hasty", "role": "administer", "password": "a"});
    secured.change("POST /v1/users", user, 201).await;
    let route = "GET /v1/cluster/security";
    let found = secured.send(route, &login("hasty", "a"), "").await.text;
    assert!(found.contains("short-password"), "{found}");
    secured
        .change("PATCH /v1/users/hasty", json!({"password": PASSWORD}), 200)
        .await;
    let found = secured.as_user("hasty", route).await;
    assert!(
        found.status == 200 && !found.text.contains("short-password"),
        "{found:?}"
    );
}

#[tokio::test]
async fn wrong_tokens_and_failed_sign_ons_slow_their_address() {
    let response = r#"{"code": "a", "state": "b"}"#;
    for (route, headers, body) in [
        ("GET /v1/topics", "Authorization: Bearer wrong\r\n", ""),
        ("POST /v1/sso/finish", "", response),
    ] {
        let secured = Secured::start(1).await;
        let is_slowed = async || {
            futures::future::join_all((0..36).map(|_| secured.send(route, headers, body))).await;
            let metrics = secured.as_user("admin", "GET /metrics").await.text;
            let (_, count) = metrics.split_once("limited_logins_total{outcome=\"delayed\"} ")?;
            (!count.starts_with('0')).then_some(())
        };
        until(route, is_slowed).await;
    }
}

#[tokio::test]
async fn refusals_past_the_limit_of_the_audit_log_are_counted() {
    let secured = Secured::start(1).await;
    for _ in 0..1005 {
        assert_eq!(secured.send("GET /v1/topics", "", "").await.status, 401);
    }
    let metrics = secured.as_user("admin", "GET /metrics").await.text;
    assert!(
        metrics.contains("audit_lines_left_out_total 5\n"),
        "{metrics}"
    );
}

#[tokio::test]
async fn logouts_with_a_wrong_cookie_count_as_failed_logins() {
    let secured = Secured::start(1).await;
    let route = "DELETE /v1/session";
    let removal = secured.send(route, "", "").await.text;
    let (_, line) = removal.split_once("set-cookie: ").unwrap();
    let cookie = format!("Cookie: {}=wrong\r\n", line.split_once('=').unwrap().0);
    let is_delayed = async || {
        let logouts = (0..40).map(|_| secured.send(route, &cookie, ""));
        for reply in futures::future::join_all(logouts).await {
            assert_eq!(reply.status, 204, "{reply:?}");
        }
        let metrics = secured.as_user("admin", "GET /metrics").await.text;
        let (_, count) = metrics.split_once("limited_logins_total{outcome=\"delayed\"} ")?;
        (!count.starts_with('0')).then_some(())
    };
    crate::common::until("a delayed logout", is_delayed).await;
}
