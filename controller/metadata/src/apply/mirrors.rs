//! Changes mirrors and their topics.
//!
//! Invariant: a topic is marked as a mirror's in the revision that creates it. A stopped mirror has no topic that is
//! copied or held, and a sync that was planned before a switch changes no switched topic.

use std::collections::{HashMap, HashSet};

use chronik_types::cluster_image::{ClusterImage, ImageChange};
use chronik_types::facts::Fact;
use chronik_types::id::TopicId;
use chronik_types::mirror::{Mirror, MirrorState, MirrorTopic};
use chronik_types::resource_configs::{Resource, ResourceKind};

use super::topics;
use crate::command::mirror::{MirrorAction, MirrorCommand, MirrorStep, settings_of};
use crate::command::{Outcome, TopicPlan};
use crate::state::State;

pub fn apply(state: &mut State, command: MirrorCommand, change: &mut ImageChange) -> Outcome {
    let MirrorCommand {
        name,
        expected,
        action,
    } = command;
    let image = &state.image;
    if settings_of(image, &name) != expected {
        return Outcome::Outdated;
    }
    let is_active = image.mirror(&name).is_some_and(|mirror| !mirror.is_stopped);
    let is_copied = |id| {
        image
            .mirror_topic(id)
            .is_some_and(|one| one.mirror == name && one.state == MirrorState::Copying)
    };
    match action {
        MirrorAction::Store { settings, steps } => match Mirror::of_settings(&name, settings) {
            Ok(mirror) => store(image, &mirror, &steps, change),
            Err(error) => Outcome::Unreadable(error),
        },
        MirrorAction::Delete => delete(image, &name, change),
        MirrorAction::CreateTopics(plans) if is_active => create(state, &name, plans, change),
        MirrorAction::CreatePartitions(plans)
            if plans.iter().all(|plan| is_copied(plan.topic_id)) =>
        {
            topics::create_partitions(state, plans, Some(&name), change)
        }
        MirrorAction::SetConfigs(commands)
            if commands.iter().all(|one| is_copied(one.topic_id)) =>
        {
            let results = commands
                .into_iter()
                .map(|one| topics::replace_configs(state, one, change));
            Outcome::Topics(results.collect())
        }
        MirrorAction::CreateTopics(_)
        | MirrorAction::CreatePartitions(_)
        | MirrorAction::SetConfigs(_) => Outcome::Outdated,
    }
}

/// Removes the records of the topics that `change` deletes.
pub fn forget_deleted(image: &ClusterImage, change: &mut ImageChange) {
    let mirrored = change
        .removed_topics
        .iter()
        .filter(|id| image.mirror_topic(**id).is_some());
    change.facts.extend(mirrored.copied().map(without_record));
}

fn store(
    image: &ClusterImage,
    mirror: &Mirror,
    steps: &[MirrorStep],
    change: &mut ImageChange,
) -> Outcome {
    let is_current = |step: &MirrorStep| {
        image
            .topic(step.topic_id)
            .is_some_and(|topic| topic.partitions.len() == step.partition_count)
            && image.mirror_topic(step.topic_id).map(|record| record.epoch) == step.epoch
    };
    let name = mirror.name.as_str();
    let stepped = HashSet::<_>::from_iter(steps.iter().map(|one| one.topic_id));
    let is_left_out = |(id, record): (TopicId, MirrorTopic)| {
        record.mirror == name && record.state < MirrorState::Stopping && !stepped.contains(&id)
    };
    if !steps.iter().all(is_current) || mirror.is_stopped && image.mirror_topics().any(is_left_out)
    {
        return Outcome::Outdated;
    }
    if image.mirror(name).as_ref() != Some(mirror) {
        change.facts.push(mirror.fact());
        if mirror.is_stopped && mirror.copies_acls {
            // A copy of ACLs that is planned already must not be applied after this.
            change.facts.push(Fact::SecurityRevision(change.revision));
        }
    }
    for step in steps {
        let kept_epoch = step.epoch.filter(|_| step.state == MirrorState::Stopped);
        let record = MirrorTopic {
            mirror: name,
            source_topic_id: step.source_topic_id,
            state: step.state,
            epoch: kept_epoch.unwrap_or(change.revision),
        };
        if image.mirror_topic(step.topic_id) != Some(record) {
            change.facts.push(record.fact(step.topic_id));
        }
    }
    Outcome::Done
}

fn delete(image: &ClusterImage, name: &str, change: &mut ImageChange) -> Outcome {
    let own = || {
        image
            .mirror_topics()
            .filter(|(_, record)| record.mirror == name)
    };
    if own().any(|(_, record)| record.state != MirrorState::Stopped) {
        return Outcome::Outdated;
    }
    // Otherwise a later mirror of this name would remove them.
    let (kind, resources) = (ResourceKind::Acl, &image.resource_configs);
    let acls = resources
        .of(kind)
        .keys()
        .filter(|acl| resources.text(kind, acl) == Some(name));
    change
        .resources
        .extend(acls.map(|acl| Resource::with_value(kind, acl, "")));
    if !change.resources.is_empty() {
        change.facts.push(Fact::SecurityRevision(change.revision));
    }
    change.facts.extend(own().map(|(id, _)| without_record(id)));
    change.facts.push(Fact::Mirror(name.to_owned(), None));
    Outcome::Done
}

fn create(
    state: &mut State,
    mirror: &str,
    plans: Vec<(TopicPlan, TopicId)>,
    change: &mut ImageChange,
) -> Outcome {
    let source_ids: HashMap<_, _> = plans
        .iter()
        .map(|(plan, source_id)| (plan.topic_id, *source_id))
        .collect();
    let outcome = topics::create(
        state,
        plans.into_iter().map(|(plan, _)| plan).collect(),
        change,
    );
    for topic in &change.topics {
        let record = MirrorTopic {
            mirror,
            source_topic_id: source_ids[&topic.topic_id],
            state: MirrorState::Copying,
            epoch: change.revision,
        };
        change.facts.push(record.fact(topic.topic_id));
    }
    outcome
}

fn without_record(topic_id: TopicId) -> Fact {
    Fact::MirrorTopic(topic_id, None)
}
