//! Chooses where a partition continues from after it has lost the majority of its replicas.
//!
//! Invariant: the source is the most complete copy that can be reached, so that no offset in the bucket or in the most
//! recent log is used again.

use chronik_proto::v1;
use chronik_types::cluster_image::{ClusterImage, Partition};
use chronik_types::epoch::LeaderEpoch;
use chronik_types::id::{BrokerId, ReplicaId, TopicId};
use chronik_types::recovery::RecoverySource;

use super::BrokerHoldings;
use crate::command::PartitionAtEpoch;
use crate::command::decision::PartitionRecovery;

/// More terms than unreachable replicas can have gone through unnoticed.
const LEADER_EPOCH_STEP: i32 = 1000;

/// Where a partition's manifest ends; the default if it has none.
#[derive(Debug, Clone, Copy, Default)]
pub struct UploadedLog {
    pub end_offset: i64,
    pub leader_epoch: i32,
}

#[derive(Debug)]
pub struct PartitionRecoveryPlan {
    pub recovery: PartitionRecovery,
    /// Records from this offset on are discarded.
    pub end_offset: i64,
}

/// Whether one of the running voters can win an election without a recovery. It is not enough to count them: a replica
/// that was replaced while it was down still takes itself for a voter.
pub fn can_elect_without_recovery(partition: &Partition, holdings: &BrokerHoldings) -> bool {
    let logs = holdings.replica_logs(partition.raft_group_id);
    let running = Vec::from_iter(logs.filter(|(_, log)| log.is_voter));
    let end = |log: &v1::HeldLog| (log.last_term, log.last_index);
    running.iter().any(|(_, candidate)| {
        let granting = running.iter().filter(|(_, log)| end(log) <= end(candidate));
        let granting =
            Vec::from_iter(granting.filter_map(|(id, _)| partition.replica_on_broker(*id)));
        candidate.voters.iter().all(|set| {
            let voters = set.replicas.iter().cloned().map(ReplicaId::from);
            voters.filter(|voter| granting.contains(voter)).count() > set.replicas.len() / 2
        })
    })
}

/// Returns `None` if no broker can take the partition.
pub fn plan_partition_recovery(
    image: &ClusterImage,
    topic_id: TopicId,
    partition: &Partition,
    holdings: &BrokerHoldings,
    uploaded: UploadedLog,
) -> Option<PartitionRecoveryPlan> {
    let logs = || holdings.replica_logs(partition.raft_group_id);
    // Raft's order of logs.
    let best = logs()
        .filter(|(_, log)| log.last_term > 0)
        .max_by_key(|(_, log)| (log.last_term, log.log_end_offset));
    let survivor = best.filter(|(_, log)| uploaded.end_offset <= log.log_end_offset);
    let (source, end_offset) = match survivor {
        Some((_, log)) => (RecoverySource::Replica, log.log_end_offset),
        None if uploaded.end_offset > 0 => (RecoverySource::Bucket, uploaded.end_offset),
        None => (RecoverySource::Empty, 0),
    };
    let assigned = match &partition.reassignment {
        Some(moving) => moving.original.clone(),
        None => partition.brokers().collect(),
    };
    let mut spare: Vec<BrokerId> = holdings
        .logs
        .keys()
        .copied()
        .filter(|id| !image.is_broker_drained(*id))
        .collect();
    // Spreads the partitions over the spare brokers.
    let first = (partition.raft_group_id.0 as usize).checked_rem(spare.len());
    spare.rotate_left(first.unwrap_or(0));
    let mut brokers: Vec<BrokerId> = survivor.iter().map(|(id, _)| *id).collect();
    // A new replica would replace a kept log, which only an operator deletes. Other sources get a new Raft group.
    let is_free = |id: &BrokerId| {
        let is_kept = logs().any(|(holder, log)| holder == *id && log.is_kept);
        holdings.logs.contains_key(id) && !(is_kept && survivor.is_some())
    };
    for id in assigned.iter().chain(&spare) {
        if brokers.len() < assigned.len() && is_free(id) && !brokers.contains(id) {
            brokers.push(*id);
        }
    }
    let terms = logs().filter_map(|(_, log)| i32::try_from(log.vote_term).ok());
    let highest = terms.fold(
        partition.leader_epoch.0.max(uploaded.leader_epoch),
        i32::max,
    );
    let recovery = PartitionRecovery {
        at: PartitionAtEpoch {
            topic_id,
            partition: partition.partition,
            partition_epoch: partition.partition_epoch,
        },
        source,
        brokers,
        leader_epoch: LeaderEpoch(highest.saturating_add(LEADER_EPOCH_STEP)),
        end_offset: Some(end_offset),
        restores_offsets: false,
    };
    (!recovery.brokers.is_empty()).then_some(PartitionRecoveryPlan {
        recovery,
        end_offset,
    })
}

#[cfg(test)]
mod tests {
    use chronik_controller_fixtures::{broker_ids, image, partition_mut, topic_id};
    use chronik_types::cluster_image::Reassignment;

    use super::RecoverySource::{Bucket, Empty, Replica};
    use super::*;

    /// A log with this end is kept.
    const KEPT_END: i64 = 77;

    /// `logs`: broker, last term and log end of each broker that responds. The partition is on brokers 1 to 3.
    fn check(logs: &[(i32, u64, i64)], end_offset: i64) -> (RecoverySource, i64, Vec<i32>) {
        let image = image(4, &[&[1, 2, 3]]);
        let partition = &image.topic(topic_id(1)).unwrap().partitions[0];
        let mut holdings = BrokerHoldings::default();
        for &(broker, last_term, log_end_offset) in logs {
            let log = v1::HeldLog {
                last_term,
                log_end_offset,
                vote_term: 70,
                is_kept: log_end_offset == KEPT_END,
                ..Default::default()
            };
            holdings
                .logs
                .insert(BrokerId(broker), [(partition.raft_group_id, log)].into());
        }
        let uploaded = UploadedLog {
            end_offset,
            leader_epoch: 3,
        };
        let PartitionRecoveryPlan {
            recovery,
            end_offset,
        } = plan_partition_recovery(&image, topic_id(1), partition, &holdings, uploaded).unwrap();
        assert_eq!(recovery.leader_epoch, LeaderEpoch(1070));
        (
            recovery.source,
            end_offset,
            recovery.brokers.iter().map(|id| id.0).collect(),
        )
    }

    /// `logs`: broker, last index and voter sets of each replica that takes itself for a voter. The partition moves
    /// from brokers 1, 2 and 3 to 1, 4 and 5.
    fn can_elect(logs: &[(i32, u64, &[[i32; 3]])]) -> bool {
        let mut image = image(5, &[&[1, 4, 5, 2, 3]]);
        let partition = partition_mut(&mut image, 0);
        partition.reassignment = Some(Box::new(Reassignment {
            target: broker_ids(&[1, 4, 5]),
            original: broker_ids(&[1, 2, 3]),
            active: true,
            cause: Default::default(),
        }));
        let replica = |id| partition.replica_on_broker(BrokerId(id)).unwrap().into();
        let set = |ids: &[i32; 3]| v1::VoterSet {
            replicas: ids.map(replica).into(),
        };
        let mut holdings = BrokerHoldings::default();
        for &(broker, last_index, voters) in logs {
            let log = v1::HeldLog {
                is_voter: true,
                last_index,
                voters: voters.iter().map(set).collect(),
                ..Default::default()
            };
            let logs = [(partition.raft_group_id, log)].into();
            holdings.logs.insert(BrokerId(broker), logs);
        }
        can_elect_without_recovery(partition, &holdings)
    }

    #[test]
    fn a_majority_needs_a_candidate_that_its_own_voters_would_elect() {
        let (old, new) = ([1, 2, 3], [1, 3, 4]);
        assert!(can_elect(&[(2, 5, &[old]), (3, 6, &[old])]));
        assert!(can_elect(&[(3, 9, &[new]), (4, 9, &[new])]));
        assert!(!can_elect(&[(2, 5, &[old]), (3, 9, &[new])]));
        assert!(!can_elect(&[(2, 5, &[old]), (3, 8, &[old, new])]));
        // The joint change has reached only broker 4, so the old voters still elect among themselves.
        let joint: &[_] = &[old, [1, 4, 5]];
        assert!(can_elect(&[(2, 5, &[old]), (3, 5, &[old]), (4, 8, joint)]));
        assert!(!can_elect(&[]));
    }

    #[test]
    fn the_most_complete_copy_is_the_source() {
        let logs = [(1, 4, 90), (2, 5, 50), (3, 0, 0)];
        assert_eq!(check(&logs, 50), (Replica, 50, vec![2, 1, 3]));
        assert_eq!(check(&logs, 51), (Bucket, 51, vec![1, 2, 3]));
        assert_eq!(check(&[(3, 0, 0)], 0), (Empty, 0, vec![3]));
    }

    #[test]
    fn unreachable_brokers_are_replaced_and_a_kept_log_can_be_the_source() {
        assert_eq!(
            check(&[(2, 5, 50), (4, 0, 0)], 0),
            (Replica, 50, vec![2, 4])
        );
        let moved = [(1, 0, 0), (2, 0, 0), (3, 0, 0), (4, 5, 50)];
        assert_eq!(check(&moved, 0), (Replica, 50, vec![4, 1, 2]));
    }

    #[test]
    fn no_replica_replaces_a_kept_log() {
        let logs = [(1, 9, 50), (2, 5, KEPT_END), (3, 0, 0), (4, 0, 0)];
        assert_eq!(check(&logs, 0), (Replica, 50, vec![1, 3, 4]));
        let logs = [(1, 0, 0), (2, 5, KEPT_END)];
        assert_eq!(check(&logs, 0), (Replica, KEPT_END, vec![2, 1]));
        assert_eq!(check(&logs, 100), (Bucket, 100, vec![1, 2]));
    }
}
