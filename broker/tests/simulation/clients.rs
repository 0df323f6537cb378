//! The producers and consumers of a run, whose responses go to the invariants.

use chronik_broker_replication::replica::{AppendError, AppendedOffset, RequiredAcks};
use chronik_types::id::RaftGroupId;
use rand::RngExt;
use rand::rngs::StdRng;

use crate::deleter::Deleter;
use crate::invariants::{Invariants, times_find_first_record};
use crate::plan::{Plan, Sabotage};
use crate::producer::{Kind, Outcome, Producer};
use crate::reader::{Reader, Reads};
use crate::requests::RequestOutcome;
use crate::transactions::Transactions;
use crate::transit::Transit;
use crate::world::World;

/// The share of the partitions without compaction whose records are also deleted by DeleteRecords.
const DELETED_SHARE: f64 = 0.4;

pub struct Clients {
    transit: Transit,
    producers: Vec<Producer>,
    transactions: Vec<Transactions>,
    pub readers: Vec<Reader>,
    deleters: Vec<Deleter>,
}

impl Clients {
    pub fn new(plan: &Plan, random: &mut StdRng) -> Clients {
        let (mut producers, mut transactions, mut readers) = (Vec::new(), Vec::new(), Vec::new());
        let (mut deleters, mut client) = (Vec::new(), 0);
        let mut next_client = || {
            client += 1;
            client
        };
        for group in &plan.groups {
            for kind in [
                Kind::Idempotent,
                Kind::Plain(RequiredAcks::All),
                Kind::Plain(RequiredAcks::Leader),
            ] {
                for _ in 0..random.random_range(1..=2) {
                    producers.push(Producer::new(next_client(), group, kind, plan, random));
                }
            }
            for reads in [Reads::FromLeader, Reads::FromAnyReplica] {
                readers.push(Reader::new(next_client(), group, plan, reads));
            }
            // Sabotaged runs are about other promises.
            if plan.sabotage == Sabotage::None {
                for _ in 0..2 {
                    transactions.push(Transactions::new(next_client(), group, plan, random));
                }
                readers.push(Reader::new(next_client(), group, plan, Reads::Committed));
                if !group.is_compacted() && random.random_bool(DELETED_SHARE) {
                    deleters.push(Deleter::new(next_client(), group.id));
                }
            }
        }
        let transit = Transit::new(plan.latency_max_ms);
        Clients {
            transit,
            producers,
            transactions,
            readers,
            deleters,
        }
    }

    /// Ends the clients of a topic that was deleted.
    pub fn remove(&mut self, group: RaftGroupId) {
        self.producers.retain(|one| one.group != group);
        self.transactions.retain(|one| one.group != group);
        self.readers.retain(|one| one.group != group);
        self.deleters.retain(|one| one.group != group);
    }

    /// Lets the producers write without quiet times, and forgets their successes.
    pub fn write_steadily(&mut self) {
        for one in &mut self.producers {
            (one.is_stopped, one.has_succeeded, one.has_quiet_times) = (false, false, false);
        }
        for one in &mut self.transactions {
            (one.is_stopped, one.has_succeeded, one.has_quiet_times) = (false, false, false);
        }
    }

    /// The producers only finish what they have begun. DeleteRecords ends for good.
    pub fn stop_writing(&mut self) {
        self.deleters.clear();
        self.producers
            .iter_mut()
            .for_each(|one| one.is_stopped = true);
        self.transactions
            .iter_mut()
            .for_each(|one| one.is_stopped = true);
    }

    /// The producers that have had no success since `write_steadily`, among those that `must_succeed`.
    pub fn failing(&self, must_succeed: impl Fn(RaftGroupId, RequiredAcks) -> bool) -> Vec<String> {
        let producers = self.producers.iter().filter(|one| !one.has_succeeded);
        let transactions = self.transactions.iter().filter(|one| !one.has_succeeded);
        (producers.map(|one| (one.client, one.group, one.acks())))
            .chain(transactions.map(|one| (one.client, one.group, RequiredAcks::All)))
            .filter(|(_, group, acks)| must_succeed(*group, *acks))
            .map(|(client, group, _)| format!("client {client} cannot write to group {group}"))
            .collect()
    }

    /// Whether any producer of the group has had a success since `write_steadily`.
    pub fn has_written_to(&self, group: RaftGroupId) -> bool {
        (self.producers.iter()).any(|one| one.group == group && one.has_succeeded)
    }

    /// The producers that wait for an outcome.
    pub fn busy(&self) -> Vec<String> {
        let producers = self.producers.iter().filter(|one| !one.is_idle());
        let transactions = self.transactions.iter().filter(|one| !one.is_idle());
        (producers.map(|one| (one.client, one.group)))
            .chain(transactions.map(|one| (one.client, one.group)))
            .map(|(client, group)| format!("client {client} of group {group} waits"))
            .collect()
    }

    pub fn step(&mut self, world: &mut World, invariants: &mut Invariants) -> Result<(), String> {
        let now_ms = world.now_ms;
        self.transit.step(world);
        for (request, response) in self.transit.arrived() {
            match response {
                RequestOutcome::Produced(result) => {
                    self.produced(request, result, world, invariants)?
                }
                RequestOutcome::Deleted(result) => {
                    for deleter in &mut self.deleters {
                        deleter.handle_response(request, &result, &invariants.replicas)?;
                    }
                }
                read => self.read(request, read, world, invariants)?,
            }
        }
        for deleter in &mut self.deleters {
            deleter.step(world, &mut self.transit, &mut invariants.replicas);
        }
        let (transit, random) = (&mut self.transit, &mut world.random);
        for producer in &mut self.producers {
            producer.step(now_ms, transit, random, &mut invariants.order);
        }
        for one in &mut self.transactions {
            one.step(now_ms, transit, random, &mut invariants.transactions);
        }
        for reader in &mut self.readers {
            reader.step(now_ms, transit, random);
        }
        Ok(())
    }

    fn produced(
        &mut self,
        request: u64,
        result: Result<AppendedOffset, AppendError>,
        world: &mut World,
        invariants: &mut Invariants,
    ) -> Result<(), String> {
        for producer in &mut self.producers {
            let group = producer.group;
            match producer.handle_response(request, result.clone(), &mut world.random)? {
                Some(Outcome::Acked(appended, key)) => invariants.acked.acked(
                    group,
                    appended.base_offset,
                    key,
                    &invariants.replicas,
                )?,
                Some(Outcome::OnLeader(appended, key)) => {
                    invariants.order.placed(key, appended.base_offset)?
                }
                Some(Outcome::Refused(key, error)) => {
                    invariants.refused.refused(group, key, error.to_string())?
                }
                None => {}
            }
        }
        for one in &mut self.transactions {
            one.handle_response(
                world.now_ms,
                request,
                result.clone(),
                &mut world.random,
                invariants,
            )?;
        }
        Ok(())
    }

    fn read(
        &mut self,
        request: u64,
        outcome: RequestOutcome,
        world: &mut World,
        invariants: &mut Invariants,
    ) -> Result<(), String> {
        let Some(reader) = self
            .readers
            .iter_mut()
            .find(|reader| reader.waits_for(request))
        else {
            return Ok(());
        };
        let (group, log_start) = (reader.group, invariants.replicas.log_start(reader.group));
        match outcome {
            RequestOutcome::Read(result) => {
                if let Some(got) = reader.handle_response(result, log_start, world)? {
                    invariants.watermarks.served(group, &got.batches, got.end)?;
                    if let Some(aborted) = &got.aborted {
                        invariants.transactions.read(&got.batches, aborted)?;
                    }
                    invariants.reads.read(group, got.from..got.end, got.batches);
                }
            }
            RequestOutcome::Searched(result) => {
                if let Some(search) = reader.handle_search(result, log_start, world)? {
                    times_find_first_record::check(group, &search, &invariants.replicas)?;
                }
            }
            _ => unreachable!("a reader changes nothing"),
        }
        Ok(())
    }
}
