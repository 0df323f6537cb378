//! Carries the calls of the service `Segments` between simulated brokers, in place of gRPC. The service and its callers
//! are the real ones.
//!
//! Invariant: a call runs in the process of the broker that serves it, and meets the faults of the network both ways.

use std::collections::BTreeMap;
use std::sync::Arc;

use chronik_broker_core::maintenance::catch_up::{
    CopyChunkStream, RemoteSegments, SegmentsConnector,
};
use chronik_broker_core::rpc::segments::SegmentsService;
use chronik_broker_replication::replicas::ReplicaRegistry;
use chronik_client::rpc::InvalidAddress;
use chronik_proto::v1;
use chronik_proto::v1::segments_server::Segments;
use chronik_storage::LogManifest;
use chronik_types::id::{BrokerId, RaftGroupId};
use chronik_types::offset::Offset;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tonic::{Request, Response, Status};

use crate::invariants::copies_fetch_what_is_missing::FetchedSegment;
use crate::network::Network;

type SegmentsCall = Box<dyn FnOnce(SegmentsService) -> BoxFuture<'static, ()> + Send>;

/// Where the process of each broker takes calls. Clones share everything.
#[derive(Clone, Default)]
pub struct SegmentServers {
    by_broker: Arc<Mutex<BTreeMap<BrokerId, mpsc::UnboundedSender<SegmentsCall>>>>,
    /// The segments that brokers have begun to fetch, until the run takes them.
    pub fetched: Arc<Mutex<Vec<FetchedSegment>>>,
    /// Likewise the copies that were described: by which broker, and at which offset they begin.
    pub described: Arc<Mutex<Vec<(BrokerId, RaftGroupId, Offset)>>>,
    /// The groups in which a replica has fetched the segment that continues its log, until the run takes them.
    pub continued: Arc<Mutex<Vec<RaftGroupId>>>,
    /// The brokers whose calls make no progress, while their Raft links work.
    pub stalls: watch::Sender<BTreeMap<BrokerId, CopyStall>>,
}

/// Which calls of a broker wait, as behind a throttle or other copies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CopyStall {
    AllCalls,
    Reads,
    /// Like `Reads`, once the broker has begun one.
    BegunReads,
}

impl SegmentServers {
    /// Serves calls for the life of the process.
    pub async fn serve(self, broker: BrokerId, service: SegmentsService) {
        let (sender, mut calls) = mpsc::unbounded_channel();
        self.by_broker.lock().insert(broker, sender);
        while let Some(call) = calls.recv().await {
            tokio::spawn(call(service.clone()));
        }
    }

    /// `None` ends the broker's stall.
    pub fn set_stall(&self, broker: BrokerId, stall: Option<CopyStall>) {
        self.stalls.send_modify(|stalls| {
            stalls.remove(&broker);
            stalls.extend(stall.map(|stall| (broker, stall)));
        });
    }

    async fn wait_while_stalled(&self, caller: BrokerId, is_read: bool) {
        if is_read && self.stalls.borrow().get(&caller) == Some(&CopyStall::Reads) {
            self.set_stall(caller, Some(CopyStall::BegunReads));
        }
        let mut stalls = self.stalls.subscribe();
        let resumed = stalls.wait_for(|stalls| match stalls.get(&caller) {
            Some(CopyStall::AllCalls) => false,
            Some(CopyStall::Reads | CopyStall::BegunReads) => !is_read,
            None => true,
        });
        resumed.await.expect("this holds a sender");
    }
}

/// The calls of one process to other brokers.
#[derive(Clone)]
pub struct SegmentsCaller {
    pub servers: SegmentServers,
    pub network: Network,
    pub from: BrokerId,
    pub replicas: ReplicaRegistry,
}

impl SegmentsConnector for SegmentsCaller {
    fn connect(&self, address: &str) -> Result<RemoteSegments, InvalidAddress> {
        // A damaged log may have to be replaced as a whole.
        let replicas = self.replicas.all().into_iter();
        let replicas = replicas.filter(|(_, replica)| !replica.log().is_damaged());
        let committed =
            replicas.filter_map(|(group, replica)| Some((group, replica.log().committed_index()?)));
        Ok(Arc::new(SegmentsChannel {
            caller: self.clone(),
            to: BrokerId(address.parse().unwrap()),
            committed_indexes: committed.collect(),
        }))
    }
}

struct SegmentsChannel {
    caller: SegmentsCaller,
    to: BrokerId,
    /// What the caller's replicas had when it connected.
    committed_indexes: BTreeMap<RaftGroupId, u64>,
}

fn reset() -> Status {
    Status::unavailable("the connection was reset")
}

impl SegmentsChannel {
    async fn call<T: Send + 'static, F>(
        &self,
        serve: impl FnOnce(SegmentsService) -> F + Send + 'static,
    ) -> Result<T, Status>
    where
        F: Future<Output = Result<T, Status>> + Send + 'static,
    {
        let SegmentsCaller {
            servers,
            network,
            from,
            ..
        } = &self.caller;
        servers.wait_while_stalled(*from, false).await;
        network.call(*from, self.to).await?;
        let (reply, response) = oneshot::channel();
        let call = |service| {
            serve(service)
                .map(|result| drop(reply.send(result)))
                .boxed()
        };
        let server = servers.by_broker.lock().get(&self.to).cloned();
        server
            .ok_or_else(reset)?
            .send(Box::new(call))
            .map_err(|_| reset())?;
        let response = response.await;
        network.travel(self.to, *from, 0).await?;
        response.map_err(|_| reset())?
    }
}

#[tonic::async_trait]
impl Segments for SegmentsChannel {
    type ReadStream = CopyChunkStream;

    async fn describe(
        &self,
        request: Request<v1::DescribeCopyRequest>,
    ) -> Result<Response<v1::CopyDescription>, Status> {
        let (group, described) = (
            RaftGroupId(request.get_ref().raft_group_id),
            self.caller.servers.described.clone(),
        );
        let is_repair = request.get_ref().rebuild.is_some();
        let source = self.to;
        self.call(async move |service| {
            let response = service.describe(request).await?;
            // Noted at the source, because the bucket may lose objects while the response travels.
            if !is_repair {
                let manifest = LogManifest::decode(&response.get_ref().manifest).unwrap();
                described
                    .lock()
                    .push((source, group, manifest.log_start_offset));
            }
            Ok(response)
        })
        .await
    }

    async fn read(
        &self,
        request: Request<v1::ReadCopyRequest>,
    ) -> Result<Response<CopyChunkStream>, Status> {
        let (wanted, from, to) = (*request.get_ref(), self.caller.from, self.to);
        let group = RaftGroupId(wanted.raft_group_id);
        self.caller.servers.fetched.lock().push(FetchedSegment {
            group,
            broker: from,
            next_index: wanted.next_index,
            committed_index: self.committed_indexes.get(&group).copied(),
            is_repair: wanted.rebuild.is_some(),
        });
        let next_index = self.committed_indexes.get(&group).map(|index| index + 1);
        if wanted.rebuild.is_none()
            && next_index
                .is_some_and(|next| (wanted.first_index..wanted.next_index).contains(&next))
        {
            self.caller.servers.continued.lock().push(group);
        }
        self.caller.servers.wait_while_stalled(from, true).await;
        // `None` is the end of the file. A channel that closes before it means that the source has died.
        let (sender, chunks) = mpsc::channel(1);
        self.call(async |service| {
            let stream = service.read(request).await?.into_inner();
            let mut stream = stream.map(Some).chain(futures::stream::iter([None]));
            tokio::spawn(async move {
                while let Some(chunk) = stream.next().await
                    && sender.send(chunk).await.is_ok()
                {}
            });
            Ok(())
        })
        .await?;
        let state = (chunks, self.caller.network.clone());
        let stream = futures::stream::unfold(state, move |(mut chunks, network)| async move {
            let chunk = chunks.recv().await.unwrap_or_else(|| Some(Err(reset())))?;
            let size_bytes = chunk.as_ref().map_or(0, |chunk| chunk.data.len());
            let arrived = network.travel(to, from, size_bytes).await;
            Some((arrived.and(chunk), (chunks, network)))
        });
        Ok(Response::new(stream.boxed()))
    }

    async fn get_log_starts(
        &self,
        request: Request<v1::GetLogStartsRequest>,
    ) -> Result<Response<v1::GetLogStartsResponse>, Status> {
        self.call(async |service| service.get_log_starts(request).await)
            .await
    }
}
