//! Turns records into the typed rows of an Iceberg table, and says which columns the table needs for them. It does no
//! I/O: the caller looks up schemas and changes the table when `RowBuilder::append` asks for it.
//!
//! Invariant: every record becomes exactly one row. What the columns cannot hold stays in that row as bytes.
#![deny(unsafe_code)]

mod arrays;
mod buffers;
mod builder;
mod cache;
mod conversion;
mod evolution;
mod fixed_columns;
mod matching;
mod sink;
mod types;

#[cfg(test)]
mod tests;

pub use builder::{RowAppendResult, RowBuilder};
pub use cache::SCHEMA_CACHE_BYTES;
pub use fixed_columns::{OFFSET_COLUMN, PARTITION_COLUMN, TIMESTAMP_COLUMN, initial_schema};

/// Another engine has changed the table so that no row can be written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UnusableTable {
    #[error("the table has no column {0}; restore it, or drop or rename the table")]
    MissingColumn(String),
    #[error("the column {0} has another type than it was created with; drop or rename the table")]
    ChangedColumn(String),
    #[error("the column {0} is required, but a row may have no value for it; make it optional")]
    RequiredColumn(String),
    #[error("the table's schema cannot be written: {0}")]
    Unsupported(String),
}
