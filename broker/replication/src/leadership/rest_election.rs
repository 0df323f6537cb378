//! Elects a leader for a partition at rest without opening Raft instances, so that thousands of idle partitions get new
//! leaders cheaply.
//!
//! Invariant: this module only sends messages. The replica's engine decides on votes and terms and persists them, by
//! Raft's rules (dissertation, sections 3.4, 4.2.3 and 9.6). After an unexpected answer the Raft instance is opened and
//! continues from the persisted state. `resting` contacts followers that do not answer.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use chronik_types::id::ReplicaId;
use futures::FutureExt;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::network::{NetVote, RPCOption};
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use super::slowdown;
use crate::peers::contact::{Reply, UNLIMITED, send, send_heartbeat};
use crate::peers::{GroupNetwork, LinkTable, Peers};
use crate::replica::Replica;
use crate::replica::raft::engine::Candidacy;

/// How long followers that the majority does not need may take to confirm the first entry of a term, and then its
/// commit. `resting` contacts those that do not.
const FIRST_ENTRY_TIMEOUT: Duration = Duration::from_secs(1);
/// How long one step of an election may wait for a disk, or for voters that are connected. Only what hangs takes this
/// long. Giving up on what is merely slow would repeat the work in a new term.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);

/// How a replica campaigns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Campaign {
    /// In a term above that of a rival that cannot win.
    Outbid(u64),
    /// The last leader is certainly gone, so its lease is ignored.
    TakeOver,
    /// An ordinary election, which begins with a pre-vote (dissertation, section 9.6). So a new partition takes no term
    /// while its other replicas are still opening, and normally begins with leader epoch 1. That matters when a topic
    /// is created again: librdkafka ignores leaders whose epoch is lower than in the deleted topic.
    Elect,
}

/// How an election without Raft ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Election {
    Won,
    Lost,
    /// There was no election: the replica already leads.
    AlreadyLeads,
    /// There was no election: the replica's Raft instance is open, or must be opened.
    NeedsRaft,
}

/// Campaigns for a replica at rest. Waits for votes up to `limit`, and longer while connected voters can still give it
/// a majority.
pub async fn elect_at_rest(
    peers: &Peers,
    replica: &Arc<Replica>,
    campaign: Campaign,
    limit: Duration,
) -> Election {
    let network = peers.network(replica.group_id(), replica.replica_id());
    let rival = match campaign {
        Campaign::Outbid(rival) => rival,
        Campaign::TakeOver | Campaign::Elect => 0,
    };
    let engine = replica.engine();
    let held = replica.vote();
    let no_election = || match engine.leads_at_rest() {
        true => Election::AlreadyLeads,
        false if replica.vote() != held => Election::Lost,
        false => Election::NeedsRaft,
    };
    if campaign == Campaign::Elect {
        let candidacy = match timeout(STEP_TIMEOUT, engine.candidacy(rival)).await {
            Ok(Some(candidacy)) => candidacy,
            Ok(None) => return no_election(),
            Err(_) => return Election::Lost,
        };
        if !request_votes(peers, replica, &candidacy, Round::PreVote, limit).await {
            return Election::Lost;
        }
    }
    let candidacy = match timeout(STEP_TIMEOUT, engine.stand_from(held, rival)).await {
        Ok(Some(candidacy)) => candidacy,
        Ok(None) => return no_election(),
        Err(_) => return Election::Lost,
    };
    let round = Round::Vote {
        by_force: campaign == Campaign::TakeOver,
    };
    if !request_votes(peers, replica, &candidacy, round, limit).await {
        return Election::Lost;
    }
    // Begin the term in a separate task: if the caller stops waiting, the new leader must still send its first entry.
    let (committed, is_committed) = oneshot::channel();
    let begin = begin_term(
        replica.clone(),
        network,
        peers.links(),
        candidacy,
        committed,
    );
    peers.tasks().spawn(begin.boxed());
    match timeout(STEP_TIMEOUT, is_committed).await {
        Ok(Ok(())) => Election::Won,
        Ok(Err(_)) | Err(_) => Election::Lost,
    }
}

#[derive(Clone, Copy)]
enum Round {
    PreVote,
    Vote { by_force: bool },
}

/// The answers of the other voters to one request each.
struct Answers<F> {
    answers: FuturesUnordered<F>,
    awaited: BTreeSet<ReplicaId>,
    links: watch::Receiver<LinkTable>,
    began: Instant,
}

impl<T, F: Future<Output = (ReplicaId, T)>> Answers<F> {
    fn ask(
        replica: &Replica,
        candidacy: &Candidacy,
        links: watch::Receiver<LinkTable>,
        ask: impl FnMut(ReplicaId) -> F,
    ) -> Self {
        let mut awaited = candidacy.voters.clone();
        awaited.remove(&replica.replica_id());
        Self {
            answers: awaited.iter().copied().map(ask).collect(),
            awaited,
            links,
            began: Instant::now(),
        }
    }

    /// The next answer. After `deadline`, waits only while connected voters can still give the `missing` ones.
    async fn next(&mut self, missing: usize, deadline: Instant) -> Option<(ReplicaId, T)> {
        let (awaited, links) = (&self.awaited, &mut self.links);
        let is_needless = |links: &LinkTable| {
            let is_up = |voter: &&ReplicaId| links.status(voter.broker_id).is_up();
            missing == 0 || awaited.iter().filter(is_up).count() < missing
        };
        let needless = async {
            sleep_until(deadline).await;
            let needless = links.wait_for(is_needless);
            drop(timeout_at(self.began + STEP_TIMEOUT, needless).await);
        };
        let (voter, answer) = tokio::select! {
            biased;
            answer = self.answers.next() => answer?,
            () = needless => return None,
        };
        self.awaited.remove(&voter);
        Some((voter, answer))
    }
}

/// Whether a majority grants its votes.
async fn request_votes(
    peers: &Peers,
    replica: &Replica,
    candidacy: &Candidacy,
    round: Round,
    limit: Duration,
) -> bool {
    let network = peers.network(replica.group_id(), replica.replica_id());
    let mut answers = Answers::ask(replica, candidacy, peers.links(), |voter| {
        let mut client = network.client(voter, false);
        async move {
            let option = RPCOption::new(UNLIMITED);
            let answer = match round {
                Round::PreVote => client.pre_vote(candidacy.request(false), option).await,
                Round::Vote { by_force } => client.vote(candidacy.request(by_force), option).await,
            };
            (voter, answer)
        }
    });
    let (majority, began) = (candidacy.voters.len() / 2 + 1, answers.began);
    let mut granted = 1;
    while granted < majority {
        let Some((_, answer)) = answers.next(majority - granted, began + limit).await else {
            return false;
        };
        // A pre-vote does not wait for a disk, so it says little about the other steps.
        if let (Round::Vote { .. }, Ok(_)) = (round, &answer) {
            replica.pace().observe(began, Instant::now());
        }
        match answer {
            Ok(answer) if answer.vote_granted => granted += 1,
            Ok(answer) => {
                // Store the higher term, or the next attempt would use a term that is too low again.
                if answer.vote > replica.vote() {
                    let outvoted = replica.engine().outvoted(answer.vote);
                    let _ = timeout(STEP_TIMEOUT, outvoted).await;
                    if let Round::Vote { .. } = round {
                        return false;
                    }
                }
            }
            Err(_) => {}
        }
    }
    true
}

/// Begins the term and replicates its first entry. Notifies `committed` when a majority has it, and drops `committed`
/// if that fails.
async fn begin_term(
    replica: Arc<Replica>,
    network: GroupNetwork,
    links: watch::Receiver<LinkTable>,
    candidacy: Candidacy,
    committed: oneshot::Sender<()>,
) {
    let engine = replica.engine();
    let Some(message) = engine.win(&candidacy).await else {
        return;
    };
    let Some(first) = message.entries.first().map(|entry| entry.log_id) else {
        return;
    };
    let mut committed = Some(committed);
    let mut answers = Answers::ask(&replica, &candidacy, links, |voter| {
        let sent = send(&network, voter, message.clone());
        async move { (voter, sent.await) }
    });
    let limit = FIRST_ENTRY_TIMEOUT + slowdown(&replica);
    let majority = candidacy.voters.len() / 2 + 1;
    let (mut have_it, mut is_committed, mut all_match) = (1, false, true);
    let mut have_first = Vec::new();
    loop {
        if have_it >= majority && !is_committed {
            is_committed = engine.commit_at_rest(first).await;
            if !is_committed {
                // The replica was woken or lost its leadership meanwhile, or needs Raft to apply its entries.
                break;
            }
            // The campaign need not wait for the slowest follower.
            if let Some(committed) = committed.take() {
                let _ = committed.send(());
            }
        }
        let missing = majority - have_it.min(majority);
        match answers.next(missing, Instant::now() + limit).await {
            None => break,
            Some((voter, Reply::Matches(matched))) if matched >= first => {
                engine.matched_at_rest(voter, matched, false);
                have_it += 1;
                have_first.push(voter);
            }
            Some((_, Reply::Missing)) => {}
            Some((_, Reply::Matches(_) | Reply::Differs)) => all_match = false,
        }
    }
    drop(answers);
    if !is_committed || !all_match {
        // Raft continues with the followers that gave an unexpected answer, or the replica no longer leads.
        let _ = replica.wake().await;
        return;
    }
    let heartbeats = have_first.into_iter().map(|follower| {
        let heartbeat = send_heartbeat(&network, &replica, follower);
        timeout(limit, heartbeat)
    });
    // `resting` contacts followers that do not learn of the commit now.
    futures::future::join_all(heartbeats).await;
}
