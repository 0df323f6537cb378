//! Authentication and authorization: users and their credentials, ACLs, quotas, and the audit log. Only the audit log
//! does I/O.

pub mod address;
pub mod credential;
pub mod host;
pub mod logout;
pub mod principal;
pub mod secret;
pub mod session;
pub mod user;

pub mod access;
pub mod acl;
pub mod acl_filter;
mod acl_index;

pub mod quota;
pub mod quota_index;
pub mod unmatched;

pub mod audit;
mod audit_limit;
pub mod change;
pub mod stored;

#[cfg(test)]
mod access_test;
#[cfg(test)]
mod quota_test;
