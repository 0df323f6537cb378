//! Requests and responses of the controllers' REST API, one file per resource. Field names come from the glossary, and
//! doc comments become the OpenAPI description.
//!
//! Invariant: the types read the responses of the previous release and of later ones. A field that is added to a
//! response has a default, and a field that is added to a request is sent only if it is used.

mod acl;
mod balancer;
mod broker;
mod catch_up;
mod cluster;
mod cluster_configs;
mod controller;
mod dead_letter;
mod event;
mod gateway;
mod group_config;
mod group_details;
mod group_list;
mod health;
mod mirror;
mod offsets;
mod page;
mod partition;
mod problem;
mod quota;
mod reassignment;
mod record;
mod record_deletion;
mod record_schema;
mod recovery;
mod releases;
mod request;
mod request_body;
mod security;
mod sign_on;
mod stats;
mod tier;
mod topic;
mod transaction;
mod upgrade;
mod user;

pub use acl::*;
pub use balancer::*;
pub use broker::*;
pub use catch_up::*;
pub use cluster::*;
pub use cluster_configs::*;
pub use controller::*;
pub use dead_letter::*;
pub use event::*;
pub use gateway::*;
pub use group_config::*;
pub use group_details::*;
pub use group_list::*;
pub use health::*;
pub use mirror::*;
pub use offsets::*;
pub use page::*;
pub use partition::*;
pub use problem::*;
pub use quota::*;
pub use reassignment::*;
pub use record::*;
pub use record_deletion::*;
pub use record_schema::*;
pub use recovery::*;
pub use releases::ExtensibleEnum;
pub use request::BodyError;
pub use request_body::RequestBody;
pub use security::*;
pub use sign_on::*;
pub use stats::*;
pub use tier::*;
pub use topic::*;
pub use transaction::*;
pub use upgrade::*;
pub use user::*;
