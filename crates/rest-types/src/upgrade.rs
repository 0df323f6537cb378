//! The cluster level, and the versions of the members.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct UpgradeStatus {
    pub level: u32,
    /// The level after the upgrade is finalized.
    pub level_max: u32,
    pub members: Vec<UpgradeMember>,
    /// Why the upgrade cannot be finalized yet.
    pub blockers: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct UpgradeMember {
    /// `controller`, `broker` or `gateway`.
    pub role: String,
    pub id: String,
    /// Null if the member has not reported.
    pub version: Option<String>,
    /// Null if the member has not reported.
    pub commit: Option<String>,
    /// The highest level that the member supports; null if it has not reported one.
    pub level_max: Option<u32>,
}
