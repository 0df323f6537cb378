//! How a broker queries other brokers for what their replicas have.

use chronik_client::rpc::{self, BrokerChannels};
use chronik_proto::v1;
use chronik_types::cluster_image::Broker;
use chronik_types::id::RaftGroupId;
use futures::future::BoxFuture;

/// The tiers of all brokers. The product uses gRPC, and the simulation its own network.
pub trait TierPeers: Send + Sync {
    /// `None` if the broker is unreachable, or has no such replica. The caller limits the time.
    fn describe_replica<'a>(
        &'a self,
        broker: &'a Broker,
        group: RaftGroupId,
    ) -> BoxFuture<'a, Option<v1::TierPartition>>;

    /// Like `describe_replica`, but also `None` unless the replica leads and has applied all earlier entries.
    fn describe_leader<'a>(
        &'a self,
        broker: &'a Broker,
        group: RaftGroupId,
    ) -> BoxFuture<'a, Option<v1::TierPartition>>;
}

impl TierPeers for BrokerChannels {
    fn describe_replica<'a>(
        &'a self,
        broker: &'a Broker,
        group: RaftGroupId,
    ) -> BoxFuture<'a, Option<v1::TierPartition>> {
        Box::pin(async move {
            let mut client = rpc::tier(self.get(&broker.rpc_address)?);
            let request = v1::DescribeTierRequest {
                raft_group_ids: vec![group.0],
            };
            let response = client.describe_tier_replicas(request).await.ok()?;
            response.into_inner().partitions.pop()
        })
    }

    fn describe_leader<'a>(
        &'a self,
        broker: &'a Broker,
        group: RaftGroupId,
    ) -> BoxFuture<'a, Option<v1::TierPartition>> {
        Box::pin(async move {
            let mut client = rpc::tier(self.get(&broker.rpc_address)?);
            let request = v1::DescribeTierRequest {
                raft_group_ids: vec![group.0],
            };
            let response = client.describe_tier(request).await.ok()?;
            response.into_inner().partitions.pop()
        })
    }
}
