//! The way from the base level to cluster level 1, whose rules the controllers of the first release lack.
//!
//! During an upgrade, controllers of two releases apply the same log. If they applied a command differently, their
//! revisions would differ from then on, and with them the epochs and incarnations that they assign. So the new rules
//! take effect only when all controllers have them:
//!
//! 1. The leader asks the other controllers whether they have the new rules.
//! 2. Until all of them do, it registers brokers and gateways as if they did not support transactions.
//! 3. The first one registered with support for transactions puts the rules into force.
//!
//! Invariant: whether the rules are in force follows from the image alone, so all controllers agree on it.

use std::time::Duration;

use chronik_types::cluster_image::ClusterImage;
use futures::future::join_all;

use crate::command::Command;
use crate::controller::Controller;
use crate::raft;

/// The number that controllers with these rules report at least. Later rules go by the cluster level.
const RULES: u32 = 1;
/// Pause between two questions to the controllers that may not know the rules.
const ASK_INTERVAL: Duration = Duration::from_millis(200);

/// Whether commands are applied by the rules of level 1. Release 0.1 uses them from the first upgraded member on.
pub fn are_in_force(image: &ClusterImage) -> bool {
    let brokers = image.brokers.values().map(|one| one.transaction_version);
    let gateways = image.gateways.values().map(|one| one.transaction_version);
    brokers.chain(gateways).any(|version| version > 0)
}

/// The command as the first release would propose it, so that it does not put the rules into force.
pub fn hold_back(mut command: Command) -> Command {
    match &mut command {
        Command::RegisterBroker(broker) => broker.transaction_version = 0,
        Command::RegisterGateway { gateway } => gateway.transaction_version = 0,
        _ => {}
    }
    command
}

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
