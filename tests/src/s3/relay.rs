//! A relay in front of an S3 server, in which a test decides what happens to each request.
//!
//! Invariant: a connection carries one request, and has a thread of its own, so a rule may block. Without a rule, an
//! S3 server's requests and responses pass unchanged, so the relay makes no server look better than it is.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use parking_lot::Mutex;

use super::{Platform, google};
use crate::wait::paced;

const DEADLINE: Duration = Duration::from_secs(120);

/// Returns the bytes of the response. With none, the client sees its connection closed.
type Rule = Arc<dyn Fn(&Request) -> Vec<u8> + Send + Sync>;

pub struct Relay {
    address: String,
    listener: TcpStream,
    rule: Arc<Mutex<Rule>>,
}

pub struct Request {
    /// Such as `PUT /bucket/key?x-id=PutObject HTTP/1.1`.
    pub line: String,
    headers: Vec<String>,
    body: Vec<u8>,
    client: TcpStream,
    pub(super) server: String,
}

/// A request that waits in the relay. It goes on when this is dropped.
pub struct Held {
    release: Sender<()>,
    response: Receiver<Vec<u8>>,
}

/// When a request is held.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HoldPoint {
    BeforeServer,
    AfterServer,
}

impl Relay {
    /// Passes all requests on until it gets a rule.
    pub fn start(server: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let relay = Self {
            address: listener.local_addr().expect("it is bound").to_string(),
            listener: std::os::fd::OwnedFd::from(
                listener.try_clone().expect("a socket can be shared"),
            )
            .into(),
            rule: Arc::new(Mutex::new(Arc::new(Request::forward))),
        };
        let (server, rule) = (server.to_owned(), relay.rule.clone());
        std::thread::spawn(move || {
            for client in listener.incoming().map_while(Result::ok) {
                let (server, rule) = (server.clone(), rule.clone());
                std::thread::spawn(move || {
                    let request = Request::read(client, server)?;
                    let rule = rule.lock().clone();
                    (&request.client).write_all(&rule(&request)).ok()
                });
            }
        });
        relay
    }

    pub fn address(&self) -> &str {
        &self.address
    }

    pub fn set(&self, rule: impl Fn(&Request) -> Vec<u8> + Send + Sync + 'static) {
        *self.rule.lock() = Arc::new(rule);
    }

    pub fn heal(&self) {
        self.set(Request::forward);
    }

    /// Holds the next request that `is_wanted` accepts, and passes all others on. Returns a function that waits for it.
    pub fn hold(
        &self,
        hold_point: HoldPoint,
        is_wanted: fn(&Request) -> bool,
    ) -> impl FnOnce() -> Held + use<> {
        let (arrived, arrival): (Sender<Held>, Receiver<Held>) = channel();
        let arrived = Mutex::new(Some(arrived));
        self.set(move |request| {
            let take = || arrived.lock().take();
            let Some(arrived) = is_wanted(request).then(take).flatten() else {
                return request.forward();
            };
            let early = (hold_point == HoldPoint::AfterServer).then(|| request.forward());
            let ((release, released), (responded, response)) = (channel(), channel());
            drop(arrived.send(Held { release, response }));
            let _ = released.recv();
            let bytes = early.unwrap_or_else(|| request.forward());
            let _ = responded.send(bytes.clone());
            bytes
        });
        move || arrival.recv_timeout(DEADLINE).expect("a request to hold")
    }
}

impl Held {
    /// Lets the request go on, and returns the server's response.
    pub fn release(self) -> String {
        drop(self.release);
        String::from_utf8_lossy(&self.response.recv_timeout(DEADLINE).expect("an answer"))
            .into_owned()
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        // Ends the thread that accepts.
        let _ = self.listener.shutdown(Shutdown::Both);
    }
}

impl Request {
    fn read(client: TcpStream, server: String) -> Option<Self> {
        let mut reader = BufReader::new(client.try_clone().ok()?);
        let mut head = (&mut reader)
            .lines()
            .map_while(Result::ok)
            .take_while(|line| !line.is_empty());
        let mut request = Self {
            line: head.next()?,
            headers: head.collect(),
            body: Vec::new(),
            client,
            server,
        };
        request.body = vec![
            0;
            request
                .header("content-length")
                .map_or(Ok(0), str::parse)
                .ok()?
        ];
        reader.read_exact(&mut request.body).ok()?;
        Some(request)
    }

    /// Whether it has this method, and this text in its path or query.
    pub fn is(&self, method: &str, text: &str) -> bool {
        let line = match Platform::chosen() {
            // There, the client encodes every sign in a key.
            Platform::Google => self
                .line
                .replace("%2F", "/")
                .replace("%2E", ".")
                .replace("%2D", "-")
                .replace("%5F", "_"),
            Platform::S3 | Platform::Azure => self.line.clone(),
        };
        line.starts_with(method) && line.contains(text)
    }

    /// Whether it downloads records. A replica's check of a segment reads a single byte.
    pub fn reads_records(&self) -> bool {
        let range = self
            .header("range")
            .and_then(|range| range.strip_prefix("bytes="));
        let ends = range.and_then(|range| range.split_once('-'));
        self.is("GET", ".log") && ends.is_none_or(|(first, last)| first != last)
    }

    /// The name is in lower case, as the SDK sends it.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers
            .iter()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }

    /// The server's response.
    pub fn forward(&self) -> Vec<u8> {
        self.forward_with(&self.body)
    }

    /// The server's response to the request with one bit of its body changed.
    pub fn forward_damaged(&self) -> Vec<u8> {
        let mut body = self.body.clone();
        body.iter_mut().rev().take(1).for_each(|last| *last ^= 1);
        self.forward_with(&body)
    }

    /// The server's response, but a page of an S3 listing has its objects in reverse order.
    pub fn forward_with_reversed_listing(&self) -> Vec<u8> {
        const END_TAG: &str = "</Contents>";
        let response = self.forward();
        if !self.is("GET", "list-type=2") {
            return response;
        }
        let page = String::from_utf8(response).expect("a listing is text");
        let Some((start, last)) = page.find("<Contents>").zip(page.rfind(END_TAG)) else {
            return page.into();
        };
        let end = last + END_TAG.len();
        let mut objects = Vec::from_iter(page[start..end].split_inclusive(END_TAG));
        objects.reverse();
        format!("{}{}{}", &page[..start], objects.concat(), &page[end..]).into()
    }

    /// Sends the server's response over a slow link. Nothing is left to return.
    pub fn forward_slowly(&self, bytes_per_second: usize) -> Vec<u8> {
        let response = self.forward();
        let pieces = response.chunks(bytes_per_second / 10);
        for piece in paced(pieces, Duration::from_millis(100)) {
            if (&self.client).write_all(piece).is_err() {
                break;
            }
        }
        Vec::new()
    }

    /// No response, until the client gives up.
    pub fn hang(&self) -> Vec<u8> {
        let _ = (&self.client).read(&mut [0]);
        Vec::new()
    }

    /// No response but a TCP reset.
    pub fn reset(&self) -> Vec<u8> {
        let shared = self.client.try_clone().expect("a socket can be shared");
        tokio::net::TcpSocket::from_std_stream(shared)
            .set_zero_linger()
            .expect("an option that exists");
        Vec::new()
    }

    fn forward_with(&self, body: &[u8]) -> Vec<u8> {
        match Platform::chosen() {
            Platform::Google => google::forward(self, body),
            Platform::S3 | Platform::Azure => self.pass(body),
        }
    }

    /// The server's own response, without what the relay adds.
    pub(super) fn pass(&self, body: &[u8]) -> Vec<u8> {
        let headers = self.headers.join("\r\n");
        let head = format!("{}\r\n{headers}\r\nconnection: close\r\n\r\n", self.line);
        exchange(&self.server, &head, body)
    }
}

/// Sends one request, and returns all that arrives until the server closes the connection.
pub(super) fn exchange(server: &str, head: &str, body: &[u8]) -> Vec<u8> {
    let mut response = Vec::new();
    if let Ok(mut server) = TcpStream::connect(server) {
        // A server that refuses a request may respond before it has all of it.
        let _ = server.write_all(&[head.as_bytes(), body].concat());
        let _ = server.read_to_end(&mut response);
    }
    response
}

/// An error as S3 sends it. `headers` are whole lines.
pub fn error(status: u16, code: &str, headers: &str) -> Vec<u8> {
    let body = format!("<Error><Code>{code}</Code><Message>from the relay</Message></Error>");
    let length = body.len();
    format!("HTTP/1.1 {status} {code}\r\n{headers}connection: close\r\ncontent-length: {length}\r\n\r\n{body}").into()
}
