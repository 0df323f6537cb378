//! Encodes the producer state, for checkpoints and for copies of the log.
//!
//! Invariant: without transactional producers, the shorter version 1 is written.

use bytes::{BufMut, Bytes, BytesMut};
use chronik_types::cluster_level::ClusterLevel;
use chronik_types::epoch::ProducerEpoch;
use chronik_types::id::ProducerId;
use chronik_types::offset::Offset;

use super::{
    BATCHES_MAX, BatchMetadata, NO_MARKER, PRODUCERS_MAX, ProducerStateEntry, ProducerTable,
};
use crate::format::StoredFormat;
use crate::versioned::{VersionedDecodeError, VersionedReader, put_count};

/// Without transactions.
const VERSION_PLAIN: u8 = 1;
const VERSION_TRANSACTIONAL: u8 = 2;
/// In place of the first offset of a transaction.
const NO_OPEN_TRANSACTION: i64 = -1;

impl ProducerTable {
    fn required_format_version(&self) -> u8 {
        let is_plain = |producer: &ProducerStateEntry| {
            producer.transaction_start.is_none() && producer.last_marker == NO_MARKER
        };
        let all_plain = self.forgotten_marker == NO_MARKER && self.producers.values().all(is_plain);
        match all_plain {
            true => VERSION_PLAIN,
            false => VERSION_TRANSACTIONAL,
        }
    }

    pub fn encode(&self, level: ClusterLevel) -> Bytes {
        let version =
            StoredFormat::ProducerState.assert_allowed(self.required_format_version(), level);
        let mut out = BytesMut::new();
        out.put_u8(version);
        put_count(&mut out, self.producers.len());
        for (id, producer) in &self.producers {
            out.put_i64(id.0);
            out.put_i16(producer.epoch.0);
            out.put_i64(producer.last_offset.0);
            out.put_i64(producer.last_seen_ms);
            put_count(&mut out, producer.batches.len());
            for batch in &producer.batches {
                out.put_i32(batch.first);
                out.put_i32(batch.last);
                out.put_i64(batch.base_offset.0);
            }
            if version == VERSION_TRANSACTIONAL {
                out.put_i32(producer.coordinator_epoch);
                out.put_i64(producer.last_marker.0);
                out.put_i64(
                    producer
                        .transaction_start
                        .map_or(NO_OPEN_TRANSACTION, |start| start.0),
                );
            }
        }
        if version == VERSION_TRANSACTIONAL {
            out.put_i64(self.forgotten_marker.0);
        }
        out.freeze()
    }

    pub fn decode(bytes: &[u8]) -> Result<ProducerTable, VersionedDecodeError> {
        let versions = VERSION_PLAIN..=VERSION_TRANSACTIONAL;
        let (mut reader, version) =
            VersionedReader::with_version("producer state", bytes, versions)?;
        let mut table = ProducerTable::default();
        for _ in 0..reader.read_count(PRODUCERS_MAX)? {
            let id = ProducerId(reader.i64()?);
            let mut producer = ProducerStateEntry::new(ProducerEpoch(reader.i16()?));
            producer.last_offset = Offset(reader.i64()?);
            producer.last_seen_ms = reader.i64()?;
            let count = reader.read_count(BATCHES_MAX)?;
            producer.batches.reserve_exact(count);
            for _ in 0..count {
                producer.batches.push(BatchMetadata {
                    first: reader.i32()?,
                    last: reader.i32()?,
                    base_offset: Offset(reader.i64()?),
                });
            }
            if version == VERSION_TRANSACTIONAL {
                producer.coordinator_epoch = reader.i32()?;
                producer.last_marker = Offset(reader.i64()?);
                producer.transaction_start =
                    Some(Offset(reader.i64()?)).filter(|start| start.0 != NO_OPEN_TRANSACTION);
                table
                    .open_transaction_starts
                    .extend(producer.transaction_start);
            }
            table.producers.insert(id, producer);
        }
        if version == VERSION_TRANSACTIONAL {
            table.forgotten_marker = Offset(reader.i64()?);
        }
        reader.expect_end()?;
        Ok(table)
    }
}
