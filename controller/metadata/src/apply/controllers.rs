//! Adds and removes controllers in the image, and records their addresses.
//!
//! Invariant: after an operator's first change, only an operator adds members. So an old list in the settings of a
//! leader brings no removed controller back.

use std::net::IpAddr;

use chronik_service::config::address::unspecified_address_warning;
use chronik_types::cluster_image::{ClusterImage, Controller, ImageChange};
use chronik_types::id::ControllerId;
use chronik_types::members::MemberId;

use crate::command::CommandOutcome;

/// Large enough to replace members of a group of five.
const MEMBERS_MAX: usize = 7;

pub fn add_controller(
    image: &ClusterImage,
    new: Controller,
    change: &mut ImageChange,
) -> Result<(), String> {
    let id = new.controller_id;
    match image.controllers.get(&id) {
        Some(present) if *present == new => return Ok(()),
        Some(Controller {
            rpc_address,
            rest_address,
            ..
        }) => {
            return Err(format!(
                "controller {id} is a member at {rpc_address} and {rest_address}: remove it first"
            ));
        }
        None if image.controllers.len() >= MEMBERS_MAX => {
            return Err(format!("a cluster has at most {MEMBERS_MAX} controllers"));
        }
        None => {}
    }
    for one in image.controllers.values().chain([&new]) {
        let name = format!("controller {}", one.controller_id);
        if one.controller_id != id && one.rpc_address == new.rpc_address {
            return Err(format!("{name} has the address {}", one.rpc_address));
        }
        if unspecified_address_warning(&name, &one.rpc_address).is_some() {
            return Err(format!(
                "no other machine can connect to {name} at {}: set rpc-advertised",
                one.rpc_address
            ));
        }
    }
    change.facts.push(image.controller_change_fact(id));
    change.controllers.push(new);
    Ok(())
}

pub fn remove_controller(image: &ClusterImage, id: ControllerId, change: &mut ImageChange) {
    if image.controllers.contains_key(&id) {
        change.removed_controllers.push(id);
        change.facts.push(image.controller_change_fact(id));
        change
            .facts
            .extend(image.announced_ip_fact(MemberId::Controller(id), None));
    }
}

pub fn update_addresses(
    image: &ClusterImage,
    controller: Controller,
    ip: Option<IpAddr>,
    change: &mut ImageChange,
) -> CommandOutcome {
    let id = controller.controller_id;
    let present = image.controllers.get(&id);
    if present.is_some() || !image.was_controller_added_or_removed(id) {
        change
            .facts
            .extend(image.announced_ip_fact(MemberId::Controller(id), ip));
        if present != Some(&controller) {
            change.controllers.push(controller);
        }
    }
    CommandOutcome::Done
}

/// Whether the entry for this controller in a new leader's first command counts.
pub fn accepts_configured_entry(image: &ClusterImage, id: ControllerId) -> bool {
    !image.has_controller_membership_changes()
        || (image.controllers.contains_key(&id) && !image.was_controller_added_or_removed(id))
}
