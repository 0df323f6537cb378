//! Ties a change to its preview: the preview has a fingerprint of what it shows, and the request repeats it.

use std::hash::{DefaultHasher, Hash, Hasher as _};

use chronik_proto::v1::AdminError;

use crate::error::ApiError;

/// Another release may compute another value. A request is then refused, and needs a new preview.
pub fn fingerprint(shown: impl Hash) -> String {
    let mut hasher = DefaultHasher::new();
    shown.hash(&mut hasher);
    format!("{:016x}", hasher.finish())
}

/// Refuses a request whose preview had another fingerprint. `what` names what the preview showed.
pub fn check_fingerprint(
    what: &str,
    previewed: Option<&str>,
    present: Option<&str>,
) -> Result<(), ApiError> {
    if previewed.is_none() || previewed == present {
        return Ok(());
    }
    let detail =
        format!("nothing was changed: the preview no longer matches {what}; look at a new one");
    Err(ApiError::from_admin_error(AdminError::Changed, detail).expect("this is an error"))
}
