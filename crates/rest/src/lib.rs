//! What the REST ports of controllers and gateways share. The routes are in the services.

pub mod error;
mod json;
pub mod openapi;
pub mod preview;

pub mod audit;
pub mod bearer;
pub mod login;
pub mod session;
pub mod sign_on;
pub mod token;
pub mod work_queue;

pub mod audited_body;
pub mod console;
pub mod observe;

use std::net::SocketAddr;

use axum::extract::{ConnectInfo, Request};
use chronik_security::principal::Principal;
use chronik_security::user::UserRole;

/// Largest body of a request to a controller.
pub const BODY_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The sender of a request. Handlers find it among the request's extensions.
#[derive(Debug, Clone)]
pub struct RestCaller {
    pub principal: Principal,
    /// Its IP address. A gateway spells it as ACLs do.
    pub host: String,
    /// Where a controller asks for no login, every caller is an administrator.
    pub role: Option<UserRole>,
}

/// An extension of each request that a gateway has forwarded. The gateway has checked `Host` and `Origin`.
#[derive(Debug, Clone, Copy)]
pub struct ForwardedRequest {
    /// The gateway asks for a login, so roles apply even if the controller's own port is open.
    pub requires_login: bool,
    pub is_https: bool,
}

/// What a route requires of a request on a port with logins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AuthRequirement {
    Nothing,
    /// A user's name and password in the body.
    Password,
    /// A code of the identity provider in the body.
    Code,
    /// Any user, also one without a role.
    Login,
    /// The password of `/metrics`, or the role read.
    Metrics,
    Role(UserRole),
}

impl RestCaller {
    pub fn anonymous(host: String) -> Self {
        Self {
            principal: Principal::anonymous(),
            host,
            role: None,
        }
    }
}

impl AuthRequirement {
    pub fn name(self) -> &'static str {
        match self {
            Self::Nothing | Self::Password | Self::Code | Self::Login => "none",
            Self::Metrics => UserRole::Read.name(),
            Self::Role(role) => role.name(),
        }
    }
}

/// The client's address.
pub fn peer_address(request: &Request) -> Option<SocketAddr> {
    request.extensions().get().map(|ConnectInfo(peer)| *peer)
}

/// Eight hexadecimal digits that identify the content. Not for secrets.
fn fingerprint(bytes: &[u8]) -> String {
    format!(
        "{:08x}",
        crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, bytes)
    )
}
