//! The metadata state machine: applies committed commands to the state, the tables and the image feed.
//!
//! Invariant: an image is published, and a proposer gets its result, only after the transaction with the
//! change and its log id is synced. The snapshot is the state after the last applied entry; the tables hold
//! it durably, so no second copy is kept. A state stays hidden while it is below the floor, and after a restore
//! until a leader resumes from it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::Instant;

use chronik_rest_types::Event;
use chronik_telemetry::metrics::RaftMetrics;
use chronik_telemetry::step::ControlPlaneSpan;
use chronik_types::clock::now_ms;
use chronik_types::cluster_image::{ClusterImage, ImageChange};
use chronik_types::id::{BrokerId, ControllerId, TopicId};
use chronik_types::resource_configs::ResourceEntry;
use futures::{FutureExt, Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend};
use tokio::task::spawn_blocking;

use super::codec;
use super::type_config::{LogId, SnapshotMeta, StoredMembership, TypeConfig};
use crate::apply::apply_with_observer;
use crate::command::{CommandOutcome, PartitionKey};
use crate::db::{ClusterRow, DbContents, DbError, MetadataDb, StateRows};
use crate::events;
use crate::image_feed::{ImageFeed, changed_item_count};
use crate::state::{MetadataState, StateDump, broker_row};

/// Most entries in one transaction.
const BATCH_ENTRIES_MAX: usize = 512;
/// A transaction takes no further entry after so many rows, because appends to the log wait for it.
const BATCH_ROWS_MAX: usize = 5_000;

pub type ControllerRaftSnapshot = openraft::alias::SnapshotOf<TypeConfig, StateDump>;

/// Owned by openraft's state machine worker.
#[derive(Debug)]
pub struct MetadataStateMachine {
    state: MetadataState,
    applied: Option<LogId>,
    membership: StoredMembership,
    db: MetadataDb,
    feed: ImageFeed,
}

/// Holds the state as it was when the snapshot was requested.
#[derive(Debug)]
pub struct ControllerSnapshotBuilder {
    state: MetadataState,
    meta: SnapshotMeta,
    metrics: Arc<RaftMetrics>,
}

impl MetadataStateMachine {
    pub fn new(
        db: MetadataDb,
        contents: &mut DbContents,
        watch_history_max: usize,
    ) -> Result<(Self, ImageFeed), DbError> {
        let stored = contents.state.take().map(MetadataState::try_from);
        let mut state = stored.transpose()?.unwrap_or_default();
        let (applied, membership): (Option<LogId>, StoredMembership) = match &contents.applied {
            Some(row) => codec::applied_from_row(row)?,
            None => Default::default(),
        };
        let feed = ImageFeed::new(state.image.clone(), watch_history_max);
        feed.set_partition_state_counts(state.refresh_partition_counts());
        feed.hasher
            .update_counters_hash(applied.map(|id| id.index), &state);
        feed.event_log()
            .append(std::mem::take(&mut contents.events));
        if state.is_hidden() {
            feed.hide_image_until_reset(state.image.clone(), state.pending_restore.is_some());
        }
        Ok((
            Self {
                state,
                applied,
                membership,
                db,
                feed: feed.clone(),
            },
            feed,
        ))
    }

    fn snapshot_meta(&self) -> SnapshotMeta {
        SnapshotMeta {
            last_log_id: self.applied,
            last_membership: self.membership.clone(),
        }
    }

    /// Runs `work` on a blocking thread, because one command can change thousands of partitions. Raft stops after an
    /// error, so it does not matter that the state may then be gone.
    async fn run_on_blocking_thread<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(&mut Self) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let mut moved = Self {
            state: std::mem::take(&mut self.state),
            applied: self.applied,
            membership: self.membership.clone(),
            db: self.db.clone(),
            feed: self.feed.clone(),
        };
        let result;
        (result, *self) = spawn_blocking(move || (work(&mut moved), moved)).await?;
        result
    }

    /// Applies the first of the entries in memory, as many as fit into a transaction.
    fn apply_batch(
        &mut self,
        entries: &mut VecDeque<EntryResponder<TypeConfig>>,
    ) -> io::Result<(StateRows, ApplyBatch)> {
        let mut batch = ApplyBatch::default();
        while batch.row_count < BATCH_ROWS_MAX
            && let Some(entry) = entries.pop_front()
        {
            self.apply_entry(entry, &mut batch)?;
        }
        self.state.partition_counter.update(&self.state.image);
        let rows = std::mem::take(&mut batch.changed_keys).into_rows(self, batch.events.clone())?;
        Ok((rows, batch))
    }

    /// Applies one entry in memory.
    fn apply_entry(
        &mut self,
        (entry, responder): EntryResponder<TypeConfig>,
        batch: &mut ApplyBatch,
    ) -> io::Result<()> {
        let log_id = entry.log_id;
        let outcome = match entry.payload {
            EntryPayload::Blank => CommandOutcome::Done,
            EntryPayload::Membership(membership) => {
                self.membership = StoredMembership::new(Some(log_id), membership);
                CommandOutcome::Done
            }
            EntryPayload::Normal(proposal) => {
                let command = proposal.decode().map_err(|error| {
                    io::Error::other(format!(
                        "log entry {log_id} is not a known command: {error}"
                    ))
                })?;
                let step = ControlPlaneSpan::child_of(proposal.trace().as_ref(), "raft.apply");
                step.set_number_attribute("log_index", log_id.index);
                batch.resets_image |= self.state.is_hidden();
                let restored_at = self.state.image.last_restore_revision();
                let (outcome, change) =
                    apply_with_observer(&mut self.state, command, &mut |state, change, outcome| {
                        let time_ms = proposal.time_ms().unwrap_or_else(now_ms);
                        batch
                            .events
                            .extend(events::derive_events(state, change, outcome, time_ms));
                    });
                if let CommandOutcome::Unreadable(error) = &outcome {
                    return Err(io::Error::other(format!("log entry {log_id} has {error}")));
                }
                batch.resets_image |= self.state.image.last_restore_revision() != restored_at;
                if let Some(change) = change {
                    if let Some(trace) = step.context() {
                        self.feed.traces.add(change.revision, trace.clone());
                    }
                    batch.changed_keys.add(&change);
                    batch.row_count += changed_item_count(&change);
                    batch.changes.push(change);
                }
                batch.steps.push(step);
                outcome
            }
        };
        self.applied = Some(log_id);
        batch
            .responses
            .extend(responder.map(|responder| (responder, outcome)));
        Ok(())
    }

    async fn store_and_publish(&mut self, rows: StateRows, batch: ApplyBatch) -> io::Result<()> {
        self.db.save_state(rows).await?;
        self.feed.level.raise(self.state.image.level());
        self.feed.event_log().append(batch.events);
        self.feed
            .set_partition_state_counts(self.state.refresh_partition_counts());
        let log_index = self.applied.map(|id| id.index);
        self.feed
            .hasher
            .update_counters_hash(log_index, &self.state);
        if self.state.is_hidden() {
            let is_restored = self.state.pending_restore.is_some();
            self.feed
                .hide_image_until_reset(self.state.image.clone(), is_restored);
        } else if batch.resets_image {
            self.feed.reset(self.state.image.clone());
        } else if !batch.changes.is_empty() {
            self.feed.publish(self.state.image.clone(), batch.changes);
        }
        if !batch.responses.is_empty() {
            self.db.metrics().record_commit(batch.responses.len());
        }
        for (responder, outcome) in batch.responses {
            responder.send(outcome);
        }
        Ok(())
    }
}

impl RaftStateMachine<TypeConfig> for MetadataStateMachine {
    type SnapshotData = StateDump;
    type SnapshotBuilder = ControllerSnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        while let Some(first) = entries.next().await {
            let mut ready = VecDeque::from([first?]);
            for _ in 1..BATCH_ENTRIES_MAX {
                let Some(Some(next)) = entries.next().now_or_never() else {
                    break;
                };
                ready.push_back(next?);
            }
            while !ready.is_empty() {
                let ((rows, batch), left) = self
                    .run_on_blocking_thread(move |machine| {
                        Ok((machine.apply_batch(&mut ready)?, ready))
                    })
                    .await?;
                ready = left;
                self.store_and_publish(rows, batch).await?;
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> ControllerSnapshotBuilder {
        ControllerSnapshotBuilder {
            state: self.state.clone_for_dump(),
            meta: self.snapshot_meta(),
            metrics: self.db.metrics().clone(),
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, dump: StateDump) -> io::Result<()> {
        let began = Instant::now();
        let applied = codec::applied_row(meta.last_log_id.as_ref(), &meta.last_membership)?;
        let copy = dump.clone();
        let read = spawn_blocking(move || MetadataState::try_from(copy)).await?;
        let next =
            read.map_err(|error| io::Error::other(format!("the leader's snapshot has {error}")))?;
        let events =
            events::snapshot_gap_events(self.state.image.revision, dump.revision, now_ms());
        self.db.replace_state(dump, applied).await?;
        self.run_on_blocking_thread(|machine| {
            let state = &mut machine.state;
            let before = std::mem::replace(state, next);
            // Readers of the image then find the differences quickly.
            state.image =
                Arc::new(ClusterImage::clone(&state.image).share_memory_with(&before.image));
            state.partition_counter = before.partition_counter;
            state.partition_counter.update(&state.image);
            Ok(())
        })
        .await?;
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        let rows = ChangedKeys::default().into_rows(self, events.clone())?;
        self.store_and_publish(
            rows,
            ApplyBatch {
                resets_image: true,
                events,
                ..ApplyBatch::default()
            },
        )
        .await?;
        let took = began.elapsed().as_secs_f64();
        self.db.metrics().snapshot_install_seconds.observe(took);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<ControllerRaftSnapshot>> {
        if self.applied.is_none() {
            return Ok(None);
        }
        Ok(Some(ControllerRaftSnapshot {
            meta: self.snapshot_meta(),
            snapshot: dump_state(&self.state).await?,
        }))
    }
}

impl RaftSnapshotBuilder<TypeConfig> for ControllerSnapshotBuilder {
    type SnapshotData = StateDump;

    async fn build_snapshot(&mut self) -> io::Result<ControllerRaftSnapshot> {
        let began = Instant::now();
        let snapshot = dump_state(&self.state).await?;
        self.metrics.record_snapshot_created(began.elapsed());
        Ok(ControllerRaftSnapshot {
            meta: self.meta.clone(),
            snapshot,
        })
    }
}

async fn dump_state(state: &MetadataState) -> io::Result<StateDump> {
    let state = state.clone_for_dump();
    Ok(spawn_blocking(move || StateDump::from(&state)).await?)
}

/// Entries that are applied in memory and not yet written to the tables.
#[derive(Default)]
struct ApplyBatch {
    changed_keys: ChangedKeys,
    row_count: usize,
    changes: Vec<ImageChange>,
    events: Vec<Event>,
    /// Watchers cannot follow the batch's changes, because they begin at a hidden image or include a restore.
    resets_image: bool,
    /// The trace spans of the entries. They end when the batch is stored and published.
    steps: Vec<ControlPlaneSpan>,
    responses: Vec<(
        openraft::storage::ApplyResponder<TypeConfig>,
        CommandOutcome,
    )>,
}

/// Keys of the rows that the batch changed.
#[derive(Default)]
struct ChangedKeys {
    controllers: BTreeSet<ControllerId>,
    brokers: BTreeSet<BrokerId>,
    gateways: BTreeSet<String>,
    topics: BTreeSet<TopicId>,
    partitions: BTreeMap<TopicId, BTreeSet<PartitionKey>>,
    /// The resources with their new values, in the order of the changes.
    resources: Vec<ResourceEntry>,
}

impl ChangedKeys {
    fn add(&mut self, change: &ImageChange) {
        self.controllers
            .extend(change.controllers.iter().map(|c| c.controller_id));
        self.brokers
            .extend(change.brokers.iter().map(|b| b.broker_id));
        self.controllers.extend(&change.removed_controllers);
        self.brokers.extend(&change.removed_brokers);
        self.gateways
            .extend(change.gateways.iter().map(|g| g.gateway_id.clone()));
        self.gateways
            .extend(change.removed_gateways.iter().cloned());
        self.topics
            .extend(change.topics.iter().map(|topic| topic.topic_id));
        self.topics.extend(&change.removed_topics);
        self.resources.extend(change.stored_resources());
        for (topic_id, partition) in &change.partitions {
            let key = (*topic_id, partition.partition);
            self.partitions.entry(*topic_id).or_default().insert(key);
        }
    }

    /// The changed rows with their present values.
    fn into_rows(
        self,
        machine: &MetadataStateMachine,
        events: Vec<Event>,
    ) -> io::Result<StateRows> {
        let (state, image) = (&machine.state, &machine.state.image);
        let (topics, removed_topics) =
            split_by_existence(&self.topics, |id| image.topic(*id).cloned());
        let (gateways, removed_gateways) =
            split_by_existence(&self.gateways, |id| image.gateways.get(id).cloned());
        let partitions = self
            .partitions
            .into_iter()
            .filter(|(topic_id, _)| !self.topics.contains(topic_id))
            .flat_map(|(_, keys)| keys)
            .filter_map(|(topic_id, index)| {
                let partition = image.topic(topic_id)?.partition(index)?;
                Some((topic_id, partition.clone()))
            })
            .collect();
        let (controllers, removed_controllers) =
            split_by_existence(&self.controllers, |id| image.controllers.get(id).cloned());
        let (brokers, removed_brokers) = split_by_existence(&self.brokers, |id| {
            Some(broker_row(state, image.brokers.get(id)?))
        });
        Ok(StateRows {
            applied: codec::applied_row(machine.applied.as_ref(), &machine.membership)?,
            cluster: ClusterRow {
                cluster_id: image.cluster_id.clone(),
                revision: image.revision,
                controller_leader: image.controller_leader,
                next_raft_group_id: state.next_raft_group_id,
                next_producer_id: state.next_producer_id,
                settings: image.settings.clone(),
                restores: image.restores.clone(),
                pending_restore: state.pending_restore.clone(),
            },
            controllers,
            removed_controllers,
            brokers,
            removed_brokers,
            gateways,
            removed_gateways,
            topics,
            removed_topics,
            partitions,
            resources: self.resources,
            events,
            events_max: machine.feed.event_log().events_max(),
        })
    }
}

/// The values that exist now, and the keys of those that do not.
fn split_by_existence<K: Clone, T>(
    keys: &BTreeSet<K>,
    present: impl Fn(&K) -> Option<T>,
) -> (Vec<T>, Vec<K>) {
    let (mut found, mut removed) = (Vec::new(), Vec::new());
    for key in keys {
        match present(key) {
            Some(value) => found.push(value),
            None => removed.push(key.clone()),
        }
    }
    (found, removed)
}
