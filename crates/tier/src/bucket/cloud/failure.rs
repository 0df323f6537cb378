//! Maps object_store's errors to the tier's, by the server's status and error code.

use std::error::Error;

use object_store::RetryError;

use crate::TierError;
use crate::bucket::lifecycle::archived_object_error;

/// A proxy may respond with a whole page.
const MESSAGE_MAX_CHARS: usize = 600;

pub fn to_tier_error(key: &str, error: &object_store::Error) -> TierError {
    let outermost: &(dyn Error + 'static) = error;
    let request = std::iter::successors(Some(outermost), |error| (*error).source())
        .find_map(|error| error.downcast_ref::<RetryError>());
    let Some(status) = request.and_then(RetryError::status) else {
        let why = to_single_line(&error.to_string());
        return match bulk_delete_status(error) {
            status @ (None | Some(408 | 429 | 500..)) => TierError::Unavailable { why, status },
            Some(_) => TierError::Refused(why),
        };
    };
    let status = status.as_u16();
    let body = request.and_then(RetryError::body).unwrap_or_default();
    let code = xml_element_text(body, "Code");
    let why = to_single_line(&match code {
        Some(code) => {
            // Azure's further lines have the id and the time of the request. Google names a permission in the details.
            let message = xml_element_text(body, "Message").and_then(|text| text.lines().next());
            let details = xml_element_text(body, "Details").unwrap_or_default();
            format!("{status} {code}: {} {details}", message.unwrap_or_default())
        }
        // An error without a code, such as one from an identity service. The library's message names the request.
        None => format!("{status} {error}"),
    });
    match (status, code.unwrap_or_default()) {
        (404, "NoSuchKey" | "NoSuchUpload" | "BlobNotFound") => TierError::Missing(key.to_owned()),
        (412, "PreconditionFailed" | "ConditionNotMet") | (409, "BlobAlreadyExists") => {
            TierError::Replaced(key.to_owned())
        }
        (409, "BlobArchived") => archived_object_error(key),
        (416, _) => TierError::damaged(key, "it is shorter than when it was written"),
        (501, _) => TierError::Refused(why),
        (408 | 429 | 500.., _) | (_, "BadDigest" | "RequestTimeout") => {
            let status = Some(status);
            TierError::Unavailable { why, status }
        }
        _ => TierError::Refused(why),
    }
}

/// The status for one object in the response to a deletion of several. The library has most only in its message.
fn bulk_delete_status(error: &object_store::Error) -> Option<u16> {
    match error {
        object_store::Error::Unauthenticated { .. } => Some(401),
        object_store::Error::PermissionDenied { .. } => Some(403),
        _ => {
            let message = error.to_string();
            let of_google = || {
                let (_, rest) = message.split_once("Bulk delete failed for ")?;
                rest.split_once(": ")?.1.get(..3)
            };
            let of_azure = || Some(message.strip_suffix(')')?.rsplit_once("(code: ")?.1);
            of_google().or_else(of_azure)?.parse().ok()
        }
    }
}

/// The text of an element in an error's XML, which is flat.
fn xml_element_text<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = xml.split_once(&format!("<{name}>"))?;
    Some(rest.split_once('<')?.0)
}

fn to_single_line(text: &str) -> String {
    let words: Vec<&str> = text.split_whitespace().collect();
    words.join(" ").chars().take(MESSAGE_MAX_CHARS).collect()
}
