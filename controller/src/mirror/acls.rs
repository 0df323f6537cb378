//! Copies the ACLs for a mirror's topics and groups, and those that their producers need, with WRITE and DENY.
//!
//! Invariant: a mirror removes only ACLs that it has added, and only after a complete listing. Rights to administer the
//! cluster are never copied. ACLs that are only about switched topics stay as they are.

use std::collections::{BTreeMap, BTreeSet};

use chronik_security::acl::{
    ANY_USER, Acl, Operation, PatternType, Permission, ResourceType, WILDCARD,
};
use chronik_security::change::{Actor, Batch, CHANGES_MAX, Change};
use chronik_security::principal::ANONYMOUS;
use chronik_security::user::User;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::mirror::{Mirror, MirrorState};
use chronik_types::resource_configs::ResourceKind;
use tonic::Status;

use super::findings::{Findings, Severity};
use super::members;
use super::patterns::Filter;
use super::source::{Source, unreadable};
use crate::admin::limits::off_thread;
use crate::controller::Controller;
use crate::rpc::error;

pub const USERS_MISSING: &str =
    "passwords cannot be copied: create these users here, unless they need none";

pub async fn copy(
    controller: &Controller,
    source: &Source,
    dry_run: bool,
    findings: &mut Findings,
) {
    if source.mirror.copies_acls
        && let Err(status) = try_copy(controller, source, dry_run, findings).await
    {
        findings.add(
            Severity::Blocker,
            "acls-not-copied",
            format!("ACLs: {}", status.message()),
            "",
        );
    }
}

async fn try_copy(
    controller: &Controller,
    source: &Source,
    dry_run: bool,
    findings: &mut Findings,
) -> Result<(), Status> {
    let Some(listed) = source.client.acls().await.map_err(unreadable)? else {
        findings.add(
            Severity::Warning,
            "acls-off",
            "the source checks no ACLs, so none are added or removed",
            "",
        );
        return Ok(());
    };
    let (image, mirror) = (controller.image(), source.mirror.clone());
    let (changes, missing_count) = off_thread(move || plan(&image, &mirror, listed)).await?;
    if missing_count > 0 {
        // Only administrators may see the names of users.
        let message = format!(
            "principals of copied ACLs without a user here: {missing_count}; see `chronik mirror check`"
        );
        findings.add(Severity::Warning, "users-missing", message, "");
    }
    for chunk in changes.chunks(CHANGES_MAX) {
        let batch = Batch {
            validate_only: dry_run,
            ..Batch::new(Actor::controller(), chunk.to_vec())
        };
        for result in crate::security::change_here(controller, batch, false).await? {
            result.map_err(error::refusal)?;
        }
    }
    Ok(())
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

/// The changes, and the number of principals without a user.
pub(super) fn plan(
    image: &ClusterImage,
    mirror: &Mirror,
    listed: Vec<Acl>,
) -> (Vec<Change>, usize) {
    let members = members(image, &mirror.name);
    let topics = |is_copying: bool| {
        let chosen = members
            .iter()
            .filter(|(_, record)| (record.state == MirrorState::Copying) == is_copying);
        Filter::new(
            &Vec::from_iter(chosen.map(|(topic, _)| topic.name.to_string())),
            &[],
        )
    };
    let (copying, switched) = (topics(true), topics(false));
    let groups = Filter::new(&mirror.groups, &mirror.exclude_groups);
    let is_taken = |acl: &Acl| match acl.resource_type {
        ResourceType::Topic => is_about(acl, &copying),
        ResourceType::Group => is_about(acl, &groups),
        _ => is_for_clients(acl),
    };
    let is_frozen = |acl: &Acl| {
        acl.resource_type == ResourceType::Topic && is_about(acl, &switched) && !is_taken(acl)
    };
    let resources = &image.resource_configs;
    let are_own = resources
        .of(ResourceKind::Acl)
        .values()
        .map(|stored| stored.values().any(|one| *one == mirror.name));
    let present: BTreeMap<Acl, bool> = Acl::all(resources).zip(are_own).collect();
    let listed = BTreeSet::from_iter(listed);
    let taken = Vec::from_iter(listed.iter().filter(|acl| is_taken(acl)));
    let added = taken
        .iter()
        .filter(|acl| !present.contains_key(acl))
        .map(|acl| (*acl, true));
    let removed = present
        .iter()
        .filter(|(acl, is_own)| **is_own && !listed.contains(acl) && !is_frozen(acl));
    let mut changes = Vec::from_iter(added.chain(removed.map(|(acl, _)| (acl, false))));
    // What takes rights away comes first, in case the changes need several commands.
    changes.sort_by_key(|(acl, is_wanted)| (acl.permission == Permission::Allow) == *is_wanted);
    let changes = changes
        .into_iter()
        .map(|(acl, is_wanted)| Change::MirrorAcl {
            mirror: mirror.name.clone(),
            acl: acl.clone(),
            is_wanted,
        });
    let principals = BTreeSet::from_iter(taken.iter().map(|acl| &acl.principal));
    (
        changes.collect(),
        principals
            .into_iter()
            .filter(|one| lacks_user(image, one))
            .count(),
    )
}

fn is_about(acl: &Acl, names: &Filter) -> bool {
    match acl.pattern_type {
        PatternType::Literal if acl.resource_name == WILDCARD => names.overlaps(""),
        PatternType::Literal => names.takes(&acl.resource_name),
        PatternType::Prefixed => names.overlaps(&acl.resource_name),
    }
}
