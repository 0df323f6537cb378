//! Decides whether a client may do something, by the rules of Apache Kafka's StandardAuthorizer.
//!
//! Invariant: gateways, group coordinators and `chronik acl explain` all decide here.

use std::fmt;
use std::sync::Arc;

use chronik_types::resource_configs::{ResourceConfigs, ResourceKind};

use crate::acl::{Acl, Operation, PatternType, Permission, ResourceType};
use crate::acl_index::AclIndex;
use crate::principal::Principal;
use crate::user::Role;

/// The roles and ACLs of one image. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Access {
    resources: ResourceConfigs,
    index: Arc<AclIndex>,
}

/// The client that a decision is about.
#[derive(Debug, Clone, Copy)]
pub struct Caller<'a> {
    pub principal: &'a Principal,
    /// Its IP address, as Java prints it.
    pub host: &'a str,
    /// Kafka's `allow.everyone.if.no.acl.found`, as its gateway has it.
    pub allow_if_no_acl: bool,
}

/// An outcome with its reason.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision<'a> {
    SuperUser,
    /// This ALLOW or DENY decides.
    ByAcl(&'a Acl),
    /// Allowed by `Caller::allow_if_no_acl`.
    Unprotected,
    NotAllowed,
}

impl Access {
    pub fn new(resources: &ResourceConfigs) -> Self {
        Self::default().updated(resources)
    }

    /// For a later image. The index is built again only if ACLs have changed.
    pub fn updated(&self, resources: &ResourceConfigs) -> Self {
        let index = if self.resources.has_same(ResourceKind::Acl, resources) {
            self.index.clone()
        } else {
            Arc::new(AclIndex::new(Acl::all(resources)))
        };
        Self {
            resources: resources.clone(),
            index,
        }
    }

    /// In no particular order.
    pub fn acls(&self) -> impl Iterator<Item = &Acl> {
        ResourceType::VALUES
            .iter()
            .flat_map(|one| self.index.of_type(*one))
            .flat_map(|pattern| pattern.all())
    }

    pub fn is_super_user(&self, principal: &Principal) -> bool {
        Role::of_principal(&self.resources, principal) == Some(Role::Administer)
    }

    pub fn decide(
        &self,
        caller: Caller<'_>,
        operation: Operation,
        resource_type: ResourceType,
        name: &str,
    ) -> Decision<'_> {
        if self.is_super_user(caller.principal) {
            return Decision::SuperUser;
        }
        let (mut is_protected, mut allowing) = (false, None);
        for pattern in self.index.covering(resource_type, name) {
            is_protected = true;
            for acl in pattern
                .of(caller.principal)
                .filter(|acl| acl.covers(caller.host, operation))
            {
                match acl.permission {
                    Permission::Deny => return Decision::ByAcl(acl),
                    Permission::Allow => allowing = allowing.or(Some(acl)),
                }
            }
        }
        match allowing {
            Some(acl) => Decision::ByAcl(acl),
            None if caller.allow_if_no_acl && !is_protected => Decision::Unprotected,
            None => Decision::NotAllowed,
        }
    }

    /// Whether the operation is allowed on some resource of the type. None needs to exist.
    pub fn decide_for_any(
        &self,
        caller: Caller<'_>,
        operation: Operation,
        resource_type: ResourceType,
    ) -> Decision<'_> {
        // Only ACLs on the wildcard cover the empty name.
        let for_all = self.decide(caller, operation, resource_type, "");
        if for_all != Decision::NotAllowed {
            return for_all;
        }
        let applies = |acl: &Acl, permission| {
            acl.permission == permission && acl.covers(caller.host, operation)
        };
        let is_denied_whole = |allow: &Acl| {
            let patterns = self.index.covering(resource_type, &allow.resource_name);
            patterns
                .flat_map(|pattern| pattern.of(caller.principal))
                .any(|deny| {
                    applies(deny, Permission::Deny)
                        && (deny.pattern_type == PatternType::Prefixed
                            || allow.pattern_type == PatternType::Literal)
                })
        };
        let mut own = self
            .index
            .of_type(resource_type)
            .flat_map(|pattern| pattern.of(caller.principal));
        own.find(|acl| applies(acl, Permission::Allow) && !is_denied_whole(acl))
            .map_or(Decision::NotAllowed, Decision::ByAcl)
    }
}

impl Decision<'_> {
    pub fn is_allowed(self) -> bool {
        match self {
            Self::SuperUser | Self::Unprotected => true,
            Self::ByAcl(acl) => acl.permission == Permission::Allow,
            Self::NotAllowed => false,
        }
    }
}

impl fmt::Display for Decision<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::SuperUser => f.write_str("the user is an administrator"),
            Self::ByAcl(acl) => acl.fmt(f),
            Self::Unprotected => {
                f.write_str("no ACL covers the resource, and allow-everyone-if-no-acl-found is set")
            }
            Self::NotAllowed => f.write_str("no ACL allows it"),
        }
    }
}
