//! Sends the dead letters of share groups back to their topics. Only gateways serve these routes.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

#[derive(Debug, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct DeadLetterQuery {
    /// Only the letters of this share group.
    pub group: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct WaitingLetters {
    /// The id of the dead-letter topic.
    pub topic_id: String,
    /// The group whose committed offsets record how far letters were sent back.
    pub progress_group: String,
    /// The partitions that have offsets after that, in ascending order.
    pub ranges: Vec<LetterRange>,
}

/// Offsets of a dead-letter topic.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, ToSchema)]
pub struct LetterRange {
    pub partition: i32,
    pub start_offset: i64,
    /// Exclusive.
    pub end_offset: i64,
}

/// One step through a range of `WaitingLetters`. Repeat it from `next_offset` until that reaches `end_offset`.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewResend {
    /// Only the letters of this share group.
    pub group: Option<String>,
    /// Only if the dead-letter topic has this id, and is not a later one of the same name.
    pub topic_id: Option<String>,
    pub partition: i32,
    /// The step begins here, or at the recorded progress if that is further.
    pub start_offset: i64,
    /// Exclusive.
    pub end_offset: i64,
    /// Only report what would be sent.
    #[serde(default)]
    pub dry_run: bool,
}

/// What one step has done, or would do.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ResentLetters {
    /// The letters below this offset are done.
    pub next_offset: i64,
    pub topics: Vec<ResentTopic>,
    /// Letters that cannot be sent. The progress passes them, and they stay in their topic.
    pub skipped: Vec<SkippedLetter>,
    /// An outcome is unknown, so another step may send some letters a second time.
    pub error: Option<String>,
}

/// The records that went to one topic.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct ResentTopic {
    pub topic: String,
    /// Records that the topic still had. They keep their headers.
    pub original_count: u64,
    /// Records that were taken from their letters, without headers.
    pub copy_count: u64,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct SkippedLetter {
    /// In the dead-letter topic.
    pub partition: i32,
    pub offset: i64,
    pub reason: String,
}
