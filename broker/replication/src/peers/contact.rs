//! Messages that a leader sends a follower outside Raft's own replication: at rest, or after the follower missed some.

use std::time::Duration;

use chronik_types::id::ReplicaId;
use futures::StreamExt;
use openraft::network::{NetStreamAppend, RPCOption};
use tokio::time::timeout;

use super::{GroupNetwork, Peers};
use crate::replica::Replica;
use crate::replica::raft::config::{AppendRequest, LogId};

/// How long each step of contacting a follower may take.
pub(crate) const CONTACT_TIMEOUT: Duration = Duration::from_secs(1);
/// Passed as openraft's limit for an answer. Callers have limits of their own.
pub(crate) const UNLIMITED: Duration = Duration::MAX;

/// Contacts a reachable follower as its leader, and sends the entries that it missed without waiting for the backoff.
/// Takes a few seconds at most. Returns `false` if the follower does not answer.
pub async fn contact_follower(peers: &Peers, replica: &Replica, follower: ReplicaId) -> bool {
    let engine = replica.engine();
    if engine.leads_at_rest() {
        // The term may have only just begun. Wait until its first entry is committed, or this replica no longer leads.
        let mut leadership = replica.leadership();
        let begun = leadership.wait_for(|now| now.ready || !now.is_leader);
        if timeout(CONTACT_TIMEOUT, begun).await.is_err() {
            return true;
        }
    }
    let network = peers.network(replica.group_id(), replica.replica_id());
    match timeout(CONTACT_TIMEOUT, send_heartbeat(&network, replica, follower)).await {
        Ok(Some(Reply::Matches(_))) => return true,
        // The follower's broker may not have opened the replica yet. `resting` contacts it again. Also, a follower
        // without contact to its leader asks for votes, and the leader then contacts it (`peers/server`).
        Ok(Some(Reply::Missing)) | Err(_) => return false,
        Ok(Some(Reply::Differs) | None) => {}
    }
    let send_all = async {
        if let Some(raft) = replica.leading_raft().await {
            let _ = raft.trigger().reset_backoff([follower]).await;
            let _ = raft.trigger().heartbeat().await;
        }
    };
    // The leader's Raft instance may be waiting for its disk.
    let _ = timeout(CONTACT_TIMEOUT, send_all).await;
    true
}

/// A follower's answer to a leader's message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reply {
    /// Its log matches up to this entry.
    Matches(LogId),
    /// It lacks entries, or has seen a newer leader.
    Differs,
    /// No answer came.
    Missing,
}

/// Sends a follower the heartbeat of a leader at rest, with the commit index at the log end. Returns `None` if the
/// replica is no leader at rest.
pub(crate) async fn send_heartbeat(
    network: &GroupNetwork,
    replica: &Replica,
    to: ReplicaId,
) -> Option<Reply> {
    let engine = replica.engine();
    let message = engine.speak_at_rest()?;
    let last = message.prev_log_id;
    Some(match send(network, to, message).await {
        Reply::Matches(matched) if Some(matched) == last => {
            engine.matched_at_rest(to, matched, true);
            Reply::Matches(matched)
        }
        Reply::Missing => Reply::Missing,
        Reply::Matches(_) | Reply::Differs => Reply::Differs,
    })
}

/// Sends one message, and waits for the answer without a limit.
pub(crate) async fn send(network: &GroupNetwork, to: ReplicaId, message: AppendRequest) -> Reply {
    let is_heartbeat = message.entries.is_empty();
    let mut client = network.client(to, is_heartbeat);
    let input = futures::stream::iter([message]);
    let option = RPCOption::new(UNLIMITED);
    let answer = match client.stream_append(input, option).await {
        Ok(mut answers) => answers.next().await,
        Err(_) => None,
    };
    match answer {
        Some(Ok(Ok(Some(matched)))) => Reply::Matches(matched),
        Some(Ok(Ok(None) | Err(_))) => Reply::Differs,
        Some(Err(_)) | None => Reply::Missing,
    }
}
