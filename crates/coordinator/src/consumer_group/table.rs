//! All groups of one partition of `__consumer_offsets`, as a state machine. Requests are decided in the modules below.
//!
//! Invariant: after compaction, records come with gaps and in any order. So any record may create its group, the group
//! takes the type of its latest record, and a tombstone for something unknown does nothing.

mod classic_members;
mod classic_requests;
mod commits;
mod conversion;
mod heartbeat;
mod removal;
mod sample;
mod shares;
mod timers;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use arc_swap::ArcSwap;
use chronik_records::marker::TransactionEnd;
use chronik_types::id::ProducerId;
use chronik_types::offset::Offset;
use tokio::sync::oneshot;

pub use commits::{CallerMembership, FetchedOffset, OffsetCommit, Outcomes};
pub use heartbeat::{GroupHeartbeatRequest, GroupHeartbeatResponse};

use super::GroupError;
use super::assigned::records::Change;
use super::assigned::{AssignedGroup, GroupKind};
use super::classic::{ClassicGroup, Reply};
use super::cluster_view::ClusterView;
use super::config::GroupConfig;
use super::offsets::{CommittedOffset, Offsets};
use super::records::{GroupValue, Key, OffsetValue};
use crate::runtime::batch::{Record, UnreadableRecord};
use crate::runtime::{ClockSteps, CoordinatorStep, Moment, Now, Pending, StateMachine};

/// A call of JoinGroup or SyncGroup that waits for other members.
pub type PendingResponse = oneshot::Sender<Reply>;

/// The state of a group coordinator.
pub struct GroupTable {
    config: Arc<GroupConfig>,
    view: Arc<ArcSwap<ClusterView>>,
    groups: HashMap<String, Entry>,
    timers: BTreeSet<(Moment, String)>,
    next_expiry_check: Moment,
    clock_steps: ClockSteps,
    /// The version of the deleted topics whose offsets are gone.
    deletions_seen: u64,
    /// The groups that have offsets of transactions.
    transactions: HashMap<Pending, BTreeSet<String>>,
}

/// A group with its offsets.
struct Entry {
    group: Group,
    offsets: Offsets,
    /// The group's time in `timers`. Never later than the group's next deadline.
    timer: Option<Moment>,
}

pub enum Group {
    /// Also a group that has nothing but offsets.
    Classic(ClassicGroup<PendingResponse>),
    Assigned(AssignedGroup),
}

impl GroupTable {
    pub(super) fn new(config: Arc<GroupConfig>, view: Arc<ArcSwap<ClusterView>>) -> GroupTable {
        GroupTable {
            config,
            view,
            groups: HashMap::new(),
            timers: BTreeSet::new(),
            next_expiry_check: Moment::MAX,
            clock_steps: ClockSteps::default(),
            deletions_seen: 0,
            transactions: HashMap::new(),
        }
    }

    pub fn get(&self, id: &str) -> Option<&Group> {
        Some(&self.groups.get(id)?.group)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &Group)> {
        self.groups
            .iter()
            .map(|(id, entry)| (id.as_str(), &entry.group))
    }

    pub fn is_classic(&self, id: &str) -> bool {
        matches!(self.get(id), Some(Group::Classic(_)))
    }

    /// The group, if it is of this kind.
    pub fn assigned(&self, id: &str, kind: GroupKind) -> Result<&AssignedGroup, GroupError> {
        match self.get(id).ok_or(GroupError::UnknownGroup)? {
            Group::Assigned(group) if group.kind == kind => Ok(group),
            _ => Err(wrong_type(kind)),
        }
    }

    fn assigned_mut(
        &mut self,
        id: &str,
        kind: GroupKind,
    ) -> Result<&mut AssignedGroup, GroupError> {
        match self.get_mut(id).ok_or(GroupError::UnknownGroup)? {
            Group::Assigned(group) if group.kind == kind => Ok(group),
            _ => Err(wrong_type(kind)),
        }
    }

    fn get_mut(&mut self, id: &str) -> Option<&mut Group> {
        Some(&mut self.groups.get_mut(id)?.group)
    }

    /// Creates the group if it does not exist.
    fn entry(&mut self, id: String) -> &mut Entry {
        self.groups.entry(id).or_insert_with(|| Entry {
            group: Group::Classic(ClassicGroup::new(self.config.clone())),
            offsets: Offsets::default(),
            timer: None,
        })
    }

    /// Writes changes of a consumer or share group, together or not at all.
    fn write(
        &mut self,
        step: &mut CoordinatorStep<'_>,
        id: &str,
        kind: GroupKind,
        changes: &[Change],
    ) -> Result<(), GroupError> {
        Ok(step.write(self, records(id, kind, changes))?)
    }

    fn try_replay(
        &mut self,
        record: &Record,
        offset: Offset,
        transaction: Option<Pending>,
    ) -> Result<(), UnreadableRecord> {
        match Key::parse(&record.key)? {
            Key::Offset {
                group,
                topic,
                partition,
            } => match &record.value {
                Some(value) => {
                    let committed = CommittedOffset {
                        value: OffsetValue::parse(value)?,
                        written_at: offset,
                    };
                    if let Some(pending) = transaction {
                        self.transactions
                            .entry(pending)
                            .or_default()
                            .insert(group.clone());
                    }
                    let offsets = &mut self.entry(group).offsets;
                    offsets.written(transaction, &topic, partition, committed);
                }
                None => {
                    if let Some(entry) = self.groups.get_mut(&group) {
                        entry.offsets.removed(&topic, partition, offset);
                    }
                }
            },
            Key::Group { group } => match &record.value {
                Some(value) => {
                    let classic =
                        ClassicGroup::from_value(self.config.clone(), GroupValue::parse(value)?);
                    self.entry(group).group = Group::Classic(classic);
                }
                None if matches!(self.get(&group), Some(Group::Classic(_))) => self.forget(group),
                None => {}
            },
            Key::Unknown { version } => {
                let what = "record key";
                let parsed = Change::parse(record)?;
                let (kind, id, change) =
                    parsed.ok_or(UnreadableRecord::UnknownVersion { what, version })?;
                self.replay_change(id, kind, change);
            }
        }
        Ok(())
    }

    fn replay_change(&mut self, id: String, kind: GroupKind, change: Change) {
        match self.assigned_mut(&id, kind) {
            Ok(_) if change == Change::Epoch(None) => self.forget(id),
            Ok(group) => group.apply(change),
            Err(_) if change.is_tombstone() => {}
            Err(_) => {
                let mut group = AssignedGroup::new(kind);
                group.apply(change);
                self.entry(id).group = Group::Assigned(group);
            }
        }
    }

    /// Removes a group, but not its offsets.
    fn forget(&mut self, id: String) {
        let Some(entry) = self.groups.remove(&id) else {
            return;
        };
        if let Some(moment) = entry.timer {
            let was_armed = self.timers.remove(&(moment, id.clone()));
            assert!(was_armed, "group '{id}' had no timer at {moment:?}");
        }
        if !entry.offsets.is_empty() {
            self.entry(id).offsets = entry.offsets;
        }
    }

    fn replay_or_skip(&mut self, record: &Record, offset: Offset, transaction: Option<Pending>) {
        if let Err(error) = self.try_replay(record, offset, transaction) {
            tracing::warn!(%offset, %error, "group coordinator skipped an unreadable record");
        }
    }
}

impl StateMachine for GroupTable {
    fn replay(&mut self, record: &Record, offset: Offset) {
        self.replay_or_skip(record, offset, None);
    }

    fn set_time(&mut self, now: Now) {
        self.expiry_time_ms(now);
    }

    fn replay_in_transaction(&mut self, record: &Record, offset: Offset, pending: Pending) {
        self.replay_or_skip(record, offset, Some(pending));
    }

    fn settle(&mut self, batch: Offset, appended: Option<ProducerId>) {
        for id in self
            .transactions
            .remove(&Pending::Append(batch))
            .unwrap_or_default()
        {
            let Some(entry) = self.groups.get_mut(&id) else {
                continue;
            };
            entry.offsets.settle(batch, appended);
            if let Some(producer) = appended {
                self.transactions
                    .entry(Pending::Marker(producer))
                    .or_default()
                    .insert(id);
            } else if let Group::Classic(group) = &entry.group
                && group.is_unused()
                && group.protocol_type().is_none()
            {
                // The refused offsets may have created the group.
                self.forget(id);
            }
        }
    }

    fn end_transaction(&mut self, end: &TransactionEnd) {
        for id in self
            .transactions
            .remove(&Pending::Marker(end.producer_id))
            .unwrap_or_default()
        {
            if let Some(entry) = self.groups.get_mut(&id) {
                entry
                    .offsets
                    .transaction_ended(end.producer_id, end.is_abort);
            }
        }
    }

    fn loaded(&mut self, now: Now) {
        // The log may have held far more groups than are left.
        self.groups.shrink_to_fit();
        self.next_expiry_check = now.moment + self.config.offsets_retention_check_interval();
        for id in self.groups.keys().cloned().collect::<Vec<_>>() {
            self.start_sessions(now, &id);
        }
    }

    fn next_deadline(&self, now: Now) -> Option<Moment> {
        if self.view.load().deleted.version != self.deletions_seen {
            return Some(now.moment);
        }
        let timer = self
            .timers
            .first()
            .map_or(Moment::MAX, |(moment, _)| *moment);
        Some(timer.min(self.next_expiry_check))
    }

    fn on_time(&mut self, step: &mut CoordinatorStep<'_>) {
        self.run_timers(step);
        self.remove_deleted_topics(step);
        if self.next_expiry_check <= step.now.moment {
            self.next_expiry_check =
                step.now.moment + self.config.offsets_retention_check_interval();
            self.expire(step);
        }
    }
}

fn records(id: &str, kind: GroupKind, changes: &[Change]) -> Vec<Record> {
    changes
        .iter()
        .map(|change| change.record(kind, id))
        .collect()
}

fn wrong_type(wanted: GroupKind) -> GroupError {
    GroupError::WrongType(match wanted {
        GroupKind::Consumer => "the group is not a consumer group",
        GroupKind::Share => "the group is not a share group",
    })
}
