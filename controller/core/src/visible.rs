//! Which topics and groups a caller may see: all with a role, and otherwise those that its ACLs let it describe.

use chronik_security::access::{self, Access};
use chronik_security::acl::{Operation, ResourceType};
use chronik_security::principal::Principal;

/// Made for one request. The default sees everything.
#[derive(Default)]
pub struct VisibleResources(Option<CallerAcls>);

/// What decides for a caller without a role.
pub struct CallerAcls {
    pub access: Access,
    pub principal: Principal,
    pub host: String,
    pub allow_if_no_acl: bool,
}

impl VisibleResources {
    pub fn within(limits: CallerAcls) -> Self {
        Self(Some(limits))
    }

    pub fn is_everything(&self) -> bool {
        self.0.is_none()
    }

    pub fn topic(&self, name: &str) -> bool {
        self.may_describe(ResourceType::Topic, name)
    }

    pub fn group(&self, id: &str) -> bool {
        self.may_describe(ResourceType::Group, id)
    }

    fn may_describe(&self, resource_type: ResourceType, name: &str) -> bool {
        self.0.as_ref().is_none_or(|limits| {
            let caller = access::Caller {
                principal: &limits.principal,
                host: &limits.host,
                allow_if_no_acl: limits.allow_if_no_acl,
            };
            limits
                .access
                .decide(caller, Operation::Describe, resource_type, name)
                .is_allowed()
        })
    }
}
