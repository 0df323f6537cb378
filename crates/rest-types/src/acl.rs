//! ACLs, with the names that Kafka gives their parts. In requests, the letter case of these names does not matter.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::GroupRole;
use crate::request::objects;

/// Every field of the rule is required, so a misspelled one cannot widen a rule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Acl {
    /// `User:` and a name, `User:*` for all users, or `Group:` and a group that tokens name. Requests may leave out
    /// `User:` before a name without a colon.
    pub principal: String,
    /// The client's IP address, a network such as `10.0.0.0/8`, or `*`.
    pub host: String,
    /// `ALLOW` or `DENY`.
    pub permission: String,
    /// Such as `READ`, `WRITE`, `DESCRIBE_CONFIGS` or `ALL`.
    pub operation: String,
    /// Such as `TOPIC`, `GROUP`, `TRANSACTIONAL_ID` or `CLUSTER`.
    pub resource_type: String,
    /// `LITERAL` or `PREFIXED`.
    pub pattern_type: String,
    /// The literal `*` matches all names. The cluster's name is `kafka-cluster`.
    pub resource_name: String,
    /// Only in lists: the mirror that has copied the ACL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mirror: Option<String>,
    /// Only in lists: why the ACL may not match what it seems to name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unmatched: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Acls {
    pub acls: Vec<Acl>,
    /// Present if there are more ACLs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_page_token: Option<String>,
}

/// The ACLs to add or to remove.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AclChanges {
    #[serde(deserialize_with = "objects")]
    pub acls: Vec<Acl>,
    /// Take the names exactly as they are written, although they look like mistakes, such as `a,b` or `a*`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub exact_names: bool,
    /// Only check the request.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub validate_only: bool,
}

#[derive(Debug, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct AclQuery {
    /// Only ACLs that apply to this principal, those of `User:*` included.
    pub principal: Option<String>,
    /// Only ACLs for this type of resource.
    pub resource_type: Option<String>,
    /// Only ACLs that cover this name, also by a prefix or by `*`.
    pub resource_name: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct AclExplainQuery {
    /// A user's name, with or without `User:`. `Group:` and a name stands for a token that names this group.
    pub principal: String,
    /// `password`, `token` or `certificate`. Default: `token` with groups, else `password`.
    pub source: Option<String>,
    /// The groups that the client's token names, one on each line.
    pub groups: Option<String>,
    /// The client's IP address. Without it, only ACLs for all hosts count.
    pub host: Option<String>,
    pub operation: String,
    pub resource_type: String,
    pub resource_name: String,
}

/// What a gateway that enforces ACLs decides.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct AclExplanation {
    pub allowed: bool,
    pub reason: String,
    /// The ACL that decides, if one does.
    pub acl: Option<Acl>,
    /// The groups that were taken into account, with their roles.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<GroupRole>,
    /// Why a client could see another outcome.
    pub notes: Vec<String>,
}
