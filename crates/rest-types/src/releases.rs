//! Field types for responses that come from another release.

use serde::{Deserialize, Serialize};

/// An enum in a response. Later releases may add values.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum ExtensibleEnum<T> {
    Known(T),
    Unknown(String),
}

impl<T> From<T> for ExtensibleEnum<T> {
    fn from(value: T) -> Self {
        Self::Known(value)
    }
}
