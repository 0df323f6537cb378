//! A change does what its preview showed, or is refused.

use axum::Router;
use axum::http::Method;
use chronik_proto::v1;
use futures::future::join_all;
use serde_json::{Value, json};

use crate::common::{FakeBroker, Group};
use crate::rest::{call, refusal, router};

const CHANGED: &str = "409 changed";
const MOVES: &str = "/v1/reassignments";
const REBALANCE: &str = "/v1/rebalance";

/// Runs the steps with three brokers that lead their partitions, but never finish a move. The balancer is off.
async fn with_brokers(steps: impl AsyncFnOnce(&Router, &Group)) {
    let group = Group::start_with(1, 600_000).await;
    let controller = group.controller(group.leader().await);
    let mut brokers = Vec::new();
    for broker_id in 1..=3 {
        brokers.push(FakeBroker::register(&group, 0, broker_id).await);
    }
    let router = router(controller);
    send(
        &router,
        Method::PATCH,
        "/v1/balancer",
        json!({"mode": "off"}),
    )
    .await;
    let leading = brokers
        .iter_mut()
        .map(|one| one.lead_all(controller.feed().subscribe()));
    tokio::select! {
        _ = join_all(leading) => panic!("the brokers ended"),
        () = steps(&router, &group) => {}
    }
}

async fn send(router: &Router, method: Method, uri: &str, body: Value) -> Value {
    let (status, response) = call(router, method, uri, &body.to_string()).await;
    assert!(status.is_success(), "{uri}: {response}");
    response
}

/// Places all partitions on broker 1, which excludes the topic from balancing. Returns its id.
async fn create_on_first_broker(router: &Router, name: &str, partition_count: usize) -> String {
    let topic = json!({"name": name, "assignments": vec![[1]; partition_count]});
    let created = send(router, Method::POST, "/v1/topics", topic).await;
    created["topic_id"].as_str().unwrap().to_owned()
}

/// The topic, partition and target of each unfinished move.
async fn running_moves(router: &Router) -> Vec<Value> {
    let (_, listed) = call(router, Method::GET, MOVES, "").await;
    let all = listed["reassignments"].as_array().unwrap().iter();
    all.map(|one| json!([one["topic"], one["partition"], one["target"]]))
        .collect()
}

#[tokio::test]
async fn a_change_is_refused_for_a_later_topic_or_another_state() {
    with_brokers(async |router, _| {
        let earlier = create_on_first_broker(router, "t", 1).await;
        call(router, Method::DELETE, "/v1/topics/t", "").await;
        let present = create_on_first_broker(router, "t", 1).await;
        let (_, configs) = call(router, Method::GET, "/v1/topics/t/configs", "").await;
        assert_eq!(configs["topic_id"], present);
        let moving = |id: &str, from: i32, to: i32| {
            json!({"partitions": [
                {"topic": "t", "topic_id": id, "partition": 0, "planned_from": [from], "replicas": [to]},
            ]})
        };
        let changes = |id: &str| {
            let uri = |route| format!("/v1/topics/t/{route}?topic_id={id}");
            [
                (Method::PATCH, uri("configs"), json!({"configs": {"retention.ms": "5"}})),
                (Method::POST, uri("partitions"), json!({"total_count": 2})),
                (Method::POST, MOVES.to_owned(), moving(id, 1, 2)),
            ]
        };
        for (method, uri, body) in changes(&earlier) {
            assert_eq!(refusal(router, method, &uri, &body.to_string()).await, CHANGED, "{uri}");
        }
        for (method, uri, body) in changes(&present) {
            send(router, method, &uri, body).await;
        }

        let (_, listed) = call(router, Method::GET, "/v1/partitions?topic=t", "").await;
        let first = &listed["partitions"][0];
        assert_eq!(json!([first["topic_id"], first["target"]]), json!([present, [2]]));
        let stale = moving(&present, 1, 3).to_string();
        assert_eq!(refusal(router, Method::POST, MOVES, &stale).await, CHANGED);
        let cancel = |target| format!("{MOVES}?topic=t&partition=0&target={target}");
        assert_eq!(refusal(router, Method::DELETE, &cancel(3), "").await, CHANGED);
        assert_eq!(running_moves(router).await, [json!(["t", 0, [2]])]);
        send(router, Method::DELETE, &cancel(2), Value::Null).await;
    })
    .await;
}

#[tokio::test]
async fn a_rebalance_spares_excluded_topics_and_makes_only_the_moves_of_its_preview() {
    with_brokers(async |router, _| {
        create_on_first_broker(router, "early", 6).await;
        let spared = send(router, Method::POST, REBALANCE, json!({"dry_run": true})).await;
        assert_eq!(
            spared,
            json!({"executed": false, "moves": [], "excluded_topic_count": 1})
        );
        let request = json!({"dry_run": true, "include_excluded": true});
        let preview = send(router, Method::POST, REBALANCE, request).await;
        let planned = preview["moves"].as_array().unwrap();
        assert_eq!(planned.len(), 4, "{preview}");

        create_on_first_broker(router, "late", 6).await;
        let moves = planned.iter().map(|one| {
            json!({
                "topic": one["topic"], "topic_id": one["topic_id"], "partition": one["partition"],
                "planned_from": one["from"], "replicas": one["to"],
            })
        });
        let mut request = json!({"dry_run": false, "moves": Vec::from_iter(moves)});
        let spared = send(router, Method::POST, REBALANCE, request.clone()).await;
        assert_eq!(
            spared,
            json!({"executed": true, "moves": [], "excluded_topic_count": 1})
        );
        request["include_excluded"] = json!(true);
        let done = send(router, Method::POST, REBALANCE, request.clone()).await;
        assert_eq!(done["moves"], preview["moves"]);
        let running = running_moves(router).await;
        assert_eq!(running.len(), planned.len(), "{running:?}");
        for one in planned {
            assert!(
                running.contains(&json!(["early", one["partition"], one["to"]])),
                "{one}"
            );
        }
        assert_eq!(
            refusal(router, Method::POST, REBALANCE, &request.to_string()).await,
            CHANGED
        );
    })
    .await;
}

#[tokio::test]
async fn only_the_end_of_a_decommission_stops_its_moves() {
    with_brokers(async |router, group| {
        create_on_first_broker(router, "t", 1).await;
        let other = json!({"name": "other", "assignments": [[2]]});
        send(router, Method::POST, "/v1/topics", other).await;
        let drain = "/v1/brokers/1/drain";
        send(router, Method::POST, drain, json!({"decommission": true})).await;
        // The drain waits for sizes, which these brokers do not report. So its move is requested for it.
        let request = v1::AlterReassignmentsRequest {
            changes: vec![v1::ReassignmentChange {
                topic: "t".to_owned(),
                target: Some(v1::BrokerList {
                    broker_ids: vec![3],
                }),
                ..Default::default()
            }],
            cause: v1::reassignment::Cause::Drain.into(),
            ..Default::default()
        };
        group.admin(0).alter_reassignments(request).await.unwrap();
        let move_to_first =
            |topic| json!({"partitions": [{"topic": topic, "partition": 0, "replicas": [1]}]});
        for (method, uri, body) in [
            (Method::POST, drain, json!({})),
            (Method::DELETE, MOVES, Value::Null),
            (
                Method::DELETE,
                "/v1/reassignments?topic=t&partition=0",
                Value::Null,
            ),
            (Method::POST, MOVES, move_to_first("t")),
            (Method::POST, MOVES, move_to_first("other")),
            (
                Method::POST,
                "/v1/topics",
                json!({"name": "new", "assignments": [[1]]}),
            ),
        ] {
            let (status, problem) = call(router, method, uri, &body.to_string()).await;
            assert!(status.is_client_error(), "{uri} {body}: {status}");
            let detail = problem["detail"].as_str().unwrap();
            assert!(detail.contains("`chronik broker undrain 1`"), "{detail}");
        }
        assert_eq!(running_moves(router).await, [json!(["t", 0, [3]])]);

        send(router, Method::DELETE, drain, Value::Null).await;
        send(router, Method::POST, MOVES, move_to_first("other")).await;
        send(router, Method::POST, drain, json!({})).await;
    })
    .await;
}

#[tokio::test]
async fn the_check_of_a_deletion_has_its_refusals_and_deletes_nothing() {
    with_brokers(async |router, _| {
        let (topic, check) = ("/v1/topics/t", "/v1/topics/t/may-delete");
        assert_eq!(
            refusal(router, Method::GET, check, "").await,
            "404 unknown-topic"
        );
        create_on_first_broker(router, "t", 1).await;
        for (configs, protecting, allowing) in [
            (
                "/v1/topics/t/configs",
                json!({"delete.protection.enable": "true"}),
                json!({"delete.protection.enable": null}),
            ),
            (
                "/v1/cluster/configs",
                json!({"delete.topic.enable": "false"}),
                json!({"delete.topic.enable": null}),
            ),
        ] {
            send(
                router,
                Method::PATCH,
                configs,
                json!({"configs": protecting}),
            )
            .await;
            let checked = call(router, Method::GET, check, "").await;
            assert_eq!(checked.0.as_u16(), 409, "{}", checked.1);
            let deleted = call(router, Method::DELETE, topic, "").await;
            for field in ["status", "type", "detail"] {
                assert_eq!(checked.1[field], deleted.1[field]);
            }
            send(router, Method::PATCH, configs, json!({"configs": allowing})).await;
            assert_eq!(call(router, Method::GET, check, "").await.0.as_u16(), 204);
        }
        assert_eq!(call(router, Method::GET, topic, "").await.0.as_u16(), 200);
    })
    .await;
}
