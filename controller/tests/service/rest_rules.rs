//! The REST routes refuse rules and names that can match nothing, and those that are stored stay removable.

use axum::Router;
use axum::http::Method;
use chronik_controller_core::security::submit_batch;
use chronik_security::acl::Acl;
use chronik_security::change::{RequestOrigin, SecurityActor, SecurityChange, SecurityChangeBatch};
use chronik_security::principal::Principal;
use chronik_security::quota::{QuotaChange, QuotaEntity};
use serde_json::{Value, json};

use crate::common::{FakeBroker, Group, new_topic};
use crate::rest::{call, router};

const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";

struct Routes(Router);

impl Routes {
    async fn start() -> (Group, Self) {
        let group = Group::start(1).await;
        let routes = Self(router(group.controller(group.leader().await)));
        (group, routes)
    }

    async fn send(&self, route: &str, body: Value) -> (u16, Value) {
        let (method, path) = route.split_once(' ').unwrap();
        let method: Method = method.parse().unwrap();
        let text = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        let (status, response) = call(&self.0, method, path, &text).await;
        (status.as_u16(), response)
    }

    async fn accepts(&self, route: &str, body: Value) -> Value {
        let (status, response) = self.send(route, body).await;
        assert!(status < 300, "{route}: {response}");
        response
    }

    async fn get(&self, path: &str) -> Value {
        self.accepts(&format!("GET {path}"), Value::Null).await
    }

    async fn refuses(&self, route: &str, body: Value, cause: &str) {
        let (status, problem) = self.send(route, body.clone()).await;
        let detail = problem["detail"].as_str().unwrap_or_default();
        assert!(
            status == 400 && detail.contains(cause),
            "{route} {body}: {problem}"
        );
    }
}

/// A denial of reading the topic `sales`, with one field replaced.
fn denial(field: &str, value: &str) -> Value {
    let mut acl = json!({
        "principal": "User:reader", "host": "*", "permission": "DENY", "operation": "READ",
        "resource_type": "TOPIC", "pattern_type": "LITERAL", "resource_name": "sales",
    });
    acl[field] = value.into();
    acl
}

fn quota(user: &str, rate: Option<u32>) -> Value {
    json!({"entity": {"user": user}, "values": {"producer_byte_rate": rate}})
}

#[tokio::test]
async fn acls_quotas_and_users_that_match_nothing_are_refused() {
    let (_group, routes) = Routes::start().await;
    let with = |mut acl: Value, field: &str, value: &str| {
        acl[field] = value.into();
        acl
    };
    let of_group = |name| with(denial("resource_type", "GROUP"), "resource_name", name);
    for (acl, cause) in [
        (denial("resource_name", "sales "), "a blank"),
        (denial("resource_name", "sal*"), "no wildcard"),
        (denial("resource_name", "sales,salaries"), "not as a list"),
        (denial("resource_name", "sales/eu"), "no topic can be named"),
        (denial("resource_name", ".."), "no topic can be named"),
        (
            with(denial("resource_name", "*"), "pattern_type", "PREFIXED"),
            "as a prefix",
        ),
        (of_group("billing "), "a blank"),
        (of_group("bill*"), "no wildcard"),
        (
            with(of_group("billing"), "operation", "WRITE"),
            "no request needs",
        ),
        (denial("principal", "User:reader "), "a blank"),
        (denial("principal", "ann,bob"), "not as a list"),
        (denial("principal", "user:reader"), "no client has"),
        (denial("principal", "Role:ops"), "no client has"),
        (
            denial("principal", "User:User:reader"),
            "begins with a type",
        ),
        (denial("principal", "Group:*"), "no client has"),
        (denial("principal", "User:"), "no client has"),
        (denial("host", "localhost"), "matches no client"),
        (denial("host", "10.0.0.0/33"), "matches no client"),
    ] {
        let acls = json!({"acls": [denial("permission", "ALLOW"), acl]});
        routes.refuses("POST /v1/acls", acls, cause).await;
    }
    let checked = json!({"acls": [denial("principal", "reader")], "validate_only": true});
    let checked = routes.accepts("POST /v1/acls", checked).await;
    assert_eq!(checked["acls"], json!([denial("principal", "User:reader")]));
    assert_eq!(routes.get("/v1/acls").await["acls"], json!([]));

    routes
        .accepts(
            "POST /v1/users",
            json!({"name": "Doe, Ann", "role": "read"}),
        )
        .await;
    let principals = ["Doe, Ann", "CN=*.example.com,O=Example", "Group:ops"];
    let acls = json!({"acls": principals.map(|principal| denial("principal", principal))});
    routes.accepts("POST /v1/acls", acls).await;
    let exact = |acl: Value| json!({"acls": [acl], "exact_names": true});
    routes
        .accepts("POST /v1/acls", exact(of_group("a,b")))
        .await;
    routes
        .accepts(
            "POST /v1/acls",
            exact(denial("principal", "Group:Sales, EMEA")),
        )
        .await;
    routes
        .refuses(
            "POST /v1/acls",
            exact(denial("resource_name", "sal*")),
            "no wildcard",
        )
        .await;
    let question = "operation=read&resource_type=topic&resource_name=sales&source=password";
    let explained = routes
        .get(&format!("/v1/acls/explain?{question}&principal=Group:ops"))
        .await;
    assert_eq!(explained["acl"], denial("principal", "Group:ops"));

    for (user, cause) in [
        ("reader ", "a blank"),
        ("*", "the default quota"),
        ("Group:ops", "begins with a type"),
    ] {
        routes
            .refuses("PATCH /v1/quotas", quota(user, Some(5)), cause)
            .await;
    }
    let set = routes
        .accepts("PATCH /v1/quotas", quota("User:reader", Some(5)))
        .await;
    assert_eq!(set["quota"]["entity"], json!({"user": "reader"}));
    let removed = routes
        .accepts("PATCH /v1/quotas", quota("User:reader", None))
        .await;
    assert_eq!(removed["changed"], true);

    for (name, cause) in [("carl ", "a blank"), ("User:carl", "begins with a type")] {
        routes
            .refuses(
                "POST /v1/users",
                json!({"name": name, "role": "read"}),
                cause,
            )
            .await;
    }
    routes
        .refuses(
            "PUT /v1/group-roles/ops%20",
            json!({"role": "read"}),
            "a blank",
        )
        .await;
}

#[tokio::test]
async fn stored_rules_that_match_nothing_are_reported_and_can_be_removed() {
    let (group, routes) = Routes::start().await;
    let odd = [
        denial("resource_name", "sales "),
        denial("principal", "Team:ops"),
    ];
    let entity = QuotaEntity::new([("user", Some("User:reader"))]).unwrap();
    let rate = QuotaChange::new(&entity, [("producer_byte_rate", Some(5.0))]).unwrap();
    let acls = odd
        .iter()
        .map(|acl| serde_json::from_value::<Acl>(acl.clone()).unwrap());
    let changes = acls
        .map(SecurityChange::AddAcl)
        .chain([SecurityChange::Quota(rate)]);
    let actor = SecurityActor::new(&Principal::anonymous(), "127.0.0.1", RequestOrigin::Rest);
    let batch = SecurityChangeBatch::new(actor, changes.collect());
    submit_batch(group.controller(0), batch).await.unwrap();
    let findings = async || {
        let status = routes.get("/v1/cluster/security").await;
        ["unmatched-acl", "unmatched-quota"].map(|kind| {
            let mut warnings = status["warnings"].as_array().unwrap().iter();
            warnings
                .find(|one| one["kind"] == kind)
                .map(|one| one["subject_count"].clone())
        })
    };
    // A change through the route waits until the image has all earlier ones.
    routes
        .accepts("PATCH /v1/quotas", quota("reader", Some(7)))
        .await;
    assert_eq!(findings().await, [Some(json!(2)), Some(json!(1))]);

    let listed = routes.get("/v1/acls").await;
    assert!(listed["acls"][0]["unmatched"].is_string(), "{listed}");
    let removed = routes.accepts("POST /v1/acls/delete", listed).await;
    assert_eq!(removed["acls"].as_array().unwrap().len(), 2);
    routes
        .accepts("PATCH /v1/quotas", quota("User:reader", None))
        .await;
    let left = json!([{"entity": {"user": "reader"}, "values": {"producer_byte_rate": 7.0}}]);
    assert_eq!(routes.get("/v1/quotas").await["quotas"], left);
    assert_eq!(findings().await, [None, None]);
}

#[tokio::test]
async fn configs_that_cannot_apply_are_refused_or_named() {
    let (group, routes) = Routes::start().await;
    let _broker = FakeBroker::register(&group, 0, 1).await;
    group
        .create_leaderless(0, new_topic("dlq.jobs", 1, 1))
        .await;
    let configs = |name: &str, value: &str| json!({"configs": {name: value}});
    let (of_group, of_topic) = (
        "PATCH /v1/groups/g/configs",
        "PATCH /v1/topics/dlq.jobs/configs",
    );
    for (topic, cause) in [
        ("failed-orders", "does not begin with 'dlq.'"),
        ("dlq.missing", "does not exist"),
        ("dlq.jobs", "lacks errors.deadletterqueue.group.enable"),
    ] {
        routes
            .refuses(of_group, configs(DEAD_LETTER_TOPIC, topic), cause)
            .await;
    }
    routes
        .accepts(
            of_topic,
            configs("errors.deadletterqueue.group.enable", "true"),
        )
        .await;
    routes
        .accepts(of_group, configs(DEAD_LETTER_TOPIC, "dlq.jobs"))
        .await;
    routes
        .accepts(of_group, configs(DEAD_LETTER_TOPIC, ""))
        .await;

    let context = "confluent.schema.validation.context.name";
    let topic = routes.accepts(of_topic, configs(context, ":.eu:")).await;
    assert_eq!(topic["configs"][context], ".eu");
    routes
        .refuses(
            of_topic,
            configs(context, ":.eu:orders-value"),
            "one context",
        )
        .await;
    let default = configs("retention.ms", "5");
    routes
        .refuses(
            "PATCH /v1/cluster/configs",
            default,
            "write log.retention.ms",
        )
        .await;

    let compacted =
        json!({"cleanup.policy": "compact", "retention.ms": "5", "leader.racks": "east"});
    let topic = routes
        .accepts(of_topic, json!({"configs": compacted}))
        .await;
    let warnings = [
        "retention.ms has no effect while cleanup.policy does not include delete",
        "leader.racks names 'east', but no broker is in that rack",
    ];
    assert_eq!(topic["warnings"], json!(warnings));
    let listed = routes.get("/v1/topics/dlq.jobs/configs").await;
    let has_effect = ["retention.ms", "delete.retention.ms"].map(|name| {
        let mut all = listed["configs"].as_array().unwrap().iter();
        all.find(|one| one["name"] == name).unwrap()["has_effect"] == true
    });
    assert_eq!(has_effect, [false, true]);
    routes
        .refuses(
            of_group,
            configs(DEAD_LETTER_TOPIC, "dlq.jobs"),
            "is compacted",
        )
        .await;
}
