//! The list of groups, from the leading controller's sample.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::SortOrder;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum GroupSort {
    Name,
    Members,
    Lag,
    Consumed,
}

#[derive(Debug, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct GroupQuery {
    /// Only groups that have offsets or consumers in this topic. `lag` is then their lag in it.
    pub topic: Option<String>,
    /// Only groups whose id contains this text, in any case.
    pub search: Option<String>,
    /// Only groups of this type: `classic`, `consumer` or `share`.
    pub group_type: Option<String>,
    /// Only groups in this state, in any case.
    pub state: Option<String>,
    /// Wait for a sample that begins after this request. Otherwise the list can be a few seconds old.
    pub fresh: Option<bool>,
    /// Default: name. An unknown lag counts as the highest. Other unknown values come last.
    #[param(inline)]
    pub sort: Option<GroupSort>,
    /// Default: ascending for names, descending for numbers.
    #[param(inline)]
    pub order: Option<SortOrder>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Groups {
    /// Milliseconds since 1970, by the leading controller's clock.
    pub sampled_at_ms: i64,
    /// False if a coordinator did not respond. Its groups are then missing or have no numbers.
    pub complete: bool,
    /// Groups that match, on all pages.
    pub total_count: usize,
    pub groups: Vec<GroupSummary>,
    /// `page_token` for the next page. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_page_token: Option<String>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct GroupSummary {
    pub group_id: String,
    /// `classic`, `consumer` or `share`.
    pub group_type: String,
    /// Kafka's name, such as `Stable` or `Empty`. `Unknown` while the coordinator does not respond.
    pub state: String,
    pub member_count: Option<u64>,
    /// The broker that coordinates the group.
    pub coordinator: Option<i32>,
    /// Topics in which the group has offsets or consumers, by name.
    pub topics: Vec<String>,
    /// Offsets that are left to read, in the partitions that have an offset or a consumer. A transaction's marker
    /// counts. Null without such partitions, or if a leader did not respond.
    pub lag: Option<u64>,
    /// `lag` is not the whole truth: a broker did not respond, an offset is beyond the end, a share group has not
    /// fetched from a partition, or ACLs hide a topic.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lag_incomplete: bool,
    /// Offsets that were deleted before the group read them, and that it has not passed yet. Null if `lag` is.
    #[serde(default)]
    pub skipped_offsets: Option<u64>,
    /// How fast the group's offsets advance, in all topics.
    pub consumed_per_second: Option<f64>,
}
