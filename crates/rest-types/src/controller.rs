//! The list of controllers.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Controllers {
    pub controllers: Vec<Controller>,
    /// `page_token` for the next page. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_page_token: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Controller {
    pub controller_id: u64,
    pub rpc_address: String,
    pub rest_address: String,
    pub is_leader: bool,
    /// Whether it responds to the controller that was asked, and takes part in Raft.
    pub is_up: bool,
    /// False from its addition until it has caught up.
    pub is_voter: bool,
    /// The IP address that it has announced for the name in `rpc_address`.
    pub ip: Option<String>,
}

/// The addresses that the controller advertises, each as `host:port`.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewController {
    pub rpc_address: String,
    pub rest_address: String,
}
