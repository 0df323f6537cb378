//! The entries `[[acls]]` of a cluster's file. Each has the flags of `chronik acl add`.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, anyhow, ensure};
use chronik_rest_types::{Acl, AclChanges, Acls};
use chronik_security::acl::{PatternType, Permission, ResourceType, WILDCARD};
use chronik_security::host::canonical_host;
use reqwest::{Method, StatusCode};
use serde::{Deserialize, Serialize};

use super::is_default;
use super::location::TomlLocation;
use super::plan::{ApplyPlan, ApplyStep, validate_rules};
use crate::acl::rules::AclRuleFlags;
use crate::paths::ACLS;
use crate::rest::{RestClient, has_status};

/// So many ACLs fit into one request, even with long names.
const CHECKED_AT_ONCE: usize = 250;

#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct AclEntry {
    users: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    producer: bool,
    #[serde(skip_serializing_if = "is_default")]
    consumer: bool,
    operations: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    topics: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    groups: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    transactional_ids: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    cluster: bool,
    #[serde(skip_serializing_if = "is_default")]
    prefix: bool,
    #[serde(skip_serializing_if = "is_default")]
    deny: bool,
    hosts: Option<Vec<String>>,
    #[serde(skip_serializing_if = "is_default")]
    exact_names: bool,
    #[serde(skip_serializing_if = "is_default")]
    delete: bool,
}

/// Leaves out the ACLs that a mirror has copied, and those that can match no request.
pub async fn export(
    rest: &RestClient,
    warnings: &mut Vec<String>,
) -> anyhow::Result<Vec<AclEntry>> {
    let mut acls = rest.get::<Acls>(ACLS).await?.body.acls;
    acls.retain(|acl| acl.mirror.is_none());
    acls.sort_by_key(describe_acl);
    let mut entries = Vec::new();
    for acl in &acls {
        let entry = AclEntry::from_acl(acl);
        let expressed = entry.acls(&TomlLocation::default());
        let stored = Acl {
            unmatched: None,
            ..acl.clone()
        };
        if expressed.is_ok_and(|acls| acls == [stored]) && can_be_added(rest, acl).await? {
            entries.push(entry);
        } else {
            warnings.push(format!(
                "left out an ACL that matches no request: {}",
                describe_acl(acl)
            ));
        }
    }
    Ok(entries)
}

/// An ACL with an odd name may still match a client, and a denial must not get lost.
async fn can_be_added(rest: &RestClient, acl: &Acl) -> anyhow::Result<bool> {
    if acl.unmatched.is_none() {
        return Ok(true);
    }
    let body = AclChanges {
        acls: vec![acl.clone()],
        exact_names: true,
        validate_only: true,
    };
    let checked = validate_rules::<Acls>(rest, Method::POST, ACLS, &body).await;
    if has_status(&checked, StatusCode::BAD_REQUEST) {
        return Ok(false);
    }
    checked?;
    Ok(true)
}

/// A denial is added first and removed last, so no step allows more than the cluster or the file does.
pub async fn plan(
    rest: &RestClient,
    entries: &[AclEntry],
    list: &TomlLocation,
    plan: &mut ApplyPlan,
) -> anyhow::Result<()> {
    if entries.is_empty() {
        return Ok(());
    }
    let listed = rest
        .get::<Acls>(ACLS)
        .await
        .context("cannot read the ACLs")?;
    let existing = BTreeSet::from_iter(listed.acls.iter().map(describe_acl));
    let mut named = BTreeMap::new();
    for (entry, location) in list.zip_entries(entries) {
        let acls = entry.acls(location)?;
        let mut added = acls.clone();
        added.retain(|acl| !entry.delete && !existing.contains(&describe_acl(acl)));
        for some in added.chunks(CHECKED_AT_ONCE) {
            let body = AclChanges {
                acls: some.to_vec(),
                exact_names: entry.exact_names,
                validate_only: true,
            };
            let checked = validate_rules::<Acls>(rest, Method::POST, ACLS, &body).await;
            location.annotate_error(checked)?;
        }
        for acl in acls {
            let text = describe_acl(&acl);
            let earlier = named.insert(text.clone(), (acl, entry, location));
            let agrees = earlier.is_none_or(|(_, other, _)| other.delete == entry.delete);
            ensure!(
                agrees,
                "{location}: the file both adds and removes the ACL {text}"
            );
        }
    }
    named.retain(|text, (_, entry, _)| existing.contains(text) == entry.delete);
    let mut changes = Vec::from_iter(named);
    changes.sort_by_key(|(_, (acl, entry, _))| {
        (acl.permission == Permission::Deny.to_string()) == entry.delete
    });
    let step = |(text, (acl, entry, location)): (String, (Acl, &AclEntry, &TomlLocation))| {
        let delete = entry.delete;
        let (verb, path) = if delete {
            ("remove", "/v1/acls/delete")
        } else {
            ("add", ACLS)
        };
        let body = AclChanges {
            acls: vec![acl],
            exact_names: entry.exact_names,
            validate_only: false,
        };
        ApplyStep::new(
            location,
            format!("{verb} the ACL {text}"),
            Method::POST,
            path,
            &body,
        )
        .with_deletion_flag(delete)
    };
    plan.steps.extend(changes.into_iter().map(step));
    Ok(())
}

impl AclEntry {
    fn from_acl(acl: &Acl) -> Self {
        let is_for = |resource_type: ResourceType| acl.resource_type == resource_type.to_string();
        let names = |resource_type| {
            Vec::from_iter(is_for(resource_type).then(|| acl.resource_name.clone()))
        };
        Self {
            users: vec![acl.principal.clone()],
            operations: vec![acl.operation.to_lowercase()],
            topics: names(ResourceType::Topic),
            groups: names(ResourceType::Group),
            transactional_ids: names(ResourceType::TransactionalId),
            cluster: is_for(ResourceType::Cluster),
            prefix: acl.pattern_type == PatternType::Prefixed.to_string(),
            deny: acl.permission == Permission::Deny.to_string(),
            hosts: (acl.host != WILDCARD).then(|| vec![acl.host.clone()]),
            exact_names: acl.unmatched.is_some(),
            ..Self::default()
        }
    }

    fn rules(&self, location: &TomlLocation) -> anyhow::Result<AclRuleFlags> {
        let hosts = self.hosts.clone().unwrap_or(vec![WILDCARD.to_owned()]);
        ensure!(
            !self.users.is_empty() && !hosts.is_empty(),
            "{location}: users or hosts is empty"
        );
        ensure!(
            self.producer || self.consumer || !self.operations.is_empty(),
            "{location}: give operations, or set producer or consumer"
        );
        ensure!(
            !self.consumer || !self.groups.is_empty(),
            "{location}: a consumer needs groups"
        );
        let operations = self.operations.iter().map(|name| name.parse());
        Ok(AclRuleFlags {
            principals: self.users.clone(),
            producer: self.producer,
            consumer: self.consumer,
            operations: location
                .field("operations")
                .annotate_error(operations.collect::<Result<_, _>>())?,
            topics: self.topics.clone(),
            groups: self.groups.clone(),
            transactional_ids: self.transactional_ids.clone(),
            cluster: self.cluster,
            prefix: self.prefix,
            deny: self.deny,
            hosts: hosts.iter().map(|host| canonical_host(host)).collect(),
        })
    }

    fn acls(&self, location: &TomlLocation) -> anyhow::Result<Vec<Acl>> {
        self.rules(location)?
            .acls()
            .map_err(|why| anyhow!("{location}: {why}"))
    }
}

/// No two ACLs have the same text.
fn describe_acl(acl: &Acl) -> String {
    format!(
        "{} {:?} to {} {} {} {:?} from {}",
        acl.permission,
        acl.principal,
        acl.operation,
        acl.pattern_type,
        acl.resource_type,
        acl.resource_name,
        acl.host
    )
}
