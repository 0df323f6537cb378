//! Controllers find each other through one address, and are added and removed while the cluster runs.

use std::collections::BTreeSet;

use axum::http::{Method, StatusCode};
use chronik_controller_metadata::config::Config;
use chronik_types::id::ControllerId;
use serde_json::{Value, json};

use crate::common::{Group, free_listeners, until};
use crate::disk::until_readiness_says;
use crate::rest::{call, router};

const READY: &str = "200 OK";
const OUTSIDE: &str = "not a member";

/// Knows only the address of controller `seed`.
fn discovering(group: &Group, index: usize, seed: usize, founder_count: u64) -> Config {
    Config {
        controllers: Vec::new(),
        discovery: vec![group.addresses[seed].rpc_address.clone()],
        founder_count,
        rpc_advertised: Some(group.addresses[index].rpc_address.clone()),
        rest_advertised: Some(group.addresses[index].rest_address.clone()),
        ..group.config(index)
    }
}

/// Repeats the request while the controllers change their leader.
async fn send(
    group: &Group,
    to: usize,
    method: Method,
    uri: &str,
    body: &str,
) -> (StatusCode, Value) {
    let router = router(group.controller(to));
    let response = async || {
        Some(call(&router, method.clone(), uri, body).await)
            .filter(|(status, _)| !status.is_server_error())
    };
    until(uri, response).await
}

async fn add(group: &Group, to: usize, index: usize) {
    let new = &group.addresses[index];
    let body =
        json!({"rpc_address": new.rpc_address, "rest_address": new.rest_address}).to_string();
    let (status, response) = send(
        group,
        to,
        Method::PUT,
        &format!("/v1/controllers/{}", new.id),
        &body,
    )
    .await;
    assert_eq!(status, StatusCode::NO_CONTENT, "{response}");
}

/// Returns the refusal, or an empty text.
async fn try_remove(group: &Group, to: usize, index: usize) -> String {
    let (_, response) = send(
        group,
        to,
        Method::DELETE,
        &format!("/v1/controllers/{}", index + 1),
        "",
    )
    .await;
    response["detail"].as_str().unwrap_or_default().to_owned()
}

/// A slow response of a voter counts as none, and gets the removal refused.
async fn remove(group: &Group, to: usize, index: usize) {
    until("a removal", async || {
        try_remove(group, to, index).await.is_empty().then_some(())
    })
    .await;
}

async fn until_members_are(group: &Group, indexes: &[usize]) {
    let ids = BTreeSet::from_iter(indexes.iter().map(|index| group.addresses[*index].id));
    for index in indexes {
        let controller = group.controller(*index);
        let recorded = || BTreeSet::from_iter(controller.image().controllers.keys().map(|id| id.0));
        until_readiness_says(group, *index, READY).await;
        let agrees = |_: &Group| controller.node().voter_ids() == ids && recorded() == ids;
        group.until(&format!("members {ids:?}"), agrees).await;
    }
}

#[tokio::test]
async fn one_controller_becomes_three_five_three_and_five() {
    let mut group = Group::unstarted(5).await;
    group
        .restart_with(
            0,
            Config {
                controllers: Vec::new(),
                ..group.config(0)
            },
        )
        .await;
    assert!(try_remove(&group, 0, 0).await.contains("the only voter"));
    let first = group.allocate_producer_ids(0, 1).await;

    // With an empty disk, it would not look for the others.
    let body = json!({"rpc_address": "c.test:1", "rest_address": "c.test:2"}).to_string();
    let (_, refusal) = send(&group, 0, Method::PUT, "/v1/controllers/2", &body).await;
    assert!(refusal.to_string().contains("second cluster"), "{refusal}");
    group.stop(0).await;
    group.restart_with(0, discovering(&group, 0, 1, 1)).await;

    // One is added before it runs. The others run first, and being found gives them no vote.
    add(&group, 0, 1).await;
    for index in 1..5 {
        group
            .restart_with(index, discovering(&group, index, 0, 3))
            .await;
    }
    for index in 2..5 {
        until_readiness_says(&group, index, OUTSIDE).await;
    }
    add(&group, 0, 2).await;
    until_members_are(&group, &[0, 1, 2]).await;
    tokio::join!(add(&group, 1, 3), add(&group, 2, 4), add(&group, 0, 4));
    until_members_are(&group, &[0, 1, 2, 3, 4]).await;

    // The founder leads. The other one is down, so its disk still has it as a voter.
    group.kill(4).await;
    tokio::join!(remove(&group, 1, 0), remove(&group, 2, 4));
    until_members_are(&group, &[1, 2, 3]).await;
    group.restart_with(4, discovering(&group, 4, 0, 3)).await;
    for index in [0, 4] {
        until_readiness_says(&group, index, OUTSIDE).await;
        assert!(
            group
                .http_get(index, "/v1/topics")
                .await
                .contains("503 Service")
        );
    }
    tokio::join!(add(&group, 1, 0), add(&group, 1, 4));
    until_members_are(&group, &[0, 1, 2, 3, 4]).await;
    assert!(group.allocate_producer_ids(4, 1).await > first);
    let events = group.http_get(1, "/v1/events").await;
    assert_eq!(
        ["controller-added", "controller-removed"].map(|kind| events.matches(kind).count()),
        [6, 2]
    );
}

#[tokio::test]
async fn a_listed_group_shrinks_only_to_a_live_majority_and_its_list_brings_nobody_back() {
    let mut group = Group::start(3).await;
    until_members_are(&group, &[0, 1, 2]).await;
    let leader = group.leader().await;
    let (dead, other) = ((leader + 1) % 3, (leader + 2) % 3);
    group.kill(dead).await;
    for index in [leader, other] {
        assert!(
            try_remove(&group, leader, index)
                .await
                .contains("no majority of the 2 remaining")
        );
    }
    // A shorter list hides no voter from the health check.
    group.kill(other).await;
    group
        .restart_with(
            other,
            Config {
                controllers: Vec::new(),
                ..group.config(other)
            },
        )
        .await;
    let health = group.http_get(other, "/v1/cluster/health").await;
    assert!(
        health.contains(&format!("controller {}", dead + 1)),
        "{health}"
    );
    group.kill(other).await;
    group.restart(other).await;

    remove(&group, other, dead).await;
    remove(&group, other, leader).await;
    group.kill(other).await;
    group.restart(other).await;
    until_members_are(&group, &[other]).await;

    let taken = &*group.addresses[other].rpc_address;
    for (id, address, why) in [
        (0, "c.test:1", "not from 1 to"),
        (9, "c.test", "not host:port"),
        (9, "0.0.0.0:1", "no other machine"),
        (9, taken, "has the address"),
        (other + 1, "c.test:1", "remove it first"),
    ] {
        let body = json!({"rpc_address": address, "rest_address": "c.test:2"}).to_string();
        let (_, response) = send(
            &group,
            other,
            Method::PUT,
            &format!("/v1/controllers/{id}"),
            &body,
        )
        .await;
        assert!(response.to_string().contains(why), "{response}");
    }
}

#[tokio::test]
async fn only_the_stated_controllers_found_a_group_and_only_its_own_disk_moves_a_member() {
    let mut group = Group::unstarted(5).await;
    let all = Vec::from_iter(
        group.addresses[..3]
            .iter()
            .map(|one| one.rpc_address.clone()),
    );
    let config = |group: &Group, index| Config {
        discovery: all.clone(),
        ..discovering(group, index, 0, 3)
    };
    for index in [0, 1, 3] {
        group.restart_with(index, config(&group, index)).await;
    }
    until_readiness_says(&group, 0, "no answer yet from controllers 3").await;
    group.restart_with(2, config(&group, 2)).await;
    until_members_are(&group, &[0, 1, 2]).await;

    let elsewhere = Config {
        controller_id: 3,
        ..config(&group, 4)
    };
    group.restart_with(4, elsewhere.clone()).await;
    until_readiness_says(&group, 4, OUTSIDE).await;
    group.kill(4).await;
    group.stop(2).await;
    group
        .restart_with(
            4,
            Config {
                data_dir: group.config(2).data_dir,
                ..elsewhere
            },
        )
        .await;
    let address = &group.addresses[4].rpc_address;
    group
        .image(0, "the new address", |image| {
            image.controllers[&ControllerId(3)].rpc_address == *address
        })
        .await;
    until_readiness_says(&group, 4, READY).await;
}

#[tokio::test]
async fn a_lone_founder_waits_for_every_address_that_may_have_its_cluster() {
    let (mut group, silent) = (Group::unstarted(1).await, free_listeners().await);
    let mut config = discovering(&group, 0, 0, 1);
    config
        .discovery
        .push(silent.rpc.local_addr().unwrap().to_string());
    group.restart_with(0, config).await;
    until_readiness_says(&group, 0, "not all addresses of discovery").await;
    assert!(group.controller(0).node().voter_ids().is_empty());
    group.kill(0).await;
    group.restart_with(0, discovering(&group, 0, 0, 1)).await;
    until_members_are(&group, &[0]).await;
}

#[tokio::test]
async fn health_names_a_controller_of_a_grown_cluster_that_would_found_another() {
    let mut group = Group::unstarted(3).await;
    let alone = Config {
        controllers: Vec::new(),
        ..group.config(0)
    };
    let warning = async |group: &Group, index| {
        let (_, health) = send(group, index, Method::GET, "/v1/cluster/health", "").await;
        let mut warnings = health["warnings"].as_array().unwrap().iter();
        let found = warnings.find(|one| one["kind"] == "controllers-found-alone");
        found.map(|one| one["detail"].as_str().unwrap().to_owned())
    };
    group.restart_with(0, alone.clone()).await;
    until_members_are(&group, &[0]).await;
    assert_eq!(warning(&group, 0).await, None);

    group.stop(0).await;
    group.restart_with(0, discovering(&group, 0, 1, 1)).await;
    for index in [1, 2] {
        add(&group, 0, index).await;
        group
            .restart_with(index, discovering(&group, index, 0, 0))
            .await;
        until_members_are(&group, &[0, 1, 2][..=index]).await;
    }
    assert_eq!(warning(&group, 1).await, None);

    // These are the settings with which 0.5 let a cluster grow.
    group.stop(0).await;
    group.restart_with(0, alone).await;
    for index in [0, 1] {
        let detail = until("the warning", async || warning(&group, index).await).await;
        assert!(detail.ends_with("empty disk: controller 1"), "{detail}");
    }
}
