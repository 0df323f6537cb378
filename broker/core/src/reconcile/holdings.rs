//! Handles the controllers' requests about the logs on this broker, between two passes of the reconciler.
//!
//! Invariant: only a log that the last pass has found to be kept can be deleted on request.

use std::collections::{BTreeSet, HashMap};

use chronik_broker_replication::replica::deletion::ReleasedLog;
use chronik_broker_replication::replica::{RaftMembers, Replica, recovery, remnant};
use chronik_proto::{uuid_bytes, v1};
use chronik_types::id::{RaftGroupId, ReplicaId};
use tokio::sync::oneshot;
use tonic::Status;

use super::ReplicaReconciler;

pub enum HoldingsRequest {
    Describe(
        BTreeSet<RaftGroupId>,
        oneshot::Sender<v1::DescribeHoldingsResponse>,
    ),
    Delete(BTreeSet<RaftGroupId>, oneshot::Sender<Result<(), Status>>),
}

impl ReplicaReconciler {
    pub(super) async fn handle_holdings_request(&mut self, request: HoldingsRequest) {
        match request {
            HoldingsRequest::Describe(groups, responder) => {
                drop(responder.send(self.describe_holdings(&groups)))
            }
            HoldingsRequest::Delete(groups, responder) => {
                drop(responder.send(self.delete_kept_logs(groups).await))
            }
        }
    }

    fn describe_holdings(&self, groups: &BTreeSet<RaftGroupId>) -> v1::DescribeHoldingsResponse {
        let mut groups = groups | &self.kept;
        groups.extend(self.bucket_checks.checked_logs());
        let on_disk = groups.iter().filter(|group| self.logs.contains_key(group));
        let logs = on_disk.filter_map(|group| {
            let log = self.options.storage.open_log(*group).ok()?;
            let replica = self.options.replicas.get(*group);
            let voters = replica.as_deref().map(voter_sets).unwrap_or_default();
            let is_voter = replica.is_some_and(|replica| {
                let own_id = replica.replica_id();
                voters.iter().any(|set| set.contains(&own_id)) && !log.is_incomplete()
            });
            let to_proto = |set: BTreeSet<ReplicaId>| v1::VoterSet {
                replicas: set.into_iter().map(Into::into).collect(),
            };
            Some(v1::HeldLog {
                raft_group_id: group.0,
                is_kept: self.kept.contains(group),
                is_voter,
                voters: voters.into_iter().map(to_proto).collect(),
                last_index: log.last_entry_id().map_or(0, |(index, _)| index),
                log_end_offset: log.log_end_offset().0,
                size_bytes: log.disk_bytes(),
                last_term: recovery::last_term(&log),
                vote_term: recovery::vote_term(&log),
                name: log.name().to_string(),
                kept_reason: self.bucket_checks.status(*group),
            })
        });
        v1::DescribeHoldingsResponse {
            incarnation_id: uuid_bytes(self.options.incarnation),
            logs: logs.collect(),
            images_before_restores: self
                .before_restores
                .images()
                .iter()
                .map(|image| image.as_ref().into())
                .collect(),
        }
    }

    async fn delete_kept_logs(&mut self, groups: BTreeSet<RaftGroupId>) -> Result<(), Status> {
        if let Some(group) = groups.difference(&self.kept).next() {
            return Err(Status::failed_precondition(format!(
                "the broker has no kept log of Raft group {group}"
            )));
        }
        if !self.mark_pre_restore_voters(&groups).await {
            return Err(Status::internal(
                "the broker cannot write to its data folder, so it has deleted nothing",
            ));
        }
        self.set_kept_logs(&self.kept - &groups);
        // A replica may have waited for this.
        self.completed_trust = None;
        let groups: Vec<RaftGroupId> = groups.into_iter().collect();
        for group in &groups {
            self.queue_log_deletion(
                ReleasedLog::by_operator(*group),
                "an operator deleted the kept log",
            );
        }
        if self.deletions.clear_for_reuse(&groups).await != groups {
            return Err(Status::internal(
                "the disk failed to delete the logs, will retry",
            ));
        }
        Ok(())
    }

    /// Warns once about each log that is kept from now on.
    pub(super) fn set_kept_logs(&mut self, kept: BTreeSet<RaftGroupId>) {
        let mut new: HashMap<_, Vec<_>> = HashMap::new();
        for group in kept.difference(&self.kept) {
            let logs = new.entry(remnant::source_group(*group)).or_default();
            logs.extend(self.options.storage.open_log(*group));
        }
        if !new.is_empty() {
            let before = self
                .before_restores
                .images()
                .iter()
                .flat_map(|image| image.topics.values());
            for topic in before.chain(self.assignment.topics()) {
                for partition in &topic.partitions {
                    for log in new.get(&partition.raft_group_id).into_iter().flatten() {
                        log.set_name(format!("{}-{}", topic.name, partition.partition).into());
                    }
                }
            }
            let partitions: BTreeSet<String> = new
                .values()
                .flatten()
                .map(|log| log.name().to_string())
                .collect();
            tracing::warn!(
                ?partitions,
                "no partition uses these logs; they are kept on disk"
            );
        }
        self.options
            .logs_kept
            .set(i64::try_from(kept.len()).unwrap_or(i64::MAX));
        self.kept = kept;
    }
}

fn voter_sets(replica: &Replica) -> Vec<BTreeSet<ReplicaId>> {
    RaftMembers::from_replica(replica)
        .map_or_else(|| vec![replica.applied_voters()], |members| members.voters)
}
