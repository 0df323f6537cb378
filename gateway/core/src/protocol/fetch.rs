//! Encodes Fetch responses of versions 4 to 18 by hand: pieces of header with the records
//! between them, for vectored writes.
//!
//! Invariant: records of more than `COPY_MAX_BYTES` bytes are never copied.

use bytes::{BufMut, Bytes, BytesMut};
use chronik_types::varint::put_uvarint;
use uuid::Uuid;

use super::ErrorCodes;
use super::apis::Api;
use super::frame::{ResponseFrame, begin_response, write_size_prefix};
use super::messages::StrBytes;
use super::wire::{put_length, put_no_tagged_fields, put_nullable_string, put_string};

/// Up to this size a copy costs less than another piece in the vectored write.
const COPY_MAX_BYTES: usize = 2048;
/// The usual fields of a response, a topic or a partition take no more.
const HEADER_BYTES: usize = 48;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FetchResponse {
    pub throttle_time_ms: i32,
    pub error_code: i16,
    pub session_id: i32,
    pub topics: Vec<FetchTopicResponse>,
    /// Addresses of the leaders that the partitions name (from version 16 on).
    pub node_endpoints: Vec<NodeEndpoint>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FetchTopicResponse {
    /// Used up to version 12.
    pub name: StrBytes,
    /// Used from version 13 on.
    pub topic_id: Uuid,
    pub partitions: Vec<FetchPartitionResponse>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchPartitionResponse {
    pub index: i32,
    pub error_code: i16,
    pub high_watermark: i64,
    pub last_stable_offset: i64,
    pub log_start_offset: i64,
    /// Leader epoch and end offset at which the client's log diverges from the leader's (from version 12 on).
    pub diverging_epoch: Option<(i32, i64)>,
    /// Broker id and leader epoch of the present leader (from version 12 on).
    pub current_leader: Option<(i32, i32)>,
    /// Producer id and first offset of each aborted transaction with records in the response; `None` (null on the wire)
    /// unless the client reads committed transactions only.
    pub aborted_transactions: Option<Vec<(i64, i64)>>,
    /// Pieces of one byte string that consists of whole record batches.
    pub records: Vec<Bytes>,
}

impl FetchPartitionResponse {
    /// A partition about which only an error is known.
    pub fn failed(index: i32, error_code: i16) -> Self {
        Self {
            index,
            error_code,
            high_watermark: -1,
            last_stable_offset: -1,
            log_start_offset: -1,
            diverging_epoch: None,
            current_leader: None,
            aborted_transactions: None,
            records: Vec::new(),
        }
    }

    pub fn records_size(&self) -> usize {
        self.records.iter().map(Bytes::len).sum()
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeEndpoint {
    pub broker_id: i32,
    pub host: String,
    pub port: u16,
    pub rack: Option<String>,
}

impl FetchResponse {
    pub fn encode(self, version: i16, correlation_id: i32) -> ResponseFrame {
        let flexible = Api::Fetch.is_flexible(version);
        let has_error = self.has_error();
        let mut out = VectoredResponseBuilder::new(begin_response(correlation_id, flexible));
        out.head.reserve(self.copied_bytes());
        out.head.put_i32(self.throttle_time_ms);
        if version >= 7 {
            out.head.put_i16(self.error_code);
            out.head.put_i32(self.session_id);
        }
        put_length(&mut out.head, flexible, self.topics.len());
        for topic in self.topics {
            encode_topic(&mut out, topic, version);
        }
        if flexible {
            encode_node_endpoints(&mut out.head, &self.node_endpoints, version);
        }
        out.finish(has_error)
    }

    /// About how many bytes are not pieces of their own. A buffer that grows as it fills would copy them again.
    fn copied_bytes(&self) -> usize {
        let partitions = self.topics.iter().flat_map(|topic| &topic.partitions);
        let of_partition = |partition: &FetchPartitionResponse| {
            let sizes = partition.records.iter().map(Bytes::len);
            HEADER_BYTES + sizes.filter(|size| *size <= COPY_MAX_BYTES).sum::<usize>()
        };
        HEADER_BYTES * (1 + self.topics.len()) + partitions.map(of_partition).sum::<usize>()
    }
}

/// Header bytes being written, and the finished pieces before them.
struct VectoredResponseBuilder {
    finished: Vec<Bytes>,
    head: BytesMut,
    /// The first piece, kept writable for the frame's size.
    first: Option<BytesMut>,
    finished_size: usize,
}

impl VectoredResponseBuilder {
    fn new(head: BytesMut) -> Self {
        Self {
            finished: Vec::new(),
            head,
            first: None,
            finished_size: 0,
        }
    }

    fn put_records(&mut self, records: Vec<Bytes>) {
        for piece in records {
            if piece.len() <= COPY_MAX_BYTES {
                self.head.put_slice(&piece);
            } else {
                self.finish_head();
                self.finished_size = self.finished_size.saturating_add(piece.len());
                self.finished.push(piece);
            }
        }
    }

    fn finish_head(&mut self) {
        if self.head.is_empty() {
            return;
        }
        let head = self.head.split();
        self.finished_size = self.finished_size.saturating_add(head.len());
        if self.first.is_none() {
            self.first = Some(head);
        } else {
            self.finished.push(head.freeze());
        }
    }

    fn finish(mut self, has_error: bool) -> ResponseFrame {
        self.finish_head();
        let mut first = self.first.unwrap_or_default();
        write_size_prefix(&mut first, self.finished_size - super::frame::SIZE_PREFIX);
        let mut pieces = Vec::with_capacity(self.finished.len().saturating_add(1));
        pieces.push(first.freeze());
        pieces.append(&mut self.finished);
        ResponseFrame {
            pieces,
            has_error,
            trace: None,
        }
    }
}

fn encode_topic(out: &mut VectoredResponseBuilder, topic: FetchTopicResponse, version: i16) {
    let flexible = Api::Fetch.is_flexible(version);
    if version >= 13 {
        out.head.put_slice(topic.topic_id.as_bytes());
    } else {
        put_string(&mut out.head, flexible, &topic.name);
    }
    put_length(&mut out.head, flexible, topic.partitions.len());
    for partition in topic.partitions {
        encode_partition(out, partition, version);
    }
    put_no_tagged_fields(&mut out.head, flexible);
}

fn encode_partition(
    out: &mut VectoredResponseBuilder,
    partition: FetchPartitionResponse,
    version: i16,
) {
    let flexible = Api::Fetch.is_flexible(version);
    let head = &mut out.head;
    head.put_i32(partition.index);
    head.put_i16(partition.error_code);
    head.put_i64(partition.high_watermark);
    head.put_i64(partition.last_stable_offset);
    if version >= 5 {
        head.put_i64(partition.log_start_offset);
    }
    match (&partition.aborted_transactions, flexible) {
        (Some(aborted), _) => {
            put_length(head, flexible, aborted.len());
            for (producer_id, first_offset) in aborted {
                head.put_i64(*producer_id);
                head.put_i64(*first_offset);
                put_no_tagged_fields(head, flexible);
            }
        }
        (None, true) => put_uvarint(head, 0),
        (None, false) => head.put_i32(-1),
    }
    if version >= 11 {
        head.put_i32(-1); // preferred read replica
    }
    put_length(head, flexible, partition.records_size());
    out.put_records(partition.records);
    if flexible {
        encode_partition_tags(
            &mut out.head,
            partition.diverging_epoch,
            partition.current_leader,
        );
    }
}

fn encode_partition_tags(
    head: &mut BytesMut,
    diverging_epoch: Option<(i32, i64)>,
    current_leader: Option<(i32, i32)>,
) {
    let count = u32::from(diverging_epoch.is_some()) + u32::from(current_leader.is_some());
    put_uvarint(head, count.into());
    if let Some((epoch, end_offset)) = diverging_epoch {
        put_uvarint(head, 0);
        put_uvarint(head, 13);
        head.put_i32(epoch);
        head.put_i64(end_offset);
        head.put_u8(0);
    }
    if let Some((leader_id, leader_epoch)) = current_leader {
        put_uvarint(head, 1);
        put_uvarint(head, 9);
        head.put_i32(leader_id);
        head.put_i32(leader_epoch);
        head.put_u8(0);
    }
}

fn encode_node_endpoints(head: &mut BytesMut, endpoints: &[NodeEndpoint], version: i16) {
    if version < 16 || endpoints.is_empty() {
        head.put_u8(0);
        return;
    }
    let mut field = BytesMut::new();
    put_length(&mut field, true, endpoints.len());
    for endpoint in endpoints {
        field.put_i32(endpoint.broker_id);
        put_string(&mut field, true, &endpoint.host);
        field.put_i32(i32::from(endpoint.port));
        put_nullable_string(&mut field, true, endpoint.rack.as_deref());
        field.put_u8(0);
    }
    put_uvarint(head, 1);
    put_uvarint(head, 0);
    put_uvarint(head, field.len() as u64);
    head.put_slice(&field);
}
