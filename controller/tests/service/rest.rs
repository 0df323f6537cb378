//! The REST API: every route, problem documents, OpenAPI, writes through a follower.

use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::{Method, Request, StatusCode, header};
use chronik_controller::{openapi_document, rest_router};
use chronik_controller_core::controller::ControllerHandle;
use chronik_types::cluster_image::TWO_REPLICAS_WARNING;
use serde_json::{Value, json};
use tower::ServiceExt;

use crate::common::{FakeBroker, Group, within};

pub fn router(controller: &ControllerHandle) -> Router {
    rest_router(controller).unwrap()
}

pub async fn call(router: &Router, method: Method, uri: &str, body: &str) -> (StatusCode, Value) {
    let request = Request::builder()
        .method(method)
        .uri(uri)
        .header(header::CONTENT_TYPE, "application/json")
        .body(Body::from(body.to_owned()))
        .unwrap();
    let response = within(uri, router.clone().oneshot(request)).await.unwrap();
    let status = response.status();
    let content_type = response.headers().get(header::CONTENT_TYPE).cloned();
    let bytes = to_bytes(response.into_body(), 10_000_000).await.unwrap();
    if status.is_client_error() || status.is_server_error() {
        assert_eq!(content_type.unwrap(), "application/problem+json");
        let problem: Value = serde_json::from_slice(&bytes).unwrap();
        assert_eq!(problem["status"], status.as_u16());
        assert_eq!(problem["instance"], uri.split('?').next().unwrap());
        for field in ["type", "title", "detail"] {
            assert!(
                !problem[field].as_str().unwrap().is_empty(),
                "{field} of {problem}"
            );
        }
        return (status, problem);
    }
    (
        status,
        serde_json::from_slice(&bytes).unwrap_or(Value::Null),
    )
}

/// The status and the last part of the problem's type, such as "404 unknown-topic".
pub async fn refusal(router: &Router, method: Method, uri: &str, body: &str) -> String {
    let (status, problem) = call(router, method, uri, body).await;
    let (_, kind) = problem["type"].as_str().unwrap().rsplit_once('/').unwrap();
    format!("{} {kind}", status.as_u16())
}

#[tokio::test]
async fn concurrent_changes_of_settings_all_take_effect() {
    let group = Group::start(1).await;
    let router = router(group.controller(group.leader().await));
    let change = async |body: &'static str| {
        let uri = "/v1/cluster/settings";
        let (status, _) = call(&router, Method::PATCH, uri, body).await;
        assert_eq!(status, StatusCode::OK);
    };
    tokio::join!(
        change(r#"{"reassignment_parallel_max":7}"#),
        change(r#"{"reassignment_bytes_per_second":1000}"#),
        change(r#"{"leader_balance_enable":false}"#),
    );
    let (_, settings) = call(&router, Method::GET, "/v1/cluster/settings", "").await;
    let expected = json!({
        "reassignment_parallel_max": 7,
        "reassignment_bytes_per_second": 1000,
        "leader_balance_enable": false,
    });
    assert_eq!(settings, expected);
}

#[tokio::test]
async fn a_refused_limit_on_connections_changes_no_setting() {
    let group = Group::start(1).await;
    let router = router(group.controller(group.leader().await));
    let uri = "/v1/cluster/settings";
    let (_, before) = call(&router, Method::GET, uri, "").await;
    for body in [
        r#"{"reassignment_parallel_max":7,"connection_limits":{"log.retention.ms":"1"}}"#,
        r#"{"reassignment_parallel_max":7,"connection_limits":{"max.connections":"0"}}"#,
        r#"{"reassignment_parallel_max":7,"connection_limits":{"max.connections.per.ip":"0"}}"#,
        r#"{"reassignment_parallel_max":0,"connection_limits":{"max.connections":"9"}}"#,
    ] {
        let (status, _) = call(&router, Method::PATCH, uri, body).await;
        assert_eq!(status, StatusCode::BAD_REQUEST, "{body}");
    }
    assert_eq!(call(&router, Method::GET, uri, "").await.1, before);
}

#[tokio::test]
async fn cancelling_a_partition_requires_its_topic() {
    let group = Group::start(1).await;
    let router = router(group.controller(group.leader().await));
    let uri = "/v1/reassignments?partition=0";
    let refused = refusal(&router, Method::DELETE, uri, "").await;
    assert_eq!(refused, "400 invalid-request");
}

#[tokio::test]
async fn cancelling_moves_of_an_unknown_topic_is_refused() {
    let group = Group::start(1).await;
    let router = router(group.controller(group.leader().await));
    for uri in [
        "/v1/reassignments?topic=ordres",
        "/v1/reassignments?topic=ordres&partition=0",
    ] {
        let refused = refusal(&router, Method::DELETE, uri, "").await;
        assert_eq!(refused, "404 unknown-topic", "{uri}");
    }
    let (status, _) = call(&router, Method::DELETE, "/v1/reassignments", "").await;
    assert_eq!(status, StatusCode::OK, "there is nothing to cancel");
}

#[tokio::test]
async fn topics_are_managed_through_any_controller() {
    let group = Group::start(3).await;
    let leader = group.leader().await;
    let mut broker = FakeBroker::register(&group, leader, 1).await;
    let mut heart = broker.clone();
    let images = group.controller(leader).feed().subscribe();
    let router = router(group.controller(group.follower_of(leader)));
    let work = async {
        let topic = r#"{"name":"t","partition_count":2,"replication_factor":1,"configs":{"retention.ms":"5"}}"#;
        let (status, created) = call(&router, Method::POST, "/v1/topics", topic).await;
        assert_eq!(status, StatusCode::CREATED);
        assert_eq!(created["partition_count"], 2);
        assert!(created["warnings"].is_null(), "{created}");
        let refused = refusal(&router, Method::POST, "/v1/topics", topic).await;
        assert_eq!(refused, "409 topic-already-exists");
        let bad = r#"{"name":"a/b"}"#;
        let refused = refusal(&router, Method::POST, "/v1/topics", bad).await;
        assert_eq!(refused, "400 invalid-topic-name");

        let (_, topic) = call(&router, Method::GET, "/v1/topics/t", "").await;
        assert_eq!(topic["configs"], json!({"retention.ms": "5"}));
        let partition = &topic["partitions"][0];
        assert_eq!(partition["leader"], 1, "{topic}");
        assert_eq!(partition["leader_epoch"], 1, "{topic}");
        assert_eq!(partition["replicas"], json!([1]));
        assert_eq!(partition["isr"], json!([1]));
        let (_, topics) = call(&router, Method::GET, "/v1/topics", "").await;
        assert_eq!(topics["topics"][0]["name"], "t");

        let uri = "/v1/topics/t/configs";
        let patch = r#"{"configs":{"retention.ms":null,"segment.ms":"7"},"append":{"cleanup.policy":"compact"}}"#;
        let (status, topic) = call(&router, Method::PATCH, uri, patch).await;
        assert_eq!(status, StatusCode::OK);
        let configs = json!({"cleanup.policy": "delete,compact", "segment.ms": "7"});
        assert_eq!(topic["configs"], configs);
        let patch = r#"{"configs":{"no.such.key":"1"}}"#;
        let refused = refusal(&router, Method::PATCH, uri, patch).await;
        assert_eq!(refused, "400 invalid-config");

        let uri = "/v1/topics/t/partitions";
        let (status, topic) = call(&router, Method::POST, uri, r#"{"total_count":3}"#).await;
        assert_eq!(status, StatusCode::OK);
        assert_eq!(topic["partition_count"], 3);
        let refused = refusal(&router, Method::POST, uri, r#"{"total_count":3}"#).await;
        assert_eq!(refused, "400 invalid-partitions");

        let earlier = "/v1/topics/t?topic_id=00000000-0000-0000-0000-000000000007";
        let refused = refusal(&router, Method::DELETE, earlier, "").await;
        assert_eq!(refused, "404 not-found");
        let uri = format!(
            "/v1/topics/t?topic_id={}",
            topic["topic_id"].as_str().unwrap()
        );
        let (status, _) = call(&router, Method::DELETE, &uri, "").await;
        assert_eq!(status, StatusCode::NO_CONTENT);
        let refused = refusal(&router, Method::GET, "/v1/topics/t", "").await;
        assert_eq!(refused, "404 unknown-topic");
        let refused = refusal(&router, Method::DELETE, "/v1/topics/t", "").await;
        assert_eq!(refused, "404 unknown-topic");

        FakeBroker::register(&group, leader, 2).await;
        let pair = r#"{"name":"pair","assignments":[[1,2]]}"#;
        let (status, created) = call(&router, Method::POST, "/v1/topics", pair).await;
        assert_eq!(status, StatusCode::CREATED, "{created}");
        assert_eq!(created["warnings"], json!([TWO_REPLICAS_WARNING]));
    };
    tokio::select! {
        () = broker.lead_all(images) => panic!("the broker ended"),
        () = heart.live(Duration::from_millis(300)) => panic!("the broker ended"),
        () = work => {}
    }
}

#[tokio::test]
async fn the_cluster_is_described_and_errors_are_problems() {
    let group = Group::start(1).await;
    group.leader().await;
    FakeBroker::register(&group, 0, 7).await;
    let router = router(group.controller(0));
    let (_, cluster) = call(&router, Method::GET, "/v1/cluster", "").await;
    assert_eq!(cluster["controller_leader"], 1);
    assert_eq!(cluster["broker_count"], 1);
    let (_, controllers) = call(&router, Method::GET, "/v1/controllers", "").await;
    assert_eq!(controllers["controllers"][0]["is_leader"], true);
    let (_, brokers) = call(&router, Method::GET, "/v1/brokers", "").await;
    assert_eq!(brokers["brokers"][0]["broker_id"], 7);
    let (_, broker) = call(&router, Method::GET, "/v1/brokers/7", "").await;
    assert_eq!(broker["fenced"], false);
    let (_, gateways) = call(&router, Method::GET, "/v1/gateways", "").await;
    assert_eq!(gateways["gateways"], json!([]));

    for (method, uri, body, expected) in [
        (Method::GET, "/v1/brokers/8", "", StatusCode::NOT_FOUND),
        (Method::GET, "/v1/brokers/x", "", StatusCode::BAD_REQUEST),
        (Method::GET, "/v1/nothing", "", StatusCode::NOT_FOUND),
        (
            Method::PUT,
            "/v1/topics",
            "",
            StatusCode::METHOD_NOT_ALLOWED,
        ),
        (Method::POST, "/v1/topics", "{", StatusCode::BAD_REQUEST),
        (
            Method::POST,
            "/v1/topics",
            r#"{"nam":"t"}"#,
            StatusCode::UNPROCESSABLE_ENTITY,
        ),
    ] {
        let (status, _) = call(&router, method, uri, body).await;
        assert_eq!(status, expected, "{uri} {body}");
    }
}

#[tokio::test]
async fn the_description_is_served() {
    let group = Group::start(1).await;
    let router = router(group.controller(0));
    let (_, document) = call(&router, Method::GET, "/openapi.json", "").await;
    // docs/rest-roles.md lists the routes of this description.
    assert_eq!(document, openapi_document());
    assert!(document["components"]["schemas"]["Problem"].is_object());
}

#[tokio::test]
async fn every_route_rejects_unknown_query_parameters() {
    let group = Group::start(1).await;
    group.leader().await;
    let router = router(group.controller(0));
    let (_, document) = call(&router, Method::GET, "/openapi.json", "").await;
    let mut count = 0;
    for (path, item) in document["paths"].as_object().unwrap() {
        for (method, operation) in item.as_object().unwrap() {
            let listed = &operation["responses"];
            assert!(listed["400"].is_object(), "{method} {path}");
            assert_eq!(
                listed["422"].is_object(),
                operation["requestBody"].is_object(),
                "{method} {path}"
            );
            let method: Method = method.to_uppercase().parse().unwrap();
            let path = path.replace("{broker_id}", "1").replace("{name}", "t");
            let uri = format!("{path}?sate=offline");
            let (status, problem) = call(&router, method.clone(), &uri, "").await;
            let detail = problem["detail"].as_str().unwrap();
            assert_eq!(status, StatusCode::BAD_REQUEST, "{method} {uri}");
            assert!(detail.contains("no query parameter 'sate'"), "{detail}");
            count += 1;
        }
    }
    assert!(count > 20, "{count} routes");
    let uri = "/v1/partitions?state=offlin";
    let (status, problem) = call(&router, Method::GET, uri, "").await;
    let detail = problem["detail"].as_str().unwrap();
    assert_eq!(status, StatusCode::BAD_REQUEST);
    assert!(detail.contains("not-preferred-leader"), "{detail}");
    // Known parameters, and probes with whatever their callers add.
    for uri in ["/v1/partitions?state=offline&page_size=1", "/healthz?x=1"] {
        let (status, _) = call(&router, Method::GET, uri, "").await;
        assert_eq!(status, StatusCode::OK, "{uri}");
    }
}

#[tokio::test]
async fn errors_in_bodies_name_json_types() {
    let group = Group::start(1).await;
    group.leader().await;
    let router = router(group.controller(0));
    for (body, status, detail) in [
        (
            r#"["t", 1, 1, {}, [], true, null]"#,
            StatusCode::UNPROCESSABLE_ENTITY,
            "the body must be an object, not an array",
        ),
        (
            r#"{"name": "t", "partition_count": "1"}"#,
            StatusCode::UNPROCESSABLE_ENTITY,
            "partition_count must be a whole number",
        ),
        (
            r#"{"name": "t", "name": "u"}"#,
            StatusCode::UNPROCESSABLE_ENTITY,
            r#""name" appears twice"#,
        ),
        ("{name: t}", StatusCode::BAD_REQUEST, "the body is not JSON"),
        ("", StatusCode::BAD_REQUEST, "the body is not JSON"),
    ] {
        let (found, problem) = call(&router, Method::POST, "/v1/topics", body).await;
        let message = problem["detail"].as_str().unwrap();
        assert_eq!(found, status, "{body}: {message}");
        assert!(message.contains(detail), "{body}: {message}");
        for rust in ["struct", "i32", "target type"] {
            assert!(!message.contains(rust), "{message}");
        }
    }
    let (_, problem) = call(&router, Method::GET, "/v1/brokers/x", "").await;
    let message = problem["detail"].as_str().unwrap();
    assert!(
        message.starts_with("'x' in the path must be a whole number"),
        "{message}"
    );
}

#[tokio::test]
async fn lists_are_paged_on_request() {
    let group = Group::start(1).await;
    group.leader().await;
    for id in [10, 2, 3] {
        FakeBroker::register(&group, 0, id).await;
    }
    let router = router(group.controller(0));
    let ids = |page: &Value| -> Vec<i64> {
        let brokers = page["brokers"].as_array().unwrap().iter();
        brokers
            .map(|one| one["broker_id"].as_i64().unwrap())
            .collect()
    };
    let (_, whole) = call(&router, Method::GET, "/v1/brokers", "").await;
    assert_eq!(ids(&whole), [2, 3, 10]);
    // Without paging there is no additional field.
    assert_eq!(whole.as_object().unwrap().len(), 1, "{whole}");
    let (_, first) = call(&router, Method::GET, "/v1/brokers?page_size=2", "").await;
    assert_eq!(ids(&first), [2, 3]);
    let token = first["next_page_token"].as_str().unwrap();
    let uri = format!("/v1/brokers?page_size=2&page_token={token}");
    let (_, last) = call(&router, Method::GET, &uri, "").await;
    assert_eq!(ids(&last), [10]);
    assert!(last.get("next_page_token").is_none(), "{last}");
}

#[tokio::test]
async fn probes_and_metrics_answer_on_the_rest_port() {
    let group = Group::start(1).await;
    group.leader().await;
    let router = router(group.controller(0));
    let get = async |uri: &str| {
        let request = Request::get(uri).body(Body::empty()).unwrap();
        let response = router.clone().oneshot(request).await.unwrap();
        let status = response.status();
        let bytes = to_bytes(response.into_body(), 1_000_000).await.unwrap();
        (status, String::from_utf8(bytes.to_vec()).unwrap())
    };
    assert_eq!(get("/healthz").await.0, StatusCode::OK);
    assert_eq!(get("/readyz").await.0, StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(get("/metrics").await.0, StatusCode::OK);
    // Metrics of the running controller itself.
    let text = within("metrics", group.http_get(0, "/metrics")).await;
    for name in [
        "chronik_controller_is_leader 1",
        "chronik_controller_image_revision 1",
        "chronik_controller_commands_total{result=\"applied\"} 1",
        "chronik_controller_brokers{state=\"active\"} 0",
        "chronik_controller_partitions{state=\"leaderless\"} 0",
        "chronik_controller_raft_log_index{position=\"applied\"}",
        "chronik_controller_raft_term",
        "chronik_controller_watchers 0",
        "chronik_controller_full_images_sent_total 0",
        "chronik_controller_gateways 0",
        "chronik_controller_topics 0",
    ] {
        assert!(text.contains(name), "{name} is not in\n{text}");
    }
    crate::disk::until_readiness_says(&group, 0, "200 OK").await;
}
