//! Reads the JSON of a schema as an editor saves it: with a byte order mark, and with the comments that Avro's Java
//! library allows.

use crate::definition::InvalidSchema::{self, Malformed, TooLarge};
use crate::json::DEPTH_MAX;
use crate::node::JsonNode;

/// Also returns a warning if a name is given twice.
pub fn parse_schema_json(text: &str) -> Result<(JsonNode, Option<String>), InvalidSchema> {
    let text = without_comments(text.trim_start_matches('\u{feff}'))?;
    JsonNode::parse_schema(&text).map_err(|error| Malformed(error.to_string()))
}

/// A member of an object, if it is a string.
pub fn string_member<'a>(node: &'a JsonNode, member: &str) -> Option<&'a str> {
    match node.get(member)? {
        JsonNode::String(text) => Some(text),
        _ => None,
    }
}

/// Comments become spaces, so errors keep their lines and columns. This pass also refuses too deep a text at once.
fn without_comments(text: &str) -> Result<String, InvalidSchema> {
    let mut bytes = text.as_bytes().to_vec();
    let (mut at, mut depth, mut is_in_string) = (0, 0, false);
    while at < bytes.len() {
        match bytes[at] {
            b'"' => is_in_string = !is_in_string,
            b'\\' if is_in_string => at += 1,
            _ if is_in_string => {}
            b'[' | b'{' if depth == DEPTH_MAX => return Err(TooLarge(DEPTH_MAX, "nested levels")),
            b'[' | b'{' => depth += 1,
            b']' | b'}' if depth > 0 => depth -= 1,
            b'/' => {
                // A slash that starts no comment is invalid JSON, which the parser reports.
                let Some(size) = comment_size(&text[at..]) else {
                    break;
                };
                for byte in bytes[at..at + size]
                    .iter_mut()
                    .filter(|byte| **byte != b'\n')
                {
                    *byte = b' ';
                }
            }
            _ => {}
        }
        at += 1;
    }
    Ok(String::from_utf8(bytes).expect("only whole characters were replaced"))
}

fn comment_size(text: &str) -> Option<usize> {
    if text.starts_with("//") {
        return Some(text.find(['\n', '\r']).unwrap_or(text.len()));
    }
    Some(text.strip_prefix("/*")?.find("*/")? + "/**/".len())
}
