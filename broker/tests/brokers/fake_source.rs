//! A mirror's source for faults that real clusters cannot be made to show: one broker with the topic `t`, whose logs a
//! test sets freely. It responds as Apache Kafka does, but grants no fetch session and never waits.

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use chronik_types::epoch::LeaderEpoch;
use chronik_types::offset::Offset;
use chronik_types::record_batch::{BatchHeader, stamp_offset_and_epoch};
use kafka_wire::fetch_request::FetchPartition;
use kafka_wire::fetch_response::PartitionData;
use kafka_wire::{
    ApiVersionsResponse, FetchRequest, FetchResponse, ListOffsetsRequest, ListOffsetsResponse,
    MetadataResponse, RequestHeader,
};
use kafka_wire_core::{ApiVersion, DecodeLimits, Decoder, Encoder, KafkaDecode, KafkaEncode, Uuid};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

pub const TOPIC_ID: [u8; 16] = [7; 16];

pub struct FakeSource {
    pub port: u16,
    pub cluster_id: &'static str,
    /// None: the topic is deleted.
    pub topic_id: Option<[u8; 16]>,
    pub logs: Vec<Log>,
    pub fetch_version: i16,
    /// Closes every connection.
    pub is_down: bool,
    /// ListOffsets returns -1.
    pub hides_start: bool,
    /// Metadata lists no brokers.
    pub is_starting: bool,
}

#[derive(Clone, Default)]
pub struct Log {
    pub start: i64,
    pub end: i64,
    /// The last stable offset.
    pub stable_end: i64,
    pub epoch: i32,
    pub batches: Vec<(BatchHeader, Vec<u8>)>,
    pub fetch_count: usize,
}

/// Appends a default value, because kafka-wire's structs have no literals.
fn add<T: Default>(list: &mut Vec<T>) -> &mut T {
    list.push(T::default());
    list.last_mut().unwrap()
}

impl Log {
    pub fn append(&mut self, offset: i64, mut batch: Vec<u8>) {
        stamp_offset_and_epoch(&mut batch, Offset(offset), LeaderEpoch(self.epoch));
        let header = BatchHeader::parse(&batch).unwrap();
        self.end = header.next_offset().0;
        self.batches.push((header, batch));
    }

    /// `is_first`: the response has no records yet, so a batch of any size fits.
    fn read(&mut self, asked: &FetchPartition, is_first: bool, response: &mut PartitionData) {
        self.fetch_count += 1;
        let (offset, epoch) = (asked.fetch_offset, asked.last_fetched_epoch);
        let newer = self
            .batches
            .iter()
            .find(|(header, _)| epoch >= 0 && header.leader_epoch.0 > epoch);
        if let Some((header, _)) = newer.filter(|(header, _)| header.base_offset.0 < offset) {
            (
                response.diverging_epoch.epoch,
                response.diverging_epoch.end_offset,
            ) = (epoch, header.base_offset.0);
        } else if (self.start..=self.end).contains(&offset) && epoch <= self.epoch {
            (response.log_start_offset, response.high_watermark) = (self.start, self.end);
            response.last_stable_offset = self.stable_end;
            let wanted = self
                .batches
                .iter()
                .filter(|(header, _)| header.next_offset().0 > offset);
            let first_bytes = wanted.clone().next().map_or(0, |(_, batch)| batch.len());
            let bytes = wanted.flat_map(|(_, batch)| batch.iter().copied());
            let max_bytes = match asked.partition_max_bytes as usize {
                share if first_bytes <= share => share,
                _ if is_first => first_bytes,
                _ => 0,
            };
            response.records = Some(bytes.take(max_bytes).collect());
        } else {
            response.error_code = 1;
        }
    }
}

impl FakeSource {
    /// Serves until the test's runtime ends.
    pub async fn serve(partition_count: usize) -> Arc<Mutex<FakeSource>> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let source = Arc::new(Mutex::new(FakeSource {
            port: listener.local_addr().unwrap().port(),
            cluster_id: "source",
            topic_id: Some(TOPIC_ID),
            logs: vec![Log::default(); partition_count],
            fetch_version: 13,
            is_down: false,
            hides_start: false,
            is_starting: false,
        }));
        let served = source.clone();
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                tokio::spawn(converse(served.clone(), socket));
            }
        });
        source
    }

    fn respond(&mut self, frame: Bytes) -> Option<BytesMut> {
        if self.is_down {
            return None;
        }
        let is_flexible = !frame.starts_with(&[0, 18]);
        let decoder = &mut Decoder::new(frame, DecodeLimits::default()).ok()?;
        let header =
            RequestHeader::decode(decoder, ApiVersion::new(1 + i16::from(is_flexible))).ok()?;
        let (version, mut out) = (
            ApiVersion::new(header.request_api_version),
            BytesMut::zeroed(4),
        );
        out.put_i32(header.correlation_id);
        out.put_bytes(0, is_flexible.into());
        let encoder = &mut Encoder::new(&mut out);
        let encoded = match header.request_api_key {
            1 => self
                .fetch(&FetchRequest::decode(decoder, version).ok()?)
                .encode(encoder, version),
            2 => self
                .starts(&ListOffsetsRequest::decode(decoder, version).ok()?)
                .encode(encoder, version),
            3 => self.metadata().encode(encoder, version),
            _ => self.versions().encode(encoder, version),
        };
        encoded.unwrap();
        let size = out.len() as u32 - 4;
        out[..4].copy_from_slice(&size.to_be_bytes());
        Some(out)
    }

    fn versions(&self) -> ApiVersionsResponse {
        let mut response = ApiVersionsResponse::default();
        for offered in [(1, self.fetch_version), (2, 6), (3, 11)] {
            let api = add(&mut response.api_keys);
            (api.api_key, api.max_version) = offered;
        }
        response
    }

    fn metadata(&self) -> MetadataResponse {
        let mut response = MetadataResponse::default();
        response.cluster_id = Some(self.cluster_id.into());
        if !self.is_starting {
            let broker = add(&mut response.brokers);
            (broker.host, broker.port) = ("127.0.0.1".into(), self.port.into());
        }
        let topic = add(&mut response.topics);
        topic.name = Some("t".into());
        let Some(topic_id) = self.topic_id else {
            topic.error_code = 3;
            return response;
        };
        topic.topic_id = Uuid::from_bytes(topic_id);
        for (index, log) in (0..).zip(&self.logs) {
            let partition = add(&mut topic.partitions);
            (partition.partition_index, partition.leader_epoch) = (index, log.epoch);
        }
        response
    }

    fn starts(&self, request: &ListOffsetsRequest) -> ListOffsetsResponse {
        let mut response = ListOffsetsResponse::default();
        let topic = add(&mut response.topics);
        topic.name = "t".into();
        for asked in &request.topics[0].partitions {
            let partition = add(&mut topic.partitions);
            partition.partition_index = asked.partition_index;
            if !self.hides_start {
                partition.offset = self.logs[asked.partition_index as usize].start;
            }
        }
        response
    }

    fn fetch(&mut self, request: &FetchRequest) -> FetchResponse {
        let (mut response, asked) = (FetchResponse::default(), &request.topics[0]);
        let topic = add(&mut response.responses);
        (topic.topic, topic.topic_id) = (asked.topic.clone(), asked.topic_id);
        let is_known = self
            .topic_id
            .is_some_and(|id| asked.topic_id.is_zero() || asked.topic_id.to_bytes() == id);
        let mut is_first = true;
        for asked in &asked.partitions {
            let partition = add(&mut topic.partitions);
            partition.partition_index = asked.partition;
            if is_known {
                self.logs[asked.partition as usize].read(asked, is_first, partition);
                is_first &= partition
                    .records
                    .as_ref()
                    .is_none_or(|bytes| bytes.is_empty());
            } else {
                partition.error_code = 100;
            }
        }
        response
    }
}

async fn converse(source: Arc<Mutex<FakeSource>>, mut socket: TcpStream) -> Option<()> {
    loop {
        let mut frame = vec![0; socket.read_u32().await.ok()? as usize];
        socket.read_exact(&mut frame).await.ok()?;
        let response = source.lock().respond(frame.into())?;
        socket.write_all(&response).await.ok()?;
    }
}
