//! Looks at every replica after each step, and passes what it sees to the invariants.
//!
//! Invariant: it changes nothing, except that its reads find damaged segments, as the scrub would.

mod log_reads;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use chronik_broker_replication::replica::Replica;
use chronik_types::id::{BrokerId, RaftGroupId};
use chronik_types::offset::Offset;

use crate::controller::partition_of;
use crate::host::Host;
use crate::invariants::{
    Invariants, bucket_has_uploads, copies_fetch_what_is_missing, kept_offsets_are_in_range,
    last_copies_stay, producer_state_follows_log, retention_keeps_enough, surveys_hear_every_voter,
    voters_are_assigned, whole_folders_are_not_stale,
};
use crate::plan::Sabotage;
use crate::requests::RequestOutcome;
use crate::trace::event;
use crate::world::World;

/// Time between two rounds of the checks that take long.
const SLOW_CHECK_INTERVAL_MS: u64 = 100;
const BUCKET_CHECK_INTERVAL_MS: u64 = 4_000;

#[derive(Default)]
pub struct Observer {
    /// The segments that copies have fetched.
    pub fetched_segment_count: u64,
    replicas: BTreeMap<(BrokerId, RaftGroupId), ObservedReplica>,
    opened_count: u64,
    image_revision: Option<u64>,
    /// The leaders of each group so far.
    pub elections: BTreeMap<RaftGroupId, usize>,
    /// Set for the last check of the logs, which must get past all damage.
    pub waits_for_repairs: bool,
}

/// A replica from its opening to its closing.
struct ObservedReplica {
    replica: Weak<Replica>,
    number: u64,
    /// The offset up to which its committed log was checked.
    checked: Offset,
    /// For the trace: the index and the term of its last entry, its durable index, and its committed index.
    ends: (Option<(u64, u64)>, Option<u64>, Option<u64>),
    local_start: Offset,
    /// The compactions and the repairs that its process had done at the last step.
    rewrite_counts: (u64, u64),
    /// The high watermark at which its producers were last checked, and the index of the last saved state that was.
    producers_checked: (Option<Offset>, Option<u64>),
    /// When it was found incomplete, while it still is.
    incomplete_since_ms: Option<u64>,
}

impl Observer {
    pub fn checked(&self, broker: BrokerId, group: RaftGroupId) -> Option<Offset> {
        let observed = self.replicas.get(&(broker, group))?;
        (observed.replica.strong_count() > 0).then_some(observed.checked)
    }

    pub fn election_count(&self) -> usize {
        self.elections.values().sum()
    }

    pub fn observe(&mut self, world: &World, invariants: &mut Invariants) -> Result<(), String> {
        let (plan, image) = (&world.cluster.plan, world.image());
        if self.image_revision.replace(image.revision) != Some(image.revision) {
            invariants.replicas.follow_configs(&image);
        }
        for host in world.hosts.values() {
            for (group, replica) in host
                .running
                .iter()
                .flat_map(|running| running.replicas.all())
            {
                if partition_of(&image, group).is_some() {
                    self.observe_replica(world, host, &replica, invariants)
                        .map_err(|why| format!("broker {}, group {group}: {why}", host.id))?;
                }
            }
        }
        if plan.sabotage != Sabotage::None {
            return Ok(());
        }
        for host in world.hosts.values() {
            whole_folders_are_not_stale::check(host)?;
            invariants.acks.follow_image(host, world.now_ms);
            check_acks(host, invariants)?;
        }
        for fetched in world.cluster.segment_servers.fetched.lock().drain(..) {
            copies_fetch_what_is_missing::check(plan, &fetched)?;
            self.fetched_segment_count += 1;
        }
        for (source, group, start) in world.cluster.segment_servers.described.lock().drain(..) {
            if let Some(replica) = world.replica(source, group) {
                let kept_from = invariants.replicas.log_start(group);
                let left_out = replica.local_start_offset().max(kept_from)..start;
                last_copies_stay::check(world, &world.hosts[&source], &replica, left_out)?;
            }
        }
        if world.now_ms.is_multiple_of(SLOW_CHECK_INTERVAL_MS) {
            invariants.reads.confirm(&invariants.replicas)?;
            invariants.health.check(world, &invariants.acked)?;
            voters_are_assigned::check(world)?;
        }
        if world.now_ms.is_multiple_of(BUCKET_CHECK_INTERVAL_MS) {
            let groups = image.partitions().map(|partition| partition.raft_group_id);
            for group in groups.filter(|group| plan.group(*group).is_tiered()) {
                bucket_has_uploads::check(world, group, &invariants.replicas)?;
            }
        }
        Ok(())
    }

    fn observe_replica(
        &mut self,
        world: &World,
        host: &Host,
        replica: &Arc<Replica>,
        invariants: &mut Invariants,
    ) -> Result<(), String> {
        let (broker, group) = (host.id, replica.group_id());
        // A sabotage is to be found by the promise that it breaks for clients.
        let is_honest = world.cluster.plan.sabotage == Sabotage::None;
        let known = self.replicas.get(&(broker, group));
        if known.is_none_or(|known| known.replica.as_ptr() != Arc::as_ptr(replica)) {
            if is_honest {
                invariants.durable.opened(host, replica)?;
            }
            invariants.ids.opened(host, replica)?;
            self.opened_count += 1;
            let opened = ObservedReplica::new(host, replica, self.opened_count);
            self.replicas.insert((broker, group), opened);
        }
        let observed = self.replicas.get_mut(&(broker, group)).unwrap();
        let is_copy = observed.follow_ends(host, replica);
        let leadership = *replica.watch_leadership().borrow();
        let epoch = leadership.leader_epoch;
        if leadership.is_leader
            && invariants
                .leaders
                .leads(group, epoch, (broker, host.process_count))?
        {
            event!("group {group}: broker {broker} leads in epoch {epoch}");
            *self.elections.entry(group).or_default() += 1;
        }
        invariants
            .watermarks
            .observe(group, broker, observed.number, replica.read_limits())?;
        if replica.log().is_incomplete() {
            observed.incomplete_since_ms.get_or_insert(world.now_ms);
        } else if let Some(since_ms) = observed.incomplete_since_ms.take() {
            surveys_hear_every_voter::check(world, replica, since_ms)?;
        }
        let local_start = replica.local_start_offset();
        let dropped = observed.local_start..local_start.min(observed.checked);
        observed.local_start = observed.local_start.max(local_start);
        if observed.is_rewritten(host, replica) || is_copy {
            (observed.checked, observed.producers_checked) = Default::default();
        }
        observed.checked = observed.checked.max(local_start);
        observed.read_committed(host, replica, self.waits_for_repairs, invariants)?;
        check_log_start(world, replica, invariants)?;
        if !is_copy {
            let kept_from = dropped.start.max(invariants.replicas.log_start(group));
            last_copies_stay::check(world, host, replica, kept_from..dropped.end)?;
        }
        if is_honest {
            let committed = invariants.replicas.log(group);
            invariants.durable.observe(replica, committed)?;
            observed.check_producers(world, replica, invariants)?;
        }
        if is_honest && leadership.ready {
            invariants.leader_offsets.observe(replica, epoch)?;
        }
        Ok(())
    }
}

/// Checks the acknowledgements that a broker has given in this step.
fn check_acks(host: &Host, invariants: &mut Invariants) -> Result<(), String> {
    let Some(running) = &host.running else {
        return Ok(());
    };
    for response in running.responses.lock().iter() {
        // A batch that no replica could read yet is compared with its acknowledgement later.
        if let (Some(group), RequestOutcome::Produced(Ok(appended))) =
            (response.replicated_in, &response.outcome)
            && let Some(leader) = running.replicas.get(group)
            && let [batch, ..] = invariants.replicas.log_from(group, appended.base_offset)
        {
            invariants.acks.check(&leader, batch, &invariants.durable)?;
        }
    }
    Ok(())
}

fn check_log_start(
    world: &World,
    replica: &Replica,
    invariants: &mut Invariants,
) -> Result<(), String> {
    let (group, log_start) = (replica.group_id(), replica.log_start_offset());
    // A replica of a tiered log may not have applied the entries about the bucket yet.
    let is_known = || {
        replica.watch_leadership().borrow().ready
            || replica.tier_state().is_some()
            || !world.cluster.plan.group(group).is_tiered()
    };
    if log_start > invariants.replicas.log_start(group) && is_known() {
        if !invariants.replicas.is_deletion_allowed(group, log_start) {
            retention_keeps_enough::check(&world.configs, group, log_start, &invariants.replicas)?;
        }
        invariants.replicas.raise_log_start(group, log_start);
    }
    kept_offsets_are_in_range::probe(replica, invariants.replicas.log_start(group))
}

fn rewrite_counts(host: &Host) -> (u64, u64) {
    let metrics = &host.running.as_ref().unwrap().metrics;
    (metrics.compactions.get(), metrics.repairs.get())
}

impl ObservedReplica {
    fn new(host: &Host, replica: &Arc<Replica>, number: u64) -> ObservedReplica {
        ObservedReplica {
            replica: Arc::downgrade(replica),
            number,
            checked: Offset::ZERO,
            ends: Default::default(),
            local_start: replica.local_start_offset(),
            rewrite_counts: rewrite_counts(host),
            producers_checked: Default::default(),
            incomplete_since_ms: None,
        }
    }

    /// Returns whether the replica has installed a copy.
    fn follow_ends(&mut self, host: &Host, replica: &Replica) -> bool {
        let (broker, group, log) = (host.id, replica.group_id(), replica.log());
        let ends = (
            log.last_entry_id(),
            log.durable_index(),
            log.committed_index(),
        );
        // Only a copy brings entries that are purged already.
        let is_copy = log.first_index() > self.ends.0.map_or(0, |(index, _)| index + 1);
        if std::mem::replace(&mut self.ends, ends) != ends {
            let (last, durable, committed) = ends;
            tracing::debug!(%broker, %group, ?last, ?durable, ?committed, "a log has changed");
        }
        is_copy
    }

    /// Whether a compaction or a repair may have changed the log in this step.
    fn is_rewritten(&mut self, host: &Host, replica: &Replica) -> bool {
        let (compactions, repairs) = rewrite_counts(host);
        let before = std::mem::replace(&mut self.rewrite_counts, (compactions, repairs));
        repairs > before.1 || (compactions > before.0 && replica.log_config().compacts)
    }

    fn read_committed(
        &mut self,
        host: &Host,
        replica: &Replica,
        waits_for_repairs: bool,
        invariants: &mut Invariants,
    ) -> Result<(), String> {
        let end = replica.high_watermark();
        if self.checked >= end {
            return Ok(());
        }
        let read = log_reads::check_committed(host, replica, self.checked, invariants)?;
        self.checked = read.offset;
        let committed = invariants.replicas.log(replica.group_id());
        if read.has_met_damage && !waits_for_repairs {
            // No other replica may see the next batches before retention does.
            self.checked = self.checked.max(committed.end().min(end));
        }
        match end <= committed.end() {
            true => producer_state_follows_log::check_stable_offset(replica, committed),
            false => Ok(()),
        }
    }

    fn check_producers(
        &mut self,
        world: &World,
        replica: &Replica,
        invariants: &Invariants,
    ) -> Result<(), String> {
        let (checked_end, checked_index) = &mut self.producers_checked;
        let (log, end) = (
            invariants.replicas.log(replica.group_id()),
            replica.high_watermark(),
        );
        let is_due = checked_end.is_none() || world.now_ms.is_multiple_of(SLOW_CHECK_INTERVAL_MS);
        if !is_due || end > log.end() {
            return Ok(());
        }
        if checked_end.replace(end) != Some(end) {
            producer_state_follows_log::check_producers(replica, log)?;
        }
        match replica.log().replica_state() {
            Some((index, state)) if checked_index.replace(index) != Some(index) => {
                producer_state_follows_log::check_saved(&state, log)
            }
            _ => Ok(()),
        }
    }
}
