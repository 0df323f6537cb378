//! Invariant: when a broker acknowledges a batch with acks=all, or a marker, a majority of the voters has it on disk,
//! and at least `min.insync.replicas` of them. That holds for a batch that is sent again, too.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use chronik_broker_replication::replica::Replica;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::id::{BrokerId, RaftGroupId, ReplicaId};

use super::Stored;
use super::durable_entries_stay::DurableEntriesStay;
use crate::controller::partition_of;
use crate::host::Host;
use crate::plan::topic_of;
use crate::reached;

/// How long a process may run until its replicas act on a new image.
const RECONCILE_MAX_MS: u64 = 2_000;

#[derive(Default)]
pub struct AcksAreReplicated {
    images: BTreeMap<BrokerId, RecentImages>,
    /// The voters that each group has had at an acknowledgement.
    voters: BTreeMap<RaftGroupId, BTreeSet<ReplicaId>>,
}

/// The images on which the replicas of a broker may act.
#[derive(Default)]
struct RecentImages {
    /// The time for which the broker has run with a working disk.
    running_ms: u64,
    /// Oldest first, each with `running_ms` at its arrival.
    images: VecDeque<(u64, Arc<ClusterImage>)>,
}

impl AcksAreReplicated {
    /// Call this at each step.
    pub fn follow_image(&mut self, host: &Host, now_ms: u64) {
        let Some(running) = &host.running else {
            return;
        };
        let RecentImages { running_ms, images } = self.images.entry(host.id).or_default();
        *running_ms += u64::from(now_ms >= host.frozen_until.max(host.disk_stalls_until));
        let image = &running.health.view.borrow().image;
        if (images.back()).is_none_or(|(_, last)| last.revision != image.revision) {
            images.push_back((*running_ms, image.clone()));
        }
        while (images.get(1)).is_some_and(|(at_ms, _)| at_ms + RECONCILE_MAX_MS < *running_ms) {
            images.pop_front();
        }
    }

    /// Checks a batch that `leader` has acknowledged in this step.
    pub fn check(
        &mut self,
        leader: &Replica,
        batch: &Stored,
        durable: &DurableEntriesStay,
    ) -> Result<(), String> {
        let group = leader.group_id();
        // A change of the voters that is not committed yet may have come before the batch, or after it.
        let Ok(memberships) = leader.engine().with_raft(|raft| {
            [raft.committed_membership(), raft.membership()].map(|one| one.voter_sets().to_vec())
        }) else {
            return Ok(());
        };
        let voters = self.voters.entry(group).or_default();
        voters.extend(memberships.iter().flatten().flatten());
        let has_stored = |voter: &&ReplicaId| durable.has_stored(group, **voter, batch);
        let holders = Vec::from_iter(voters.iter().filter(has_stored).copied());
        let has_majority = |voters: &BTreeSet<ReplicaId>| {
            holders.iter().filter(|one| voters.contains(one)).count() > voters.len() / 2
        };
        let required = self.min_insync_replicas(leader);
        if required > memberships[1][0].len() / 2 + 1 {
            reached::note("acknowledged beyond a majority");
        }
        let is_committed = memberships.iter().any(|sets| sets.iter().all(has_majority));
        match is_committed && holders.len() >= required {
            true => Ok(()),
            false => Err(format!(
                "acknowledged with too few replicas: offset {} of group {group} is only on {holders:?}, with \
                 min.insync.replicas {required} and the voters {memberships:?}",
                batch.base_offset
            )),
        }
    }

    fn min_insync_replicas(&self, leader: &Replica) -> usize {
        let (group, broker) = (leader.group_id(), leader.replica_id().broker_id);
        let in_image = |(_, image): &(u64, Arc<ClusterImage>)| {
            let configs = &image.topic(topic_of(group))?.configs;
            Some(partition_of(image, group)?.min_insync_replicas(configs))
        };
        let images = self.images[&broker].images.iter();
        images.filter_map(in_image).min().unwrap_or(1)
    }
}
