//! Oversized requests get a short error, and the largest allowed ones get their results.

use axum::http::{Method, StatusCode};
use chronik_proto::v1;
use serde_json::json;
use tonic::Code;

use crate::common::{FakeBroker, Group, new_topic, within};
use crate::rest::{call, router};

async fn with_topic(name: &str) -> Group {
    let mut group = Group::unstarted(1).await;
    // The largest request takes seconds in a test build, and its speed is not the subject.
    let mut config = group.config(0);
    config.write_timeout_ms = 20_000;
    group.restart_with(0, config).await;
    group.leader().await;
    FakeBroker::register(&group, 0, 1).await;
    group.create_leaderless(0, new_topic(name, 1, 1)).await;
    group
}

#[tokio::test]
async fn oversized_rest_requests_get_short_errors() {
    let group = with_topic("t").await;
    let router = router(group.controller(0));
    let words = Vec::from_iter((0..100_000).map(|word| word.to_string()));
    let (list, long) = (words.join(","), "ä".repeat(1_500_000));
    let resets = serde_json::Map::from_iter(words.into_iter().map(|name| (name, json!(null))));
    for (body, status, part) in [
        (
            json!({"append": {"cleanup.policy": list}}),
            400,
            "longer than 32767 bytes",
        ),
        (
            json!({"subtract": {"cleanup.policy": list}}),
            400,
            "longer than 32767 bytes",
        ),
        (json!({"configs": resets}), 400, "at most 1000 configs"),
        (
            json!({"configs": {&long: "1"}}),
            400,
            "Unknown topic config name: ",
        ),
        (
            json!({"configs": {&long: 1}}),
            422,
            "must be a string, not 1",
        ),
        (json!({&long: 1}), 422, "known fields are configs"),
        (json!({"validate_only": long}), 422, "must be true or false"),
    ] {
        let (found, problem) = call(
            &router,
            Method::PATCH,
            "/v1/topics/t/configs",
            &body.to_string(),
        )
        .await;
        let detail = problem["detail"].as_str().unwrap();
        assert!(detail.len() <= 2_000, "{part}: {} bytes", detail.len());
        assert!(
            found == status && detail.contains(part),
            "{part}: {found} {detail}"
        );
    }
}

#[tokio::test]
async fn configs_that_kafka_accepts_are_stored() {
    let group = with_topic("t").await;
    let router = router(group.controller(0));
    let throttled = "follower.replication.throttled.replicas";
    let body = json!({"configs": {"cleanup.policy": "delete,delete", throttled: "*"}});
    let (status, topic) = call(
        &router,
        Method::PATCH,
        "/v1/topics/t/configs",
        &body.to_string(),
    )
    .await;
    assert_eq!(status, StatusCode::OK, "{topic}");
    assert_eq!(
        topic["configs"],
        json!({"cleanup.policy": "delete", throttled: "*"})
    );
}

#[tokio::test]
async fn the_most_topics_are_created_at_once_and_more_are_refused() {
    let group = with_topic("a_0").await;
    let mut admin = group.admin(0);
    let names = (0..9_997).map(|number| format!("a.{number}"));
    let names = names.chain(["a_1", "twice", "twice"].map(str::to_owned));
    let mut request = v1::CreateTopicsRequest {
        topics: names.map(|name| new_topic(&name, 1, 1)).collect(),
        ..Default::default()
    };
    let response = within("the topics", admin.create_topics(request.clone()))
        .await
        .unwrap()
        .into_inner();
    // They have no leaders.
    let refused = response
        .topics
        .iter()
        .filter(|topic| topic.error() != v1::AdminError::TimedOut);
    assert_eq!(
        Vec::from_iter(refused.map(|topic| &topic.name)),
        ["a.0", "a_1", "twice"]
    );
    assert_eq!(group.controller(0).image().topics.len(), 9_997);

    request.topics.push(new_topic("more", 1, 1));
    let refused = admin.create_topics(request).await.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument, "{refused}");
    let request = v1::ElectLeadersRequest {
        partitions: vec![v1::PartitionRef::default(); 250_001],
        ..Default::default()
    };
    let refused = admin.elect_leaders(request).await.unwrap_err();
    assert!(refused.message().contains("at most 250000"), "{refused}");
}
