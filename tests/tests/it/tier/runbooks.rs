//! The runbooks of docs/restore.md.
