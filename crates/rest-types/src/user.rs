//! Users and their roles.
//!
//! Invariant: no response has a password or a credential, and a request that has one does not implement `Debug`.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Stands for no role in a request.
pub const NO_ROLE: &str = "none";

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct User {
    pub name: String,
    /// `read`, `operate` or `administer`. Null: the user can only use Kafka's protocol.
    pub role: Option<String>,
    /// The SCRAM mechanisms for which a password is stored. Any of them also serves PLAIN and REST.
    pub mechanisms: Vec<String>,
    /// How the user may log in: `password`, `token`, `certificate`. Absent: it has not said so, and its role goes with
    /// its password or, without one, with any token or certificate of its name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub logins: Option<Vec<String>>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Users {
    pub users: Vec<User>,
    /// Present if there are more users.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_page_token: Option<String>,
}

/// A user needs a role, a password, or both.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewUser {
    pub name: String,
    /// `read`, `operate`, `administer` or, by default, `none`.
    pub role: Option<String>,
    /// A user that logs in by certificate or token needs none.
    #[schema(format = Password)]
    pub password: Option<String>,
    /// Some of `password`, `token` and `certificate`. Default for a user with a role and a password: `password`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub logins: Option<Vec<String>>,
}

/// What is absent or null stays as it is.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct UserChange {
    /// `read`, `operate`, `administer` or `none`.
    pub role: Option<String>,
    #[schema(format = Password)]
    pub password: Option<String>,
    #[serde(default)]
    pub remove_password: bool,
    /// Some of `password`, `token` and `certificate`. Without `password`, the password is removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub logins: Option<Vec<String>>,
}

/// A group that tokens can name.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct GroupRole {
    pub name: String,
    /// `read`, `operate` or `administer`. Null: the group has only its ACLs.
    pub role: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct GroupRoles {
    pub groups: Vec<GroupRole>,
    /// Present if there are more groups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_page_token: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewGroupRole {
    /// `read`, `operate` or `administer`.
    pub role: String,
}

/// As whom a request acts.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Identity {
    /// `ANONYMOUS` if the controller asks for no login.
    pub name: String,
    /// Null if the user has no role.
    pub role: Option<String>,
    /// `password` or `token`. Absent without a login.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// The groups that its token names.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<String>,
    /// The cluster of this port.
    pub cluster_id: String,
    /// Whether the controller, or the gateway before it, asks for a login.
    pub login_required: bool,
    /// Whether this is a gateway's port, which has the routes for records.
    #[serde(default)]
    pub serves_records: bool,
    /// Whether a gateway has responded by itself, because no controller has. Then only the routes for records work.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub without_controller: bool,
}

#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewSession {
    pub name: String,
    #[schema(format = Password)]
    pub password: String,
}
