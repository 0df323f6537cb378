//! A migration runs when its level is stored, and no earlier.

use std::path::Path;

use chronik_fuzz::formats::{assert_pinned, hex, samples};
use sqlx::Connection;

use super::*;
use crate::db::backup::{self, BackupError, BackupLabel};
use crate::db::seal::SealUpdater;
use crate::db::{AppliedRow, ClusterRow, FILE_NAME, MetadataDb, StateRows, connect, execute};
use crate::identity::ControllerNodeId;
use crate::state::StateDump;

/// Exists only in the unit tests.
pub const STEP: MigrationStep = (
    9999,
    ClusterLevel::TOP,
    "test",
    "CREATE TABLE later (id INTEGER);
     ALTER TABLE raft_applied ADD COLUMN later TEXT;
     ALTER TABLE cluster ADD COLUMN later TEXT;
     ALTER TABLE controllers ADD COLUMN later TEXT;
     ALTER TABLE brokers ADD COLUMN later TEXT;
     ALTER TABLE gateways ADD COLUMN later TEXT;
     ALTER TABLE topics ADD COLUMN later TEXT;
     ALTER TABLE partitions ADD COLUMN later TEXT;
     ALTER TABLE resource_configs ADD COLUMN later TEXT;",
);
const BEFORE: ClusterLevel = ClusterLevel(ClusterLevel::TOP.0 - 1);
const LABEL: BackupLabel = BackupLabel {
    backup_id: uuid::Uuid::nil(),
    created_at_ms: 1,
};

fn real_steps() -> impl Iterator<Item = &'static MigrationStep> {
    MIGRATIONS.iter().filter(|step| **step != STEP)
}

/// Has a row in every table.
fn dump(level: ClusterLevel) -> StateDump {
    let mut dump: StateDump = serde_json::from_str(&samples(1, "snapshot")[0]).unwrap();
    dump.resources = Vec::from_iter((level > UNSTORED_LEVEL).then(|| level.to_resource()));
    dump
}

fn applied() -> AppliedRow {
    AppliedRow {
        position: None,
        membership_position: None,
        membership: "null".to_owned(),
    }
}

/// The rows of a command that founds a cluster at the top level, or finalizes its upgrade.
fn raise() -> StateRows {
    StateRows {
        applied: applied(),
        cluster: ClusterRow {
            cluster_id: "ours".to_owned(),
            revision: 1,
            controller_leader: None,
            next_raft_group_id: 1,
            next_producer_id: 0,
            settings: Default::default(),
            restores: Vec::new(),
            pending_restore: None,
        },
        controllers: Vec::new(),
        removed_controllers: Vec::new(),
        brokers: Vec::new(),
        removed_brokers: Vec::new(),
        gateways: Vec::new(),
        removed_gateways: Vec::new(),
        topics: Vec::new(),
        removed_topics: Vec::new(),
        partitions: Vec::new(),
        resources: vec![ClusterLevel::TOP.to_resource()],
        events: Vec::new(),
        events_max: usize::MAX,
    }
}

/// Checks that the file has this level, all its migrations, and no others.
async fn assert_at(file: &Path, level: ClusterLevel) {
    let mut connection = connect(file).await.unwrap();
    assert_eq!(stored_level(&mut connection).await.unwrap(), level);
    let found = sqlx::query_scalar("SELECT version FROM _sqlx_migrations ORDER BY version");
    let found: Vec<i64> = found.fetch_all(&mut connection).await.unwrap();
    let due = MIGRATIONS
        .iter()
        .filter(|step| step.1 <= level.max(ClusterLevel::FLOOR));
    assert_eq!(found, Vec::from_iter(due.map(|step| step.0)));
    assert_eq!(
        has_table(&mut connection, "later").await.unwrap(),
        level == ClusterLevel::TOP
    );
    connection.close().await.unwrap();
}

/// Changes the file as a controller would, with its seal.
async fn change(file: &Path, sql: &'static str) {
    let mut connection = connect(file).await.unwrap();
    let mut sealer = SealUpdater::resume(&mut connection).await.unwrap();
    execute(&mut connection, sql).await.unwrap();
    sealer.update(&mut connection).await.unwrap();
    connection.close().await.unwrap();
}

/// Returns the state that the start has found.
async fn start_and_stop(folder: &Path, snapshot: Option<StateDump>) -> Option<StateDump> {
    let (db, contents, worker) = MetadataDb::open(folder, Default::default()).await.unwrap();
    if let Some(snapshot) = snapshot {
        db.replace_state(snapshot, applied()).await.unwrap();
    }
    drop(db);
    worker.await.unwrap();
    contents.state
}

#[test]
fn each_file_is_a_migration() {
    let mut files: Vec<_> = std::fs::read_dir("../../migrations")
        .unwrap()
        .map(|file| file.unwrap().file_name().into_string().unwrap())
        .collect();
    files.sort();
    let listed: Vec<_> = real_steps()
        .map(|(version, _, description, _)| {
            format!("{version:04}_{}.sql", description.replace(' ', "_"))
        })
        .collect();
    assert_eq!(listed, files);
}

#[test]
fn a_released_level_gets_no_new_migration() {
    assert_pinned(ClusterLevel::TOP.0, &|level| {
        let steps = real_steps().zip(MIGRATOR.iter());
        let due = steps.filter(|(step, _)| step.1 <= ClusterLevel(level));
        let due = due.map(|(_, one)| format!("{}={}", one.version, hex(&one.checksum[..4])));
        vec![("migrations", Vec::from_iter(due).join(" "))]
    });
    assert!(MIGRATIONS.is_sorted_by_key(|step| step.1));
}

#[tokio::test]
async fn a_migration_waits_for_the_command_that_brings_its_level() {
    for from in [None, Some(UNSTORED_LEVEL), Some(BEFORE)] {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join(FILE_NAME);
        start_and_stop(folder.path(), from.map(dump)).await;
        let (db, ..) = MetadataDb::open(folder.path(), Default::default())
            .await
            .unwrap();
        assert_at(&file, from.unwrap_or(UNSTORED_LEVEL)).await;
        db.save_state(raise()).await.unwrap();
        assert_at(&file, ClusterLevel::TOP).await;
    }
}

#[tokio::test]
async fn a_level_and_its_migration_are_stored_together_or_not_at_all() {
    let in_the_migration = "ALTER TABLE partitions ADD COLUMN later TEXT";
    let after_it =
        "CREATE TRIGGER cut AFTER INSERT ON resource_configs BEGIN SELECT RAISE(FAIL, 'cut'); END";
    for fault in [in_the_migration, after_it] {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join(FILE_NAME);
        start_and_stop(folder.path(), Some(dump(BEFORE))).await;
        change(&file, fault).await;
        let (db, _, worker) = MetadataDb::open(folder.path(), Default::default())
            .await
            .unwrap();
        db.save_state(raise()).await.unwrap_err();
        worker.await.unwrap();
        assert_at(&file, BEFORE).await;
    }
}

#[tokio::test]
async fn snapshots_backups_and_restores_have_the_schema_of_their_level() {
    for level in (1..=ClusterLevel::TOP.0).map(ClusterLevel) {
        let (folder, dump) = (tempfile::tempdir().unwrap(), dump(level));
        let [installed, saved, restored] =
            [FILE_NAME, "saved", "restored"].map(|name| folder.path().join(name));
        start_and_stop(folder.path(), Some(dump.clone())).await;
        backup::write_backup(&saved, &dump, &LABEL).await.unwrap();
        let start =
            crate::raft::restored_raft_state(&[ControllerNodeId::founder(1)].into()).unwrap();
        backup::write_restored_database(&restored, &dump, &start)
            .await
            .unwrap();
        for file in [&installed, &saved, &restored] {
            assert_at(file, level).await;
        }
        assert_eq!(backup::read_backup(&saved).await.unwrap().0, dump);
        assert_eq!(start_and_stop(folder.path(), None).await, Some(dump));
    }
}

#[tokio::test]
async fn a_start_runs_what_the_stored_level_lacks_and_refuses_a_later_level() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join(FILE_NAME);
    let next_level = "UPDATE resource_configs SET configs = json_object('value', '' || ((configs->>'value') + 1))";
    start_and_stop(folder.path(), Some(dump(BEFORE))).await;
    change(&file, next_level).await;
    start_and_stop(folder.path(), None).await;
    assert_at(&file, ClusterLevel::TOP).await;

    change(&file, next_level).await;
    let copy = folder.path().join("copy");
    std::fs::copy(&file, &copy).unwrap();
    assert!(matches!(
        backup::read_backup(&copy).await,
        Err(BackupError::Newer)
    ));
    assert!(matches!(
        MetadataDb::open(folder.path(), Default::default()).await,
        Err(DbError::LevelTooHigh(_))
    ));
}
