//! Carries the calls of the service `Tier` between simulated brokers, in place of gRPC.
//!
//! Invariant: a call runs in the process of the broker that serves it, and meets the faults of the network both ways.

use std::collections::BTreeMap;
use std::sync::Arc;

use chronik_broker_tier::{TierPeers, TieredStorage};
use chronik_proto::v1;
use chronik_types::cluster_image::Broker;
use chronik_types::id::{BrokerId, RaftGroupId};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use crate::network::Network;

type TierCall = (RaftGroupId, oneshot::Sender<Option<v1::TierPartition>>);

/// Where the process of each broker takes calls. Clones share everything.
#[derive(Clone, Default)]
pub struct TierServers(Arc<Mutex<BTreeMap<BrokerId, mpsc::UnboundedSender<TierCall>>>>);

struct TierCaller {
    servers: TierServers,
    network: Network,
    from: BrokerId,
}

impl TierServers {
    /// Serves calls for the life of the process.
    pub async fn serve(self, broker: BrokerId, tier: TieredStorage) {
        let (sender, mut calls) = mpsc::unbounded_channel();
        self.0.lock().insert(broker, sender);
        while let Some((group, reply)) = calls.recv().await {
            reply.send(tier.describe_leader(group)).ok();
        }
    }

    pub fn caller(&self, from: BrokerId, network: &Network) -> Arc<dyn TierPeers> {
        Arc::new(TierCaller {
            servers: self.clone(),
            network: network.clone(),
            from,
        })
    }
}

impl TierPeers for TierCaller {
    /// Brokers ask for this only when a topic's tier is turned off, which no run does.
    fn describe_replica<'a>(
        &'a self,
        _: &'a Broker,
        _: RaftGroupId,
    ) -> BoxFuture<'a, Option<v1::TierPartition>> {
        Box::pin(async { None })
    }

    fn describe_leader<'a>(
        &'a self,
        broker: &'a Broker,
        group: RaftGroupId,
    ) -> BoxFuture<'a, Option<v1::TierPartition>> {
        Box::pin(async move {
            let (from, to) = (self.from, broker.broker_id);
            self.network.call(from, to).await.ok()?;
            let (reply, response) = oneshot::channel();
            self.servers.0.lock().get(&to)?.send((group, reply)).ok()?;
            let response = response.await;
            self.network.travel(to, from, 0).await.ok()?;
            response.ok()?
        })
    }
}
