//! Decides each change on one state: which records it takes, and what the caller gets.
//!
//! Invariant: pure. A decision is made again if another gateway's records reach the log first.

pub mod deletion;
pub mod registration;
pub mod settings;

use crate::error::{RegistryError, Result};
use crate::ids::SchemasTopicHistory;
use crate::record::RegistryRecord;
use crate::settings::{RegistryScope, is_context_name};
use crate::state::RegistryState;

/// The state and time on which a change is decided.
pub struct ChangeContext<'a> {
    pub state: &'a RegistryState,
    pub history: &'a SchemasTopicHistory,
    /// Counts only until the state has a ledger.
    pub may_have_lost_ids: bool,
    pub now_ms: i64,
}

/// Without records, nothing is written, so it also succeeds where the registry is read-only.
pub struct RegistryChange<T> {
    pub records: Vec<RegistryRecord>,
    pub result: T,
}

impl<T> RegistryChange<T> {
    pub fn unchanged(result: T) -> Self {
        Self {
            records: Vec::new(),
            result,
        }
    }
}

fn check_writable(state: &RegistryState, scope: &RegistryScope) -> Result<()> {
    if !state.effective_mode(scope).is_read_only() {
        return Ok(());
    }
    let refusal = match scope {
        Some(subject) if !is_context_name(subject) => {
            format!("Subject {subject} is in read-only mode")
        }
        _ => format!("{} is in read-only mode", describe_scope(scope)),
    };
    Err(RegistryError::NotPermitted(refusal))
}

fn describe_scope(scope: &RegistryScope) -> String {
    match scope {
        Some(context) if is_context_name(context) => format!("the context '{context}'"),
        Some(subject) => format!("the subject '{subject}'"),
        None => "the registry".to_owned(),
    }
}
