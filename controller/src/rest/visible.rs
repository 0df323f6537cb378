//! Which topics and groups a caller may see: all with a role, and otherwise those that its ACLs let it describe.
//!
//! Invariant: the decision is the one that gateways make for Kafka clients. Where gateways differ, the stricter counts.

use chronik_security::access::{self, Access};
use chronik_security::acl::{Operation, ResourceType};
use chronik_security::principal::{Principal, host_text};

use super::Api;
use super::error::ApiError;
use super::guard::Caller;
use crate::security;

/// Made for one request. The default sees everything.
#[derive(Default)]
pub struct Visible(Option<Limits>);

struct Limits {
    access: Access,
    principal: Principal,
    host: String,
    allow_if_no_acl: bool,
}

impl Visible {
    pub(super) async fn to(api: &Api, caller: Caller) -> Result<Self, ApiError> {
        if caller.role.is_some() {
            return Ok(Self::default());
        }
        let members = security::members(&api.controller).await?;
        let gateways = members.iter().filter(|member| member.role == "gateway");
        let allow_if_no_acl = gateways
            .map(|one| {
                one.report
                    .as_ref()
                    .is_some_and(|report| report.allow_everyone_if_no_acl_found)
            })
            .min()
            .unwrap_or(false);
        let image = api.controller.image();
        let access = api
            .run_aside(move || Access::new(&image.resource_configs))
            .await?;
        Ok(Self(Some(Limits {
            access,
            host: caller.host.parse().map(host_text).unwrap_or_default(),
            principal: caller.principal,
            allow_if_no_acl,
        })))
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

/// The answer for a name that the caller may not see, whether it exists or not.
pub(super) fn hidden(kind: &str, name: &str) -> ApiError {
    ApiError::forbidden(format!(
        "this needs the role read, or an ACL that allows DESCRIBE on {kind} '{name}'"
    ))
}
