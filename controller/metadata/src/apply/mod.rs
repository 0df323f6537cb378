//! Applies commands to the state. Pure and deterministic: no clock, no randomness, no I/O.
//!
//! Invariant: a command applied to equal states gives equal states, equal image changes and
//! equal results. A command that does not change the image takes no revision.

mod brokers;
mod controllers;
mod decisions;
mod former_folders;
mod invariants;
mod mirrors;
mod reassignment;
mod reports;
mod restore;
mod since_restore;
mod topic_names;
mod topics;

pub use brokers::can_spare;
pub use reassignment::check as check_reassignment;
pub use restore::STEP_MIN as RESTORE_STEP;
pub use topic_names::TopicNames;
pub use topics::protection;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use chronik_security::change::security_revision;
use chronik_types::cluster_image::ImageChange;
use chronik_types::facts::Fact;
use chronik_types::resource_configs::Resource;

use crate::command::{BecomeLeader, Command, GatewaySession, Outcome};
use crate::state::State;

/// Applies one command. The returned change is already in the state's image.
pub fn apply(state: &mut State, command: Command) -> (Outcome, Option<ImageChange>) {
    apply_observed(state, command, &mut |_, _, _| {})
}

/// Like `apply`. `observe` sees a change before the image has it.
pub(crate) fn apply_observed(
    state: &mut State,
    command: Command,
    observe: &mut dyn FnMut(&State, &ImageChange, &Outcome),
) -> (Outcome, Option<ImageChange>) {
    let mut change = ImageChange {
        revision: state.next_revision(),
        ..Default::default()
    };
    let before = invariants::IdCounters::of(state);
    let outcome = run(state, command, &mut change);
    invariants::assert_command(before, state, &change, &outcome);
    mirrors::forget_deleted(&state.image, &mut change);
    since_restore::forget_deleted(&state.image, &mut change);
    decisions::record_deletions(&state.image, &mut change);
    if is_empty(&change) {
        return (outcome, None);
    }
    observe(state, &change, &outcome);
    state.commit(&change);
    (outcome, Some(change))
}

fn run(state: &mut State, command: Command, change: &mut ImageChange) -> Outcome {
    match command {
        Command::BecomeLeader(command) => become_leader(state, command, change),
        Command::LocateController { controller, ip } => {
            controllers::locate(&state.image, controller, ip, change)
        }
        Command::RegisterBroker(command) => brokers::register(state, command, change),
        Command::FenceBrokers { brokers } => brokers::fence(state, &brokers, change),
        Command::RegisterGateway { gateway } => {
            if state.image.gateways.get(&gateway.gateway_id) != Some(&gateway) {
                change.gateways.push(gateway);
            }
            Outcome::Done
        }
        Command::RemoveGateways { gateways } => remove_gateways(state, gateways, change),
        Command::CreateTopics { topics } => topics::create(state, topics, change),
        Command::DeleteTopics { topic_ids, purges } => {
            topics::delete(state, &topic_ids, purges, change)
        }
        Command::CreatePartitions { topics } => {
            topics::create_partitions(state, topics, None, change)
        }
        Command::SetTopicConfigs(command) => topics::set_configs(state, command, change),
        Command::AllocateProducerIds { count } => allocate_producer_ids(state, count),
        Command::RaiseProducerIds { floor } => {
            state.next_producer_id = state.next_producer_id.max(floor);
            Outcome::Done
        }
        Command::ReportPartitions(command) => reports::report(state, &command, change),
        Command::AlterReassignments { changes } => reassignment::alter(state, changes, change),
        Command::ActivateReassignments { partitions } => {
            reassignment::activate(state, &partitions, change)
        }
        Command::SetWantedLeaders { leaders } => {
            reassignment::set_wanted_leaders(state, &leaders, change)
        }
        Command::SetBrokerDrain { broker_id, drain } => {
            brokers::set_drain(state, broker_id, drain, change)
        }
        Command::UnregisterBroker { broker_id } => brokers::unregister(state, broker_id, change),
        Command::SetClusterSettings { settings } => {
            if state.image.settings != settings {
                change.settings = Some(settings);
            }
            Outcome::Done
        }
        Command::SetResourceConfigs(resource) if resource.kind.is_fact() => {
            set_fact(state, resource, change)
        }
        Command::SetResourceConfigs(resource) => {
            decisions::set_resource(&state.image, resource, change);
            Outcome::Done
        }
        Command::ChangeMirror(command) => mirrors::apply(state, command, change),
        Command::BeginAfterRestore { floor } => restore::begin(state, floor, change),
        Command::ChangeSecurity {
            based_on,
            resources,
        } => change_security(state, based_on, resources, change),
        Command::Decide { decision } => {
            Outcome::Decided(decisions::decide(state, decision, change))
        }
    }
}

fn become_leader(state: &mut State, command: BecomeLeader, change: &mut ImageChange) -> Outcome {
    let image = Arc::make_mut(&mut state.image);
    if image.cluster_id.is_empty() {
        image.cluster_id = command.cluster_id;
        if let Some(founding) = command.founding {
            change.facts = vec![
                Fact::Level(founding.level),
                Fact::Founding(founding.founding_id),
            ];
        }
    }
    if let Some(id) = command.leadership {
        let facts = image.record_leadership(id, change.revision);
        change.facts.extend(facts);
        // An allocation takes no revision, so no broker can show that a copy of the folders has lost some. With a
        // random gap, the copy does not continue with the ids that the original has given out.
        let gap = i64::from(id.as_fields().0);
        state.next_producer_id = state.next_producer_id.saturating_add(gap);
    }
    change.controller_leader = Some(Some(command.controller_id));
    change.controllers = command
        .controllers
        .into_iter()
        .filter(|controller| controllers::follows_lists(image, controller.controller_id))
        .filter(|controller| image.controllers.get(&controller.controller_id) != Some(controller))
        .collect();
    Outcome::Done
}

fn remove_gateways(
    state: &State,
    gateways: Vec<GatewaySession>,
    change: &mut ImageChange,
) -> Outcome {
    for session in gateways {
        let present = state.image.gateways.get(&session.gateway_id);
        if present.is_some_and(|gateway| gateway.incarnation_id == session.incarnation_id) {
            change.removed_gateways.push(session.gateway_id);
        }
    }
    Outcome::Done
}

fn set_fact(state: &State, resource: Resource, change: &mut ImageChange) -> Outcome {
    match Fact::try_from(resource) {
        Ok(fact) if state.image.facts.has(&fact) => {}
        Ok(fact) => change.facts.push(fact),
        Err(error) => return Outcome::Unreadable(error),
    }
    Outcome::Done
}

fn change_security(
    state: &State,
    based_on: u64,
    resources: Vec<Resource>,
    change: &mut ImageChange,
) -> Outcome {
    if security_revision(&state.image) != based_on {
        return Outcome::Outdated;
    }
    if !resources.is_empty() {
        let read = match ImageChange::of_stored(resources) {
            Ok(read) => read,
            Err(error) => return Outcome::Unreadable(error),
        };
        (change.resources, change.facts) = (read.resources, read.facts);
        change.facts.push(Fact::SecurityRevision(change.revision));
    }
    Outcome::Done
}

fn allocate_producer_ids(state: &mut State, count: u32) -> Outcome {
    let first = state.next_producer_id;
    match first.checked_add(i64::from(count)) {
        Some(next) => {
            state.next_producer_id = next;
            Outcome::ProducerIds(first)
        }
        None => Outcome::ProducerIdsExhausted,
    }
}

fn is_empty(change: &ImageChange) -> bool {
    *change
        == ImageChange {
            revision: change.revision,
            ..Default::default()
        }
}
