//! The records of `__transaction_state` in Apache Kafka's formats: `TransactionLogKey` (version 0) and
//! `TransactionLogValue` (0 and 1, written as 1). Kafka's own tools can read them. Three tagged fields are Chronik's
//! own; other readers skip them.
//!
//! Invariant: any bytes parse to a value or an error, and parsing allocates no more than a small multiple of the
//! input's size.

use std::collections::BTreeSet;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use chronik_types::epoch::ProducerEpoch;
use chronik_types::id::ProducerId;
use chronik_types::varint::put_uvarint;

use super::transaction::{
    NO_EPOCH, NO_PRODUCER, ProducerIdAndEpoch, TransactionMetadata, TransactionOutcome,
    TransactionPartitions, TransactionStatus,
};
use crate::runtime::batch::{CoordinatorRecord, UnreadableRecord, parse_versioned};
use crate::runtime::fields::{
    for_each_tag, get_i16, get_i32, get_i64, get_string, get_versioned_length,
    get_versioned_string, put_compact_length, put_compact_string, put_string, skip_tags,
};

const KEY_VERSION: i16 = 0;
const VALUE_VERSION: i16 = 1;

const PREVIOUS_PRODUCER_ID_TAG: u64 = 0;
const NEXT_PRODUCER_ID_TAG: u64 = 1;
const VERSION_TAG: u64 = 2;
/// Chronik's own tags, far from Kafka's.
const LAST_EPOCH_TAG: u64 = 10_000;
const IMAGE_REVISION_TAG: u64 = 10_001;
const PREVIOUS_OUTCOME_TAG: u64 = 10_002;

/// The record of a transactional id of at most `STRING_MAX_BYTES`. `None` gives its tombstone.
pub fn transaction_record(
    transactional_id: &str,
    transaction: Option<&TransactionMetadata>,
) -> CoordinatorRecord {
    let mut key = BytesMut::with_capacity(4 + transactional_id.len());
    key.put_i16(KEY_VERSION);
    put_string(&mut key, transactional_id);
    CoordinatorRecord {
        key: key.freeze(),
        value: transaction.map(encode),
    }
}

/// The transactional id of a record's key. Returns `None` if the key is of a newer format.
pub fn parse_key(mut bytes: &[u8]) -> Result<Option<String>, UnreadableRecord> {
    let bytes = &mut bytes;
    let malformed = UnreadableRecord::Malformed("record key");
    match get_i16(bytes) {
        Some(KEY_VERSION) => get_string(bytes).map(Some).ok_or(malformed),
        Some(_) => Ok(None),
        None => Err(malformed),
    }
}

fn encode(transaction: &TransactionMetadata) -> Bytes {
    let mut out = BytesMut::new();
    out.put_i16(VALUE_VERSION);
    out.put_i64(transaction.producer.id.0);
    out.put_i16(transaction.producer.epoch.0);
    out.put_i32(transaction.timeout_ms);
    out.put_i8(transaction.status as i8);
    match transaction.status {
        TransactionStatus::Empty => out.put_u8(0), // null
        _ => put_partitions(&mut out, &transaction.partitions),
    }
    out.put_i64(transaction.updated_ms);
    out.put_i64(transaction.started_ms);
    put_tags(&mut out, transaction);
    out.freeze()
}

fn put_partitions(out: &mut BytesMut, topics: &TransactionPartitions) {
    put_compact_length(out, topics.len());
    for (topic, partitions) in topics {
        put_compact_string(out, topic);
        put_compact_length(out, partitions.len());
        for partition in partitions {
            out.put_i32(*partition);
        }
        out.put_u8(0); // tagged fields
    }
}

fn encode_outcome(outcome: &TransactionOutcome) -> Vec<u8> {
    let mut out = BytesMut::new();
    out.put_i64(outcome.producer.id.0);
    out.put_i16(outcome.producer.epoch.0);
    out.put_u8(outcome.is_commit.into());
    out.put_u32(outcome.version);
    out.put_u64(*outcome.image_revisions.start());
    out.put_u64(*outcome.image_revisions.end());
    put_partitions(&mut out, &outcome.partitions);
    out.into()
}

/// Only fields that differ from their defaults, by ascending tags.
fn put_tags(out: &mut BytesMut, transaction: &TransactionMetadata) {
    let id = |id: ProducerId| (id != NO_PRODUCER).then(|| id.0.to_be_bytes().to_vec());
    let version = i16::try_from(transaction.version).unwrap_or(i16::MAX);
    let (last_epoch, revision) = (transaction.last_epoch, transaction.image_revision);
    let fields = [
        (
            PREVIOUS_PRODUCER_ID_TAG,
            id(transaction.previous_producer_id),
        ),
        (NEXT_PRODUCER_ID_TAG, id(transaction.next_producer_id)),
        (
            VERSION_TAG,
            (version != 0).then(|| version.to_be_bytes().to_vec()),
        ),
        (
            LAST_EPOCH_TAG,
            (last_epoch != NO_EPOCH).then(|| last_epoch.0.to_be_bytes().to_vec()),
        ),
        (
            IMAGE_REVISION_TAG,
            (revision != 0).then(|| revision.to_be_bytes().to_vec()),
        ),
        (
            PREVIOUS_OUTCOME_TAG,
            transaction.previous.as_deref().map(encode_outcome),
        ),
    ];
    let present: Vec<(u64, Vec<u8>)> = fields
        .into_iter()
        .filter_map(|(tag, value)| Some((tag, value?)))
        .collect();
    put_uvarint(out, present.len() as u64);
    for (tag, value) in present {
        put_uvarint(out, tag);
        put_uvarint(out, value.len() as u64);
        out.extend_from_slice(&value);
    }
}

pub fn parse_value(bytes: &[u8]) -> Result<TransactionMetadata, UnreadableRecord> {
    parse_versioned(bytes, "transaction metadata", VALUE_VERSION, parse)
}

fn parse(bytes: &mut &[u8], version: i16) -> Option<TransactionMetadata> {
    let flexible = version >= 1;
    let producer = ProducerIdAndEpoch {
        id: ProducerId(get_i64(bytes)?),
        epoch: ProducerEpoch(get_i16(bytes)?),
    };
    let timeout_ms = get_i32(bytes)?;
    let status = bytes.try_get_i8().ok()?;
    let mut transaction = TransactionMetadata {
        status: TransactionStatus::ALL
            .into_iter()
            .find(|known| *known as i8 == status)?,
        producer,
        partitions: parse_partitions(bytes, flexible)?,
        updated_ms: get_i64(bytes)?,
        started_ms: get_i64(bytes)?,
        ..TransactionMetadata::new(producer.id, timeout_ms, 0)
    };
    if flexible {
        for_each_tag(bytes, |tag, value| apply_tag(&mut transaction, tag, value))?;
    }
    Some(transaction)
}

fn parse_outcome(bytes: &mut &[u8]) -> Option<TransactionOutcome> {
    Some(TransactionOutcome {
        producer: ProducerIdAndEpoch {
            id: ProducerId(get_i64(bytes)?),
            epoch: ProducerEpoch(get_i16(bytes)?),
        },
        is_commit: bytes.try_get_u8().ok()? != 0,
        version: bytes.try_get_u32().ok()?,
        image_revisions: bytes.try_get_u64().ok()?..=bytes.try_get_u64().ok()?,
        partitions: parse_partitions(bytes, true)?,
    })
}

fn parse_partitions(bytes: &mut &[u8], flexible: bool) -> Option<TransactionPartitions> {
    let mut topics = TransactionPartitions::new();
    for _ in 0..get_versioned_length(bytes, flexible)?.unwrap_or(0) {
        let topic = get_versioned_string(bytes, flexible)??;
        let mut partitions = BTreeSet::new();
        for _ in 0..get_versioned_length(bytes, flexible)?? {
            partitions.insert(get_i32(bytes)?);
        }
        if flexible {
            skip_tags(bytes)?;
        }
        if !partitions.is_empty() {
            topics.insert(topic, partitions);
        }
    }
    Some(topics)
}

fn apply_tag(transaction: &mut TransactionMetadata, tag: u64, mut value: &[u8]) -> Option<()> {
    let value = &mut value;
    match tag {
        PREVIOUS_PRODUCER_ID_TAG => transaction.previous_producer_id = ProducerId(get_i64(value)?),
        NEXT_PRODUCER_ID_TAG => transaction.next_producer_id = ProducerId(get_i64(value)?),
        VERSION_TAG => transaction.version = u32::try_from(get_i16(value)?).ok()?,
        LAST_EPOCH_TAG => transaction.last_epoch = ProducerEpoch(get_i16(value)?),
        IMAGE_REVISION_TAG => transaction.image_revision = value.try_get_u64().ok()?,
        PREVIOUS_OUTCOME_TAG => transaction.previous = Some(Box::new(parse_outcome(value)?)),
        _ => {}
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn topics() -> impl Strategy<Value = TransactionPartitions> {
        let partitions = proptest::collection::btree_set(any::<i32>(), 1..5);
        proptest::collection::btree_map("[a-z]{1,8}", partitions, 0..4)
    }

    fn outcome() -> impl Strategy<Value = Box<TransactionOutcome>> {
        (topics(), any::<(i64, i16, bool, u32, u64, u64)>()).prop_map(
            |(partitions, (id, epoch, is_commit, version, first, last))| {
                Box::new(TransactionOutcome {
                    producer: ProducerIdAndEpoch {
                        id: ProducerId(id),
                        epoch: ProducerEpoch(epoch),
                    },
                    is_commit,
                    version,
                    partitions,
                    image_revisions: first..=last,
                })
            },
        )
    }

    fn transaction() -> impl Strategy<Value = TransactionMetadata> {
        let topics = (topics(), proptest::option::of(outcome()));
        let numbers = (-1i64..9, -1i64..9, -1i64..9, any::<i64>(), -1i64..9);
        let epochs = (0i16.., -1i16..);
        (topics, numbers, epochs, 0usize..6, 0u32..3, 0u64..1 << 40).prop_map(
            |((topics, previous), numbers, epochs, status, version, image_revision)| {
                let status = TransactionStatus::ALL[status];
                TransactionMetadata {
                    producer: ProducerIdAndEpoch {
                        id: ProducerId(numbers.0),
                        epoch: ProducerEpoch(epochs.0),
                    },
                    last_epoch: ProducerEpoch(epochs.1),
                    previous_producer_id: ProducerId(numbers.1),
                    next_producer_id: ProducerId(numbers.2),
                    timeout_ms: 7,
                    status,
                    partitions: match status {
                        TransactionStatus::Empty => TransactionPartitions::new(),
                        _ => topics,
                    },
                    updated_ms: numbers.3,
                    started_ms: numbers.4,
                    version,
                    image_revision,
                    previous,
                }
            },
        )
    }

    #[test]
    fn records_have_kafkas_bytes() {
        let mut transaction = TransactionMetadata::new(ProducerId(5), 7, 9);
        let written = transaction_record("id", Some(&transaction));
        assert_eq!(&written.key[..], [0, 0, 0, 2, b'i', b'd']);
        let mut expected = vec![0, 1, 0, 0, 0, 0, 0, 0, 0, 5, 0, 0, 0, 0, 0, 7, 0, 0];
        expected.extend([0, 0, 0, 0, 0, 0, 0, 9]);
        expected.extend([255; 8]);
        expected.push(0);
        assert_eq!(written.value.unwrap()[..], expected);

        let partitions = TransactionPartitions::from([("t".to_owned(), BTreeSet::from([3]))]);
        transaction = transaction.with_partitions(&partitions, 8);
        transaction.version = 2;
        let written = transaction_record("id", Some(&transaction)).value.unwrap();
        // One topic, its name, one partition, no tagged fields.
        assert_eq!(written[17..26], [2, 2, b't', 2, 0, 0, 0, 3, 0]);
        // One tagged field: the version.
        assert_eq!(written[written.len() - 5..], [1, 2, 2, 0, 2]);
    }

    #[test]
    fn a_previous_transaction_is_stored_whole_or_unreadable() {
        let mut transaction = TransactionMetadata::new(ProducerId(5), 7, 9);
        transaction.previous = Some(Box::new(TransactionOutcome {
            producer: transaction.producer,
            is_commit: true,
            version: 2,
            partitions: TransactionPartitions::from([("t".to_owned(), BTreeSet::from([3]))]),
            image_revisions: 4..=6,
        }));
        let mut written = transaction_record("id", Some(&transaction))
            .value
            .unwrap()
            .to_vec();
        // One tagged field, its tag and its size; the producer, the commit and the version; revisions; partitions.
        let mut expected = vec![1, 0x92, 0x4e, 40];
        expected.extend([0, 0, 0, 0, 0, 0, 0, 5, 0, 0, 1, 0, 0, 0, 2]);
        expected.extend([0, 0, 0, 0, 0, 0, 0, 4, 0, 0, 0, 0, 0, 0, 0, 6]);
        expected.extend([2, 2, b't', 2, 0, 0, 0, 3, 0]);
        assert!(written.ends_with(&expected), "{written:?}");
        // The field names more topics than it has.
        let topic_count_at = written.len() - 9;
        written[topic_count_at] += 1;
        assert!(parse_value(&written).is_err());
    }

    #[test]
    fn a_short_tagged_field_is_unreadable() {
        let untagged = encode(&TransactionMetadata::new(ProducerId(5), 7, 9));
        let parse_with_one_byte_in = |tag| {
            let mut bytes = BytesMut::from(&untagged[..untagged.len() - 1]);
            bytes.put_u8(1);
            put_uvarint(&mut bytes, tag);
            bytes.extend_from_slice(&[1, 0]);
            parse_value(&bytes)
        };
        for tag in [
            PREVIOUS_PRODUCER_ID_TAG,
            NEXT_PRODUCER_ID_TAG,
            VERSION_TAG,
            LAST_EPOCH_TAG,
            IMAGE_REVISION_TAG,
        ] {
            assert!(parse_with_one_byte_in(tag).is_err(), "{tag}");
        }
        assert!(
            parse_with_one_byte_in(77).is_ok(),
            "an unknown field is skipped"
        );
    }

    #[test]
    fn the_format_before_tagged_fields_is_read() {
        let mut bytes = vec![0, 0, 0, 0, 0, 0, 0, 0, 0, 5, 0, 1, 0, 0, 0, 7, 1];
        bytes.extend([0, 0, 0, 1, 0, 1, b't', 0, 0, 0, 1, 0, 0, 0, 3]);
        bytes.extend([0, 0, 0, 0, 0, 0, 0, 9, 0, 0, 0, 0, 0, 0, 0, 8]);
        let read = parse_value(&bytes).unwrap();
        assert_eq!(read.status, TransactionStatus::Ongoing);
        assert_eq!(read.producer.epoch, ProducerEpoch(1));
        assert_eq!(read.partitions["t"], BTreeSet::from([3]));
        assert_eq!((read.updated_ms, read.started_ms), (9, 8));
        assert_eq!(read.previous_producer_id, NO_PRODUCER);
    }

    #[test]
    fn unknown_versions_are_told_apart() {
        assert_eq!(parse_key(&[0, 9, 1]), Ok(None));
        let newer = parse_value(&Bytes::from_static(&[0, 9]));
        let is_unknown = |e| matches!(e, UnreadableRecord::UnknownVersion { version: 9, .. });
        assert!(newer.is_err_and(is_unknown));
    }

    proptest! {
        #[test]
        fn records_round_trip_and_survive_truncation(
            id in ".{0,20}",
            transaction in transaction(),
        ) {
            let written = transaction_record(&id, Some(&transaction));
            prop_assert_eq!(parse_key(&written.key), Ok(Some(id)));
            let value = written.value.unwrap();
            prop_assert_eq!(parse_value(&value), Ok(transaction));
            for length in 0..value.len() {
                prop_assert!(parse_value(&value.slice(..length)).is_err());
            }
        }

        #[test]
        fn any_bytes_parse_or_fail_without_panic(
            version in -1i16..3,
            bytes in proptest::collection::vec(any::<u8>(), 0..200),
        ) {
            let bytes = Bytes::from([&version.to_be_bytes()[..], &bytes].concat());
            let _ = parse_key(&bytes);
            let _ = parse_value(&bytes);
        }
    }
}
