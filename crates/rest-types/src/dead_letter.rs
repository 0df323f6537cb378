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
    /// The partitions in which letters were sent back or skipped, in ascending order.
    #[serde(default)]
    pub progress: Vec<LetterProgress>,
}

/// The letters below `next_offset` were sent back or skipped.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, ToSchema)]
pub struct LetterProgress {
    pub partition: i32,
    pub next_offset: i64,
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
    /// Pass over letters that cannot be sent, also for later runs. By default, such a letter gets the status 409.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skip_unsendable: bool,
}

/// What one step has done, or would do. With an `error`, the response is a problem document that also has these fields.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ResentLetters {
    /// The letters below this offset are done.
    pub next_offset: i64,
    /// The recorded progress was beyond `start_offset`. The counts leave out the letters of that earlier request.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub resumed: bool,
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
    /// Records that the topic still had.
    pub original_count: u64,
    /// Records that were taken from the copies in their letters.
    pub copy_count: u64,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct SkippedLetter {
    /// In the dead-letter topic.
    pub partition: i32,
    pub offset: i64,
    pub reason: String,
}
