//! Opens the stream of frames to a peer: over gRPC in production, over a simulated network in the simulation.
//!
//! Invariant: a refused connection is a separate error, because only it proves that the peer's process is dead.

use std::error::Error;
use std::io;

use chronik_client::rpc::{self, Channel, InvalidAddress, OwnCluster, ServiceRole, Target};
use chronik_proto::v1;
use chronik_service::shards::Shards;
use futures::future::BoxFuture;
use futures::stream::{BoxStream, StreamExt};
use tokio::runtime::Handle;
use tonic::Status;

use super::queue::FrameStream;
use crate::timing::LinkTiming;

/// The frames from a peer, in order. Ends with the connection.
pub type Frames = BoxStream<'static, Result<v1::PeerFrame, Status>>;

/// Why a stream to a peer could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    #[error(transparent)]
    Address(#[from] InvalidAddress),
    #[error("cannot resolve the name: {0}")]
    Lookup(String),
    #[error("connection refused")]
    Refused,
    #[error("cannot connect: {0}")]
    Connect(String),
    #[error("the stream failed: {}", .0.message())]
    Stream(Box<Status>),
}

/// Opens streams to peers.
pub trait Connector: Send + Sync + 'static {
    /// How many shards this broker has.
    fn shard_count(&self) -> usize {
        1
    }

    /// Where the connections of one of them run.
    fn runtime(&self, _shard: usize) -> Handle {
        Handle::current()
    }

    /// The addresses to try for `host:port`. Has no time limit but that of the system's resolver.
    fn resolve<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Vec<String>>> {
        Box::pin(async move { Ok(vec![address.to_owned()]) })
    }

    /// Opens a stream that sends the frames of `outbound` to the peer at `address`, and returns the peer's frames.
    /// Dropping either one closes the connection. May wait forever, so the caller sets a limit. `name` is what
    /// `address` was resolved from, and `shard` the peer's shard that is to serve the stream.
    fn connect(
        &self,
        name: &str,
        address: &str,
        shard: usize,
        timing: LinkTiming,
        outbound: FrameStream,
    ) -> BoxFuture<'static, Result<Frames, ConnectError>>;
}

/// Connects over gRPC, to brokers of this cluster.
#[derive(Default)]
pub struct GrpcConnector(pub OwnCluster, pub Shards);

impl Connector for GrpcConnector {
    fn shard_count(&self) -> usize {
        self.1.count()
    }

    fn runtime(&self, shard: usize) -> Handle {
        self.1.get(shard)
    }

    fn resolve<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Vec<String>>> {
        Box::pin(async move {
            // The channel chooses among the IP addresses.
            self.0
                .names()
                .until_known(address)
                .await
                .map_err(io::Error::other)?;
            Ok(vec![address.to_owned()])
        })
    }

    fn connect(
        &self,
        name: &str,
        address: &str,
        shard: usize,
        timing: LinkTiming,
        outbound: FrameStream,
    ) -> BoxFuture<'static, Result<Frames, ConnectError>> {
        // No keep-alive of the connection: peers ping each other instead, and so can distinguish a pause of their own
        // process from a silent peer.
        let (endpoint, cluster) = (rpc::endpoint(address), self.0.clone());
        let name = name.to_owned();
        Box::pin(async move {
            let target = Target {
                endpoint: endpoint?,
                name,
                role: ServiceRole::Broker,
                connect_timeout: timing.connect_timeout,
            };
            let channel = Channel::connect(target, cluster).await;
            let channel = channel.map_err(|error| connect_error(&error))?;
            let response = rpc::peers(channel.to_shard(shard)).exchange(outbound).await;
            let inbound = response.map_err(|status| ConnectError::Stream(Box::new(status)))?;
            Ok(inbound.into_inner().boxed())
        })
    }
}

/// Finds the operating system's error in the chain of the transport's error.
fn connect_error(error: &tonic::transport::Error) -> ConnectError {
    let mut source: Option<&dyn Error> = error.source();
    let mut message = error.to_string();
    while let Some(cause) = source {
        message = format!("{message}: {cause}");
        if let Some(io) = cause.downcast_ref::<io::Error>()
            && io.kind() == io::ErrorKind::ConnectionRefused
        {
            return ConnectError::Refused;
        }
        source = cause.source();
    }
    ConnectError::Connect(message)
}
