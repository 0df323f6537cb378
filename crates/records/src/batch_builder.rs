//! Builds a record batch as a producer or a coordinator writes it.

use std::io;

use bytes::Bytes;
use chronik_types::record_batch::{CompressionType, HEADER_SIZE, TRANSACTIONAL};
use chronik_types::varint::put_varint;

use crate::edit::BatchRecordHeader;
use crate::{NewBatchHeader, codec};

/// Enough for the numbers of a record without headers.
const NUMBERS_BYTES: usize = 32;

/// Collects the records of one batch.
#[derive(Debug, Default)]
pub struct RecordBatchBuilder {
    body: Vec<u8>,
    count: i32,
    base_timestamp: i64,
    max_timestamp: i64,
    /// The producer's id and epoch.
    producer: Option<(i64, i16)>,
    /// The bits besides those of the compression.
    attributes: i16,
    has_sequence: bool,
}

impl RecordBatchBuilder {
    /// Appends a record, and returns its offset within the batch.
    pub fn push(
        &mut self,
        timestamp: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[BatchRecordHeader<'_>],
    ) -> i32 {
        if self.count == 0 {
            (self.base_timestamp, self.max_timestamp) = (timestamp, timestamp);
        }
        self.max_timestamp = self.max_timestamp.max(timestamp);
        let payload_bytes = key.map_or(0, <[u8]>::len) + value.map_or(0, <[u8]>::len);
        let mut record = Vec::with_capacity(payload_bytes + NUMBERS_BYTES);
        // A record begins with its attributes, of which none is defined.
        record.push(0);
        put_varint(&mut record, timestamp.wrapping_sub(self.base_timestamp));
        put_varint(&mut record, self.count.into());
        put_nullable_bytes(&mut record, key);
        put_nullable_bytes(&mut record, value);
        put_varint(&mut record, headers.len() as i64);
        for header in headers {
            put_nullable_bytes(&mut record, Some(header.name));
            put_nullable_bytes(&mut record, header.value);
        }
        self.body.reserve(record.len() + NUMBERS_BYTES);
        put_nullable_bytes(&mut self.body, Some(&record));
        self.count += 1;
        self.count - 1
    }

    /// Makes this the first batch of an idempotent producer in this epoch.
    pub fn set_producer(&mut self, id: i64, epoch: i16) {
        (self.producer, self.has_sequence) = (Some((id, epoch)), true);
    }

    /// Makes this a batch of the producer's transaction. Like a coordinator's, it has no sequence numbers unless
    /// `set_producer` is called too.
    pub fn set_transaction(&mut self, id: i64, epoch: i16) {
        (self.producer, self.attributes) = (Some((id, epoch)), TRANSACTIONAL);
    }

    pub fn encode(self, compression: CompressionType) -> io::Result<Bytes> {
        let mut out = Vec::with_capacity(HEADER_SIZE + self.body.len());
        out.resize(HEADER_SIZE, 0);
        codec::compress(compression, None, &self.body, &mut out)?;
        i32::try_from(out.len()).map_err(io::Error::other)?;
        let header = NewBatchHeader {
            attributes: compression as i16 | self.attributes,
            max_timestamp: self.max_timestamp,
            producer: self.producer,
            base_sequence: if self.has_sequence { 0 } else { -1 },
            ..NewBatchHeader::new(self.count, self.base_timestamp)
        };
        header.write(&mut out);
        Ok(Bytes::from(out))
    }
}

pub(crate) fn put_nullable_bytes(out: &mut Vec<u8>, bytes: Option<&[u8]>) {
    put_varint(out, bytes.map_or(-1, |bytes| bytes.len() as i64));
    out.extend_from_slice(bytes.unwrap_or_default());
}

#[cfg(test)]
mod tests {
    use chronik_types::record_batch::{BatchHeader, stamp_log_append_time};

    use super::*;
    use crate::edit::{decompressed_body, parse_records};
    use crate::test_batches::COMPRESSIONS;

    #[test]
    fn records_come_back_with_their_headers_and_timestamps() {
        let headers = [None, Some(&b""[..]), Some(b"\xff")].map(|value| BatchRecordHeader {
            name: b"same",
            value,
        });
        for compression in COMPRESSIONS {
            let mut batch = RecordBatchBuilder::default();
            assert_eq!(batch.push(900, None, Some(b""), &headers), 0);
            assert_eq!(batch.push(5, Some(b"key"), None, &[]), 1);
            let bytes = batch.encode(compression).unwrap();
            let header = BatchHeader::parse(&bytes).unwrap();
            assert_eq!(
                header.verify_crc(&bytes).and(header.check_producer_rules()),
                Ok(())
            );
            assert_eq!((header.max_timestamp, header.is_idempotent()), (900, false));
            let body = decompressed_body(&header, &bytes).unwrap();
            let records = parse_records(&header, &body).unwrap();
            assert!(records[0].headers().eq(headers));
            assert_eq!((records[0].key, records[1].value), (None, None));
            assert_eq!(records[1].timestamp(&header), 5);

            let mut stamped = bytes.to_vec();
            stamp_log_append_time(&mut stamped, 77);
            assert_eq!(
                records[1].timestamp(&BatchHeader::parse(&stamped).unwrap()),
                77
            );
        }
    }
}
