//! Why a value cannot be encoded, and in which field. Also the budget that bounds an encoder's time.

use std::fmt;

use crate::DecodeError;
use crate::json::DEPTH_MAX;

const QUOTE_CHARS_MAX: usize = 60;
/// A value may take this many steps, plus `STEPS_PER_BYTE` for each byte of its JSON.
const STEPS_BASE: usize = 100_000;
const STEPS_PER_BYTE: usize = 64;
const SCANNED_PER_STEP: usize = 64;

pub type EncodeResult<T = ()> = Result<T, EncodeError>;

/// A value that does not fit its schema.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EncodeError {
    /// Such as `.lines[0].price`. Empty for the value itself.
    path: String,
    cause: String,
    /// A limit or the schema is at fault, so trying an alternative of the schema proves nothing.
    pub(crate) is_fatal: bool,
}

/// The steps that are left. Defaults and references let a small schema cause any amount of work.
pub struct WorkBudget(usize);

impl EncodeError {
    pub(crate) fn new(cause: impl Into<String>) -> Self {
        Self {
            path: String::new(),
            cause: cause.into(),
            is_fatal: false,
        }
    }

    pub(crate) fn too_deep() -> Self {
        Self {
            is_fatal: true,
            ..Self::new(format!("it has more than {DEPTH_MAX} nested levels"))
        }
    }

    pub(crate) fn too_much_work() -> Self {
        Self {
            is_fatal: true,
            ..Self::new("its schema asks for too much work")
        }
    }

    pub(crate) fn in_field(mut self, name: &str) -> Self {
        self.path
            .insert_str(0, &format!(".{}", truncate_for_error(name)));
        self
    }

    pub(crate) fn in_item(mut self, index: usize) -> Self {
        self.path.insert_str(0, &format!("[{index}]"));
        self
    }

    /// The field, such as `lines[0].price`, and the cause.
    pub(crate) fn into_path_and_cause(self) -> (String, String) {
        let path = self.path.strip_prefix('.').unwrap_or(&self.path);
        (path.to_owned(), self.cause)
    }

    pub(crate) fn has_cause(&self, cause: &str) -> bool {
        self.cause == cause
    }

    /// How far into the value the cause lies.
    pub(crate) fn depth(&self) -> usize {
        self.path.matches(['.', '[']).count()
    }
}

impl From<DecodeError> for EncodeError {
    fn from(error: DecodeError) -> Self {
        Self {
            is_fatal: true,
            ..Self::new(error.to_string())
        }
    }
}

impl fmt::Display for EncodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.path.strip_prefix('.').unwrap_or(&self.path) {
            "" => f.write_str(&self.cause),
            path => write!(f, "field {path}: {}", self.cause),
        }
    }
}

impl std::error::Error for EncodeError {}

impl WorkBudget {
    pub fn with_steps(steps: usize) -> Self {
        Self(steps)
    }

    pub fn for_json(text: &str) -> Self {
        Self(STEPS_BASE + text.len() * STEPS_PER_BYTE)
    }

    pub fn remaining_steps(&self) -> usize {
        self.0
    }

    /// Pays for `steps` at this depth of the recursion.
    pub fn spend(&mut self, steps: usize, depth: usize) -> EncodeResult {
        if depth > DEPTH_MAX {
            return Err(EncodeError::too_deep());
        }
        self.0 = self
            .0
            .checked_sub(steps)
            .ok_or_else(EncodeError::too_much_work)?;
        Ok(())
    }

    /// Pays for one pass over this many bytes or names.
    pub fn spend_on_scan(&mut self, count: usize) -> EncodeResult {
        self.spend(count / SCANNED_PER_STEP, 0)
    }
}

/// The beginning of a text that an error quotes.
pub fn truncate_for_error(text: &str) -> String {
    match text.char_indices().nth(QUOTE_CHARS_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}
