//! Campaigns of one replica: takes over from a dead leader, outbids a rival, or starts an ordinary election.

use std::time::Duration;

use chronik_types::id::ReplicaId;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::network::{NetTransferLeader, RPCOption};
use openraft::raft::TransferLeaderRequest;
use tokio::time::timeout;

use crate::peers::Peers;
use crate::peers::contact::CONTACT_TIMEOUT;
use crate::replica::Replica;

/// Maximum number of terms by which one campaign catches up with a rival. If the rival is further ahead, it refuses the
/// vote request, and the refusal contains its term.
const TERMS_AT_ONCE_MAX: u64 = 4;

/// The vote that a replica holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HeldVote {
    pub term: u64,
    pub voted_for: ReplicaId,
    /// The replica voted for is known to lead.
    pub committed: bool,
}

pub fn held_vote(replica: &Replica) -> HeldVote {
    let vote = replica.vote();
    HeldVote {
        term: vote.leader_id.term,
        voted_for: vote.leader_id.voted_for,
        committed: vote.committed,
    }
}

/// Campaigns as if the dead leader had handed over to this replica, so that no lease delays the election. Votes and
/// logs are checked as in any election, so this is safe even if the leader is alive.
pub async fn take_over(replica: &Replica, limit: Duration) {
    // An error means that the replica has stopped. Its owner notices that too.
    let Ok(raft) = replica.wake().await else {
        return;
    };
    // In an instance that has written nothing, the metrics may show another vote than a hand-over has to name.
    let flushed = raft.watch_log_progress().get();
    if flushed.is_none_or(|flushed| flushed.last_log_id.is_none()) {
        let _ = raft.trigger().elect(false).await;
        return;
    }
    let vote = raft.server_metrics().borrow_watched().vote;
    let request = TransferLeaderRequest::new(vote, replica.replica_id(), None);
    // This waits until the replica's log is on disk.
    let taken = timeout(limit, raft.handle_transfer_leader(request)).await;
    if !matches!(taken, Ok(Ok(Ok(())))) {
        let _ = raft.trigger().elect(false).await;
    }
}

/// Campaigns in a term above `rival`, the term of a candidate that cannot win. This may take several elections: Raft
/// does not adopt the term of a vote request that it refuses for its shorter log, and each election takes only the next
/// term. Returns the last term.
pub async fn outbid(replica: &Replica, rival: u64) -> u64 {
    let Ok(raft) = replica.wake().await else {
        return 0;
    };
    let own = raft.server_metrics().borrow_watched().vote.leader_id.term;
    let elections = rival.saturating_sub(own).min(TERMS_AT_ONCE_MAX) + 1;
    for _ in 0..elections {
        if raft.trigger().elect(false).await.is_err() {
            break;
        }
    }
    own.saturating_add(elections)
}

/// Starts an ordinary election, which begins with a pre-vote.
///
/// Raft sends no pre-vote while the lease of the last leader runs, although the links already show that this leader is
/// unreachable. Only a hand-over ends the lease early. So this replica gives itself one that names the old leader as
/// the successor, which starts no campaign.
pub async fn elect(replica: &Replica) {
    let Ok(raft) = replica.wake().await else {
        return;
    };
    let vote = raft.server_metrics().borrow_watched().vote;
    let old_leader = vote.leader_id.voted_for;
    if old_leader != replica.replica_id() {
        let request = TransferLeaderRequest::new(vote, old_leader, None);
        let _ = raft.handle_transfer_leader(request).await;
    }
    let _ = raft.trigger().elect(true).await;
}

/// Asks the other voters to take over, because this replica's Raft cannot run. If it led until then, they still
/// consider it the leader, since its broker is alive. Voters that have seen another leader or candidate refuse.
pub async fn pass_on(peers: &Peers, replica: &Replica, voters: &[ReplicaId]) {
    let me = replica.replica_id();
    let mut vote = replica.vote();
    if vote.leader_id.voted_for != me {
        return;
    }
    vote.committed = true;
    let network = peers.network(replica.group_id(), me);
    for voter in voters.iter().filter(|voter| **voter != me) {
        let mut client = network.client(*voter, false);
        let request = TransferLeaderRequest::new(vote, *voter, None);
        let asked = client.transfer_leader(request, RPCOption::new(CONTACT_TIMEOUT));
        if let Ok(Ok(Ok(()))) = timeout(CONTACT_TIMEOUT, asked).await {
            return;
        }
    }
}
