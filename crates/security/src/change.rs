//! Changes of users, ACLs and quotas: what a request may ask for, and which resources of the image that replaces.
//!
//! Invariant: a change holds derived keys, never a password. A refused change leaves no trace in the plan.

mod acls;
mod draft;
mod logouts;
mod users;

#[cfg(test)]
mod acls_and_quotas_test;
#[cfg(test)]
mod test_cluster;
#[cfg(test)]
mod users_test;

use std::collections::BTreeSet;

use chronik_types::cluster_image::ClusterImage;
use chronik_types::resource_configs::ResourceEntry;
use serde::{Deserialize, Serialize};

use crate::acl::Acl;
use crate::acl_filter::AclFilter;
use crate::credential::{ScramCredential, ScramMechanism};
use crate::logout::BrowserSession;
use crate::principal::{IdentitySource, Principal};
use crate::quota::QuotaChange;
use crate::user::UserRole;
pub use acls::InvalidAcl;
use draft::SecurityResourcesDraft;
pub use users::{CredentialTrust, InvalidUserName, check_user_name};

/// Most changes in one batch, and most ACLs that it removes. Apache Kafka has the same limit.
pub const CHANGES_MAX: usize = 10_000;

/// The changes of one request. Each is accepted or refused alone, and the accepted ones take effect together.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SecurityChangeBatch {
    pub actor: SecurityActor,
    pub changes: Vec<SecurityChange>,
    pub validate_only: bool,
}

/// The user that requests a change. The service that it is connected to has authenticated and authorized it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SecurityActor {
    /// Without `User:`.
    pub user: String,
    pub source: IdentitySource,
    pub groups: Vec<String>,
    pub host: String,
    pub via: RequestOrigin,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RequestOrigin {
    /// A gateway's listener of this name.
    Kafka(String),
    Rest,
    /// A controller, on behalf of its own settings or of a restore.
    Controller,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum SecurityChange {
    User {
        name: String,
        change: UserChange,
    },
    /// Succeeds also if the ACL exists.
    AddAcl(Acl),
    /// The filter sees the ACLs as they were before the batch.
    RemoveAcls(AclFilter),
    Quota(QuotaChange),
    /// Ends a session of the actor. The requesting controller has checked its cookie.
    Logout(BrowserSession),
    /// Ends all sessions and tokens of a user that began up to `at`, in seconds since 1970.
    LogoutUser {
        name: String,
        at: u64,
    },
    /// Adds or removes an ACL as a mirror's own. An equal ACL from elsewhere stays as it is.
    MirrorAcl {
        mirror: String,
        acl: Acl,
        is_wanted: bool,
    },
    /// Without a role, it removes the one that the group has.
    GroupRole {
        group: String,
        role: Option<UserRole>,
    },
}

/// Kafka's clients can ask only for `SetCredential` and `RemoveCredential`, and only for users without a role.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum UserChange {
    Create {
        role: Option<UserRole>,
        credentials: Vec<ScramCredential>,
        /// How the user may log in. `None`: a user with a role and a password may use only that.
        #[serde(default)]
        logins: Option<BTreeSet<IdentitySource>>,
    },
    /// `credentials` replaces all of them; `None` keeps them. So does `logins`.
    Update {
        role: RoleChange,
        credentials: Option<Vec<ScramCredential>>,
        /// Without `Password`, it removes the credentials.
        #[serde(default)]
        logins: Option<BTreeSet<IdentitySource>>,
    },
    Delete,
    /// Also removes the other mechanism's credential, if that is known to be of the password that is replaced.
    SetCredential(ScramCredential),
    /// Also removes the other mechanism's credential, if that is known to be of the same password.
    RemoveCredential(ScramMechanism),
    /// Makes the user an administrator with these credentials. Unless it `resets`, it does nothing if an administrator
    /// with `CredentialTrust::Confirmed` has a password.
    FirstAdministrator {
        credentials: Vec<ScramCredential>,
        resets: bool,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RoleChange {
    Keep,
    Set(Option<UserRole>),
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecurityChangeEffect {
    /// False if everything already was as requested.
    pub has_effect: bool,
    pub removed: Vec<Acl>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct SecurityRefusal {
    pub cause: SecurityRefusalCause,
    pub message: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SecurityRefusalCause {
    Invalid,
    Exists,
    NotFound,
    /// The actor may not make this change.
    Forbidden,
    /// The present state rules it out: a limit, the last administrator, or a password of unknown origin.
    Conflict,
}

/// One for each change of a batch, in order.
pub type SecurityChangeResults = Vec<Result<SecurityChangeEffect, SecurityRefusal>>;

#[derive(Debug)]
pub struct SecurityChangePlan {
    pub results: SecurityChangeResults,
    /// What to store. Valid as long as `security_revision` stays the same.
    pub resources: Vec<ResourceEntry>,
}

impl SecurityActor {
    pub fn new(principal: &Principal, host: &str, via: RequestOrigin) -> Self {
        Self {
            user: principal.name().to_owned(),
            source: principal.source(),
            groups: principal.groups().map(str::to_owned).collect(),
            host: host.to_owned(),
            via,
        }
    }

    pub fn controller() -> Self {
        Self {
            user: String::new(),
            source: IdentitySource::None,
            groups: Vec::new(),
            host: String::new(),
            via: RequestOrigin::Controller,
        }
    }

    pub fn principal(&self) -> Principal {
        Principal::new(&self.user, self.source, &self.groups)
    }
}

impl SecurityRefusalCause {
    pub fn with_message(self, message: impl ToString) -> SecurityRefusal {
        SecurityRefusal {
            cause: self,
            message: message.to_string(),
        }
    }
}

impl SecurityChangeEffect {
    fn with_effect(has_effect: bool) -> Self {
        Self {
            has_effect,
            removed: Vec::new(),
        }
    }
}

impl SecurityChangeBatch {
    pub fn new(actor: SecurityActor, changes: Vec<SecurityChange>) -> Self {
        Self {
            actor,
            changes,
            validate_only: false,
        }
    }

    /// The form in which it travels between services.
    pub fn encode(&self) -> String {
        serde_json::to_string(self).expect("all keys are text")
    }

    /// Returns no cause, because a parser's message could quote a credential.
    pub fn decode(text: &str) -> Option<Self> {
        serde_json::from_str(text)
            .ok()
            .filter(|batch: &Self| batch.changes.len() <= CHANGES_MAX)
    }

    /// Can take a second with many ACLs.
    pub fn plan(&self, image: &ClusterImage) -> SecurityChangePlan {
        self.try_plan(image)
            .unwrap_or_else(|refusal| SecurityChangePlan {
                results: vec![Err(refusal); self.changes.len()],
                resources: Vec::new(),
            })
    }

    fn try_plan(&self, image: &ClusterImage) -> Result<SecurityChangePlan, SecurityRefusal> {
        let before = &image.resource_configs;
        let trust = CredentialTrust::of_actor(before, &self.actor);
        let (mut draft, mut removals) = (
            SecurityResourcesDraft::new(before),
            acls::AclRemovals::new(image),
        );
        let mut results = Vec::with_capacity(self.changes.len());
        for change in &self.changes {
            results.push(match change {
                SecurityChange::User { name, change } => {
                    users::apply_user_change(&mut draft, &self.actor.via, trust, name, change)
                }
                SecurityChange::GroupRole { group, role } => {
                    users::set_group_role(&mut draft, trust, group, *role)
                }
                SecurityChange::AddAcl(acl) => acls::add_acl(&mut draft, acl),
                SecurityChange::RemoveAcls(filter) => {
                    Ok(removals.remove_matching(&mut draft, filter)?)
                }
                SecurityChange::MirrorAcl {
                    mirror,
                    acl,
                    is_wanted,
                } => acls::set_mirror_acl(&mut draft, image, mirror, acl, *is_wanted),
                SecurityChange::Logout(session) => {
                    logouts::end_session(&mut draft, &self.actor.via, session)
                }
                SecurityChange::LogoutUser { name, at } => {
                    logouts::end_user_sessions(&mut draft, &self.actor.via, name, *at)
                }
                SecurityChange::Quota(quota) => {
                    match quota.resource_after_change(draft.resources()) {
                        Ok(resource) => draft.set_resources("quotas", [resource]),
                        Err(invalid) => Err(SecurityRefusalCause::Invalid.with_message(invalid)),
                    }
                }
            });
        }
        let resources = if self.validate_only {
            Vec::new()
        } else {
            draft.into_changed()
        };
        Ok(SecurityChangePlan { results, resources })
    }
}

/// The revision of the last change of a user, an ACL or a quota; 0 if there was none.
pub fn security_revision(image: &ClusterImage) -> u64 {
    image.facts.security_revision.unwrap_or(0)
}
