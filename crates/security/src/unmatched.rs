//! Finds ACLs, quotas and names that match no client or resource, or not the one that was meant. As a denial, such an
//! ACL protects nothing.
//!
//! Invariant: nothing here decides what can be stored or removed. Kafka's protocol stores such rules, as Kafka does.
//! The REST routes refuse new ones, and the security check reports those that are stored. A name that only looks like a
//! mistake is accepted if the request says that it is exact.

use chronik_types::resource_configs::ResourceConfigs;
use chronik_types::topic_name::{self, InvalidTopicName};

use crate::acl::{Acl, Operation, PatternType, ResourceType, WILDCARD};
use crate::host::is_matchable_host;
use crate::principal::{GROUP_PREFIX, USER_PREFIX};
use crate::quota::{CLIENT_ID, QuotaEntity, USER};
use crate::user::{ClusterUser, UserRole};

/// Why a rule or a name would not apply to what was meant.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UnmatchedRule {
    #[error("the {noun} {name:?} begins or ends with a blank, which counts as part of the name")]
    Blanks { noun: &'static str, name: String },
    #[error(
        "'*' is no wildcard within the {noun} {name:?}: only '*' alone or a prefix in an ACL covers several names"
    )]
    Wildcard { noun: &'static str, name: String },
    #[error("the {noun} {name:?} counts as one name, and not as a list: give each its own rule")]
    List { noun: &'static str, name: String },
    #[error("no topic can be named {name:?}: {cause}")]
    TopicName {
        name: String,
        cause: InvalidTopicName,
    },
    #[error("'*' stands for all names only if it is not given as a prefix")]
    WildcardAsPrefix,
    #[error(
        "no client has the principal {0:?}: write User:NAME, Group:NAME, or User:* for all clients"
    )]
    Principal(String),
    #[error(
        "the name {0:?} begins with a type: only the principal of an ACL has one, as in User:NAME or Group:NAME"
    )]
    TypeInName(String),
    #[error(
        "the host {0:?} matches no client: give an IP address, or a network such as 10.0.0.0/8"
    )]
    Host(String),
    #[error("no request needs {0} on a {1}")]
    Operation(Operation, ResourceType),
    #[error("{name:?} does not stand for each {noun}: set the default quota instead")]
    NotTheDefault { noun: &'static str, name: String },
}

impl Acl {
    /// Checks that no name looks like a mistake, and then the same as `check_can_ever_match`.
    pub fn check_can_match(&self, resources: &ResourceConfigs) -> Result<(), UnmatchedRule> {
        check_principal_name(&self.principal, resources)?;
        let name = self.resource_name.as_str();
        match self.resource_type {
            _ if name == WILDCARD => {}
            ResourceType::Topic => check_literal_name("topic", name)?,
            ResourceType::Group => check_literal_name("group", name)?,
            ResourceType::TransactionalId => check_literal_name("transactional id", name)?,
            ResourceType::Cluster | ResourceType::DelegationToken | ResourceType::User => {}
        }
        self.check_can_ever_match()
    }

    /// Checks that some request can match, if the names are meant exactly as they are written. The host comes last.
    pub fn check_can_ever_match(&self) -> Result<(), UnmatchedRule> {
        let user = self.principal.strip_prefix(USER_PREFIX);
        let group = self.principal.strip_prefix(GROUP_PREFIX);
        if matches!(
            (user, group),
            (Some(""), _) | (None, None | Some("" | WILDCARD))
        ) {
            return Err(UnmatchedRule::Principal(self.principal.clone()));
        }
        self.check_resource_name()?;
        if !operation_applies_to(self.operation, self.resource_type) {
            return Err(UnmatchedRule::Operation(self.operation, self.resource_type));
        }
        if !is_matchable_host(&self.host) {
            return Err(UnmatchedRule::Host(self.host.clone()));
        }
        Ok(())
    }

    fn check_resource_name(&self) -> Result<(), UnmatchedRule> {
        let name = self.resource_name.as_str();
        let is_prefix = self.pattern_type == PatternType::Prefixed;
        match self.resource_type {
            _ if name == WILDCARD && is_prefix => Err(UnmatchedRule::WildcardAsPrefix),
            _ if name == WILDCARD => Ok(()),
            ResourceType::Topic => match topic_name::check(name) {
                Err(InvalidTopicName::EmptyOrDots) if is_prefix => Ok(()),
                checked => checked.map_err(|cause| UnmatchedRule::TopicName {
                    name: name.to_owned(),
                    cause,
                }),
            },
            _ => Ok(()),
        }
    }
}

impl QuotaEntity {
    /// Checks that the names of the user and the client id do not look like mistakes.
    pub fn check_can_match(&self, resources: &ResourceConfigs) -> Result<(), UnmatchedRule> {
        for (entity_type, noun) in [(USER, "user"), (CLIENT_ID, "client id")] {
            match self.name(entity_type).flatten() {
                None => {}
                Some(name @ (WILDCARD | "<default>")) => {
                    let name = name.to_owned();
                    return Err(UnmatchedRule::NotTheDefault { noun, name });
                }
                Some(name) if entity_type == USER => check_user(name, resources)?,
                Some(name) => check_literal_name(noun, name)?,
            }
        }
        Ok(())
    }
}

/// Checks the name of a new user, or of a group that gets a role. Logins and tokens must have exactly this name.
pub fn check_identity_name(noun: &'static str, name: &str) -> Result<(), UnmatchedRule> {
    let is_type = |start: &str| {
        ["User", "Group"]
            .iter()
            .any(|one| one.eq_ignore_ascii_case(start.trim()))
    };
    if name
        .split_once(':')
        .is_some_and(|(start, _)| is_type(start))
    {
        return Err(UnmatchedRule::TypeInName(name.to_owned()));
    }
    check_no_outer_blanks(noun, name)
}

/// A name with a blank at an end looks like the one without it.
pub fn check_no_outer_blanks(noun: &'static str, name: &str) -> Result<(), UnmatchedRule> {
    if name.trim() != name {
        let name = name.to_owned();
        return Err(UnmatchedRule::Blanks { noun, name });
    }
    Ok(())
}

fn check_principal_name(principal: &str, resources: &ResourceConfigs) -> Result<(), UnmatchedRule> {
    let user = principal.strip_prefix(USER_PREFIX);
    match (user, principal.strip_prefix(GROUP_PREFIX)) {
        (Some(WILDCARD), _) | (None, None | Some(WILDCARD)) => Ok(()),
        (Some(user), _) => check_user(user, resources),
        (None, Some(group)) => check_client_name("group", group).or_else(|why| {
            let has_role = UserRole::of_group(resources, group).is_some();
            has_role.then_some(()).ok_or(why)
        }),
    }
}

/// The name of a stored user is meant as it is, however odd it looks.
fn check_user(name: &str, resources: &ResourceConfigs) -> Result<(), UnmatchedRule> {
    check_client_name("user", name)
        .or_else(|why| ClusterUser::find(resources, name).map(|_| ()).ok_or(why))
}

fn check_client_name(noun: &'static str, name: &str) -> Result<(), UnmatchedRule> {
    check_identity_name(noun, name)?;
    // A distinguished name, such as `CN=*.example.com,O=Example`, has commas and can have a '*'.
    if name.contains('=') {
        return Ok(());
    }
    check_literal_name(noun, name)
}

fn check_literal_name(noun: &'static str, name: &str) -> Result<(), UnmatchedRule> {
    check_no_outer_blanks(noun, name)?;
    if name.contains('*') {
        let name = name.to_owned();
        return Err(UnmatchedRule::Wildcard { noun, name });
    }
    if name.contains(',') {
        let name = name.to_owned();
        return Err(UnmatchedRule::List { noun, name });
    }
    Ok(())
}

fn operation_applies_to(operation: Operation, resource_type: ResourceType) -> bool {
    use Operation as O;
    use ResourceType::{Cluster, Group, Topic, TransactionalId};
    matches!(
        (operation, resource_type),
        (O::All | O::Describe, _)
            | (O::Read, Topic | Group)
            | (O::Write, Topic | TransactionalId)
            | (O::Create | O::Alter, Topic | Cluster)
            | (
                O::Delete | O::DescribeConfigs | O::AlterConfigs,
                Topic | Group | Cluster
            )
            | (O::ClusterAction | O::IdempotentWrite, Cluster)
            | (O::TwoPhaseCommit, TransactionalId)
    )
}
