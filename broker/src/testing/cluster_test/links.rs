//! The links between the brokers, which a test can cut in either direction.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use chronik_client::rpc;
use chronik_proto::v1;
use chronik_proto::v1::peers_client::PeersClient;
use futures::future::BoxFuture;
use futures::stream::{BoxStream, Stream, StreamExt, unfold};
use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::Status;

use crate::peers::{ConnectError, Connector, FrameStream, Frames, LinkTiming};

/// One direction of a link: from one broker to another.
pub type Direction = (i32, i32);

/// The directions that are cut. Data on them is delayed, not lost, as in TCP while the network drops packets.
#[derive(Clone, Default)]
pub struct Links {
    cut: Arc<watch::Sender<BTreeSet<Direction>>>,
    brokers: Arc<Mutex<BTreeMap<SocketAddr, i32>>>,
}

impl Links {
    pub fn add(&self, broker: i32, address: SocketAddr) {
        self.brokers.lock().insert(address, broker);
    }

    pub fn connector(&self, from: i32) -> Arc<dyn Connector> {
        Arc::new(CuttableConnector {
            links: self.clone(),
            from,
        })
    }

    pub fn cut(&self, directions: &[Direction]) {
        self.cut.send_modify(|cut| cut.extend(directions));
    }

    pub fn heal(&self) {
        self.cut.send_modify(BTreeSet::clear);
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

impl Connector for CuttableConnector {
    fn connect(
        &self,
        _name: &str,
        address: &str,
        _shard: usize,
        _timing: LinkTiming,
        outbound: FrameStream,
    ) -> BoxFuture<'static, Result<Frames, ConnectError>> {
        let (links, from, address) = (self.links.clone(), self.from, address.to_owned());
        Box::pin(async move {
            let to = {
                let socket: SocketAddr = address.parse().expect("a numeric address");
                let known = links.brokers.lock().get(&socket).copied();
                known.unwrap_or_default()
            };
            // The TCP handshake needs both directions.
            until_open(links.cut.subscribe(), vec![(from, to), (to, from)]).await;
            let channel = rpc::endpoint(&address)?.connect().await;
            // On loopback a connection fails only because the test has killed the broker.
            let channel = channel.map_err(|_| ConnectError::Refused)?;
            let outbound = Outbound(links.gate(outbound.boxed(), (from, to)));
            let response = PeersClient::new(channel).exchange(outbound).await;
            let inbound =
                response.map_err(|status: Status| ConnectError::Stream(Box::new(status)))?;
            Ok(links.gate(inbound.into_inner().boxed(), (to, from)))
        })
    }
}

pub fn both_directions(one: i32, others: &[i32]) -> Vec<Direction> {
    others
        .iter()
        .flat_map(|other| [(one, *other), (*other, one)])
        .collect()
}
