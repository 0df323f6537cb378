//! Checks and encodes the records of a write, and puts them into a batch for each partition. No I/O.
//!
//! Invariant: each partition gets its records in the order of the request.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use chronik_records::edit::BatchRecordHeader;
use chronik_records::{NO_TIMESTAMP, RecordBatchBuilder};
use chronik_rest_types::{NEW_RECORDS_BYTES_MAX, NewRecord, RECORDS_MAX, RecordFormat, SchemaPart};
use chronik_schemas::{KEY_SCHEMA_HEADER, VALUE_SCHEMA_HEADER};
use chronik_types::clock::now_ms;
use chronik_types::cluster_image::Topic;
use chronik_types::record_batch::CompressionType;

use crate::admission::check_partition_exists;
use crate::encoding::RecordPartEncoder;
use crate::key_search::KeyPartitions;
use crate::partitioner::partition_for_key;
use crate::schema_name::PayloadWithSchemaRef;

/// About what the lengths and deltas of a record take, or those of a header.
const OVERHEAD_BYTES: usize = 16;

/// A record as bytes.
pub struct EncodedRecord {
    /// `None` if the caller has chosen none.
    partition: Option<i32>,
    /// `None` for the time of the write.
    pub timestamp: Option<i64>,
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    headers: Vec<(String, Option<Vec<u8>>)>,
}

/// A request's records, in batches.
pub struct EncodedBatches {
    pub by_partition: Vec<(i32, Bytes)>,
    /// One for each record of the request.
    pub placements: Vec<RecordPlacement>,
}

pub struct RecordPlacement {
    /// The record's partition, and its offset within the batch. Only a tombstone can have more than one.
    pub positions: Vec<(i32, i32)>,
    pub key_not_found: bool,
}

pub fn encode_records(
    records: Vec<NewRecord>,
    topic: &Topic,
    mut keys: RecordPartEncoder,
    mut values: RecordPartEncoder,
) -> Result<Vec<EncodedRecord>, String> {
    if topic.is_internal() {
        return Err(format!(
            "only Chronik itself writes to the topic '{}'",
            topic.name
        ));
    }
    if !(1..=RECORDS_MAX).contains(&records.len()) {
        return Err(format!(
            "records must have from 1 to {RECORDS_MAX} entries, not {}",
            records.len()
        ));
    }
    let (mut encoded, mut size_bytes) = (Vec::new(), 0);
    for (index, record) in records.into_iter().enumerate() {
        let record = EncodedRecord::new(record, topic, &mut keys, &mut values)
            .map_err(|why| format!("records[{index}]: {why}"))?;
        // A schema's defaults can make keys and values much larger than their JSON.
        size_bytes += record
            .key
            .iter()
            .chain(&record.value)
            .map(Vec::len)
            .sum::<usize>();
        if size_bytes > NEW_RECORDS_BYTES_MAX {
            return Err(format!(
                "records[{index}]: the encoded records have more than {NEW_RECORDS_BYTES_MAX} bytes"
            ));
        }
        encoded.push(record);
    }
    Ok(encoded)
}

impl EncodedRecord {
    fn new(
        record: NewRecord,
        topic: &Topic,
        keys: &mut RecordPartEncoder,
        values: &mut RecordPartEncoder,
    ) -> Result<Self, String> {
        let key = encode_field("key", record.key, record.key_base64, keys)?;
        let value = encode_field("value", record.value, record.value_base64, values)?;
        let mut text = RecordPartEncoder::Plain(RecordFormat::Text);
        let mut headers = Vec::new();
        for header in record.headers {
            let value = encode_field(
                "a header's value",
                header.value,
                header.value_base64,
                &mut text,
            )?;
            headers.push((header.name, value));
        }
        if let Some(partition) = record.partition {
            check_partition_exists(topic, partition)?;
        }
        let timestamp = record.timestamp_ms;
        if timestamp.is_some_and(|time| time < NO_TIMESTAMP) {
            return Err("timestamp_ms must be 0 or more, or -1 for none".to_owned());
        }
        Ok(Self {
            partition: record.partition,
            timestamp,
            key,
            value,
            headers,
        })
    }

    /// The key, if this is a tombstone without a partition.
    pub fn unplaced_tombstone_key(&self) -> Option<&[u8]> {
        let is_unplaced_tombstone = self.partition.is_none() && self.value.is_none();
        self.key.as_deref().filter(|_| is_unplaced_tombstone)
    }

    /// Whether the record has this part, and names no schema for it.
    pub fn lacks_schema_id(&self, part: SchemaPart) -> bool {
        let (bytes, name) = match part {
            SchemaPart::Key => (&self.key, KEY_SCHEMA_HEADER),
            SchemaPart::Value => (&self.value, VALUE_SCHEMA_HEADER),
        };
        let header = self.headers.iter().rfind(|header| header.0 == name);
        let header = header.and_then(|header| header.1.as_deref());
        bytes
            .as_deref()
            .is_some_and(|bytes| PayloadWithSchemaRef::new(header, bytes).is_none())
    }

    /// About its size in a batch, without the value.
    fn tombstone_size_bytes(&self) -> usize {
        let length = |part: &Option<Vec<u8>>| part.as_ref().map_or(0, Vec::len);
        let headers = self
            .headers
            .iter()
            .map(|(name, value)| OVERHEAD_BYTES + name.len() + length(value));
        OVERHEAD_BYTES + length(&self.key) + headers.sum::<usize>()
    }

    /// Returns its offset within the batch.
    fn add_to(&self, batch: &mut RecordBatchBuilder) -> i32 {
        let headers = self.headers.iter().map(|(name, value)| BatchRecordHeader {
            name: name.as_bytes(),
            value: value.as_deref(),
        });
        batch.push(
            self.timestamp.unwrap_or_else(now_ms),
            self.key.as_deref(),
            self.value.as_deref(),
            &Vec::from_iter(headers),
        )
    }
}

impl EncodedBatches {
    /// `searched` has the keys of the tombstones that follow their keys. `producer` is an id and its epoch.
    pub fn new(
        records: Vec<EncodedRecord>,
        partition_count: i32,
        keyless_partition: i32,
        mut searched: KeyPartitions,
        compression: CompressionType,
        producer: Option<(i64, i16)>,
    ) -> Result<Self, String> {
        let mut batches = BTreeMap::<i32, RecordBatchBuilder>::new();
        let (mut placements, mut copied_bytes) = (Vec::new(), 0);
        for record in records {
            let key = record.key.as_deref();
            let by_key = key.map(|key| partition_for_key(key, partition_count));
            let default = record.partition.or(by_key).unwrap_or(keyless_partition);
            let found = record
                .unplaced_tombstone_key()
                .and_then(|key| searched.get(key));
            let key_not_found = found.is_some_and(|found| found.is_empty());
            let partitions = match found {
                Some(found) if !key_not_found => Vec::from_iter(found.iter().copied()),
                _ => vec![default],
            };
            copied_bytes += (partitions.len() - 1) * record.tombstone_size_bytes();
            if copied_bytes > NEW_RECORDS_BYTES_MAX {
                return Err(format!(
                    "the copies of the tombstones have more than {NEW_RECORDS_BYTES_MAX} bytes"
                ));
            }
            let add = |partition| {
                (
                    partition,
                    record.add_to(batches.entry(partition).or_default()),
                )
            };
            placements.push(RecordPlacement {
                positions: partitions.into_iter().map(add).collect(),
                key_not_found,
            });
            // A later tombstone of this request must reach this value too.
            if record.value.is_some()
                && let Some(partitions) = key.and_then(|key| searched.get_mut(key))
            {
                partitions.insert(default);
            }
        }
        let mut by_partition = Vec::new();
        for (partition, mut batch) in batches {
            if let Some((id, epoch)) = producer {
                batch.set_producer(id, epoch);
            }
            let bytes = batch
                .encode(compression)
                .map_err(|error| error.to_string())?;
            by_partition.push((partition, bytes));
        }
        Ok(Self {
            by_partition,
            placements,
        })
    }
}

fn encode_field(
    field: &str,
    text: Option<String>,
    base64: Option<String>,
    encoding: &mut RecordPartEncoder,
) -> Result<Option<Vec<u8>>, String> {
    match (text, base64) {
        (None, None) => Ok(None),
        (Some(text), None) => encoding
            .encode(text)
            .map(Some)
            .map_err(|why| format!("{field}: {why}")),
        (None, Some(encoded)) => BASE64_STANDARD
            .decode(encoded)
            .map(Some)
            .map_err(|error| format!("{field}_base64 is not base64: {error}")),
        (Some(_), Some(_)) => Err(format!("give {field} or {field}_base64, not both")),
    }
}
