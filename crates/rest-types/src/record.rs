//! Records of a topic: search, download and produce. Only gateways serve these routes.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::{ExtensibleEnum, SchemaChoice};

/// Most records in one request or response.
pub const RECORDS_MAX: usize = 10_000;
/// Largest body of `NewRecords`.
pub const NEW_RECORDS_BYTES_MAX: usize = 32 << 20;

/// One step of a search. Repeat it with the response's `cursor` until `done`. A record must pass all given filters.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RecordSearch {
    /// Default `offset` or `time` if their value is given, else `newest`.
    pub from: Option<SearchStart>,
    /// The first offset in each partition. A negative number counts back from the end.
    pub offset: Option<i64>,
    /// Only records with this timestamp or a later one, in milliseconds since 1970.
    pub time_ms: Option<i64>,
    /// Start at this consumer group's offsets, or at the oldest record where it has none. Needs the ACL READ on the
    /// group. The first response has no records: commit its cursor to find out whether the group has members.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// End before this offset in each partition.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub end_offset: Option<i64>,
    /// Only records with an earlier timestamp. They can be at any offset, so the search reads to the end. With `group`,
    /// each partition ends before its first record with this timestamp or a later one, so that a commit passes none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub end_time_ms: Option<i64>,
    /// Continues a search. It takes the place of the start, the end, `partitions` and `read_uncommitted`.
    pub cursor: Option<String>,
    /// Default all.
    pub partitions: Vec<i32>,
    /// Wait for new records at the end. Such a search is never `done`. Not for `newest`: see `follow_cursor`.
    pub follow: bool,
    /// Most records in the response, up to 10,000. Default 50.
    pub limit: Option<u32>,
    /// For exports: a step reads only what fits its response, so each byte is read about once. Each partition keeps its
    /// order, but a later response may have older records of other partitions.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub unmerged: bool,
    /// Also read open and aborted transactions.
    pub read_uncommitted: bool,
    /// The whole key, written in `key_format`.
    pub key: Option<String>,
    /// The name of a header.
    pub header: Option<String>,
    /// The whole value of that header.
    pub header_value: Option<String>,
    /// Text within the key, the value or a header, in upper or lower case.
    pub text: Option<String>,
    /// A regular expression that matches within the key, the value or a header.
    pub regex: Option<String>,
    /// Conditions on JSON, also on decoded records: a path, such as `value.items.*.id` or `key.region`, then one of
    /// `=`, `!=`, `<`, `<=`, `>`, `>=` and `~` (contains), then a value. A path alone asks whether the field exists.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub fields: Vec<String>,
    /// How keys are shown and matched. Default: with the schema registry if they begin with a schema id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_format: Option<RecordFormat>,
    /// The same for values.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_format: Option<RecordFormat>,
    /// Keys, values and the values of headers are cut to this size. Default 16,384.
    pub preview_bytes: Option<u32>,
    /// Cut nothing.
    pub whole: bool,
    /// Do not decode with the schema registry.
    pub raw: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum SearchStart {
    /// Backwards from the end, newest first. All others read forwards.
    Newest,
    Oldest,
    Offset,
    Time,
    /// Only records that are written from now on.
    End,
}

/// How the bytes of a key or value are read. Numbers are big-endian, as Kafka's serializers write them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum RecordFormat {
    Text,
    Hex,
    Base64,
    Json,
    /// Confluent's wire format, with the schema registry.
    Registry,
    Msgpack,
    Cbor,
    /// 16 bytes.
    Uuid,
    Int8,
    Int16,
    Int32,
    Int64,
    Uint8,
    Uint16,
    Uint32,
    Uint64,
    Float32,
    Float64,
}

/// What one step has found. It may be empty before the search is done.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct FoundRecords {
    /// Each partition's records are in offset order, and partitions are merged by timestamp.
    pub records: Vec<FoundRecord>,
    /// Continues after these records.
    pub cursor: String,
    /// Only in the first response for `newest`: with `follow`, it reads what is written after the search began.
    pub follow_cursor: Option<String>,
    /// Everything that existed when the search began was read.
    pub done: bool,
    /// Records that this step has checked, and that no later step checks again.
    pub scanned_records: u64,
    /// Their size without compression.
    pub scanned_bytes: u64,
    /// Offsets left to read. After compaction or transactions, there are fewer records than offsets.
    pub remaining_offsets: u64,
    /// What this step could not read.
    pub problems: Vec<SearchProblem>,
    /// Partitions that end early, at an open transaction. Each is named by the step that finds the partition's end, and
    /// again by each step that has waited for new records in vain.
    #[serde(default)]
    pub open_transactions: Vec<OpenTransaction>,
    /// Records that this step has left out although a filter could not decode them. They may be matches.
    #[serde(default)]
    pub undecoded_records: u64,
    /// Why one of them was not decoded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undecoded_cause: Option<String>,
}

/// The oldest open transaction of a partition. Only `read_uncommitted` reads from its first offset on.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct OpenTransaction {
    pub partition: i32,
    /// The offset of its first record.
    pub start_offset: i64,
    /// The offsets from there to the end, also those of other producers.
    pub waiting_offsets: u64,
    /// Null if the transaction has just ended, or the leader has not responded.
    pub producer_id: Option<i64>,
    /// Null without the ACL DESCRIBE on it, or if no coordinator has named it.
    pub transactional_id: Option<String>,
}

/// Commits a search's position for a group without members.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewRecordCommit {
    /// The `cursor` of a search with `group`, once the records of that response are processed.
    pub cursor: String,
}

/// The topics that the caller may read, by name.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ReadableTopics {
    pub topics: Vec<ReadableTopic>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ReadableTopic {
    pub name: String,
    pub partition_count: usize,
}

#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct SearchProblem {
    pub partition: i32,
    pub detail: String,
    /// Whether the next step tries again. If not, records may be missing.
    pub retried: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct FoundRecord {
    pub partition: i32,
    pub offset: i64,
    /// Milliseconds since 1970. Null if the record has no timestamp.
    pub timestamp_ms: Option<i64>,
    pub key: Option<RecordBytes>,
    /// Null for a tombstone.
    pub value: Option<RecordBytes>,
    pub headers: Vec<RecordHeader>,
    /// More than the length of `headers` if the list was cut.
    pub header_count: usize,
    /// The batch's compression: none, gzip, snappy, lz4 or zstd.
    pub compression: String,
    pub transactional: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct RecordHeader {
    pub name: String,
    pub value: Option<RecordBytes>,
}

/// A key or a value. Either `text` or `base64` has its exact bytes, or their beginning if it is `truncated`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct RecordBytes {
    /// For UTF-8 without control characters other than tabs and line ends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub base64: Option<String>,
    /// The size before any cut.
    pub size_bytes: usize,
    pub truncated: bool,
    /// Present if the bytes begin like Confluent's wire format, unless the search is `raw` or has another format.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schema: Option<RecordSchema>,
    /// Present if the search has a format for this part, unless `schema` has the result.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub formatted: Option<FormattedBytes>,
}

/// A key or value in the chosen format: either `text` or `error`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct FormattedBytes {
    pub text: Option<String>,
    /// Whether `text` is JSON. Numbers are.
    pub is_json: bool,
    /// Whether `text` is only the beginning.
    pub truncated: bool,
    pub error: Option<String>,
}

/// The result of decoding: either `json` or `error`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct RecordSchema {
    /// 0 if the record names its schema by a GUID, and the registry gives no id for that.
    pub id: u32,
    /// avro, protobuf or json.
    pub format: Option<String>,
    /// JSON as text, so that 64-bit numbers stay exact.
    pub json: Option<String>,
    /// Whether `json` is only the beginning.
    pub truncated: bool,
    pub error: Option<String>,
}

/// Which bytes of a record to download.
#[derive(Debug, Clone, Copy, Default, Deserialize, IntoParams)]
#[serde(default)]
#[into_params(parameter_in = Query)]
pub struct RecordDownloadQuery {
    /// Default `value`.
    #[param(inline)]
    pub part: RecordPart,
    /// Which header, from 0.
    pub header_index: usize,
    /// As JSON, decoded with the schema registry.
    pub decoded: bool,
    /// As text in this format.
    #[param(inline)]
    pub format: Option<RecordFormat>,
    /// Also find a record of an open or aborted transaction.
    pub read_uncommitted: bool,
}

#[derive(Debug, Clone, Copy, Default, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum RecordPart {
    #[default]
    Value,
    Key,
    Header,
}

/// Records to write, with acks=all. Those for one partition form one batch, which is written whole or not at all.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewRecords {
    /// From 1 to 10,000.
    #[serde(deserialize_with = "crate::request::objects")]
    pub records: Vec<NewRecord>,
    /// none, gzip, snappy, lz4 or zstd. Default none.
    pub compression: Option<String>,
    /// Milliseconds to wait for the acknowledgements, up to 60,000. Default 10,000.
    pub timeout_ms: Option<u32>,
    /// How the text in `key` becomes bytes. Default `text`, or `registry` with `key_schema`. `key_base64` stays exact.
    /// If the topic's keys have a schema, a key without a schema id needs this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_format: Option<RecordFormat>,
    /// The same for `value`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value_format: Option<RecordFormat>,
    /// The schema for keys in the format `registry`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "crate::request::optional_object")]
    pub key_schema: Option<SchemaChoice>,
    /// The same for values.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "crate::request::optional_object")]
    pub value_schema: Option<SchemaChoice>,
    /// Also write records whose timestamps are older than the topic's retention, which can delete them at once.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_expired: bool,
    /// Send a tombstone to the partition that Java's client chooses, although its key may be in another one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skip_key_search: bool,
}

/// A key or value is given as text or as base64. With neither, it is null.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct NewRecord {
    /// Default: by the key, like Kafka's Java client. A request's records without a key share one random partition,
    /// which is not offline if the topic has another.
    /// In a compacted topic, a tombstone goes to each partition that has its key. That search needs the ACL READ.
    pub partition: Option<i32>,
    pub key: Option<String>,
    pub key_base64: Option<String>,
    pub value: Option<String>,
    pub value_base64: Option<String>,
    #[serde(deserialize_with = "crate::request::objects")]
    pub headers: Vec<NewHeader>,
    /// Milliseconds since 1970, or -1 for none. Default now.
    pub timestamp_ms: Option<i64>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewHeader {
    pub name: String,
    pub value: Option<String>,
    pub value_base64: Option<String>,
}

/// If a record is not written, the response is a problem document that also has these fields.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ProducedRecords {
    /// One for each record, in the request's order.
    pub results: Vec<ProducedRecord>,
}

#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ProducedRecord {
    pub partition: i32,
    #[schema(value_type = ProduceOutcome)]
    pub outcome: ExtensibleEnum<ProduceOutcome>,
    /// Null unless it was written.
    pub offset: Option<i64>,
    pub error: Option<String>,
    /// Further copies of a tombstone whose key is in several partitions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub also_written: Vec<RecordPosition>,
    /// The search for a tombstone's key has found no value whose key has the same bytes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub key_not_found: bool,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize, ToSchema)]
pub struct RecordPosition {
    pub partition: i32,
    pub offset: i64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ProduceOutcome {
    Written,
    /// Certainly not written.
    Refused,
    /// It may have been written. Sending it again can make a duplicate.
    Unknown,
}
