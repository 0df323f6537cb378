//! Which topics and groups a caller may see: all with a role, and otherwise those that its ACLs let it describe.

use chronik_security::access::{self, AclAuthorizer};
use chronik_security::acl::{Operation, ResourceType};
use chronik_security::principal::Principal;

/// Made for one request. The default sees everything.
#[derive(Default)]
pub struct VisibleResources(Option<CallerAcls>);

/// The ACLs and the identity that decide what a caller without a role may see.
pub struct CallerAcls {
    pub access: AclAuthorizer,
    pub principal: Principal,
    pub host: String,
    pub allow_if_no_acl: bool,
}

impl VisibleResources {
    pub fn limited_by(limits: CallerAcls) -> Self {
        Self(Some(limits))
    }

    pub fn is_unrestricted(&self) -> bool {
        self.0.is_none()
    }

    pub fn includes_topic(&self, name: &str) -> bool {
        self.allows(Operation::Describe, ResourceType::Topic, name)
    }

    /// Whether the caller may also see the topic's configs, and whatever is derived from them.
    pub fn includes_topic_configs(&self, name: &str) -> bool {
        self.allows(Operation::DescribeConfigs, ResourceType::Topic, name)
    }

    pub fn includes_group(&self, id: &str) -> bool {
        self.allows(Operation::Describe, ResourceType::Group, id)
    }

    fn allows(&self, operation: Operation, resource_type: ResourceType, name: &str) -> bool {
        self.0.as_ref().is_none_or(|limits| {
            let caller = access::AclCaller {
                principal: &limits.principal,
                host: &limits.host,
                allow_if_no_acl: limits.allow_if_no_acl,
            };
            limits
                .access
                .decide(caller, operation, resource_type, name)
                .is_allowed()
        })
    }
}
