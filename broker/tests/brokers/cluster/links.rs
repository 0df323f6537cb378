//! The links between the brokers, which a test can cut or refuse in either direction, on which it can delay responses,
//! and whose messages it can count.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use chronik_broker_replication::peers::{
    FrameStream, InboundFrames, PeerConnectError, PeerConnector,
};
use chronik_broker_replication::timing::LinkTiming;
use chronik_client::rpc;
use chronik_proto::v1;
use chronik_proto::v1::peer_message::Message;
use chronik_proto::v1::peers_client::PeersClient;
use futures::future::BoxFuture;
use futures::stream::{BoxStream, Stream, StreamExt, unfold};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tonic::Status;

/// One direction of a link: from one broker to another.
pub type Direction = (i32, i32);

/// The directions that are cut. Data on them is delayed, not lost, as in TCP while the network drops packets.
#[derive(Clone, Default)]
pub struct Links {
    cut: Arc<watch::Sender<BTreeSet<Direction>>>,
    refused: Arc<watch::Sender<BTreeSet<Direction>>>,
    brokers: Arc<Mutex<BTreeMap<SocketAddr, i32>>>,
    response_delay: Arc<Mutex<Duration>>,
    sent: Arc<Mutex<Sent>>,
}

/// What the replicas of all brokers have sent to each other.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Sent {
    /// With or without entries.
    pub appends: u64,
    /// Heartbeats, votes and all else that belongs to no session.
    pub requests: u64,
}

impl Links {
    pub fn add(&self, broker: i32, address: SocketAddr) {
        self.brokers.lock().insert(address, broker);
    }

    pub fn connector(&self, from: i32) -> Arc<dyn PeerConnector> {
        Arc::new(CuttableConnector {
            links: self.clone(),
            from,
        })
    }

    pub fn cut(&self, directions: &[Direction]) {
        self.cut.send_modify(|cut| cut.extend(directions));
    }

    /// Ends and refuses the connections that the first broker opens to the second, as a firewall does.
    pub fn refuse(&self, directions: &[Direction]) {
        self.refused.send_modify(|all| all.extend(directions));
    }

    pub fn heal(&self) {
        self.refused.send_modify(BTreeSet::clear);
        self.cut.send_modify(BTreeSet::clear);
    }

    /// From now on, responses to votes, heartbeats and appends take this long, as with busy brokers. Pings are fast.
    pub fn delay_responses(&self, delay: Duration) {
        *self.response_delay.lock() = delay;
    }

    pub fn sent(&self) -> Sent {
        *self.sent.lock()
    }

    fn count(&self, frame: &v1::PeerFrame) {
        let mut sent = self.sent.lock();
        for message in &frame.messages {
            match message.message {
                Some(Message::Append(_)) => sent.appends += 1,
                Some(Message::Request(_)) => sent.requests += 1,
                _ => {}
            }
        }
    }

    /// Holds back the responses among `frames`, and keeps their order.
    fn slow(&self, frames: InboundFrames) -> InboundFrames {
        let held: VecDeque<(Instant, v1::PeerMessage)> = VecDeque::new();
        let state = (frames, held, self.response_delay.clone());
        let slowed = unfold(state, |(mut frames, mut held, delay)| async move {
            let due = held.front().map(|(due, _)| *due);
            let frame = tokio::select! {
                biased;
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {
                    let messages = Vec::from_iter(held.pop_front().map(|(_, response)| response));
                    Ok(v1::PeerFrame { messages })
                }
                frame = frames.next() => frame?.map(|mut frame| {
                    let delay = *delay.lock();
                    let is_slow = !delay.is_zero() || !held.is_empty();
                    let responses = frame.messages.extract_if(.., |one| is_slow && is_response(one));
                    held.extend(responses.map(|response| (Instant::now() + delay, response)));
                    frame
                }),
            };
            Some((frame, (frames, held, delay)))
        });
        slowed.boxed()
    }

    /// Holds back the items of `stream` while the direction is cut.
    fn gate<T: Send + 'static>(
        &self,
        stream: BoxStream<'static, T>,
        direction: Direction,
    ) -> BoxStream<'static, T> {
        let state = (stream, self.cut.subscribe());
        let gated = unfold(state, move |(mut stream, cut)| async move {
            let item = stream.next().await?;
            until_open(cut.clone(), vec![direction]).await;
            Some((item, (stream, cut)))
        });
        gated.boxed()
    }
}

fn is_response(message: &v1::PeerMessage) -> bool {
    matches!(
        message.message,
        Some(Message::Answer(_) | Message::AppendAnswer(_) | Message::SessionError(_))
    )
}

/// Waits until none of the directions is cut.
fn until_open(
    mut cut: watch::Receiver<BTreeSet<Direction>>,
    directions: Vec<Direction>,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        while directions
            .iter()
            .any(|direction| cut.borrow_and_update().contains(direction))
        {
            if cut.changed().await.is_err() {
                return;
            }
        }
    })
}

/// Outgoing frames, which are held back while their direction is cut.
struct Outbound(BoxStream<'static, v1::PeerFrame>);

impl Stream for Outbound {
    type Item = v1::PeerFrame;

    fn poll_next(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<v1::PeerFrame>> {
        self.0.poll_next_unpin(context)
    }
}

struct CuttableConnector {
    links: Links,
    from: i32,
}

impl PeerConnector for CuttableConnector {
    fn connect(
        &self,
        _name: &str,
        address: &str,
        _shard: usize,
        _timing: LinkTiming,
        outbound: FrameStream,
    ) -> BoxFuture<'static, Result<InboundFrames, PeerConnectError>> {
        let (links, from, address) = (self.links.clone(), self.from, address.to_owned());
        Box::pin(async move {
            let to = {
                let socket: SocketAddr = address.parse().expect("a numeric address");
                let known = links.brokers.lock().get(&socket).copied();
                known.unwrap_or_default()
            };
            let mut refused = links.refused.subscribe();
            if refused.borrow().contains(&(from, to)) {
                return Err(PeerConnectError::Refused);
            }
            let rejected = async move {
                refused
                    .wait_for(|all| all.contains(&(from, to)))
                    .await
                    .is_ok()
            };
            // The TCP handshake needs both directions.
            until_open(links.cut.subscribe(), vec![(from, to), (to, from)]).await;
            let channel = rpc::endpoint(&address)?.connect().await;
            // On loopback a connection fails only because the test has killed the broker.
            let channel = channel.map_err(|_| PeerConnectError::Refused)?;
            let counter = links.clone();
            let outbound = outbound.inspect(move |frame| counter.count(frame));
            let outbound = Outbound(links.gate(outbound.boxed(), (from, to)));
            let response = PeersClient::new(channel).exchange(outbound).await;
            let inbound =
                response.map_err(|status: Status| PeerConnectError::Stream(Box::new(status)))?;
            let inbound = inbound.into_inner().take_until(rejected).boxed();
            Ok(links.gate(links.slow(inbound), (to, from)))
        })
    }
}

pub fn both_directions(one: i32, others: &[i32]) -> Vec<Direction> {
    others
        .iter()
        .flat_map(|other| [(one, *other), (*other, one)])
        .collect()
}
