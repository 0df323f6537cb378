//! The paths of the REST API that several commands use.

use crate::rest::path_segment;
use crate::usage::UsageError;

pub const ACLS: &str = "/v1/acls";
pub const GROUPS: &str = "/v1/groups";
pub const QUOTAS: &str = "/v1/quotas";
pub const STATS: &str = "/v1/stats";

/// The URL path of a topic. Rejects `.` and `..`, which a URL would resolve; they are not valid topic names anyway.
pub fn topic_path(name: &str) -> Result<String, UsageError> {
    if matches!(name, "" | "." | "..") {
        return Err(UsageError(format!("'{name}' cannot be a topic's name")));
    }
    Ok(format!("/v1/topics/{}", path_segment(name)))
}

/// The path for a change that is meant for the topic with this id, and not for a later one of its name.
pub fn with_topic_id(path: &str, topic_id: &str) -> String {
    format!("{path}?topic_id={}", path_segment(topic_id))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dots_are_no_topic_names() {
        for name in ["", ".", ".."] {
            assert!(topic_path(name).is_err(), "{name}");
        }
        assert_eq!(topic_path("...").unwrap(), "/v1/topics/...");
    }
}
