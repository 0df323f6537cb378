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

pub use brokers::check_drain;
pub use reassignment::validate_change as check_reassignment;
pub use restore::STEP_MIN as RESTORE_STEP;
pub use topic_names::TopicNames;
pub use topics::{deletion_protection, deletion_refusal};

#[cfg(test)]
mod tests;

use std::sync::Arc;

use chronik_security::change::security_revision;
use chronik_types::cluster_image::ImageChange;
use chronik_types::facts::ClusterFact;
use chronik_types::resource_configs::ResourceEntry;

use crate::command::{BecomeLeader, Command, CommandOutcome, GatewaySession};
use crate::state::MetadataState;

/// Applies one command. The returned change is already in the state's image.
pub fn apply(state: &mut MetadataState, command: Command) -> (CommandOutcome, Option<ImageChange>) {
    apply_with_observer(state, command, &mut |_, _, _| {})
}

/// Like `apply`. `observe` sees a change before the image has it.
pub(crate) fn apply_with_observer(
    state: &mut MetadataState,
    command: Command,
    observe: &mut dyn FnMut(&MetadataState, &ImageChange, &CommandOutcome),
) -> (CommandOutcome, Option<ImageChange>) {
    let mut change = ImageChange {
        revision: state.next_revision(),
        ..Default::default()
    };
    let before = invariants::IdCounters::from_state(state);
    let outcome = run_command(state, command, &mut change);
    invariants::assert_command_invariants(before, state, &change, &outcome);
    mirrors::remove_records_of_deleted_topics(&state.image, &mut change);
    since_restore::remove_records_of_deleted_topics(&state.image, &mut change);
    decisions::record_deletions(&state.image, &mut change);
    if is_change_empty(&change) && !matches!(outcome, CommandOutcome::RecordDeletionReported(_)) {
        return (outcome, None);
    }
    observe(state, &change, &outcome);
    state.apply_image_change(&change);
    (outcome, Some(change))
}

fn run_command(
    state: &mut MetadataState,
    command: Command,
    change: &mut ImageChange,
) -> CommandOutcome {
    match command {
        Command::BecomeLeader(command) => become_leader(state, command, change),
        Command::LocateController { controller, ip } => {
            controllers::update_addresses(&state.image, controller, ip, change)
        }
        Command::RegisterBroker(command) => brokers::register_broker(state, command, change),
        Command::FenceBrokers { brokers } => brokers::fence_brokers(state, &brokers, change),
        Command::RegisterGateway { gateway } => {
            if state.image.gateways.get(&gateway.gateway_id) != Some(&gateway) {
                change.gateways.push(gateway);
            }
            CommandOutcome::Done
        }
        Command::RemoveGateways { gateways } => remove_gateways(state, gateways, change),
        Command::CreateTopics { topics } => topics::create_topics(state, topics, change),
        Command::DeleteTopics { topic_ids, purges } => {
            topics::delete_topics(state, &topic_ids, purges, change)
        }
        Command::CreatePartitions { topics } => {
            topics::create_partitions(state, topics, None, change)
        }
        Command::SetTopicConfigs(command) => topics::set_configs(state, command, change),
        Command::AllocateProducerIds { count } => allocate_producer_ids(state, count),
        Command::ReportRecordDeletion(counts) => match state.image.topic(counts.topic_id) {
            Some(_) => CommandOutcome::RecordDeletionReported(counts),
            None => CommandOutcome::Outdated,
        },
        Command::RaiseProducerIds { floor } => {
            state.next_producer_id = state.next_producer_id.max(floor);
            CommandOutcome::Done
        }
        Command::ReportPartitions(command) => reports::apply_reports(state, &command, change),
        Command::AlterReassignments { changes } => {
            reassignment::alter_reassignments(state, changes, change)
        }
        Command::ActivateReassignments { partitions } => {
            reassignment::activate_reassignments(state, &partitions, change)
        }
        Command::SetWantedLeaders { leaders } => {
            reassignment::set_wanted_leaders(state, &leaders, change)
        }
        Command::SetBrokerDrain { broker_id, drain } => {
            brokers::set_drain(state, broker_id, drain, change)
        }
        Command::UnregisterBroker { broker_id } => {
            brokers::unregister_broker(state, broker_id, change)
        }
        Command::SetClusterSettings { settings } => {
            if state.image.settings != settings {
                change.settings = Some(settings);
            }
            CommandOutcome::Done
        }
        Command::SetResourceConfigs(resource) if resource.kind.is_fact() => {
            set_fact(state, resource, change)
        }
        Command::SetResourceConfigs(resource) => {
            decisions::set_resource(&state.image, resource, change);
            CommandOutcome::Done
        }
        Command::ChangeMirror(command) => mirrors::apply_mirror_command(state, command, change),
        Command::BeginAfterRestore { floor } => restore::begin_restore(state, floor, change),
        Command::ChangeSecurity {
            based_on,
            resources,
        } => change_security(state, based_on, resources, change),
        Command::Decide { decision } => {
            CommandOutcome::Decided(decisions::apply_decision(state, decision, change))
        }
    }
}

fn become_leader(
    state: &mut MetadataState,
    command: BecomeLeader,
    change: &mut ImageChange,
) -> CommandOutcome {
    let image = Arc::make_mut(&mut state.image);
    if image.cluster_id.is_empty() {
        image.cluster_id = command.cluster_id;
        if let Some(founding) = command.founding {
            change.facts = vec![
                ClusterFact::Level(founding.level),
                ClusterFact::Founding(founding.founding_id),
            ];
        }
    }
    if let Some(id) = command.leadership {
        let facts = image.leadership_facts(id, change.revision);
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
        .filter(|controller| controllers::accepts_configured_entry(image, controller.controller_id))
        .filter(|controller| image.controllers.get(&controller.controller_id) != Some(controller))
        .collect();
    CommandOutcome::Done
}

fn remove_gateways(
    state: &MetadataState,
    gateways: Vec<GatewaySession>,
    change: &mut ImageChange,
) -> CommandOutcome {
    for session in gateways {
        let present = state.image.gateways.get(&session.gateway_id);
        if present.is_some_and(|gateway| gateway.incarnation_id == session.incarnation_id) {
            change.removed_gateways.push(session.gateway_id);
        }
    }
    CommandOutcome::Done
}

fn set_fact(
    state: &MetadataState,
    resource: ResourceEntry,
    change: &mut ImageChange,
) -> CommandOutcome {
    match ClusterFact::try_from(resource) {
        Ok(fact) if state.image.facts.contains(&fact) => {}
        Ok(fact) => change.facts.push(fact),
        Err(error) => return CommandOutcome::Unreadable(error),
    }
    CommandOutcome::Done
}

fn change_security(
    state: &MetadataState,
    based_on: u64,
    resources: Vec<ResourceEntry>,
    change: &mut ImageChange,
) -> CommandOutcome {
    if security_revision(&state.image) != based_on {
        return CommandOutcome::Outdated;
    }
    if !resources.is_empty() {
        let read = match ImageChange::from_stored(resources) {
            Ok(read) => read,
            Err(error) => return CommandOutcome::Unreadable(error),
        };
        (change.resources, change.facts) = (read.resources, read.facts);
        change
            .facts
            .push(ClusterFact::SecurityRevision(change.revision));
    }
    CommandOutcome::Done
}

fn allocate_producer_ids(state: &mut MetadataState, count: u32) -> CommandOutcome {
    let first = state.next_producer_id;
    match first.checked_add(i64::from(count)) {
        Some(next) => {
            state.next_producer_id = next;
            CommandOutcome::ProducerIds(first)
        }
        None => CommandOutcome::ProducerIdsExhausted,
    }
}

fn is_change_empty(change: &ImageChange) -> bool {
    *change
        == ImageChange {
            revision: change.revision,
            ..Default::default()
        }
}
