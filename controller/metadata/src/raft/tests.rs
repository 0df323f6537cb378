//! Runs openraft's own storage suite on our stores, and tests what it does not cover: restarts and snapshots.

use std::sync::Arc;

use chronik_controller_fixtures::{gateway, topic_id};
use chronik_types::cluster_image::Controller;
use chronik_types::cluster_level::ClusterLevel;
use chronik_types::id::{BrokerId, ControllerId};
use chronik_types::resource_configs::{ResourceEntry, ResourceKind};
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, RaftLogReader, RaftLogStorage, RaftStateMachine};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::{EntryPayload, RaftSnapshotBuilder, StorageError};
use tempfile::TempDir;
use uuid::Uuid;

use super::codec;
use super::log_store::ControllerLogStore;
use super::network::{snapshot_chunks, snapshot_from_wire};
use super::state_machine::MetadataStateMachine;
use super::type_config::{EncodedCommand, LogId, MetadataLogEntry, RaftVote, TypeConfig};
use crate::command::decision::OperatorDecision;
use crate::command::{BecomeLeader, ClusterFounding, Command, RegisterBroker, TopicPlan};
use crate::db::{DbContents, LogPosition, MetadataDb};
use crate::image_feed::{ImageFeed, PendingUpdate};
use crate::state::{PendingRestore, StateDump};
use crate::testing::registration;

struct Builder;

impl StoreBuilder<TypeConfig, ControllerLogStore, MetadataStateMachine, TempDir> for Builder {
    async fn build(
        &self,
    ) -> Result<(TempDir, ControllerLogStore, MetadataStateMachine), StorageError<TypeConfig>> {
        let folder = tempfile::tempdir().unwrap();
        let (log_store, machine, _) = open(&folder).await;
        Ok((folder, log_store, machine))
    }
}

async fn open(folder: &TempDir) -> (ControllerLogStore, MetadataStateMachine, ImageFeed) {
    let (db, contents, _worker) = MetadataDb::open(folder.path(), Default::default())
        .await
        .unwrap();
    stores_of(db, contents)
}

fn stores_of(
    db: MetadataDb,
    mut contents: DbContents,
) -> (ControllerLogStore, MetadataStateMachine, ImageFeed) {
    let log_store = ControllerLogStore::new(db.clone(), &mut contents, usize::MAX).unwrap();
    let (machine, feed) = MetadataStateMachine::new(db, &mut contents, 100).unwrap();
    (log_store, machine, feed)
}

/// Closes the database and opens it again, as a restart does.
async fn reopen(
    folder: &TempDir,
    stores: (ControllerLogStore, MetadataStateMachine),
) -> (ControllerLogStore, MetadataStateMachine, ImageFeed) {
    drop(stores);
    let deadline = tokio::time::Instant::now() + std::time::Duration::from_secs(5);
    loop {
        match MetadataDb::open(folder.path(), Default::default()).await {
            Ok((db, contents, _worker)) => return stores_of(db, contents),
            // The worker releases the folder's lock when it ends.
            Err(error) => assert!(tokio::time::Instant::now() < deadline, "{error}"),
        }
        tokio::task::yield_now().await;
    }
}

fn commands() -> Vec<Command> {
    vec![
        Command::BecomeLeader(BecomeLeader {
            controller_id: ControllerId(1),
            cluster_id: "cluster".to_owned(),
            founding: Some(ClusterFounding {
                founding_id: Uuid::from_u128(1),
                level: ClusterLevel::FLOOR,
            }),
            leadership: None,
            controllers: vec![Controller {
                controller_id: ControllerId(1),
                rpc_address: "a:1".to_owned(),
                rest_address: "a:2".to_owned(),
            }],
        }),
        Command::RegisterBroker(RegisterBroker {
            rack: Some("r".to_owned()),
            ..registration(7, 1, 2)
        }),
        Command::RegisterGateway {
            gateway: gateway("g", 3),
        },
        Command::CreateTopics {
            topics: ["kept", "gone"]
                .into_iter()
                .zip(10..)
                .map(|(name, id)| TopicPlan {
                    topic_id: topic_id(id),
                    name: name.to_owned(),
                    configs: [("retention.ms".to_owned(), "5".to_owned())].into(),
                    assignments: vec![vec![BrokerId(7)]; 3],
                    by_hand: false,
                })
                .collect(),
        },
        Command::DeleteTopics {
            topic_ids: vec![topic_id(11)],
            purges: false,
        },
        Command::RaiseProducerIds { floor: 1 << 32 },
        Command::AllocateProducerIds { count: 1000 },
    ]
}

fn log_id(index: u64) -> LogId {
    codec::log_id(LogPosition { term: 1, index })
}

fn entry(index: u64, command: &Command) -> MetadataLogEntry {
    let proposal = EncodedCommand::encode_with_time(command, 77).unwrap();
    MetadataLogEntry::new(log_id(index), EntryPayload::Normal(proposal))
}

fn entries() -> Vec<MetadataLogEntry> {
    let voters = [1, 2, 3].into();
    let membership = openraft::Membership::new_with_defaults(vec![voters], []);
    let mut entries = vec![MetadataLogEntry::new(
        log_id(0),
        EntryPayload::Membership(membership),
    )];
    for (index, command) in (1..).zip(commands()) {
        entries.push(entry(index, &command));
    }
    entries
}

async fn apply_all(machine: &mut MetadataStateMachine, entries: Vec<MetadataLogEntry>) {
    let stream = futures::stream::iter(entries.into_iter().map(|entry| Ok((entry, None))));
    machine.apply(stream).await.unwrap();
}

async fn dump(machine: &mut MetadataStateMachine) -> StateDump {
    machine
        .get_current_snapshot()
        .await
        .unwrap()
        .unwrap()
        .snapshot
}

#[tokio::test]
async fn openraft_storage_suite() {
    Suite::test_all(Builder).await.unwrap();
}

#[tokio::test]
async fn a_restart_recovers_log_vote_and_state() {
    let folder = tempfile::tempdir().unwrap();
    let (mut log_store, mut machine, _feed) = open(&folder).await;
    let vote = RaftVote::new_committed(1, 2);
    log_store.save_vote(&vote).await.unwrap();
    log_store
        .append(entries(), IOFlushed::noop())
        .await
        .unwrap();
    log_store.purge(log_id(1)).await.unwrap();
    apply_all(&mut machine, entries()).await;
    let before = dump(&mut machine).await;
    let applied = machine.applied_state().await.unwrap();
    assert_eq!(before.cluster_id, "cluster");
    assert_eq!(before.topics.len(), 1);
    assert_eq!(before.next_producer_id, (1 << 32) + 1000);

    let (mut log_store, mut machine, feed) = reopen(&folder, (log_store, machine)).await;
    assert_eq!(dump(&mut machine).await, before);
    assert_eq!(machine.applied_state().await.unwrap(), applied);
    assert_eq!(
        feed.image().topic_by_name("kept").unwrap().partitions.len(),
        3
    );
    assert_eq!(log_store.read_vote().await.unwrap(), Some(vote));
    let recovered = log_store.try_get_log_entries(0..).await.unwrap();
    assert_eq!(recovered, entries()[2..]);
    let state = log_store.get_log_state().await.unwrap();
    assert_eq!(state.last_purged_log_id.map(|id| id.index), Some(1));
    assert_eq!(state.last_log_id.map(|id| id.index), Some(7));
}

#[tokio::test]
async fn an_image_below_the_floor_is_shown_only_to_peers_until_it_is_raised() {
    let folder = tempfile::tempdir().unwrap();
    let (log_store, mut machine, feed) = open(&folder).await;
    let mut old_log = entries();
    let Command::BecomeLeader(mut first) = commands().remove(0) else {
        panic!("a log begins with its leader");
    };
    first.founding = None;
    old_log[1] = entry(1, &Command::BecomeLeader(first));
    apply_all(&mut machine, old_log).await;
    assert_eq!(feed.image().revision, 0);

    let (_log, mut machine, feed) = reopen(&folder, (log_store, machine)).await;
    assert_eq!(feed.image().revision, 0);
    let old = feed.image_for_peers();
    assert_eq!(old.cluster_id, "cluster");
    let decision = OperatorDecision::RaiseLevel(ClusterLevel::FLOOR);
    apply_all(&mut machine, vec![entry(8, &Command::Decide { decision })]).await;
    assert_eq!(feed.image().level(), ClusterLevel::FLOOR);
    assert_eq!(
        feed.pending_update_since(old.revision),
        PendingUpdate::Image(feed.image())
    );
}

#[tokio::test]
async fn an_unreadable_fact_is_refused_in_a_snapshot_a_log_entry_and_the_database() {
    let folder = tempfile::tempdir().unwrap();
    let (log_store, mut machine, feed) = open(&folder).await;
    apply_all(&mut machine, entries()).await;
    let (before, image) = (dump(&mut machine).await, feed.image());
    let pause = ResourceEntry::with_value(ResourceKind::Cluster, "deletions-paused", "9x");
    let assert_named = |why: String| assert!(why.contains("deletions-paused"), "{why}");

    let mut damaged = machine.get_current_snapshot().await.unwrap().unwrap();
    damaged.snapshot.resources.push(pause.clone());
    let installed = machine
        .install_snapshot(&damaged.meta, damaged.snapshot.clone())
        .await;
    assert_named(installed.unwrap_err().to_string());

    let next = entry(8, &Command::SetResourceConfigs(pause));
    let applied = machine
        .apply(futures::stream::iter([Ok((next, None))]))
        .await;
    assert_named(applied.unwrap_err().to_string());
    assert_eq!(feed.image(), image);
    let (_log, mut machine, _feed) = reopen(&folder, (log_store, machine)).await;
    assert_eq!(dump(&mut machine).await, before);

    let other = tempfile::tempdir().unwrap();
    let (db, mut contents, _worker) = MetadataDb::open(other.path(), Default::default())
        .await
        .unwrap();
    contents.state = Some(damaged.snapshot);
    assert_named(
        MetadataStateMachine::new(db, &mut contents, 100)
            .unwrap_err()
            .to_string(),
    );
}

#[tokio::test]
async fn events_have_the_leaders_time_and_survive_a_snapshot_and_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let (log_store, mut machine, _feed) = open(&folder).await;
    apply_all(&mut machine, entries()).await;
    let mut later = machine.get_current_snapshot().await.unwrap().unwrap();
    later.snapshot.revision = 9;
    machine
        .install_snapshot(&later.meta, later.snapshot)
        .await
        .unwrap();

    let (_log, _machine, feed) = reopen(&folder, (log_store, machine)).await;
    let mut events = feed.event_log().between_revisions(0, 9);
    assert!(
        events
            .pop()
            .unwrap()
            .message
            .ends_with("no events of revisions 6 to 9")
    );
    assert!(events.iter().all(|event| event.time_ms == 77));
    assert_eq!(
        Vec::from_iter(events.iter().map(|event| &*event.kind)).join(" "),
        "cluster-founded controller-elected broker-joined gateway-joined topic-created topic-created topic-deleted"
    );
}

#[tokio::test]
async fn a_snapshot_round_trips_and_replaces_the_whole_state() {
    let (source, target) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (_log, mut machine, _feed) = open(&source).await;
    apply_all(&mut machine, entries()).await;
    let snapshot = machine
        .get_snapshot_builder()
        .await
        .build_snapshot()
        .await
        .unwrap();
    let vote = RaftVote::new_committed(3, 1);
    let mut chunks = snapshot_chunks(2, &vote, snapshot.clone())
        .unwrap()
        .into_iter();
    let header = chunks.next().unwrap().header.unwrap();
    let data: Vec<u8> = chunks.flat_map(|chunk| chunk.data.to_vec()).collect();
    let (received_vote, received) = snapshot_from_wire(header.clone(), &data).unwrap();
    assert_eq!((received_vote, &received.meta), (vote, &snapshot.meta));

    let (log_store, mut other, feed) = open(&target).await;
    let old = Command::RegisterBroker(registration(99, 1, 2));
    apply_all(&mut other, vec![entry(0, &old)]).await;
    other
        .install_snapshot(&received.meta, received.snapshot)
        .await
        .unwrap();
    assert_eq!(dump(&mut other).await, snapshot.snapshot);
    assert!(matches!(
        feed.pending_update_since(1),
        PendingUpdate::Image(_)
    ));
    let (_log, mut other, feed) = reopen(&target, (log_store, other)).await;
    assert_eq!(dump(&mut other).await, snapshot.snapshot);

    let mut restored = snapshot.snapshot.clone();
    restored.pending_restore = Some(PendingRestore {
        backup_id: Uuid::from_u128(7),
        backup_revision: restored.revision,
    });
    other
        .install_snapshot(&received.meta, restored)
        .await
        .unwrap();
    // A restored state stays hidden until a leader resumes from it.
    assert!(feed.is_hidden());
    assert_eq!(feed.image().revision, 0);

    let mut newer = snapshot.snapshot;
    newer.schema_version += 1;
    let data = serde_json::to_vec(&newer).unwrap();
    let refused = snapshot_from_wire(header, &data).unwrap_err();
    assert!(refused.message().contains("schema version"), "{refused}");
}

#[tokio::test]
async fn entries_beyond_the_cache_are_read_from_the_database() {
    let folder = tempfile::tempdir().unwrap();
    let (mut log_store, machine, _feed) = open(&folder).await;
    let large: Arc<str> = "x".repeat(8 * 1024 * 1024).into();
    for index in 0..8 {
        let entry = MetadataLogEntry::new(
            log_id(index),
            EntryPayload::Normal(EncodedCommand(large.clone())),
        );
        log_store.append([entry], IOFlushed::noop()).await.unwrap();
    }
    let indexes = |entries: Vec<MetadataLogEntry>| -> Vec<u64> {
        entries.iter().map(|entry| entry.log_id.index).collect()
    };
    let all = log_store.try_get_log_entries(0..=9).await.unwrap();
    assert_eq!(indexes(all), (0..8).collect::<Vec<_>>());
    let some = log_store.try_get_log_entries(1..3).await.unwrap();
    assert_eq!(indexes(some), [1, 2]);
    let limited = log_store.limited_get_log_entries(2, 8).await.unwrap();
    assert_eq!(
        indexes(limited),
        [2],
        "a message is bounded in bytes, but never empty"
    );
    drop(machine);
}

#[tokio::test]
async fn a_data_folder_is_locked_by_one_process() {
    let folder = tempfile::tempdir().unwrap();
    let _open = open(&folder).await;
    let second = MetadataDb::open(folder.path(), Default::default()).await;
    assert!(second.unwrap_err().to_string().contains("in use"));
}

#[test]
fn a_trace_does_not_change_a_command() {
    let trace = chronik_telemetry::trace::TraceContext::parse(
        "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
    );
    for command in commands() {
        let plain = EncodedCommand::encode(&command).unwrap();
        assert_eq!(
            serde_json::to_value(&command).unwrap()["command"],
            plain.name()
        );
        assert_eq!(plain.trace(), None);
        let traced = plain.with_trace(trace.as_ref());
        assert_eq!(
            (traced.decode().unwrap(), traced.trace()),
            (command, trace.clone())
        );
    }
}
