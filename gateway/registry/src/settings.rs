//! What is set for a subject or for the whole registry: the compatibility level, normalization and mode.

use std::sync::Arc;

use chronik_types::schema_subject::{context_prefix, split_context, subject_context};
use serde::{Deserialize, Serialize};

/// A subject, a context, or `None` for the whole registry.
pub type RegistryScope = Option<Arc<str>>;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum CompatibilityLevel {
    None,
    #[default]
    Backward,
    BackwardTransitive,
    Forward,
    ForwardTransitive,
    Full,
    FullTransitive,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum RegistryMode {
    #[default]
    Readwrite,
    Readonly,
    /// For a context or the whole registry, it also overrides the subjects' own modes.
    ReadonlyOverride,
    /// Schemas are registered with their ids, and without a check of compatibility.
    Import,
}

/// What is not set for a subject is taken from its context, and then from the whole registry.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SubjectConfig {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compatibility_level: Option<CompatibilityLevel>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub normalize: Option<bool>,
}

impl CompatibilityLevel {
    /// Whether a new schema must read the records of earlier ones.
    pub fn is_backward(self) -> bool {
        !matches!(self, Self::None | Self::Forward | Self::ForwardTransitive)
    }

    /// Whether earlier schemas must read the records of a new one.
    pub fn is_forward(self) -> bool {
        !matches!(self, Self::None | Self::Backward | Self::BackwardTransitive)
    }

    /// Whether all live versions count, and not only the latest.
    pub fn is_transitive(self) -> bool {
        matches!(
            self,
            Self::BackwardTransitive | Self::ForwardTransitive | Self::FullTransitive
        )
    }
}

impl RegistryMode {
    pub fn is_read_only(self) -> bool {
        matches!(self, Self::Readonly | Self::ReadonlyOverride)
    }
}

impl SubjectConfig {
    /// Takes what is not set from `other`.
    pub fn with_fallback(self, other: Self) -> Self {
        Self {
            compatibility_level: self.compatibility_level.or(other.compatibility_level),
            normalize: self.normalize.or(other.normalize),
        }
    }
}

/// The scopes whose settings apply in `scope`, from itself outwards.
pub fn enclosing_scopes(scope: &RegistryScope) -> impl Iterator<Item = RegistryScope> {
    let context = scope
        .as_deref()
        .map(subject_context)
        .filter(|name| !name.is_empty());
    let context = context.map(|name| Some(context_prefix(name).into()));
    [scope.clone()].into_iter().chain(context).chain([None])
}

pub fn is_context_name(name: &str) -> bool {
    split_context(name).1.is_empty()
}
