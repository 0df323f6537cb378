//! The probes of a controller. `/healthz` answers before the database is open.
//!
//! Invariant: a controller turns ready once per start, when another one may be stopped. It then stays ready whatever
//! the others do, until it is removed.

use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use chronik_controller_metadata::raft::NO_MEMBER;
use chronik_service::http::{self, Health, ServedMetrics};
use futures::future::{BoxFuture, join_all};
use tokio::sync::watch;
use tower::ServiceExt;

use crate::controller::{Controller, Role};

/// Pause between two looks at this controller's own state, and between two questions to the others.
const LOOK_INTERVAL: Duration = Duration::from_millis(20);
const ASK_INTERVAL: Duration = Duration::from_millis(200);
/// Longest wait for the revision of the peers, before everything is checked again.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);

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
pub fn watch(
    controller: Controller,
    founding: watch::Receiver<Option<String>>,
    health: Health,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut recorded_at = None;
        loop {
            if let Some(why) = own_obstacle(&controller, &founding) {
                health.set_ready(false, &why);
                recorded_at = None;
                tokio::time::sleep(LOOK_INTERVAL).await;
                continue;
            }
            let revision = *recorded_at.get_or_insert(controller.image().revision);
            match ask_peers(&controller, revision).await {
                Err(why) => {
                    health.set_ready(false, &why);
                    tokio::time::sleep(ASK_INTERVAL).await;
                }
                Ok(newest) if reaches_revision(&controller, newest, &health).await => {
                    health.set_ready(true, "");
                    controller.node().presence().until_outside().await;
                }
                Ok(_) => {}
            }
        }
    })
}

/// Raft's commit index is not enough: it is too low in a message that was delayed, or that comes from a new leader.
async fn reaches_revision(controller: &Controller, revision: u64, health: &Health) -> bool {
    let why =
        format!("this controller has not applied revision {revision} of the other controllers yet");
    health.set_ready(false, &why);
    let mut images = controller.feed().subscribe();
    let applied = images.wait_for(|image| image.revision >= revision);
    matches!(
        tokio::time::timeout(APPLY_TIMEOUT, applied).await,
        Ok(Ok(_))
    )
}

/// Returns the newest revision of any peer, or why this controller is not ready. `revision` has this controller's IP
/// address. A peer needs that on its disk before it is restarted in turn.
async fn ask_peers(controller: &Controller, revision: u64) -> Result<u64, String> {
    let (node, voters) = (controller.node(), controller.node().voter_ids());
    let answers = join_all(voters.iter().map(|id| node.ask_to_call_back(*id))).await;
    if answers.iter().flatten().count() < voters.len() / 2 {
        return Err("no majority of the controllers answers".to_owned());
    }
    let announces = controller.config().rpc_advertised_ip.is_some();
    let mut newest = 0;
    for (id, answer) in voters.iter().zip(answers) {
        let Some(answer) = answer.filter(|answer| answer.takes_part) else {
            continue;
        };
        match answer.reaches_caller {
            Some(false) => return Err(format!("controller {id} cannot connect to this one")),
            Some(true) if announces && answer.revision < revision => {
                return Err(format!(
                    "controller {id} has not stored the address of this one"
                ));
            }
            _ => newest = newest.max(answer.revision),
        }
    }
    Ok(newest)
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
    } else if controller.peers().has_unrecorded_ip() {
        "the leader has not recorded rpc-advertised-ip for this controller's address yet"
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
