//! Decodes Fetch requests of versions 4 to 18 by hand, without the fields that only Kafka's own brokers send.
//!
//! Invariant: a request has the same limits as those that the message library decodes.

use bytes::Bytes;

use super::MalformedRequest;
use super::apis::Api;
use super::messages::{
    ARRAY_ELEMENTS_MAX, REQUEST_SIZE_MAX, STRING_MAX_BYTES, StrBytes, check_size,
};
use super::produce::TopicKey;
use super::wire::KafkaWireReader;

/// First version that names topics by id.
pub const TOPIC_IDS_FROM: i16 = 13;
/// From this version on, the id of a replica is in the tagged field `REPLICA_STATE_TAG`.
const REPLICA_STATE_FROM: i16 = 15;
const REPLICA_STATE_TAG: u32 = 1;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchRequest {
    /// -1 unless the client poses as a broker.
    pub replica_id: i32,
    pub max_wait_ms: i32,
    pub min_bytes: i32,
    pub max_bytes: i32,
    pub isolation_level: i8,
    pub session_id: i32,
    pub session_epoch: i32,
    pub topics: Vec<(TopicKey, Vec<FetchPartition>)>,
    pub forgotten: Vec<(TopicKey, Vec<i32>)>,
    pub rack_id: StrBytes,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FetchPartition {
    pub index: i32,
    pub current_leader_epoch: i32,
    pub fetch_offset: i64,
    pub last_fetched_epoch: i32,
    pub max_bytes: i32,
}

struct FetchReader {
    wire: KafkaWireReader,
    version: i16,
    flexible: bool,
}

impl FetchRequest {
    /// Bytes after the message are ignored, as in Apache Kafka.
    pub fn decode(body: Bytes, version: i16) -> Result<FetchRequest, MalformedRequest> {
        check_size(&body, REQUEST_SIZE_MAX)?;
        let reader = &mut FetchReader {
            wire: KafkaWireReader::new(body),
            version,
            flexible: Api::Fetch.is_flexible(version),
        };
        // The fields are read in this order.
        let mut request = FetchRequest {
            replica_id: reader.i32_if(version < REPLICA_STATE_FROM, -1)?,
            max_wait_ms: reader.wire.i32()?,
            min_bytes: reader.wire.i32()?,
            max_bytes: reader.wire.i32()?,
            isolation_level: reader.wire.i8()?,
            session_id: reader.i32_if(version >= 7, 0)?,
            session_epoch: reader.i32_if(version >= 7, -1)?,
            topics: reader.topics(16, FetchReader::partition)?,
            forgotten: match version >= 7 {
                true => reader.topics(4, |reader| reader.wire.i32())?,
                false => Vec::new(),
            },
            rack_id: match version >= 11 {
                true => reader.string()?,
                false => StrBytes::default(),
            },
        };
        let tag_count = if reader.flexible {
            reader.wire.uvarint()?
        } else {
            0
        };
        for _ in 0..tag_count {
            let (tag, mut field) = reader.wire.tagged_field()?;
            if tag == REPLICA_STATE_TAG && version >= REPLICA_STATE_FROM {
                request.replica_id = request.replica_id.max(field.i32()?);
            }
        }
        Ok(request)
    }
}

impl FetchReader {
    fn topics<P>(
        &mut self,
        partition_bytes_min: usize,
        partition: fn(&mut Self) -> Result<P, MalformedRequest>,
    ) -> Result<Vec<(TopicKey, Vec<P>)>, MalformedRequest> {
        self.array(3, |reader| {
            let key = match reader.version >= TOPIC_IDS_FROM {
                true => TopicKey::Id(reader.wire.uuid()?),
                false => TopicKey::Name(reader.string()?),
            };
            let partitions = reader.array(partition_bytes_min, partition)?;
            reader.wire.skip_tagged_fields(reader.flexible)?;
            Ok((key, partitions))
        })
    }

    fn partition(&mut self) -> Result<FetchPartition, MalformedRequest> {
        let index = self.wire.i32()?;
        let current_leader_epoch = self.i32_if(self.version >= 9, -1)?;
        let fetch_offset = self.wire.i64()?;
        let last_fetched_epoch = self.i32_if(self.version >= 12, -1)?;
        if self.version >= 5 {
            let _log_start_offset = self.wire.i64()?;
        }
        let max_bytes = self.wire.i32()?;
        self.wire.skip_tagged_fields(self.flexible)?;
        Ok(FetchPartition {
            index,
            current_leader_epoch,
            fetch_offset,
            last_fetched_epoch,
            max_bytes,
        })
    }

    fn array<T>(
        &mut self,
        element_bytes_min: usize,
        element: impl Fn(&mut Self) -> Result<T, MalformedRequest>,
    ) -> Result<Vec<T>, MalformedRequest> {
        let count = self.wire.array_length(self.flexible, element_bytes_min)?;
        check_length("array", count, ARRAY_ELEMENTS_MAX)?;
        let mut elements = Vec::with_capacity(count.min(256));
        for _ in 0..count {
            elements.push(element(self)?);
        }
        Ok(elements)
    }

    fn string(&mut self) -> Result<StrBytes, MalformedRequest> {
        let string = self.wire.string(self.flexible)?;
        check_length("string", string.len(), STRING_MAX_BYTES)?;
        Ok(string)
    }

    fn i32_if(&mut self, is_present: bool, default: i32) -> Result<i32, MalformedRequest> {
        if is_present {
            self.wire.i32()
        } else {
            Ok(default)
        }
    }
}

fn check_length(kind: &'static str, length: usize, max: usize) -> Result<(), MalformedRequest> {
    if length <= max {
        return Ok(());
    }
    let length = i64::try_from(length).unwrap_or(i64::MAX);
    Err(MalformedRequest::InvalidLength { kind, length })
}
