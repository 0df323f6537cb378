//! The rules for changing a user, and the role of a group.
//!
//! Invariant: nothing that a gateway passes on leads to a role, whichever actor it names. No change locks out the last
//! administrator.

use std::collections::BTreeSet;

use chronik_types::resource_configs::{ResourceConfigs, ResourceEntry, ResourceKind};

use super::{
    RequestOrigin, RoleChange, SecurityActor, SecurityChangeEffect, SecurityRefusal,
    SecurityRefusalCause, SecurityResourcesDraft, UserChange,
};
use crate::acl::WILDCARD;
use crate::credential::ScramCredential;
use crate::principal::{ANONYMOUS, GROUP_BYTES_MAX, IdentitySource, Principal};
use crate::user::{
    ClusterUser, LOGINS, ONE_PASSWORD, UserRole, allowed_login_methods, credentials_share_password,
    has_password, is_stored_user, login_methods_text,
};

const NAME_BYTES_MAX: usize = 512;
const SALT_BYTES_MAX: usize = 1024;
/// The config of a user's resources, or of a group's role, that holds its `CredentialTrust`. Absent for `Confirmed`.
const SET_BY: &str = "set-by";

/// Where a user's password and role come from. A change passes on the trust of its actor, and never more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum CredentialTrust {
    /// A Kafka client without a login.
    Anonymous,
    /// A Kafka client. Only its gateway vouches for it, so it never counts as an administrator.
    Client,
    /// Anyone who could reach REST while it asked for no login.
    Open,
    /// A controller's `admin-password-file`, directly or through other administrators.
    Confirmed,
}

impl CredentialTrust {
    pub fn of_user(resources: &ResourceConfigs, name: &str) -> Self {
        let kinds = [ResourceKind::Role, ResourceKind::Credentials];
        let stored = kinds
            .into_iter()
            .find_map(|kind| resources.get(kind, name).get(SET_BY));
        Self::from_stored(stored)
    }

    pub fn of_group(resources: &ResourceConfigs, group: &str) -> Self {
        Self::from_stored(resources.get(ResourceKind::GroupRole, group).get(SET_BY))
    }

    fn from_stored(stored: Option<&String>) -> Self {
        let is_stored = |trust: &Self| trust.stored_name() == stored.map(String::as_str);
        [Self::Confirmed, Self::Open, Self::Client]
            .into_iter()
            .find(is_stored)
            .unwrap_or(Self::Anonymous)
    }

    /// Whether it was created without authentication, directly or through another such user.
    pub fn is_anonymous(self) -> bool {
        matches!(self, Self::Anonymous | Self::Open)
    }

    pub(super) fn of_actor(resources: &ResourceConfigs, actor: &SecurityActor) -> Self {
        let is_anonymous =
            actor.user == ANONYMOUS || Self::of_user(resources, &actor.user).is_anonymous();
        let of_client = if is_anonymous {
            Self::Anonymous
        } else {
            Self::Client
        };
        match actor.via {
            RequestOrigin::Controller => Self::Confirmed,
            RequestOrigin::Rest if actor.user == ANONYMOUS => Self::Open,
            RequestOrigin::Rest => {
                Self::of_administrator(resources, &actor.principal()).unwrap_or(of_client)
            }
            RequestOrigin::Kafka(_) => of_client,
        }
    }

    /// The highest trust among the user and the groups that make it an administrator.
    fn of_administrator(resources: &ResourceConfigs, principal: &Principal) -> Option<Self> {
        let (name, administer) = (principal.name(), Some(UserRole::Administer));
        let is_own = UserRole::of_user(resources, name) == administer
            && is_stored_user(resources, principal);
        let groups = principal
            .groups()
            .filter(|group| UserRole::of_group(resources, group) == administer);
        groups
            .map(|group| Self::of_group(resources, group))
            .chain(is_own.then(|| Self::of_user(resources, name)))
            .max()
    }

    /// For a user with keys from both.
    fn combine(self, other: Self) -> Self {
        match self.min(other) {
            Self::Client if self.max(other) == Self::Open => Self::Anonymous,
            lower => lower,
        }
    }

    fn config_entry(self) -> Option<(String, String)> {
        Some((SET_BY.to_owned(), self.stored_name()?.to_owned()))
    }

    fn stored_name(self) -> Option<&'static str> {
        match self {
            Self::Anonymous => Some("anonymous"),
            Self::Client => Some("client"),
            Self::Open => Some("open"),
            Self::Confirmed => None,
        }
    }
}

/// Why a text cannot be the name of a user.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidUserName {
    #[error("a user's name has 1 to {NAME_BYTES_MAX} bytes")]
    Length,
    #[error("a user's name must not contain control characters")]
    ControlCharacter,
    #[error("'{name}' has a meaning of its own in ACLs, and cannot be a user")]
    Reserved { name: String },
}

pub fn check_user_name(name: &str) -> Result<(), InvalidUserName> {
    if name.is_empty() || name.len() > NAME_BYTES_MAX {
        return Err(InvalidUserName::Length);
    }
    if name.contains(char::is_control) {
        return Err(InvalidUserName::ControlCharacter);
    }
    if [ANONYMOUS, WILDCARD].contains(&name) {
        return Err(InvalidUserName::Reserved {
            name: name.to_owned(),
        });
    }
    Ok(())
}

/// `trust` is that of the actor.
pub fn set_group_role(
    draft: &mut SecurityResourcesDraft,
    trust: CredentialTrust,
    group: &str,
    role: Option<UserRole>,
) -> Result<SecurityChangeEffect, SecurityRefusal> {
    if trust <= CredentialTrust::Client {
        return Err(SecurityRefusalCause::Forbidden
            .with_message("only an administrator may change the role of a group"));
    }
    if !(1..=GROUP_BYTES_MAX).contains(&group.len())
        || group.contains(char::is_control)
        || group == WILDCARD
    {
        return Err(SecurityRefusalCause::Invalid.with_message(format!(
            "a group's name has 1 to {GROUP_BYTES_MAX} bytes and no control characters, and is not '*'"
        )));
    }
    let resource = match role {
        Some(role) => {
            let mut resource =
                ResourceEntry::with_value(ResourceKind::GroupRole, group, role.name());
            resource.configs.extend(trust.config_entry());
            resource
        }
        None if UserRole::of_group(draft.resources(), group).is_none() => {
            return Err(
                SecurityRefusalCause::NotFound.with_message(format!("group '{group}' has no role"))
            );
        }
        None => ResourceEntry::tombstone(ResourceKind::GroupRole, group.to_owned()),
    };
    draft.set_resources("roles of groups", [resource])
}

/// `trust` is that of the actor.
pub fn apply_user_change(
    draft: &mut SecurityResourcesDraft,
    origin: &RequestOrigin,
    trust: CredentialTrust,
    name: &str,
    change: &UserChange,
) -> Result<SecurityChangeEffect, SecurityRefusal> {
    check_user_name(name).map_err(|why| SecurityRefusalCause::Invalid.with_message(why))?;
    let resources = draft.resources();
    let old = ClusterUser::find(resources, name).unwrap_or_else(|| ClusterUser {
        name: name.to_owned(),
        role: None,
        credentials: Vec::new(),
    });
    let is_allowed = match change {
        UserChange::SetCredential(_) | UserChange::RemoveCredential(_) => {
            old.role.is_none() || trust > CredentialTrust::Client
        }
        UserChange::FirstAdministrator { .. } => *origin == RequestOrigin::Controller,
        UserChange::Create { .. } | UserChange::Update { .. } | UserChange::Delete => {
            *origin == RequestOrigin::Rest && trust > CredentialTrust::Client
        }
    };
    if !is_allowed {
        return Err(SecurityRefusalCause::Forbidden.with_message(format!(
            "only an administrator may change user '{name}', and only by REST"
        )));
    }
    let is_confirmed = |name| {
        has_password(resources, name)
            && CredentialTrust::of_user(resources, name) == CredentialTrust::Confirmed
    };
    if matches!(change, UserChange::FirstAdministrator { resets: false, .. })
        && administrators(resources).any(is_confirmed)
    {
        return Ok(SecurityChangeEffect::default());
    }
    let had_one_password = credentials_share_password(resources, name);
    let new = user_after_change(old.clone(), had_one_password, change)?;
    let is_one_password = if new.credentials == old.credentials {
        had_one_password
    } else {
        // Only Kafka's protocol sets one credential at a time.
        new.credentials.len() > 1 && !matches!(change, UserChange::SetCredential(_))
    };
    let listed = login_methods_after_change(allowed_login_methods(resources, name), &new, change)?
        .map(|listed| (LOGINS.to_owned(), login_methods_text(&listed)));
    check_administrator_remains(resources, &old, &new)?;
    let keeps_password = *origin != RequestOrigin::Controller
        && new
            .credentials
            .iter()
            .any(|one| old.credentials.contains(one));
    let new_trust = if keeps_password {
        trust.combine(CredentialTrust::of_user(resources, name))
    } else {
        trust
    };
    if new.role > old.role && new_trust < trust {
        return Err(SecurityRefusalCause::Conflict.with_message(format!(
            "the password of user '{name}' was set by a Kafka client or without a login, so others may know it: set a \
             new password together with the role"
        )));
    }
    let mut stored = new.to_resources();
    for resource in stored
        .iter_mut()
        .filter(|resource| !resource.configs.is_empty())
    {
        resource.configs.extend(new_trust.config_entry());
        resource.configs.extend(listed.clone());
        if is_one_password && resource.kind == ResourceKind::Credentials {
            resource
                .configs
                .insert(ONE_PASSWORD.to_owned(), "true".to_owned());
        }
    }
    draft.set_resources("users", stored)
}

/// The logins that `user` lists after the change.
fn login_methods_after_change(
    old: Option<BTreeSet<IdentitySource>>,
    user: &ClusterUser,
    change: &UserChange,
) -> Result<Option<BTreeSet<IdentitySource>>, SecurityRefusal> {
    let has_password = !user.credentials.is_empty();
    match change {
        UserChange::Create {
            logins: Some(given),
            ..
        }
        | UserChange::Update {
            logins: Some(given),
            ..
        } => {
            if given.is_empty() || given.contains(&IdentitySource::Password) != has_password {
                return Err(SecurityRefusalCause::Invalid.with_message(
                    "a user needs a way to log in, and lists 'password' exactly if it has a password",
                ));
            }
            Ok(Some(given.clone()))
        }
        UserChange::Create { .. } | UserChange::FirstAdministrator { .. } => {
            Ok((has_password && user.role.is_some()).then(|| [IdentitySource::Password].into()))
        }
        _ => {
            let kept = old.map(|mut listed| {
                listed.remove(&IdentitySource::Password);
                listed.extend(has_password.then_some(IdentitySource::Password));
                listed
            });
            Ok(kept.filter(|listed| !listed.is_empty()))
        }
    }
}

fn user_after_change(
    mut user: ClusterUser,
    is_one_password: bool,
    change: &UserChange,
) -> Result<ClusterUser, SecurityRefusal> {
    let name = user.name.clone();
    match change.clone() {
        UserChange::Create { .. } if user_exists(&user) => {
            return Err(SecurityRefusalCause::Exists.with_message(format!("user '{name}' exists")));
        }
        UserChange::Update { .. } | UserChange::Delete if !user_exists(&user) => {
            return Err(
                SecurityRefusalCause::NotFound.with_message(format!("there is no user '{name}'"))
            );
        }
        UserChange::RemoveCredential(mechanism) if user.credential(mechanism).is_none() => {
            return Err(SecurityRefusalCause::NotFound.with_message(format!(
                "user '{name}' has no {} credential",
                mechanism.name()
            )));
        }
        UserChange::Create {
            role, credentials, ..
        } => (user.role, user.credentials) = (role, credentials),
        UserChange::Update {
            role,
            credentials,
            logins,
        } => {
            if let RoleChange::Set(role) = role {
                user.role = role;
            }
            if logins.is_some_and(|listed| !listed.contains(&IdentitySource::Password)) {
                user.credentials.clear();
            }
            user.credentials = credentials.unwrap_or(user.credentials);
        }
        UserChange::Delete => (user.role, user.credentials) = (None, Vec::new()),
        UserChange::SetCredential(credential) if user.credentials.contains(&credential) => {}
        UserChange::SetCredential(credential) => {
            let is_kept =
                |one: &ScramCredential| !is_one_password && one.mechanism != credential.mechanism;
            user.credentials.retain(is_kept);
            user.credentials.push(credential);
        }
        UserChange::RemoveCredential(_) if is_one_password => user.credentials.clear(),
        UserChange::RemoveCredential(mechanism) => {
            user.credentials.retain(|one| one.mechanism != mechanism)
        }
        UserChange::FirstAdministrator { credentials, .. } => {
            (user.role, user.credentials) = (Some(UserRole::Administer), credentials)
        }
    }
    if matches!(
        change,
        UserChange::Create { .. } | UserChange::Update { .. }
    ) && !user_exists(&user)
    {
        return Err(SecurityRefusalCause::Invalid.with_message(
            "a user needs a password or a role; ACLs can name any principal without one",
        ));
    }
    if user
        .credentials
        .iter()
        .any(|one| one.salt.len() > SALT_BYTES_MAX)
    {
        return Err(SecurityRefusalCause::Invalid
            .with_message(format!("a salt has at most {SALT_BYTES_MAX} bytes")));
    }
    Ok(user)
}

/// A token needs its provider and REST takes no certificate, so an administrator without a password is no replacement
/// for one that has it.
fn check_administrator_remains(
    resources: &ResourceConfigs,
    old: &ClusterUser,
    new: &ClusterUser,
) -> Result<(), SecurityRefusal> {
    let needs_password = !old.credentials.is_empty();
    let stays = new.role == old.role && !(needs_password && new.credentials.is_empty());
    let replaces =
        |other: &str| other != old.name && (!needs_password || has_password(resources, other));
    if old.role != Some(UserRole::Administer) || stays || administrators(resources).any(replaces) {
        return Ok(());
    }
    Err(SecurityRefusalCause::Conflict.with_message(format!(
        "user '{}' is the last administrator that can log in: create another one with a password first",
        old.name
    )))
}

fn administrators(resources: &ResourceConfigs) -> impl Iterator<Item = &str> {
    let names = resources
        .of_kind(ResourceKind::Role)
        .keys()
        .map(String::as_str);
    names.filter(|name| UserRole::of_user(resources, name) == Some(UserRole::Administer))
}

fn user_exists(user: &ClusterUser) -> bool {
    user.role.is_some() || !user.credentials.is_empty()
}
