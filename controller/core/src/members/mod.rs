//! The leader's maintenance of the controllers' group: it removes members, and records their addresses.
//!
//! Invariant: a controller is in the image before it votes, and until it has lost its vote.

pub(crate) mod reach;
pub mod readiness;

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_controller_metadata::command::Command;
use chronik_controller_metadata::error;
use chronik_controller_metadata::raft::ControllerRemovalError;
use chronik_types::cluster_image::Controller as Addresses;
use chronik_types::id::ControllerId;
use chronik_types::members::MemberId;
use tonic::Status;

use crate::controller::ControllerHandle;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The voters, and the controllers that were added and do not vote yet. Before a founding, the founders.
pub fn member_ids(controller: &ControllerHandle) -> BTreeSet<u64> {
    let mut ids = controller.node().voter_ids();
    ids.extend(controller.peers().expected_controller_ids());
    ids
}

/// The addresses for a new leader's first command. A longer list in its settings adds members.
pub(crate) fn addresses_for_new_leader(controller: &ControllerHandle) -> Vec<Addresses> {
    let mut ids = controller.node().voter_ids();
    ids.extend(controller.config().controllers.iter().map(|one| one.id));
    ids.into_iter()
        .filter_map(|id| controller.peers().addresses(id))
        .collect()
}

/// Takes a controller out of Raft's group. Returns the refusal, if there is one. Needs the `membership_lock`.
pub(crate) async fn remove_from_raft_group(
    controller: &ControllerHandle,
    id: ControllerId,
) -> Result<Option<String>, Status> {
    match controller.node().remove_controller(id.0).await {
        Ok(()) => Ok(None),
        Err(ControllerRemovalError::Refused(why)) => Ok(Some(why)),
        Err(ControllerRemovalError::NotLeader) => Err(Status::unavailable(
            "the controllers are changing their leader",
        )),
        Err(ControllerRemovalError::UnknownOutcome) => Err(error::unknown_outcome()),
    }
}

/// Writes what the voters announce into the log, for brokers, gateways and later leaders. Never returns.
pub(crate) async fn record_addresses(controller: &ControllerHandle) {
    loop {
        for id in controller.node().voter_ids() {
            let _membership = controller.node().membership_lock().lock().await;
            if let Some(command) = address_update_command(controller, ControllerId(id))
                && let Err(error) = controller.propose(command).await
            {
                tracing::debug!(%error, id, "cannot record the address of a controller yet");
            }
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

fn address_update_command(controller: &ControllerHandle, id: ControllerId) -> Option<Command> {
    let (image, addresses) = (controller.image(), controller.peers().addresses(id.0)?);
    let (recorded, ip) = (
        image.controllers.get(&id),
        controller.peers().announced_ip(&addresses),
    );
    let is_removed = recorded.is_none() && image.was_controller_added_or_removed(id);
    let has_changed =
        recorded != Some(&addresses) || image.announced_ip(MemberId::Controller(id)) != ip;
    (has_changed && !is_removed).then_some(Command::LocateController {
        controller: addresses,
        ip,
    })
}
