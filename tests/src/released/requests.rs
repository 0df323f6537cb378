//! Kafka requests, encoded by hand: client libraries cannot send exactly these. Their versions are supported by every
//! release, except for those of KIP-890 in `transaction`.
//!
//! Invariant: a response that does not have the format of its version causes a panic.

pub mod transaction;

use crate::wire::{RawConnection, RawResponse, crc32c, put_varint, request_header};

const TIMEOUT_MS: i32 = 30_000;

/// Producer id, producer epoch, and the sequence number of the first record in a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sequence {
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub first: i32,
}

impl Sequence {
    pub const NONE: Self = Self {
        producer_id: -1,
        producer_epoch: -1,
        first: -1,
    };
}

/// An error code of the protocol, for one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Refused(pub i16);

impl std::fmt::Display for Refused {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "error code {}", self.0)
    }
}

/// An uncompressed batch with these values. The keys are 0, 1, 2 and so on. All records have this timestamp; -1 means
/// none.
pub fn batch(values: &[&str], timestamp: i64, sequence: Sequence) -> Vec<u8> {
    batch_with(0, values, timestamp, sequence)
}

fn batch_with(attributes: i16, values: &[&str], timestamp: i64, sequence: Sequence) -> Vec<u8> {
    let mut records = Vec::new();
    for (number, value) in (0..).zip(values) {
        let key = number.to_string();
        let mut record = vec![0, 0];
        put_varint(&mut record, number);
        for field in [key.as_str(), value] {
            put_varint(&mut record, field.len() as i64);
            record.extend_from_slice(field.as_bytes());
        }
        record.push(0);
        put_varint(&mut records, record.len() as i64);
        records.extend_from_slice(&record);
    }
    let count = i32::try_from(values.len()).expect("a few records");
    let checked = Fields::default()
        .i16(attributes)
        .i32(count - 1)
        .i64(timestamp)
        .i64(timestamp)
        .i64(sequence.producer_id)
        .i16(sequence.producer_epoch)
        .i32(sequence.first)
        .i32(count)
        .raw(&records);
    let length = i32::try_from(checked.0.len() + 9).expect("a small batch");
    let fields = Fields::default().i64(0).i32(length).i32(-1).raw(&[2]);
    fields
        .i32(crc32c(&checked.0).cast_signed())
        .raw(&checked.0)
        .0
}

/// Appends a batch with acks=all. Returns the offset of its first record.
pub fn produce(address: &str, topic: &str, partition: i32, batch: &[u8]) -> Result<i64, Refused> {
    produce_on(&mut RawConnection::open(address), topic, partition, batch)
}

/// Like `produce`, on a connection that stays open.
pub fn produce_on(
    connection: &mut RawConnection,
    topic: &str,
    partition: i32,
    batch: &[u8],
) -> Result<i64, Refused> {
    let size = i32::try_from(batch.len()).expect("a small batch");
    let body = Fields::default().i16(-1).i16(-1).i32(TIMEOUT_MS);
    let body = body.partition(topic, partition).i32(size).raw(batch);
    let mut response = ask_on(connection, 0, 3, body);
    response.expect_partition(topic, partition);
    response.error()?;
    Ok(response.i64())
}

/// The offset of the first record (`timestamp` -2), or the one after the last record (-1).
pub fn offset_at(
    address: &str,
    topic: &str,
    partition: i32,
    timestamp: i64,
) -> Result<i64, Refused> {
    let mut connection = RawConnection::open(address);
    offset_on(&mut connection, topic, partition, timestamp)
}

/// Like `offset_at`, on a connection that stays open.
pub fn offset_on(
    connection: &mut RawConnection,
    topic: &str,
    partition: i32,
    timestamp: i64,
) -> Result<i64, Refused> {
    let body = Fields::default().i32(-1).partition(topic, partition);
    let mut response = ask_on(connection, 2, 1, body.i64(timestamp));
    response.expect_partition(topic, partition);
    response.error()?;
    response.i64();
    Ok(response.i64())
}

/// Connects as a load balancer does for a client at `host`, with a PROXY header, and logs in with PLAIN.
pub fn log_in_from(address: &str, host: [u8; 4], user: &str, password: &str) -> RawConnection {
    let mut connection = RawConnection::open(address);
    // The signature, TCP over IPv4, and the length of two addresses and two ports.
    let header = Fields::default().raw(b"\r\n\r\n\0\r\nQUIT\n\x21\x11");
    let header = header.i16(12).raw(&host).raw(&[127, 0, 0, 1]).i16(1).i16(1);
    assert!(connection.send(&header.0), "the connection is closed");
    let mechanism = Fields::default().string("PLAIN");
    assert_eq!(ask_on(&mut connection, 17, 1, mechanism).error(), Ok(()));
    let token = format!("\0{user}\0{password}");
    let size = i32::try_from(token.len()).expect("a short text");
    let login = Fields::default().i32(size).raw(token.as_bytes());
    assert_eq!(ask_on(&mut connection, 36, 0, login).error(), Ok(()));
    connection
}

/// Deletes the records below `offset`.
pub fn delete_records(
    address: &str,
    topic: &str,
    partition: i32,
    offset: i64,
) -> Result<(), Refused> {
    let body = Fields::default().partition(topic, partition);
    let mut response = ask(address, 21, 0, body.i64(offset).i32(TIMEOUT_MS));
    response.i32();
    response.expect_partition(topic, partition);
    response.i64();
    response.error()
}

/// Deletes a topic with a version from 1 to 3.
pub fn delete_topic(address: &str, topic: &str, version: i16) -> Result<(), Refused> {
    let body = Fields::default().i32(1).string(topic).i32(TIMEOUT_MS);
    let mut response = ask(address, 20, version, body);
    response.i32();
    assert_eq!((response.i32(), response.string().as_str()), (1, topic));
    response.error()
}

/// A new producer id and its epoch.
pub fn init_producer_id(address: &str) -> Result<(i64, i16), Refused> {
    let mut response = ask(address, 22, 0, Fields::default().i16(-1).i32(TIMEOUT_MS));
    response.i32();
    response.error()?;
    Ok((response.i64(), response.i16()))
}

/// The first such request creates `__consumer_offsets`.
pub fn find_coordinator(address: &str, group: &str) -> Result<(), Refused> {
    ask(address, 10, 0, Fields::default().string(group)).error()
}

/// Commits an offset without being a member of the group.
pub fn commit_offset(
    address: &str,
    group: &str,
    (topic, partition): (&str, i32),
    offset: i64,
    metadata: &str,
) -> Result<(), Refused> {
    let body = Fields::default().string(group).i32(-1).string("").i64(-1);
    let body = body
        .partition(topic, partition)
        .i64(offset)
        .string(metadata);
    let mut response = ask(address, 8, 2, body);
    response.expect_partition(topic, partition);
    response.error()
}

/// The offset that a group has committed (-1: none), and the metadata committed with it.
pub fn committed_offset(
    address: &str,
    group: &str,
    (topic, partition): (&str, i32),
) -> Result<(i64, String), Refused> {
    let body = Fields::default().string(group).partition(topic, partition);
    let mut response = ask(address, 9, 1, body);
    response.expect_partition(topic, partition);
    let (offset, metadata) = (response.i64(), response.string());
    response.error()?;
    Ok((offset, metadata))
}

/// API key, lowest version and highest version of every API that the gateway advertises.
pub fn api_versions(address: &str) -> Result<Vec<(i16, i16, i16)>, Refused> {
    let mut response = ask(address, 18, 0, Fields::default());
    response.error()?;
    let count = response.i32();
    let api = |_| (response.i16(), response.i16(), response.i16());
    Ok((0..count).map(api).collect())
}

fn ask(address: &str, api_key: i16, version: i16, body: Fields) -> Response {
    ask_on(&mut RawConnection::open(address), api_key, version, body)
}

fn ask_on(connection: &mut RawConnection, api_key: i16, version: i16, body: Fields) -> Response {
    exchange(connection, (api_key, version), false, body)
}

/// A flexible version has tagged fields. The response's header must have none.
fn exchange(
    connection: &mut RawConnection,
    (api_key, version): (i16, i16),
    is_flexible: bool,
    body: Fields,
) -> Response {
    let request = format!("API {api_key}, version {version}");
    let mut payload = request_header(api_key, version, 1, is_flexible);
    payload.extend_from_slice(&body.0);
    assert!(
        connection.send_frame(&payload),
        "{request}: the connection is closed"
    );
    match connection.read_response(&request) {
        // Skip the correlation id, and the number of tagged fields.
        RawResponse::Frame(frame) => Response(frame[4 + usize::from(is_flexible)..].to_vec()),
        RawResponse::Closed => panic!("{request}: the connection was closed"),
    }
}

/// The encoded fields of a request.
#[derive(Default)]
struct Fields(Vec<u8>);

impl Fields {
    fn raw(mut self, bytes: &[u8]) -> Self {
        self.0.extend_from_slice(bytes);
        self
    }

    fn i16(self, value: i16) -> Self {
        self.raw(&value.to_be_bytes())
    }

    fn i32(self, value: i32) -> Self {
        self.raw(&value.to_be_bytes())
    }

    fn i64(self, value: i64) -> Self {
        self.raw(&value.to_be_bytes())
    }

    fn string(self, text: &str) -> Self {
        let length = i16::try_from(text.len()).expect("a short text");
        self.i16(length).raw(text.as_bytes())
    }

    /// Bytes or a string of a flexible version. They must be so few that their length takes one byte.
    fn compact(self, bytes: &[u8]) -> Self {
        let length = i8::try_from(bytes.len() + 1).expect("a few bytes");
        self.raw(&length.to_be_bytes()).raw(bytes)
    }

    /// A list of one topic, which has a list of one partition.
    fn partition(self, topic: &str, partition: i32) -> Self {
        self.i32(1).string(topic).i32(1).i32(partition)
    }
}

/// The fields of a response that are not read yet.
struct Response(Vec<u8>);

impl Response {
    fn take(&mut self, count: usize) -> Vec<u8> {
        assert!(self.0.len() >= count, "the answer is too short");
        let rest = self.0.split_off(count);
        std::mem::replace(&mut self.0, rest)
    }

    fn array<const N: usize>(&mut self) -> [u8; N] {
        self.take(N).try_into().expect("so many were taken")
    }

    fn i16(&mut self) -> i16 {
        i16::from_be_bytes(self.array())
    }

    fn i32(&mut self) -> i32 {
        i32::from_be_bytes(self.array())
    }

    fn i64(&mut self) -> i64 {
        i64::from_be_bytes(self.array())
    }

    /// Null is read as an empty string.
    fn string(&mut self) -> String {
        let length = usize::try_from(self.i16()).unwrap_or(0);
        String::from_utf8(self.take(length)).expect("the protocol's strings are UTF-8")
    }

    fn error(&mut self) -> Result<(), Refused> {
        match self.i16() {
            0 => Ok(()),
            code => Err(Refused(code)),
        }
    }

    /// Reads up to the fields of the requested partition, which must be the only one in the response.
    fn expect_partition(&mut self, topic: &str, partition: i32) {
        let found = (self.i32(), self.string(), self.i32(), self.i32());
        assert_eq!(found, (1, topic.to_owned(), 1, partition));
    }
}
