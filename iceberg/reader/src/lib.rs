//! Reads a topic's committed records from a checkpoint on, as a consumer with `read_committed`.
//!
//! Invariant: readers that each begin at the checkpoint of the one before return every committed record once. Offsets
//! that were deleted before they were read, or whose batch is corrupt, are reported as gaps. If the topic no longer
//! has the history that the checkpoint describes, reading fails.
//!
//! `checkpoint`, `contact`, `history`, `partition` and `schedule` decide without I/O. `cluster`, `fetcher` and
//! `resumption` send the requests.
#![deny(unsafe_code)]

mod batch;
mod checkpoint;
mod cluster;
mod contact;
mod error;
mod fetcher;
mod history;
mod partition;
mod resumption;
mod schedule;
mod topic_reader;

#[cfg(test)]
mod test_batches;

pub use batch::{BatchDecodeError, CommittedBatch, CommittedRecordCursor};
pub use checkpoint::{OffsetGap, TopicCheckpoint};
pub use chronik_kafka_client::Credentials;
pub use chronik_records::DecodedRecord;
pub use cluster::{CREDENTIALS_TABLE, TopicSourceClient};
pub use error::TopicSourceError;
pub use history::TopicHistoryChange;
pub use resumption::{OffsetMove, ResumeFrom, ResumePlan};
pub use topic_reader::{READER_MEMORY_BYTES, TopicReader};
