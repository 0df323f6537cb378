//! Fuzz tests: clients send damaged requests to a running gateway.
//! docs/contributing/tests.md says how to run many seeds.
//!
//! Invariant: whatever these clients send, in whatever pieces, the gateway serves another client.

use chronik_fuzz::{Counted, Random, Subject, check, damaged, each, panics};
use tokio::net::TcpStream;

use super::*;
use crate::testing::requests::{decode, request, versions};
use chronik_gateway_core::protocol::Api;

#[global_allocator]
static ALLOCATOR: Counted = Counted;

/// Connections that send broken requests at the same time.
const SENDERS: usize = 40;
/// How often one of them sends something after each new request.
const PIECES: usize = 10;
/// A topic that no random request can name.
const SERVED: &str = "served";

/// A client that does not read responses.
struct Sender {
    stream: TcpStream,
    left: Vec<u8>,
}

impl Sender {
    async fn new(cluster: &Cluster, left: Vec<u8>) -> Self {
        let address = cluster.gateway.kafka_addresses[0];
        let stream = TcpStream::connect(address).await.unwrap();
        stream.set_nodelay(true).unwrap();
        Self { stream, left }
    }

    /// Sends one byte, some, or all that is left.
    fn send(&mut self, random: &mut Random) {
        // Always draws as much, so that later choices do not depend on what the gateway has taken.
        let (part, some) = (random.below(3), random.any() as usize);
        let count = match (self.left.len(), part) {
            (0, _) => return,
            (_, 0) => 1,
            (left, 1) => 1 + some % left,
            (left, _) => left,
        };
        // The gateway may have closed the connection, or read nothing more from it for now.
        let sent = self.stream.try_write(&self.left[..count]).unwrap_or(0);
        self.left.drain(..sent);
    }
}

/// A request with its size. Both may be wrong.
fn broken(random: &mut Random, api: Api, version: i16) -> Vec<u8> {
    let mut frame = request(random, api, version);
    if random.below(3) > 0 {
        frame = damaged(random, &frame);
    }
    let size = match random.below(10) {
        0 => random.number() as i32,
        1 => frame.len() as i32 + random.below(20) as i32 - 10,
        _ => frame.len() as i32,
    };
    [&size.to_be_bytes()[..], &frame].concat()
}

#[test]
fn broken_input_is_refused() {
    let any = |random: &mut Random| {
        let all = versions();
        let (api, version) = all[random.index(all.len())];
        request(random, api, version)
    };
    check(vec![Subject::new("a request", any, decode)], 2000);
}

#[test]
fn broken_requests_harm_only_their_connection() {
    each(4, |random| {
        // A gateway and a runtime of its own for each seed, which then always begins with the same state.
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().build().unwrap();
        runtime.block_on(send_broken_requests(random));
    });
}

async fn send_broken_requests(random: &mut Random) {
    let cluster = Cluster::start(1).await;
    cluster.controller.add_topic(SERVED, 500, &[Some(1)]);
    let mut client = cluster.client(0).await;
    until("the topic takes records", async || {
        produce_code(&mut client, SERVED, 0, 10_000).await == 0
    })
    .await;
    let panics_before = panics();
    let mut senders: Vec<Sender> = Vec::new();
    for (api, version) in versions() {
        let bytes = broken(random, api, version);
        match senders.get_mut(random.index(SENDERS)) {
            Some(sender) if random.below(3) == 0 => sender.left.extend(bytes),
            // The connection that was here ends in the middle of whatever it was sending.
            Some(sender) => *sender = Sender::new(&cluster, bytes).await,
            None => senders.push(Sender::new(&cluster, bytes).await),
        }
        for _ in 0..PIECES {
            let at = random.index(senders.len());
            senders[at].send(random);
        }
        let code = produce_code(&mut client, SERVED, 0, 10_000).await;
        assert_eq!(code, 0, "after {} {version}", api.name());
        assert_eq!(panics(), panics_before, "after {} {version}", api.name());
    }
}
