//! Decides whether a controller whose state is below the floor, or empty, may start Raft.
//!
//! Invariant: as leader it would raise the cluster to the floor, which cannot be undone. So it starts only if the
//! cluster has reached the floor, or a majority of the controllers runs this program and no older member responds.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::bail;
use chronik_client::rpc::{self, OwnCluster, ServiceRole};
use chronik_proto::v1;
use chronik_types::cluster_image::{Broker, ClusterImage};
use chronik_types::cluster_level::{BELOW_FLOOR_ADVICE, ClusterLevel};
use futures::future::join_all;
use tonic::Code;

use super::node::RaftNode;
use super::peer_rpc::{PeerDescription, with_timeout};

/// A busy broker must not be taken for a stopped one. A refused connection ends the call at once.
const BROKER_TIMEOUT: Duration = Duration::from_secs(5);
/// The leader first asks all controllers for their levels.
const LEVEL_TIMEOUT: Duration = Duration::from_secs(3);

type PeerDescriptions = BTreeMap<u64, PeerDescription>;

/// Returns why the controller has to wait, if it has to. An error names a member of an older program. `image` is this
/// controller's own, and `voters` has controller ids.
pub(super) async fn check_floor(
    node: &RaftNode,
    image: &ClusterImage,
    voters: &BTreeSet<u64>,
    peers: &PeerDescriptions,
) -> anyhow::Result<Option<String>> {
    let older = peers.iter().filter(|(_, peer)| is_obstacle(image, peer));
    if let Some((id, peer)) = older.min_by_key(|(_, peer)| peer.supported_level) {
        let can_have_floor = peer.supported_level == ClusterLevel::FLOOR;
        return match fetch_cluster_level(node, peers).await {
            // Only this controller is behind.
            Some(level) if level >= ClusterLevel::FLOOR => Ok(None),
            None if can_have_floor => Ok(Some(format!(
                "controller {id} runs the previous release, and no leader has reported the cluster's level; \
                 if none can be elected, upgrade that controller too"
            ))),
            _ => bail!(
                "controller {id} runs an older program, and the cluster must have level {}: {BELOW_FLOOR_ADVICE}",
                ClusterLevel::FLOOR
            ),
        };
    }
    // Such a peer has reached the floor, or has passed this check. One with an empty disk had no brokers to check.
    let is_ahead = |peer: &PeerDescription| {
        peer.runs_raft && peer.supported_level > ClusterLevel::FLOOR && peer.revision > 0
    };
    if image.level() >= ClusterLevel::FLOOR || peers.values().any(is_ahead) {
        return Ok(None);
    }
    // A controller that has lost its disk cannot vote, unless the group is founded now.
    let is_founded_now =
        image.cluster_id.is_empty() || !node.bootstrap_state().restored_backup.is_empty();
    let can_vote = |peer: &PeerDescription| is_founded_now || peer.revision > 0;
    let is_silent = |id: &u64| *id != node.controller_id() && !peers.get(id).is_some_and(can_vote);
    let silent = Vec::from_iter(voters.iter().copied().filter(is_silent));
    if 2 * silent.len() >= voters.len() {
        return Ok(Some(format!(
            "a majority of the controllers must run this program first: \
             controllers {silent:?} do not respond, or have an empty disk"
        )));
    }
    check_brokers(node, image).await?;
    Ok(None)
}

/// Whether `peer` runs an older program, beside which the cluster may have to stay below the floor.
fn is_obstacle(image: &ClusterImage, peer: &PeerDescription) -> bool {
    let is_new_cluster =
        image.cluster_id.is_empty() && peer.revision == 0 && peer.state.restored_backup.is_empty();
    match is_new_cluster || image.level() >= ClusterLevel::FLOOR {
        true => peer.supported_level < ClusterLevel::FLOOR,
        false => peer.supported_level <= ClusterLevel::FLOOR,
    }
}

/// The level in the leader's image; `None` if no peer that supports the floor reaches a leader.
async fn fetch_cluster_level(node: &RaftNode, peers: &PeerDescriptions) -> Option<ClusterLevel> {
    for (id, peer) in peers {
        if peer.runs_raft
            && peer.supported_level >= ClusterLevel::FLOOR
            && let Some(channel) = node.peers().channel(*id)
        {
            let mut client = rpc::decisions(channel);
            let call = client.describe_levels(v1::DescribeLevelsRequest {});
            if let Ok(response) = with_timeout(LEVEL_TIMEOUT, call).await {
                return Some(ClusterLevel(response.level));
            }
        }
    }
    None
}

/// Without this check, a cluster with one controller would be raised under its running brokers.
async fn check_brokers(node: &RaftNode, image: &ClusterImage) -> anyhow::Result<()> {
    // The level of a backup says nothing about the running brokers, so they only have to support the floor.
    let needed = match node.bootstrap_state().restored_backup.is_empty() {
        true => ClusterLevel::TOP,
        false => ClusterLevel::FLOOR,
    };
    let cluster = node.peers().cluster().with_image_identity(image);
    let mut calls = Vec::new();
    for broker in image.brokers.values() {
        calls.push(responds_below_level(&cluster, broker, needed));
    }
    let mut results = image.brokers.keys().zip(join_all(calls).await);
    if let Some((id, _)) = results.find(|(_, is_older)| *is_older) {
        bail!(
            "broker {id} runs an older program, and the cluster must have level {}: {BELOW_FLOOR_ADVICE}",
            ClusterLevel::FLOOR
        );
    }
    Ok(())
}

/// Whether the broker responds, and does not support `level`.
async fn responds_below_level(cluster: &OwnCluster, broker: &Broker, level: ClusterLevel) -> bool {
    let Ok(channel) = rpc::channel(&broker.rpc_address, ServiceRole::Broker, cluster) else {
        return false;
    };
    let mut health = rpc::broker_health(channel.clone());
    let call = health.describe_health(v1::DescribeHealthRequest { version_only: true });
    match with_timeout(BROKER_TIMEOUT, call).await {
        Ok(response) => is_release_below(&response.version, level),
        // The oldest brokers lack that call, but so does any other service that has the address by now.
        Err(status) if status.code() == Code::Unimplemented => {
            let mut data = rpc::data(channel);
            let call = data.list_offsets(v1::ListOffsetsRequest::default());
            with_timeout(BROKER_TIMEOUT, call).await.is_ok()
        }
        Err(_) => false,
    }
}

/// Release 0.N supports level N.
fn is_release_below(version: &str, level: ClusterLevel) -> bool {
    let minor = version
        .strip_prefix("0.")
        .and_then(|rest| rest.split('.').next()?.parse::<u32>().ok());
    minor.is_some_and(|minor| minor < level.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_shows_the_supported_level() {
        let own = chronik_client::own_build().version;
        assert!(!is_release_below(&own, ClusterLevel::TOP), "{own}");
        assert!(is_release_below("0.4.0", ClusterLevel::FLOOR));
        for version in ["0.5.0", "0.10.1", "1.0.0", ""] {
            assert!(!is_release_below(version, ClusterLevel::FLOOR), "{version}");
        }
    }
}
