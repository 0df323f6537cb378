//! Sends raw frames to a Kafka port, for requests that no well-behaved client sends.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

const RESPONSE_DEADLINE: Duration = Duration::from_secs(10);

/// A connection that sends arbitrary bytes.
pub struct RawConnection {
    stream: TcpStream,
}

/// What the server sent back.
#[derive(Debug, PartialEq, Eq)]
pub enum RawResponse {
    Frame(Vec<u8>),
    Closed,
}

impl RawConnection {
    pub fn open(address: &str) -> Self {
        let stream = TcpStream::connect(address)
            .unwrap_or_else(|error| panic!("cannot connect to {address}: {error}"));
        stream
            .set_read_timeout(Some(RESPONSE_DEADLINE))
            .expect("the timeout is not zero");
        stream
            .set_write_timeout(Some(RESPONSE_DEADLINE))
            .expect("the timeout is not zero");
        Self { stream }
    }

    /// Sends the bytes as they are. Returns false if the other side has closed the connection.
    pub fn send(&mut self, bytes: &[u8]) -> bool {
        self.stream.write_all(bytes).is_ok()
    }

    pub fn send_frame(&mut self, payload: &[u8]) -> bool {
        let length = u32::try_from(payload.len()).expect("frames of tests are small");
        let mut frame = length.to_be_bytes().to_vec();
        frame.extend_from_slice(payload);
        self.send(&frame)
    }

    /// Closes the sending direction.
    pub fn end_of_input(&self) {
        let _ = self.stream.shutdown(std::net::Shutdown::Write);
    }

    /// Returns the next frame. Panics if the other side neither responds nor closes the connection.
    pub fn read_response(&mut self, after: &str) -> RawResponse {
        match self.size(after) {
            Some(size) => self.payload(size, after),
            None => RawResponse::Closed,
        }
    }

    /// Reads only the size of the next frame; `None` if the other side has closed the connection.
    pub fn size(&mut self, after: &str) -> Option<usize> {
        let mut size = [0; 4];
        if self.read_exact(&mut size, after) == RawResponse::Closed {
            return None;
        }
        let size = u32::from_be_bytes(size) as usize;
        assert!(size <= 16 << 20, "an answer of {size} bytes after {after}");
        Some(size)
    }

    /// Reads a frame after its size.
    pub fn payload(&mut self, size: usize, after: &str) -> RawResponse {
        let mut payload = vec![0; size];
        match self.read_exact(&mut payload, after) {
            RawResponse::Closed => RawResponse::Closed,
            RawResponse::Frame(_) => RawResponse::Frame(payload),
        }
    }

    fn read_exact(&mut self, into: &mut [u8], after: &str) -> RawResponse {
        match self.stream.read_exact(into) {
            Ok(()) => RawResponse::Frame(Vec::new()),
            Err(error)
                if matches!(
                    error.kind(),
                    std::io::ErrorKind::WouldBlock | std::io::ErrorKind::TimedOut
                ) =>
            {
                panic!("neither an answer nor a close after {after}")
            }
            Err(_) => RawResponse::Closed,
        }
    }
}

/// A request header of version 1 (classic) or 2 (flexible), with client id "test".
pub fn request_header(api_key: i16, version: i16, correlation_id: i32, flexible: bool) -> Vec<u8> {
    let mut bytes = Vec::new();
    bytes.extend_from_slice(&api_key.to_be_bytes());
    bytes.extend_from_slice(&version.to_be_bytes());
    bytes.extend_from_slice(&correlation_id.to_be_bytes());
    bytes.extend_from_slice(&4_i16.to_be_bytes());
    bytes.extend_from_slice(b"test");
    if flexible {
        bytes.push(0);
    }
    bytes
}

/// Appends a zigzag varint, as in records.
pub fn put_varint(out: &mut Vec<u8>, value: i64) {
    let mut rest = ((value << 1) ^ (value >> 63)).cast_unsigned();
    while rest >= 0x80 {
        out.push((rest as u8) | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}

/// The checksum of record batches, computed bit by bit.
pub fn crc32c(bytes: &[u8]) -> u32 {
    let step = |crc: u32| (crc >> 1) ^ (0x82f6_3b78 & (crc & 1).wrapping_neg());
    let add = |crc: u32, byte: &u8| (0..8).fold(crc ^ u32::from(*byte), |crc, _| step(crc));
    !bytes.iter().fold(!0, add)
}

/// Sends ApiVersions v0 and checks the response, to make sure that the port still serves.
pub fn assert_serves(address: &str, after: &str) {
    let mut connection = RawConnection::open(address);
    assert!(
        connection.send_frame(&request_header(18, 0, 77, false)),
        "refused after {after}"
    );
    match connection.read_response(after) {
        RawResponse::Frame(frame) => {
            assert!(
                frame.len() > 10,
                "a short ApiVersions answer after {after}: {frame:?}"
            );
            assert_eq!(
                frame[..4],
                77_i32.to_be_bytes(),
                "correlation id after {after}"
            );
            assert_eq!(frame[4..6], [0, 0], "error code after {after}");
        }
        RawResponse::Closed => panic!("{address} closes a good connection after {after}"),
    }
}
