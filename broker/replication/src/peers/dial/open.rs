//! Opens the connections of a link: the first one, whose hello gives their number, and then the others at once.
//!
//! Invariant: all of them reach the same process. Connection `i` of `n` runs on shard `i * shards / n` of either
//! broker, which is where the groups with `shard_for_raft_group(group, n) == i` run if that broker's `shards` divides
//! `n`.

use std::sync::Arc;

use chronik_proto::v1;
use chronik_service::shards::SHARD_CONNECTIONS_MAX;
use tokio::task::JoinSet;
use tokio::time::timeout;
use uuid::Uuid;
use v1::peer_message::Message;

use super::{DialError, LinkEndpoints, next_frame};
use crate::peers::connection::PeerConnection;
use crate::peers::connector::{InboundFrames, PeerConnector};
use crate::peers::link::PeerLink;
use crate::peers::queue::FrameQueue;
use crate::timing::LinkTiming;

/// Dropping it closes all connections.
pub(super) struct EstablishedLink {
    pub connections: LinkConnections,
    /// The frames of the first connection.
    pub inbound: InboundFrames,
    /// Tasks that read the other connections, and return why one ended.
    pub readers: JoinSet<DialError>,
    pub incarnation: Uuid,
}

#[derive(Default)]
pub(super) struct LinkConnections(pub Vec<Arc<PeerConnection>>);

impl Drop for LinkConnections {
    fn drop(&mut self) {
        self.0.iter().for_each(|connection| connection.close());
    }
}

/// One attempt at one address.
pub(super) struct DialAttempt<'a> {
    pub link: &'a PeerLink,
    pub connector: &'a dyn PeerConnector,
    pub name: &'a str,
    pub address: &'a str,
    pub endpoints: LinkEndpoints,
    pub timing: LinkTiming,
}

impl DialAttempt<'_> {
    pub async fn connect(&self) -> Result<EstablishedLink, DialError> {
        let mut connections = LinkConnections::default();
        let (inbound, hello) = self
            .with_connect_timeout(self.open_connection(&mut connections, 0))
            .await?;
        let incarnation = self.accept_hello(&hello)?;
        let processes = &self.link.folder.peer_processes;
        processes
            .record_reached(self.endpoints.to, incarnation)
            .await;
        if hello.is_refused {
            return Err(DialError::OtherFolderKnown);
        }
        let readers = self
            .with_connect_timeout(self.open_secondary_connections(&mut connections, &hello))
            .await?;
        Ok(EstablishedLink {
            connections,
            inbound,
            readers,
            incarnation,
        })
    }

    async fn open_secondary_connections(
        &self,
        connections: &mut LinkConnections,
        first: &v1::PeerHello,
    ) -> Result<JoinSet<DialError>, DialError> {
        let (own_shards, peer_shards) = (self.connector.shard_count(), first.shard_count as usize);
        let count = own_shards.max(peer_shards).min(SHARD_CONNECTIONS_MAX);
        let runtime = |index: usize| self.connector.runtime(index * own_shards / count);
        let mut opening = JoinSet::new();
        for index in 1..count {
            let open = self.open_connection(connections, index * peer_shards / count);
            opening.spawn_on(async move { (index, open.await) }, &runtime(index));
        }
        let mut readers = JoinSet::new();
        while let Some(ended) = opening.join_next().await {
            let (index, opened) = ended?;
            let (inbound, hello) = opened?;
            if hello.incarnation_id != first.incarnation_id {
                return Err(DialError::OtherProcess);
            }
            readers.spawn_on(
                read_frames(connections.0[index].clone(), inbound),
                &runtime(index),
            );
        }
        Ok(readers)
    }

    /// Adds a connection. Its tasks run on the runtime that polls the result.
    fn open_connection(
        &self,
        connections: &mut LinkConnections,
        peer_shard: usize,
    ) -> impl Future<Output = Result<(InboundFrames, v1::PeerHello), DialError>> + use<> {
        let (queue, stream) = FrameQueue::new();
        let pushed = queue.push_control(Message::Hello(v1::PeerHello {
            broker_id: self.endpoints.from.0,
            to_broker_id: self.endpoints.to.0,
            incarnation_id: chronik_proto::uuid_bytes(self.endpoints.incarnation),
            folder: self.link.folder.folder_hello(self.endpoints.to),
            shard_count: self.connector.shard_count() as u32,
            connection: connections.0.len() as u32,
            is_refused: false,
        }));
        connections
            .0
            .push(PeerConnection::new(self.endpoints.to, queue));
        let connect =
            self.connector
                .connect(self.name, self.address, peer_shard, self.timing, stream);
        async move {
            pushed.map_err(|_| DialError::Closed)?;
            let mut inbound = connect.await?;
            let first = next_frame(&mut inbound).await?.messages.into_iter().next();
            match first.and_then(|first| first.message) {
                Some(Message::Hello(hello)) => Ok((inbound, hello)),
                _ => Err(DialError::NoHello),
            }
        }
    }

    fn accept_hello(&self, hello: &v1::PeerHello) -> Result<Uuid, DialError> {
        if hello.broker_id != self.endpoints.to.0 {
            return Err(DialError::WrongBroker(hello.broker_id));
        }
        if hello.shard_count == 0 {
            return Err(DialError::NoHello);
        }
        let process = chronik_proto::parse_uuid("incarnation_id", &hello.incarnation_id)
            .map_err(|_| DialError::NoHello)?;
        let (folder, peer) = (&self.link.folder, self.endpoints.to);
        if folder.peer_processes.was_replaced(peer, process) {
            return Err(DialError::Replaced);
        }
        let earlier = earlier_processes(hello)?;
        let successor_count = folder
            .peer_processes
            .successor_count(peer, process, &earlier);
        if successor_count > 0 && folder.declare_peer_stale(hello, successor_count) {
            return Err(DialError::ReplacedFolder);
        }
        if !folder.admit_peer_hello(hello, self.endpoints.incarnation) {
            return Err(DialError::StaleFolder);
        }
        self.link.on_hello(hello);
        Ok(process)
    }

    async fn with_connect_timeout<T>(
        &self,
        open: impl Future<Output = Result<T, DialError>>,
    ) -> Result<T, DialError> {
        // Twice the timeout: once for TCP, once for the hello.
        let limit = self.timing.connect_timeout * 2;
        timeout(limit, open)
            .await
            .unwrap_or(Err(DialError::Timeout(limit)))
    }
}

fn earlier_processes(hello: &v1::PeerHello) -> Result<Vec<Uuid>, DialError> {
    let ids = (hello.folder.iter()).flat_map(|folder| &folder.earlier_incarnation_ids);
    ids.map(|id| {
        chronik_proto::parse_uuid("earlier_incarnation_ids", id).map_err(|_| DialError::NoHello)
    })
    .collect()
}

async fn read_frames(connection: Arc<PeerConnection>, mut inbound: InboundFrames) -> DialError {
    loop {
        match next_frame(&mut inbound).await {
            Ok(frame) => connection.receive(frame),
            Err(error) => return error,
        };
    }
}
