//! Keeps a request's body for its line in the audit log.

use std::sync::{Arc, OnceLock};

/// A request's body, which names what many routes change. `JsonBody` fills it.
#[derive(Clone, Default)]
pub struct AuditedBody(pub(crate) Arc<OnceLock<String>>);

impl AuditedBody {
    pub fn set(&self, json: &str) {
        self.0.get_or_init(|| compact(json));
    }
}

/// Removes the white space outside of strings.
fn compact(json: &str) -> String {
    let (mut is_text, mut is_escaped) = (false, false);
    let is_kept = |c: &char| {
        is_text ^= *c == '"' && !is_escaped;
        is_escaped = *c == '\\' && !is_escaped;
        is_text || !c.is_ascii_whitespace()
    };
    json.chars().filter(is_kept).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_strings_keep_their_spaces() {
        let padded = format!(r#"{{ "a \" b": "c\\",{} "d": 1 }}"#, " \t\n".repeat(1100));
        assert_eq!(compact(&padded), r#"{"a \" b":"c\\","d":1}"#);
    }
}
