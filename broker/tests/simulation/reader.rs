//! A consumer of one partition: reads from its position to the end, from the leader or from any replica.

use chronik_broker_replication::replica::{ReadIsolation, ReadResult, ReplicaReadError};
use chronik_storage::AbortedTransaction;
use chronik_types::clock;
use chronik_types::epoch::LeaderEpoch;
use chronik_types::id::{BrokerId, RaftGroupId};
use chronik_types::offset::Offset;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use crate::invariants::{Stored, kept_offsets_are_in_range, stored};
use crate::plan::{GroupPlan, Plan};
use crate::reached;
use crate::requests::{Ask, TimeSearch};
use crate::transit::Transit;
use crate::world::World;

const RESPONSE_TIMEOUT_MS: u64 = 2_000;
/// How often it reads earlier records again, which may no longer be in any broker's memory.
const LOOKS_BACK: f64 = 0.04;
/// Only such reads reach the bucket.
const LOOKS_BACK_IF_TIERED: f64 = 0.12;
/// The share of those for which a reader of the leader searches by time instead.
const SEARCHES: f64 = 0.5;

pub struct Reader {
    client: usize,
    pub group: RaftGroupId,
    brokers: Vec<BrokerId>,
    target: BrokerId,
    pub next: Offset,
    last_epoch: LeaderEpoch,
    asked: Option<Asked>,
    resume_at_ms: u64,
    reads: Reads,
    looks_back: f64,
}

/// How a consumer reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reads {
    FromLeader,
    FromAnyReplica,
    /// With `read_committed`, from any replica.
    Committed,
}

struct Asked {
    request: u64,
    until_ms: u64,
    from: Offset,
    /// Reads earlier records again, which does not change the reader's position.
    looks_back: bool,
}

/// What a reader got, for the invariants to check.
pub struct Got {
    pub from: Offset,
    pub batches: Vec<Stored>,
    /// The end of what it may read.
    pub end: Offset,
    /// With `read_committed`.
    pub aborted: Option<Vec<AbortedTransaction>>,
}

impl Reader {
    pub fn new(client: usize, group: &GroupPlan, plan: &Plan, reads: Reads) -> Reader {
        Reader {
            client,
            group: group.id,
            target: group.brokers[0],
            brokers: plan.brokers.clone(),
            next: Offset::ZERO,
            last_epoch: LeaderEpoch(-1),
            asked: None,
            resume_at_ms: 0,
            reads,
            looks_back: if group.is_tiered() {
                LOOKS_BACK_IF_TIERED
            } else {
                LOOKS_BACK
            },
        }
    }

    pub fn step(&mut self, now_ms: u64, transit: &mut Transit, random: &mut StdRng) {
        let is_late = |asked: &Asked| asked.until_ms <= now_ms;
        if self.asked.as_ref().is_some_and(is_late) {
            self.asked = None;
            self.target = *self.brokers.choose(random).unwrap();
        }
        if self.asked.is_some() || now_ms < self.resume_at_ms {
            return;
        }
        let looks_back = random.random_bool(self.looks_back);
        let from = match looks_back {
            true => Offset(random.random_range(0..=self.next.0)),
            false => self.next,
        };
        let ask = match self.reads {
            Reads::FromAnyReplica => Ask::ReadAny(from, ReadIsolation::ReadUncommitted),
            Reads::Committed => Ask::ReadAny(from, ReadIsolation::ReadCommitted),
            Reads::FromLeader if looks_back && random.random_bool(SEARCHES) => {
                Ask::SearchTime(clock::now_ms() - random.random_range(0..=now_ms) as i64)
            }
            Reads::FromLeader if looks_back => Ask::Read(from, LeaderEpoch(-1)),
            Reads::FromLeader => Ask::Read(from, self.last_epoch),
        };
        let request = transit.send(self.client, self.target, self.group, ask, random);
        self.asked = Some(Asked {
            request,
            until_ms: now_ms + RESPONSE_TIMEOUT_MS,
            from,
            looks_back,
        });
    }

    /// After a seek, a consumer knows no epoch.
    fn skip_to(&mut self, offset: Offset) {
        if offset > self.next {
            (self.next, self.last_epoch) = (offset, LeaderEpoch(-1));
        }
    }

    pub fn waits_for(&self, request: u64) -> bool {
        self.asked
            .as_ref()
            .is_some_and(|asked| asked.request == request)
    }

    /// Handles the response to a search. `log_start` is where retention has left the log.
    pub fn handle_search(
        &mut self,
        result: Result<TimeSearch, ReplicaReadError>,
        log_start: Offset,
        world: &mut World,
    ) -> Result<Option<TimeSearch>, String> {
        self.asked = None;
        match result {
            Ok(search) => Ok(Some(search)),
            Err(error) => self.handle_error(&error, log_start, world).map(|()| None),
        }
    }

    fn handle_error(
        &mut self,
        error: &ReplicaReadError,
        log_start: Offset,
        world: &mut World,
    ) -> Result<(), String> {
        let (group, now_ms, host) = (self.group, world.now_ms, &world.hosts[&self.target]);
        // The response may have been in flight when the process ended.
        let is_recent = |at: Option<u64>| at.is_some_and(|at| at + 1_000 > now_ms);
        let (has_lost_objects, is_bucket_slow) = {
            let faults = world.cluster.bucket.faults.lock();
            (
                faults.lost_at_ms.contains_key(&group),
                faults.may_be_slow(now_ms),
            )
        };
        let mut hint = None;
        match error {
            ReplicaReadError::NotLeader { leader } => hint = leader.map(|hint| hint.broker_id),
            ReplicaReadError::OffsetOutOfRange {
                log_start_offset, ..
            } => {
                kept_offsets_are_in_range::check(error, log_start)
                    .map_err(|why| format!("broker {}: group {group}: {why}", host.id))?;
                reached::note("reader passed by retention");
                self.skip_to(*log_start_offset);
            }
            ReplicaReadError::Tier(_) if has_lost_objects => {
                // An operator would delete what the bucket has lost.
                if let Some(replica) = world.replica(host.id, group) {
                    self.skip_to(replica.local_start_offset());
                }
            }
            // A pause, too, lets a request to the bucket time out.
            ReplicaReadError::Tier(_) if is_bucket_slow || is_recent(host.frozen_at) => {}
            // Only a broker that cannot read its disk may return this error.
            ReplicaReadError::Corrupt(_)
                if is_recent(host.unreadable_at) || host.has_flipped_bit => {}
            // Its disk has lost its power, and the process is about to notice.
            ReplicaReadError::Storage(_) if is_recent(host.dying_at) => {}
            _ => return Err(format!("a reader got an unexpected error: {error}")),
        }
        self.resume_at_ms = now_ms + world.random.random_range(5..50);
        let somewhere = *self.brokers.choose(&mut world.random).unwrap();
        self.target = hint.unwrap_or(somewhere);
        Ok(())
    }

    /// Handles the response to a read.
    pub fn handle_response(
        &mut self,
        result: Result<ReadResult, ReplicaReadError>,
        log_start: Offset,
        world: &mut World,
    ) -> Result<Option<Got>, String> {
        let asked = self.asked.take().unwrap();
        let result = match result {
            Ok(result) => result,
            Err(error) => return self.handle_error(&error, log_start, world).map(|()| None),
        };
        let (now_ms, random) = (world.now_ms, &mut world.random);
        if let Some(end) = result.diverging {
            return Err(format!(
                "group {}: diverging records reported to a reader at {} with records of epoch {}: {end:?}",
                self.group, self.next, self.last_epoch
            ));
        }
        if asked.from < result.log_start_offset {
            return Err(format!(
                "a read below the log start has succeeded: group {} at {}, which starts at {}",
                self.group, asked.from, result.log_start_offset
            ));
        }
        let mut batches = Vec::new();
        for bytes in &result.records {
            batches.extend(stored(bytes)?);
        }
        match batches.last() {
            _ if asked.looks_back => {}
            Some(last) => {
                self.next = last.next_offset;
                self.last_epoch = last.leader_epoch;
            }
            None => self.resume_at_ms = now_ms + random.random_range(5..30),
        }
        if self.reads != Reads::FromLeader && random.random_bool(0.1) {
            self.target = *self.brokers.choose(random).unwrap();
        }
        Ok(Some(Got {
            from: asked.from,
            batches,
            end: match self.reads {
                Reads::Committed => result.last_stable_offset,
                Reads::FromLeader | Reads::FromAnyReplica => result.high_watermark,
            },
            aborted: (self.reads == Reads::Committed).then_some(result.aborted),
        }))
    }
}
