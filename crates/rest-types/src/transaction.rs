//! Transactions as their coordinators have them, and hanging ones, which only a partition has.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::TopicPartitions;

#[derive(Debug, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct TransactionQuery {
    /// Only transactional ids that contain this text, in any case.
    pub search: Option<String>,
    /// Only this state: Empty, Ongoing, PrepareCommit, PrepareAbort, CompleteCommit or CompleteAbort.
    pub state: Option<String>,
    /// Only transactions that have been open for at least this long.
    pub open_ms_min: Option<u64>,
    /// Only transactions that are open in this topic.
    pub topic: Option<String>,
    /// With `topic`: only transactions that are open in this partition.
    pub partition: Option<i32>,
    /// name (the default), or open for the oldest open transaction first.
    pub sort: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Transactions {
    pub transactions: Vec<Transaction>,
    /// Number of matches on all pages.
    pub total_count: usize,
    /// False if a coordinator did not respond, so that some may be missing.
    pub complete: bool,
    /// `page_token` for the next page. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_page_token: Option<String>,
}

/// A transactional id and its latest transaction.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Transaction {
    pub transactional_id: String,
    /// Kafka's name of the state, such as Ongoing.
    pub state: String,
    /// The broker that coordinates the transactional id.
    pub coordinator: i32,
    pub producer_id: i64,
    pub producer_epoch: i32,
    pub timeout_ms: i32,
    /// Milliseconds since 1970. Null if the producer has begun no transaction.
    pub started_at_ms: Option<i64>,
    /// How long the transaction has been open. Null if none is open.
    pub open_ms: Option<u64>,
    /// The partitions in which the transaction is open. Null in a list if its coordinator did not name them.
    pub topics: Option<Vec<TopicPartitions>>,
}

#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewAbort {
    /// Abort only the transaction that started at this time, not a later one.
    pub started_at_ms: Option<i64>,
}

#[derive(Debug, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct HangingQuery {
    /// Search only this topic.
    pub topic: Option<String>,
    /// Only transactions that have had no new record for this long. Default: 60000.
    pub idle_ms_min: Option<u64>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct HangingTransactions {
    pub transactions: Vec<HangingTransaction>,
    /// Number of partitions that were not searched, because their leaders did not respond.
    pub unchecked_partition_count: usize,
    /// `page_token` for the next page. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_page_token: Option<String>,
}

/// A transaction that is open in a partition, and that no coordinator will end.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct HangingTransaction {
    pub topic: String,
    pub partition: i32,
    /// Offset of its first record. Consumers with `read_committed` stop there.
    pub start_offset: i64,
    pub producer_id: i64,
    pub producer_epoch: i32,
    /// When the producer last wrote to the partition, in milliseconds since 1970.
    pub last_timestamp_ms: Option<i64>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewHangingAbort {
    pub topic: String,
    pub partition: i32,
    pub start_offset: i64,
}
