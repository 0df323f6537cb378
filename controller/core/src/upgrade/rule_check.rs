//! The leader asks the other controllers whether they have the rules of level 1. `rules` describes the whole way.

use std::time::Duration;

use chronik_controller_metadata::raft;
use chronik_controller_metadata::rules::are_in_force;
use futures::future::join_all;

use crate::controller::Controller;

/// The number that controllers with these rules report at least. Later rules go by the cluster level.
const RULES: u32 = 1;

/// Pause between two questions to the controllers that may not know the rules.
const ASK_INTERVAL: Duration = Duration::from_millis(200);

/// The other controllers that may not know the rules, when this controller begins to lead.
pub async fn unsure_at_first(controller: &Controller) -> Vec<u64> {
    if are_in_force(&controller.image()) {
        return Vec::new();
    }
    let config = controller.config();
    let group = controller.peers().ids().into_iter();
    let others = group.filter(|id| *id != config.controller_id);
    still_unsure(controller, others.collect()).await
}

/// Asks until every controller has answered that it knows the rules. One answer is enough: an upgrade is not undone.
pub async fn watch(controller: &Controller, mut unsure: Vec<u64>) {
    while !unsure.is_empty() {
        tokio::time::sleep(ASK_INTERVAL).await;
        unsure = still_unsure(controller, unsure).await;
    }
    controller.set_rules_known(true);
}

async fn still_unsure(controller: &Controller, unsure: Vec<u64>) -> Vec<u64> {
    let own_id = controller.config().controller_id;
    let asked = join_all(unsure.into_iter().map(async |peer| {
        let Some(channel) = controller.peers().channel(peer) else {
            return Some(peer);
        };
        let answer = raft::describe(channel, own_id, peer).await;
        let knows_rules = answer.is_ok_and(|answer| answer.rules >= RULES);
        (!knows_rules).then_some(peer)
    }));
    asked.await.into_iter().flatten().collect()
}
