//! Copies a log's content to another broker. `export` sends what a manifest describes, `install` receives
//! it, and `rebuild` replaces only damaged segments.
//!
//! Invariant: what is sent cannot change while it is sent. What is received becomes a log, or a
//! part of one, in one step, and only after every byte was checked.

mod export;
mod install;
mod rebuild;
mod unfinished;

pub use export::Export;
pub use install::Installer;
pub use rebuild::Rebuild;
pub use unfinished::{UnfinishedFiles, find_left, forget_left, is_description};
