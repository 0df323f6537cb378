//! A listener on loopback that gives prepared responses, for the tests of the clients.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::sync::mpsc::{Receiver, channel};

/// In a prepared response, it stands for the random name of the probe that the request names.
pub const PROBE_NAME: &str = "the-probe-s-name";

/// Responds to one request with each of these. Returns its URL, and the requests in lower case.
pub fn serve(responses: Vec<String>) -> (String, Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let (sender, requests) = channel();
    std::thread::spawn(move || {
        for response in responses {
            let mut client = BufReader::new(listener.accept().unwrap().0);
            let mut head = String::new();
            while client.read_line(&mut head).unwrap() > 2 {}
            let length = head
                .lines()
                .find_map(|line| line.strip_prefix("content-length: "));
            let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
            client.read_exact(&mut body).unwrap();
            head.push_str(&String::from_utf8_lossy(&body));
            sender.send(head.to_lowercase()).unwrap();
            let probe = head
                .split_once("probes%2F")
                .map(|(_, rest)| &rest[..PROBE_NAME.len()]);
            let response = response.replace(PROBE_NAME, probe.unwrap_or(PROBE_NAME));
            client.get_mut().write_all(response.as_bytes()).unwrap();
        }
    });
    (url, requests)
}

pub fn http_response(status: u16, body: &str) -> String {
    let headers = "connection: close\r\netag: \"e\"\r\nx-goog-generation: 8\r\n\
                   last-modified: Thu, 01 Jan 2026 00:00:00 GMT";
    let length = body.len();
    format!("HTTP/1.1 {status} X\r\n{headers}\r\ncontent-length: {length}\r\n\r\n{body}")
}

pub fn with_header(response: &str, header: &str) -> String {
    response.replacen("\r\n", &format!("\r\n{header}\r\n"), 1)
}
