//! A controller that has not applied the latest changes still responds to requests correctly, and does not turn ready.

use std::sync::Arc;

use axum::http::{Method, StatusCode};
use serde_json::json;

use crate::common::{FakeBroker, Group, until};
use crate::disk::until_readiness_says;
use crate::rest::{call, router};

/// Regression: "there is no topic 't'" was the response to the request that had created it.
#[tokio::test]
async fn a_controller_that_lags_behind_shows_what_it_has_changed() {
    let group = Group::start(3).await;
    let leader = group.leader().await;
    let mut broker = FakeBroker::register(&group, leader, 1).await;
    FakeBroker::register(&group, leader, 2).await;
    let images = group.controller(leader).feed().subscribe();
    let behind = group.controller(group.follower_of(leader));
    behind
        .feed()
        .hide_image_until_reset(Default::default(), false);
    let router = router(behind);
    let work = async {
        let topic = r#"{"name":"t","assignments":[[1]]}"#;
        let (status, topic) = call(&router, Method::POST, "/v1/topics", topic).await;
        assert_eq!(status, StatusCode::CREATED, "{topic}");
        assert_eq!(topic["partition_count"], 1);

        let uri = "/v1/topics/t/configs";
        let patch = r#"{"configs":{"retention.ms":"5"}}"#;
        let (_, topic) = call(&router, Method::PATCH, uri, patch).await;
        assert_eq!(topic["configs"], json!({"retention.ms": "5"}), "{topic}");

        let uri = "/v1/topics/t/partitions";
        let added = r#"{"total_count":2,"assignments":[[1]]}"#;
        let (_, topic) = call(&router, Method::POST, uri, added).await;
        assert_eq!(topic["partition_count"], 2, "{topic}");

        let (_, drain) = call(&router, Method::POST, "/v1/brokers/2/drain", "{}").await;
        assert_eq!(drain["drain"], "leaders", "{drain}");

        let uri = "/v1/reassignments?topic=t";
        let (status, response) = call(&router, Method::DELETE, uri, "").await;
        assert_eq!(status, StatusCode::OK, "nothing to cancel: {response}");
    };
    tokio::select! {
        () = broker.lead_all(images) => panic!("the broker ended"),
        () = work => {}
    }
}

/// Raft sees no lag here, as after a leader's message with an old commit index.
#[tokio::test]
async fn a_restarted_controller_is_not_ready_while_a_peer_has_a_newer_image() {
    let mut group = Group::start(3).await;
    let leader = group.leader().await;
    let (index, peer) = ((leader + 1) % 3, (leader + 2) % 3);
    for follower in [index, peer] {
        until_readiness_says(&group, follower, "200 OK").await;
    }
    let mut ahead = group.controller(peer).image();
    Arc::make_mut(&mut ahead).revision = 1000;
    let reason = "has not applied revision 1000";
    let restart = async || {
        group.kill(index).await;
        group.controller(peer).feed().reset(ahead.clone());
        group.restart(index).await;
        let is_final = |text: &String| text.contains(reason) || text.contains("200 OK");
        let probe = async || Some(group.http_get(index, "/readyz").await).filter(is_final);
        let response = until("the answers of the peers", probe).await;
        // Any change replaces the peer's image.
        Arc::ptr_eq(&group.controller(peer).image(), &ahead).then_some(response)
    };
    let response = until("a restart without a change meanwhile", restart).await;
    assert!(response.contains(reason), "{response}");
    FakeBroker::register(&group, group.leader().await, 1).await;
    until_readiness_says(&group, index, "200 OK").await;
}
