//! Copies the ACLs for a mirror's topics and groups, and those that their producers need, with WRITE and DENY.
//!
//! Invariant: an ALLOW comes with every DENY that limits it. A mirror removes only ACLs that it has added, and only
//! after a complete listing by a source that still has its topics. Rights to administer the cluster are never copied.
//! What the source changes after a switch does not reach the switched topics and their clients.

use std::collections::{BTreeMap, BTreeSet};

use chronik_controller_core::security;
use chronik_controller_metadata::error;
use chronik_controller_metadata::limits::off_thread;
use chronik_kafka_client::Metadata;
use chronik_security::acl::{
    ANY_USER, Acl, Operation, PatternType, Permission, ResourceType, WILDCARD,
};
use chronik_security::change::{Actor, Batch, CHANGES_MAX, Change};
use chronik_security::principal::{ANONYMOUS, GROUP_PREFIX};
use chronik_security::user::User;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::mirror::{Mirror, MirrorState};
use chronik_types::resource_configs::ResourceKind;
use tonic::Status;

use crate::controller::MirrorController;
use crate::findings::{Findings, Severity};
use crate::patterns::Filter;
use crate::source::{SourceCluster, unreadable};
use crate::{member, members};

pub const USERS_MISSING: &str =
    "passwords cannot be copied: create these users here, unless they need none";

/// Its findings have no names of users, which only administrators may see.
#[derive(Debug, Default)]
pub struct Plan {
    pub changes: Vec<Change>,
    /// The source checks no ACLs.
    is_off: bool,
    /// Principals without a user here.
    missing_count: usize,
    /// Changes at the source that would reach a switched topic or its clients.
    spared_count: usize,
    /// Topics that the source has lost, if that keeps an ACL from being removed.
    lost_topics: Vec<String>,
}

/// The names that a mirror's ACLs are for.
struct Scope<'a> {
    image: &'a ClusterImage,
    mirror: &'a str,
    topics: Filter,
    groups: Filter,
    /// The topics that are copied, or about to be. Some may no longer match the patterns.
    copied_names: Vec<String>,
    copied: Filter,
    switched: Filter,
    /// The principals with a right to a switched topic.
    moved: BTreeSet<&'a str>,
    /// Whether one of them can stand for any user.
    has_shared_moved: bool,
    lost_topics: Vec<String>,
}

/// ACLs of one permission. Those of principals that can stand for any user are all under `ANY_USER`.
struct ByPrincipal<'a>(BTreeMap<&'a str, Vec<&'a Acl>>);

/// After an error, a DENY may be missing here.
pub async fn copy(
    controller: &MirrorController,
    source: &SourceCluster,
    dry_run: bool,
) -> Result<Plan, Status> {
    if !source.mirror.copies_acls {
        return Ok(Plan::default());
    }
    let Some(listed) = source.client.acls().await.map_err(unreadable)? else {
        return Ok(Plan {
            is_off: true,
            ..Plan::default()
        });
    };
    // Read after the ACLs: a source that had lost those has lost its topics by now, too.
    let metadata = source.followed(&controller.image()).await?;
    let (image, mirror) = (controller.image(), source.mirror.clone());
    let planned = off_thread(move || plan(&image, &mirror, listed, &metadata)).await?;
    for chunk in planned.changes.chunks(CHANGES_MAX) {
        let batch = Batch {
            validate_only: dry_run,
            ..Batch::new(Actor::controller(), chunk.to_vec())
        };
        for result in security::change_here(controller, batch, false).await? {
            result.map_err(error::refusal)?;
        }
    }
    Ok(planned)
}

pub fn report(copied: &Result<Plan, Status>, findings: &mut Findings) {
    let plan = match copied {
        Ok(plan) => plan,
        Err(status) => {
            let message = format!("ACLs, and so new topics: {}", status.message());
            return findings.add(Severity::Blocker, "acls-not-copied", message, "");
        }
    };
    if plan.is_off {
        let message = "the source checks no ACLs, so none are added or removed";
        findings.add(Severity::Warning, "acls-off", message, "");
    }
    if plan.missing_count > 0 {
        let message = format!(
            "principals of copied ACLs without a user here: {}; see `chronik mirror check`",
            plan.missing_count
        );
        findings.add(Severity::Warning, "users-missing", message, "");
    }
    if plan.spared_count > 0 {
        let message = format!(
            "changes of ACLs at the source that are kept from switched topics and their clients: {}; make them here \
             if they should apply",
            plan.spared_count
        );
        findings.add(Severity::Warning, "acls-spared", message, "");
    }
    for topic in &plan.lost_topics {
        let message = "ACLs that the source no longer has stay here, because it has lost topics too: fail over or \
                       delete their copies";
        findings.add(Severity::Blocker, "acls-kept", message, topic);
    }
}

/// Whether any mirror could copy it.
pub fn is_for_clients(acl: &Acl) -> bool {
    match acl.resource_type {
        ResourceType::Topic | ResourceType::Group | ResourceType::TransactionalId => true,
        ResourceType::Cluster => acl.operation == Operation::IdempotentWrite,
        ResourceType::DelegationToken | ResourceType::User => false,
    }
}

pub fn lacks_user(image: &ClusterImage, principal: &str) -> bool {
    let name = principal
        .strip_prefix("User:")
        .filter(|name| principal != ANY_USER && *name != ANONYMOUS);
    name.is_some_and(|name| User::find(&image.resource_configs, name).is_none())
}

/// `metadata` has all topics of the source that the mirror follows.
pub(super) fn plan(
    image: &ClusterImage,
    mirror: &Mirror,
    listed: Vec<Acl>,
    metadata: &Metadata,
) -> Plan {
    let resources = &image.resource_configs;
    let are_own = resources
        .of(ResourceKind::Acl)
        .values()
        .map(|stored| stored.values().any(|one| *one == mirror.name));
    let present: BTreeMap<Acl, bool> = Acl::all(resources).zip(are_own).collect();
    let own = Vec::from_iter(present.keys().filter(|acl| present[*acl]));
    let scope = Scope::new(image, mirror, metadata, &present);
    let listed = BTreeSet::from_iter(listed.into_iter().map(for_clients));
    let chosen = listed.iter().filter(|acl| scope.chooses(acl));
    let allows = ByPrincipal::new(Permission::Allow, chosen.chain(own.iter().copied()));
    let taken = Vec::from_iter(
        listed
            .iter()
            .filter(|acl| scope.chooses(acl) || allows.overlap(acl)),
    );
    let principals = BTreeSet::from_iter(taken.iter().map(|acl| acl.principal.as_str()));
    let mut plan = Plan {
        missing_count: principals
            .into_iter()
            .filter(|one| lacks_user(image, one))
            .count(),
        ..Plan::default()
    };

    let new = Vec::from_iter(taken.into_iter().filter(|acl| !present.contains_key(*acl)));
    let wanted = plan.additions(&scope, &new);
    let gone = own
        .into_iter()
        .filter(|acl| !listed.contains(*acl) && !wanted.contains(*acl));
    let removed = plan.removals(&scope, gone.collect());
    let added = wanted.iter().filter(|acl| !present.contains_key(*acl));
    let mut changes = Vec::from_iter(added.map(|acl| (acl, true)));
    changes.extend(removed.into_iter().map(|acl| (acl, false)));
    // What takes rights away comes first, in case the changes need several commands or reach a limit.
    changes.sort_by_key(|(acl, is_wanted)| match (acl.permission, *is_wanted) {
        (Permission::Allow, false) => 0,
        (Permission::Deny, true) => 1,
        (Permission::Allow, true) => 2,
        (Permission::Deny, false) => 3,
    });
    let changes = changes
        .into_iter()
        .map(|(acl, is_wanted)| Change::MirrorAcl {
            mirror: mirror.name.clone(),
            acl: acl.clone(),
            is_wanted,
        });
    plan.changes = changes.collect();
    plan
}

impl Plan {
    /// A new ACL that would reach what has moved is narrowed to the topics that are still copied.
    fn additions(&mut self, scope: &Scope, new: &[&Acl]) -> BTreeSet<Acl> {
        let reaching = new.iter().copied().filter(|acl| scope.reaches_moved(acl));
        let spared_denials = ByPrincipal::new(Permission::Deny, reaching);
        let mut wanted = BTreeSet::new();
        for acl in new.iter().copied() {
            // A principal that has moved can have other applications, which need their groups later.
            let is_harmless =
                acl.permission == Permission::Allow && acl.resource_type != ResourceType::Topic;
            if (scope.reaches_moved(acl) && !is_harmless) || spared_denials.overlap(acl) {
                self.spared_count += usize::from(!is_for_one_topic(acl));
                wanted.extend(scope.narrowed(acl));
            } else {
                wanted.insert(acl.clone());
            }
        }
        wanted
    }

    /// Which of the ACLs that the source no longer has are removed here.
    fn removals<'a>(&mut self, scope: &Scope, mut gone: Vec<&'a Acl>) -> Vec<&'a Acl> {
        gone.retain(|acl| !(is_for_one_topic(acl) && scope.reaches_moved(acl)));
        let reaching = gone.iter().copied().filter(|acl| scope.reaches_moved(acl));
        let spared_allows = ByPrincipal::new(Permission::Allow, reaching);
        let (spared, removed): (Vec<&Acl>, Vec<&Acl>) = gone
            .iter()
            .copied()
            .partition(|acl| scope.reaches_moved(acl) || spared_allows.overlap(acl));
        self.spared_count += spared.len();
        if removed.is_empty() || scope.lost_topics.is_empty() {
            return removed;
        }
        self.lost_topics.clone_from(&scope.lost_topics);
        Vec::new()
    }
}

impl<'a> Scope<'a> {
    fn new(
        image: &'a ClusterImage,
        mirror: &'a Mirror,
        metadata: &Metadata,
        present: &'a BTreeMap<Acl, bool>,
    ) -> Self {
        let ids = BTreeSet::from_iter(metadata.topics.iter().map(|topic| topic.topic_id));
        let names = metadata.topics.iter().map(|topic| topic.name.clone());
        let mut copied_names =
            Vec::from_iter(names.filter(|name| image.topic_by_name(name).is_none()));
        let (mut switched, mut lost_topics) = (Vec::new(), Vec::new());
        for (topic, record) in members(image, &mirror.name) {
            if record.state == MirrorState::Copying && !ids.contains(&record.source_topic_id) {
                lost_topics.push(topic.name.to_string());
            }
            if record.state < MirrorState::Stopping {
                copied_names.push(topic.name.to_string());
            } else {
                switched.push(topic.name.to_string());
            }
        }
        let switched = Filter::new(&switched, &[]);
        let moved: BTreeSet<&str> = present
            .keys()
            .filter(|acl| acl.permission == Permission::Allow)
            .filter(|acl| acl.resource_type == ResourceType::Topic && is_about(acl, &switched))
            .map(|acl| acl.principal.as_str())
            .collect();
        Self {
            image,
            mirror: &mirror.name,
            topics: Filter::new(&mirror.topics, &mirror.exclude_topics),
            groups: Filter::new(&mirror.groups, &mirror.exclude_groups),
            copied: Filter::new(&copied_names, &[]),
            copied_names,
            switched,
            has_shared_moved: moved.iter().any(|one| is_shared(one)),
            moved,
            lost_topics,
        }
    }

    fn chooses(&self, acl: &Acl) -> bool {
        let name = &acl.resource_name;
        match acl.resource_type {
            // A topic of this cluster can have the name of one at the source.
            ResourceType::Topic
                if is_for_one_topic(acl)
                    && self.image.topic_by_name(name).is_some()
                    && member(self.image, self.mirror, name).is_none() =>
            {
                false
            }
            ResourceType::Topic => is_about(acl, &self.topics) || is_about(acl, &self.copied),
            ResourceType::Group => is_about(acl, &self.groups),
            _ => is_for_clients(acl),
        }
    }

    /// Only its principal links a group or a transactional id to a topic.
    fn reaches_moved(&self, acl: &Acl) -> bool {
        match acl.resource_type {
            ResourceType::Topic => is_about(acl, &self.switched),
            _ if is_shared(&acl.principal) => !self.moved.is_empty(),
            _ => self.has_shared_moved || self.moved.contains(acl.principal.as_str()),
        }
    }

    /// The same rule for each copied topic that it covers.
    fn narrowed(&self, acl: &Acl) -> Vec<Acl> {
        let covered = self
            .copied_names
            .iter()
            .filter(|name| acl.resource_type == ResourceType::Topic && acl.covers_name(name));
        let literal = covered.map(|name| Acl {
            pattern_type: PatternType::Literal,
            resource_name: name.clone(),
            ..acl.clone()
        });
        literal.collect()
    }
}

impl<'a> ByPrincipal<'a> {
    fn new(permission: Permission, acls: impl Iterator<Item = &'a Acl>) -> Self {
        let mut all: BTreeMap<&'a str, Vec<&'a Acl>> = BTreeMap::new();
        for acl in acls.filter(|acl| acl.permission == permission) {
            let principal = if is_shared(&acl.principal) {
                ANY_USER
            } else {
                acl.principal.as_str()
            };
            all.entry(principal).or_default().push(acl);
        }
        Self(all)
    }

    /// Whether `acl` has the other permission, and some request could match both it and one of these.
    fn overlap(&self, acl: &Acl) -> bool {
        let meets = |other: &&Acl| match (acl.permission, other.permission) {
            (Permission::Deny, Permission::Allow) => limits(acl, other),
            (Permission::Allow, Permission::Deny) => limits(other, acl),
            _ => false,
        };
        if is_shared(&acl.principal) {
            return self.0.values().flatten().any(meets);
        }
        let principals = [acl.principal.as_str(), ANY_USER];
        principals
            .into_iter()
            .filter_map(|one| self.0.get(one))
            .flatten()
            .any(meets)
    }
}

/// Whether it can stand for any user. Only the identity provider has the members of a group.
fn is_shared(principal: &str) -> bool {
    principal == ANY_USER || principal.starts_with(GROUP_PREFIX)
}

/// Leaves principals and hosts aside.
fn limits(deny: &Acl, allow: &Acl) -> bool {
    // Other operations imply the right to describe.
    let meets_any = matches!(
        deny.operation,
        Operation::All | Operation::Describe | Operation::DescribeConfigs
    );
    deny.resource_type == allow.resource_type
        && (deny.resource_type != ResourceType::Cluster || is_for_clients(deny))
        && (meets_any || [Operation::All, deny.operation].contains(&allow.operation))
        && (deny.covers_name(&allow.resource_name) || allow.covers_name(&deny.resource_name))
}

/// Of a DENY of everything on the cluster, only the part for producers is copied.
fn for_clients(mut acl: Acl) -> Acl {
    if (acl.permission, acl.operation, acl.resource_type)
        == (Permission::Deny, Operation::All, ResourceType::Cluster)
    {
        acl.operation = Operation::IdempotentWrite;
    }
    acl
}

fn is_for_one_topic(acl: &Acl) -> bool {
    acl.resource_type == ResourceType::Topic
        && acl.pattern_type == PatternType::Literal
        && acl.resource_name != WILDCARD
}

fn is_about(acl: &Acl, names: &Filter) -> bool {
    match acl.pattern_type {
        PatternType::Literal if acl.resource_name == WILDCARD => names.overlaps(""),
        PatternType::Literal => names.takes(&acl.resource_name),
        PatternType::Prefixed => names.overlaps(&acl.resource_name),
    }
}
