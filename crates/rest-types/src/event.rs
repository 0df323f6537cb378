//! Changes of the cluster's metadata, in words.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

#[derive(Debug, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct EventQuery {
    /// Only events of later revisions. To follow, pass the `revision` of the previous response, to any controller.
    pub after_revision: Option<u64>,
    /// Only events from this time on, in milliseconds since 1970.
    pub since_ms: Option<i64>,
    /// Only this category: cluster, controller, broker, gateway, topic, move, group or security.
    pub category: Option<String>,
    /// Only events with exactly this subject.
    pub subject: Option<String>,
    /// Only this severity: info or warning.
    pub severity: Option<String>,
    /// Only events whose kind or message contains this text, in any case.
    pub search: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Events {
    /// Newest first.
    pub events: Vec<Event>,
    /// Events that come after this response have higher revisions.
    pub revision: u64,
    /// `page_token` for the next page. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_page_token: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Event {
    /// The revision of the metadata that has the change. Together with `index`, it identifies the event.
    pub revision: u64,
    /// Position among the events of the revision.
    pub index: u32,
    /// Milliseconds since 1970.
    pub time_ms: i64,
    /// info or warning.
    pub severity: String,
    /// cluster, controller, broker, gateway, topic, move, group or security. Only administrators get the last.
    pub category: String,
    /// Such as broker-fenced or topic-created.
    pub kind: String,
    /// The id or name of what has changed; for a move, its topic. Null for the cluster, and for many at once.
    pub subject: Option<String>,
    pub message: String,
}
