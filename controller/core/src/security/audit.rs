//! Writes the changes of users, ACLs and quotas into the leader's audit log, and counts them.
//!
//! Invariant: every change that may have taken effect has a line, and no line has a credential.

use std::collections::BTreeSet;

use chronik_security::audit::{Event, Outcome};
use chronik_security::change::{Batch, Change, Results, RoleChange, UserChange, Via};
use chronik_security::credential::Credential;
use chronik_security::principal::{IdentitySource, Principal};
use chronik_security::user::{Role, logins_text};
use tonic::{Code, Status};

use crate::controller::Controller;
use crate::metrics::security::Kind;

const UNVERIFIED: &str =
    "unverified: the principal was named by a caller without a service's certificate";

pub fn record(
    controller: &Controller,
    batch: &Batch,
    is_unverified: bool,
    results: &Result<Results, Status>,
) {
    if results
        .as_ref()
        .is_err_and(|status| status.code() == Code::Unavailable)
    {
        return;
    }
    let user = Principal::user(&batch.actor.user);
    let (principal, listener) = match &batch.actor.via {
        Via::Kafka(listener) => (user.as_str(), listener.as_str()),
        Via::Rest => (user.as_str(), "rest"),
        Via::Controller => ("controller", ""),
    };
    for (index, change) in batch.changes.iter().enumerate() {
        let (outcome, remark, removed) = match results.as_ref().map(|results| &results[index]) {
            Ok(Ok(done)) if !done.has_effect => continue,
            Ok(Ok(done)) => (Outcome::Allowed, "", &done.removed[..]),
            Ok(Err(refusal)) => (Outcome::Denied, refusal.message.as_str(), &[][..]),
            Err(_) => (Outcome::Allowed, "the outcome is unknown", &[][..]),
        };
        let (kind, action, resource, details) = describe(change);
        if results.is_ok() {
            controller
                .metrics()
                .security
                .count_change(kind, outcome == Outcome::Allowed);
        }
        let mut remarks = vec![
            if is_unverified { UNVERIFIED } else { "" },
            remark,
            &details,
        ];
        remarks.retain(|remark| !remark.is_empty());
        let resources = if removed.is_empty() {
            vec![resource]
        } else {
            removed.iter().map(ToString::to_string).collect()
        };
        for resource in &resources {
            controller.audit().record(&Event {
                principal,
                host: &batch.actor.host,
                listener,
                action,
                resource,
                outcome,
                reason: &remarks.join("; "),
                ..Event::default()
            });
        }
    }
}

/// Kind, action, resource and details.
fn describe(change: &Change) -> (Kind, &'static str, String, String) {
    match change {
        Change::User { name, change } => {
            let (action, details) = describe_user(change);
            (Kind::User, action, name.clone(), details)
        }
        Change::GroupRole { group, role } => (
            Kind::GroupRole,
            "set-group-role",
            group.clone(),
            format!("role {}", role.map_or("none", Role::name)),
        ),
        Change::AddAcl(acl) => (Kind::Acl, "add-acl", acl.to_string(), String::new()),
        Change::RemoveAcls(filter) => (
            Kind::Acl,
            "remove-acl",
            serde_json::json!(filter).to_string(),
            String::new(),
        ),
        Change::MirrorAcl {
            mirror,
            acl,
            is_wanted,
        } => {
            let action = if *is_wanted { "add-acl" } else { "remove-acl" };
            (
                Kind::Acl,
                action,
                acl.to_string(),
                format!("mirror '{mirror}'"),
            )
        }
        Change::Logout(_) => (Kind::Session, "end-session", String::new(), String::new()),
        Change::LogoutUser { name, .. } => {
            (Kind::Session, "log-out-user", name.clone(), String::new())
        }
        Change::Quota(quota) => (
            Kind::Quota,
            "change-quota",
            quota.entity.clone(),
            serde_json::json!(quota.values).to_string(),
        ),
    }
}

fn describe_user(change: &UserChange) -> (&'static str, String) {
    let details =
        |role, credentials: Option<&[Credential]>, logins: Option<&BTreeSet<IdentitySource>>| {
            let role = match role {
                RoleChange::Keep => "unchanged",
                RoleChange::Set(role) => role.map_or("none", Role::name),
            };
            let password = match credentials {
                None => "unchanged",
                Some([]) => "none",
                Some(_) => "set",
            };
            let logins = logins.map(|listed| format!(", logins {}", logins_text(listed)));
            format!(
                "role {role}, password {password}{}",
                logins.unwrap_or_default()
            )
        };
    match change {
        UserChange::Create {
            role,
            credentials,
            logins,
        } => (
            "create-user",
            details(RoleChange::Set(*role), Some(credentials), logins.as_ref()),
        ),
        UserChange::Update {
            role,
            credentials,
            logins,
        } => (
            "change-user",
            details(*role, credentials.as_deref(), logins.as_ref()),
        ),
        UserChange::Delete => ("delete-user", String::new()),
        UserChange::SetCredential(credential) => {
            ("set-credential", credential.mechanism.name().to_owned())
        }
        UserChange::RemoveCredential(mechanism) => {
            ("remove-credential", mechanism.name().to_owned())
        }
        UserChange::FirstAdministrator { resets: false, .. } => ("create-admin", String::new()),
        UserChange::FirstAdministrator { resets: true, .. } => ("reset-admin", String::new()),
    }
}
