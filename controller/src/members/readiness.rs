//! The probes of a controller. `/healthz` answers before the database is open.
//!
//! Invariant: a controller turns ready once per start, when another one may be stopped. It then stays ready whatever
//! the others do, until it is removed.

use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use chronik_telemetry::http::{self, Health, ServedMetrics};
use futures::future::join_all;
use tokio::sync::watch;
use tower::ServiceExt;

use crate::controller::{Controller, Role};
use crate::raft::NO_MEMBER;

/// Pause between two looks at this controller's own state, and between two questions to the others.
const LOOK_INTERVAL: Duration = Duration::from_millis(20);
const ASK_INTERVAL: Duration = Duration::from_millis(200);

/// Answers the probes at once. All other requests wait for the router that is sent to the returned channel.
pub fn early_router(health: Health) -> (Router, watch::Sender<Option<Router>>) {
    let (sender, whole) = watch::channel(None::<Router>);
    let probes = http::router(ServedMetrics::default(), health);
    let answer = move |request: Request| async move {
        let (mut whole, is_probe) = (
            whole,
            matches!(request.uri().path(), "/healthz" | "/readyz"),
        );
        let router = whole
            .wait_for(|whole| is_probe || whole.is_some())
            .await
            .map(|whole| whole.clone());
        match router {
            Ok(router) => router
                .unwrap_or(probes)
                .oneshot(request)
                .await
                .into_response(),
            Err(_) => StatusCode::SERVICE_UNAVAILABLE.into_response(),
        }
    };
    (Router::new().fallback(answer), sender)
}

/// Never returns. `founding` has the reason why this controller takes no part in Raft yet.
pub async fn watch(
    controller: Controller,
    founding: watch::Receiver<Option<String>>,
    health: Health,
) {
    loop {
        if let Some(why) = own_obstacle(&controller, &founding) {
            health.set_ready(false, &why);
            tokio::time::sleep(LOOK_INTERVAL).await;
            continue;
        }
        let node = controller.node();
        let asked = node
            .voter_ids()
            .into_iter()
            .map(async |id| (!node.is_reached_by(id).await?).then_some(id));
        let failed = Vec::from_iter(join_all(asked).await.into_iter().flatten());
        health.set_ready(
            failed.is_empty(),
            &format!("controllers {failed:?} cannot connect to this one"),
        );
        if failed.is_empty() {
            node.presence().until_outside().await;
        } else {
            tokio::time::sleep(ASK_INTERVAL).await;
        }
    }
}

fn own_obstacle(
    controller: &Controller,
    founding: &watch::Receiver<Option<String>>,
) -> Option<String> {
    let (node, role, founding) = (
        controller.node(),
        *controller.role().borrow(),
        founding.borrow(),
    );
    let why = if node.presence().is_outside() {
        NO_MEMBER
    } else if let Some(why) = &*founding {
        why
    } else if !node.is_settled() {
        "this controller is not a voter yet"
    } else if role == Role::Waiting {
        "the controllers have no leader"
    } else if (role != Role::Leader && !node.has_caught_up())
        || controller.image().cluster_id.is_empty()
    {
        "this controller has not caught up with the leader yet"
    } else if *controller.security().first_admin.is_pending.borrow() {
        "the first administrator is not stored yet"
    } else {
        return None;
    };
    Some(why.to_owned())
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn only_the_probes_answer_during_the_recovery() {
        let (router, whole) = early_router(Health::new());
        let get = |path| {
            router
                .clone()
                .oneshot(Request::get(path).body(Body::empty()).unwrap())
        };
        assert_eq!(get("/healthz").await.unwrap().status(), StatusCode::OK);
        assert_eq!(
            get("/readyz").await.unwrap().status(),
            StatusCode::SERVICE_UNAVAILABLE
        );
        let mut waiting = Box::pin(get("/metrics"));
        assert!((&mut waiting).now_or_never().is_none());
        whole.send_replace(Some(Router::new()));
        assert_eq!(waiting.await.unwrap().status(), StatusCode::NOT_FOUND);
    }
}
