//! The identity under which a connection acts: its name, how it has proved that name, and its groups.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::acl::ANY_USER;

/// What ACLs put before the name of a user.
pub const USER_PREFIX: &str = "User:";
/// What ACLs put before the name of a group.
pub const GROUP_PREFIX: &str = "Group:";
/// The name of a client that has not authenticated.
pub const ANONYMOUS: &str = "ANONYMOUS";
/// Most groups of one principal. Each decision looks at all of them.
pub const GROUPS_MAX: usize = 256;
pub const GROUP_BYTES_MAX: usize = 512;

/// Cheap to clone. Two are equal only if name, source and groups are.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Principal(Arc<PrincipalFields>);

#[derive(Debug, PartialEq, Eq, Hash)]
struct PrincipalFields {
    /// With `User:`.
    user: String,
    source: IdentitySource,
    /// With `Group:`.
    groups: BTreeSet<String>,
}

/// How a client has proved its name. This cluster controls the names only for passwords.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub enum IdentitySource {
    Password,
    Token,
    Certificate,
    /// It gets no user's role.
    None,
}

impl IdentitySource {
    /// The ways to log in.
    pub const LOGINS: [Self; 3] = [Self::Password, Self::Token, Self::Certificate];

    pub fn from_name(name: &str) -> Option<Self> {
        Self::LOGINS.into_iter().find(|one| one.name() == name)
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Password => "password",
            Self::Token => "token",
            Self::Certificate => "certificate",
            Self::None => "none",
        }
    }
}

impl Principal {
    /// The names have no `User:` or `Group:`.
    pub fn new(
        name: &str,
        source: IdentitySource,
        groups: impl IntoIterator<Item = impl AsRef<str>>,
    ) -> Self {
        let groups = groups
            .into_iter()
            .map(|group| [GROUP_PREFIX, group.as_ref()].concat());
        Self(Arc::new(PrincipalFields {
            user: [USER_PREFIX, name].concat(),
            source,
            groups: groups.collect(),
        }))
    }

    /// A user of this cluster that has given its password.
    pub fn user(name: &str) -> Self {
        Self::new(name, IdentitySource::Password, None::<&str>)
    }

    pub fn token(name: &str, groups: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        Self::new(name, IdentitySource::Token, groups)
    }

    pub fn certificate(name: &str) -> Self {
        Self::new(name, IdentitySource::Certificate, None::<&str>)
    }

    pub fn anonymous() -> Self {
        Self::new(ANONYMOUS, IdentitySource::None, None::<&str>)
    }

    /// Without `User:`.
    pub fn name(&self) -> &str {
        &self.0.user[USER_PREFIX.len()..]
    }

    pub fn as_str(&self) -> &str {
        &self.0.user
    }

    pub fn source(&self) -> IdentitySource {
        self.0.source
    }

    /// In order, without `Group:`.
    pub fn groups(&self) -> impl Iterator<Item = &str> {
        self.0
            .groups
            .iter()
            .map(|group| &group[GROUP_PREFIX.len()..])
    }

    /// The principals of the ACLs that apply to it: itself, all users, and its groups.
    pub fn acl_names(&self) -> impl Iterator<Item = &str> {
        let groups = self.0.groups.iter().map(String::as_str);
        [self.as_str(), ANY_USER].into_iter().chain(groups)
    }
}

/// A principal as ACLs write it. Text without `User:` or `Group:` is the name of a user.
pub fn with_principal_type(text: &str) -> String {
    if text.starts_with(USER_PREFIX) || text.starts_with(GROUP_PREFIX) {
        return text.to_owned();
    }
    [USER_PREFIX, text].concat()
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
