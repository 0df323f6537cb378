//! The openraft types and settings of a partition's Raft group.
//!
//! Invariant: only `replica`, `peers` and `leadership` use openraft's messages, and openraft's own encodings are never
//! used (see `codec`). All of openraft's timeouts and limits for partitions are set in this file.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_telemetry::trace::TraceContext;
use chronik_types::id::ReplicaId;
use chronik_types::offset::Offset;
use chronik_types::record_batch;
use openraft::impls::leader_id_std;
use openraft::{OptionalSend, SnapshotPolicy};

use super::state_machine::StateMachine;
use crate::replica::mirror_entry::MirrorEntry;
use crate::replica::tier_state::TierState;
use crate::replica::write::in_flight::Pending;
use crate::timing::RaftTiming;

/// openraft's types for one partition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TypeConfig;

impl openraft::RaftTypeConfig for TypeConfig {
    type D = EntryData;
    type R = AppendResult;
    type NodeId = ReplicaId;
    /// Addresses are in the cluster image.
    type Node = ();
    type Term = u64;
    /// At most one leader per term, so that the term can serve as Kafka's leader epoch.
    type LeaderId = leader_id_std::LeaderId<u64, ReplicaId>;
    type Vote = openraft::impls::Vote<Self::LeaderId>;
    type Membership = Membership;
    type MembershipEdit = openraft::ChangeMembers<ReplicaId, ()>;
    type Payload = EntryPayload;
    type Entry = openraft::alias::DefaultEntryOf<Self>;
    type AsyncRuntime = openraft::impls::TokioRuntime;
    type Responder<T>
        = openraft::impls::OneshotResponder<Self, T>
    where
        T: OptionalSend + 'static;
    type Batch<T>
        = openraft::impls::InlineBatch<T>
    where
        T: OptionalSend + 'static;
    type ErrorSource = openraft::impls::BoxedErrorSource;
}

pub type Raft = openraft::Raft<TypeConfig, StateMachine>;
pub type Entry = openraft::alias::EntryOf<TypeConfig>;
pub type EntryPayload = openraft::EntryPayload<EntryData, Membership>;
pub type LogId = openraft::alias::LogIdOf<TypeConfig>;
pub type Vote = openraft::alias::VoteOf<TypeConfig>;
pub type LeaderId = openraft::alias::LeaderIdOf<TypeConfig>;
pub type CommittedLeaderId = openraft::alias::CommittedLeaderIdOf<TypeConfig>;
pub type Membership = openraft::Membership<ReplicaId, ()>;
pub type StoredMembership = openraft::alias::StoredMembershipOf<TypeConfig>;
pub type SnapshotMeta = openraft::alias::SnapshotMetaOf<TypeConfig>;
/// An AppendEntries request from a leader.
pub type AppendRequest = openraft::raft::AppendEntriesRequest<TypeConfig>;
/// A follower's answer to it: the last entry that matches, or why it rejected the request.
pub type AppendAnswer = openraft::raft::AppendResult<TypeConfig>;
pub type Rejection = openraft::raft::AppendError<TypeConfig>;
pub type PartitionSnapshot = openraft::alias::SnapshotOf<TypeConfig, Bytes>;

/// The data of one Raft entry.
#[derive(Debug, Clone)]
pub enum EntryData {
    Batches(Batches),
    Control(Control),
}

impl fmt::Display for EntryData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            EntryData::Batches(batches) => batches.fmt(f),
            EntryData::Control(Control::LogStart(offset)) => write!(f, "log start {offset}"),
            EntryData::Control(Control::Tier(tier)) => write!(f, "tier up to {}", tier.end_offset),
            EntryData::Control(Control::Mirror(entry)) => write!(f, "mirror {:?}", entry.phase),
        }
    }
}

/// A command that the leader replicates to all replicas through the log. It has a log index but no offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Control {
    /// Deletes the records below this offset, which is at most the proposer's high watermark.
    LogStart(Offset),
    /// Replaces what the replicas know about the bucket.
    Tier(TierState),
    /// Replaces the partition's state in a mirror.
    Mirror(MirrorEntry),
}

/// Record batches v2 of one partition, back to back.
pub struct Batches {
    /// Stamped with offsets and leader epoch. Empty in a proposal that the leader's log store has not appended yet:
    /// `pending` has the records then.
    pub bytes: Bytes,
    /// The proposer that waits for this entry. Exists only on the leader; never stored or sent.
    pub pending: Option<Pending>,
    /// The trace of a sampled request. Sent to followers, never stored.
    pub trace: Option<TraceContext>,
}

impl Batches {
    /// Batches received from a leader or read from disk, which are already stamped.
    pub fn stamped(bytes: Bytes, trace: Option<TraceContext>) -> Batches {
        Batches {
            bytes,
            pending: None,
            trace,
        }
    }
}

impl Clone for Batches {
    /// The copy shares the bytes, but no proposer waits for it.
    fn clone(&self) -> Self {
        Batches {
            bytes: self.bytes.clone(),
            pending: None,
            trace: self.trace.clone(),
        }
    }
}

impl fmt::Debug for Batches {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for Batches {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match record_batch::BatchHeader::parse(&self.bytes) {
            Ok(first) => write!(
                f,
                "batches at {} ({} B)",
                first.base_offset,
                self.bytes.len()
            ),
            Err(_) => write!(f, "batches ({} B)", self.bytes.len()),
        }
    }
}

/// Result of applying an entry, returned to its proposer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AppendResult {
    /// High watermark after this entry.
    pub high_watermark: Offset,
}

impl fmt::Display for AppendResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "high watermark {}", self.high_watermark)
    }
}

/// Bytes of entries read for one replication message. A larger entry is sent alone.
pub const REPLICATION_READ_SIZE_MAX: usize = 1024 * 1024;
/// Maximum number of entries in one replication message.
const REPLICATION_ENTRIES_MAX: u64 = 1024;
/// Size of openraft's queues per Raft group. A proposal waits until the log has taken the one before it, so only Raft
/// messages can fill them.
const CHANNEL_SIZE: u64 = 256;

/// openraft's settings, shared by all groups of a broker.
pub fn raft_config(timing: RaftTiming) -> Arc<openraft::Config> {
    let millis = |d: Duration| u64::try_from(d.as_millis()).unwrap_or(u64::MAX);
    Arc::new(openraft::Config {
        cluster_name: "partition".to_owned(),
        heartbeat_interval: millis(timing.heartbeat_interval),
        election_timeout_min: millis(timing.election_timeout_min),
        election_timeout_max: millis(timing.election_timeout_max),
        heartbeat_min_interval: Some(millis(timing.heartbeat_interval)),
        enable_tick: false,
        enable_elect: false,
        enable_pre_vote: Some(true),
        // The probe would also hold back the heartbeat that wakes a resting group.
        quorum_loss_probe_interval: None,
        // The leadership driver decides whether a former leader campaigns.
        enable_leader_restore: Some(false),
        // The replica decides when to take snapshots and to purge (`purge`).
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX / 2,
        max_payload_entries: REPLICATION_ENTRIES_MAX,
        api_channel_size: Some(CHANNEL_SIZE),
        notification_channel_size: Some(CHANNEL_SIZE),
        state_machine_channel_size: Some(64),
        ..openraft::Config::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn openraft_accepts_the_default_timing() {
        let config = raft_config(RaftTiming::default());
        openraft::Config::clone(&config).validate().unwrap();
    }
}
