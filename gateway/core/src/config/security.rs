//! What a gateway enforces.
//!
//! Invariant: only these local settings decide it, so no cluster image can turn it off.

use std::path::PathBuf;

use chronik_security::principal::Principal;
use chronik_service::settings;
use serde::{Deserialize, Serialize};

use super::{Config, ListenerAddress, ListenerConfig};

settings! {
    /// Authorization, the lifetime of logins, and the audit log.
    pub struct SecurityConfig {
        /// `off`, `log` (allow everything, and log what would be denied) or `enforce`. Not set: `enforce` if every
        /// listener authenticates its clients, `off` if none does. A gateway with both kinds needs the setting.
        acls: Option<AclMode> = None;
        /// Allow access to resources that no ACL covers: `allow.everyone.if.no.acl.found` of Apache Kafka.
        allow_everyone_if_no_acl_found: bool = false;
        /// Names of users that this gateway refuses, however they log in. It works while no controller responds.
        denied_users: Vec<String> = Vec::new();
        /// Serve no client after this time without contact to a controller, as users and ACLs may be outdated. After a
        /// start, the gateway then waits for a controller. 0: no limit.
        image_max_age_ms: u64 = 0;
        /// SASL clients must log in again within this time: `connections.max.reauth.ms` of Apache Kafka. 0: only when
        /// their token expires.
        connections_max_reauth_ms: u64 = 0;
        /// Demand a login on `rest-listen`. It is always demanded if a listener authenticates, or `acls` is not off.
        rest_login: bool = false;
        /// Accept the tokens of `[oauth]` on `rest-listen` too, not only at listeners that offer OAUTHBEARER.
        rest_tokens: bool = false;
        /// Further host names under which `rest-listen` may be called, such as that of a proxy. IP addresses,
        /// `localhost` and advertised names need no entry, nor do local names if the port is not on loopback.
        rest_hosts: Vec<String> = Vec::new();
        /// File for the audit log, in JSON lines; `-`: standard output. Not set: no audit log.
        audit_log: Option<PathBuf> = None;
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum AclMode {
    Off,
    Log,
    Enforce,
}

impl SecurityConfig {
    pub fn is_user_denied(&self, principal: &Principal) -> bool {
        self.denied_users
            .iter()
            .any(|name| name == principal.name() || name == principal.as_str())
    }
}

impl Config {
    pub fn acl_mode(&self) -> AclMode {
        match self.security.acls {
            Some(mode) => mode,
            None if self.listener.values().any(ListenerConfig::authenticates) => AclMode::Enforce,
            None => AclMode::Off,
        }
    }

    pub(super) fn validate_acl_mode(
        &self,
        addresses: &[ListenerAddress<'_>],
    ) -> Result<(), String> {
        let open = addresses.iter().find(|address| !address.authenticates());
        match open {
            Some(open) if self.security.acls.is_none() && self.acl_mode() == AclMode::Enforce => {
                Err(format!(
                    "security.acls must be set to off, log or enforce: clients of {} are anonymous, \
                 while another listener authenticates",
                    open.listen
                ))
            }
            _ => Ok(()),
        }
    }
}
