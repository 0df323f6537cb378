//! Which files are damaged, and which only look unusual.

use chronik_fuzz::formats::samples;
use tempfile::TempDir;

use super::*;
use crate::db::{
    AppliedRow, KIND_COMMAND, LogPosition, LogRow, MetadataDb, VoteRow, backup, connect, execute,
};
use crate::state::StateDump;

/// The level of a stored database that has no seal.
const UNSEALED: ClusterLevel = ClusterLevel(2);
const VOTE: VoteRow = VoteRow {
    term: 7,
    voted_for: 2,
    committed: true,
};

/// Has a row in every table.
fn dump(level: ClusterLevel) -> StateDump {
    let mut dump: StateDump = serde_json::from_str(&samples(1, "snapshot")[0]).unwrap();
    dump.resources = vec![level.to_resource()];
    dump
}

/// Adds, replaces and removes rows.
async fn fill(db: &MetadataDb, level: ClusterLevel) {
    let applied = AppliedRow {
        position: Some(LogPosition { term: 7, index: 1 }),
        membership_position: None,
        membership: "null".to_owned(),
    };
    let row = |log_index: u64| LogRow {
        log_index,
        term: 7,
        kind: KIND_COMMAND,
        payload: format!("it's entry {log_index}").into(),
    };
    for term in [6, 7] {
        db.replace_state(dump(level), applied.clone())
            .await
            .unwrap();
        db.save_vote(VoteRow { term, ..VOTE }).await.unwrap();
    }
    db.append((1..=5).map(row).collect(), Box::new(|_| {}))
        .await;
    db.truncate_after(Some(4)).await.unwrap();
    db.purge(LogPosition { term: 7, index: 1 }).await.unwrap();
}

async fn stopped(level: ClusterLevel) -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    let (db, _, worker) = MetadataDb::open(folder.path(), Default::default())
        .await
        .unwrap();
    fill(&db, level).await;
    drop(db);
    worker.await.unwrap();
    folder
}

/// The files as a kill leaves them: all rows are in the write-ahead log.
async fn killed() -> TempDir {
    let (running, left) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (db, _, worker) = MetadataDb::open(running.path(), Default::default())
        .await
        .unwrap();
    fill(&db, ClusterLevel::TOP).await;
    for entry in fs::read_dir(running.path()).unwrap() {
        let entry = entry.unwrap();
        fs::copy(entry.path(), left.path().join(entry.file_name())).unwrap();
    }
    drop(db);
    worker.await.unwrap();
    left
}

fn file(folder: &TempDir, suffix: &str) -> PathBuf {
    path_with_suffix(&folder.path().join(FILE_NAME), suffix)
}

async fn change(folder: &TempDir, sql: &'static str) {
    let mut connection = connect(&file(folder, "")).await.unwrap();
    execute(&mut connection, sql).await.unwrap();
    connection.close().await.unwrap();
}

/// Returns the new bytes.
fn flip(file: &Path, at: impl Fn(&[u8]) -> usize) -> Vec<u8> {
    let mut bytes = fs::read(file).unwrap();
    let at = at(&bytes);
    bytes[at] ^= 1;
    fs::write(file, &bytes).unwrap();
    bytes
}

async fn assert_starts(folder: &TempDir) {
    let (db, contents, worker) = MetadataDb::open(folder.path(), Default::default())
        .await
        .unwrap();
    assert_eq!((contents.vote, contents.log.len()), (Some(VOTE), 3));
    drop(db);
    worker.await.unwrap();
}

async fn damage_of(folder: &TempDir) -> String {
    match MetadataDb::open(folder.path(), Default::default()).await {
        Err(DbError::Damaged(why)) => why,
        other => panic!("no damage was found: {other:?}"),
    }
}

#[tokio::test]
async fn a_changed_row_of_any_table_is_damage() {
    for sql in [
        "UPDATE topics SET configs = '{\"retention.ms\":\"06400000\"}'",
        "DELETE FROM partitions",
        "UPDATE cluster SET next_producer_id = next_producer_id + 1",
        "UPDATE resource_configs SET configs = '{\"value\":\"2\"}'",
        "UPDATE raft_vote SET term = 6",
        "DELETE FROM raft_log WHERE log_index = 4",
        "DELETE FROM raft_identity",
    ] {
        let folder = stopped(ClusterLevel::TOP).await;
        change(&folder, sql).await;
        assert_eq!(damage_of(&folder).await, "its checksum is wrong", "{sql}");
    }
}

#[tokio::test]
async fn a_flipped_bit_in_the_log_the_schema_or_the_header_is_damage() {
    for text in ["it's entry 3", "next_producer_id", "SQLite format"] {
        let folder = stopped(ClusterLevel::TOP).await;
        assert_starts(&folder).await;
        // Free space may have old copies.
        let bytes = fs::read(file(&folder, "")).unwrap();
        for at in (0..bytes.len()).filter(|at| bytes[*at..].starts_with(text.as_bytes())) {
            flip(&file(&folder, ""), |_| at);
        }
        damage_of(&folder).await;
    }
}

#[tokio::test]
async fn commits_dropped_from_the_write_ahead_log_are_damage_and_the_files_are_kept() {
    let folder = killed().await;
    let log = flip(&file(&folder, "-wal"), |bytes| bytes.len() - 100);
    let why = damage_of(&folder).await;
    assert!(why.contains("lost confirmed changes"), "{why}");

    let kept = set_aside_database(folder.path()).unwrap();
    assert!(fs::read(kept.join("controller.db-wal")).unwrap() == log);
    assert_eq!(find_damaged_folder(folder.path()).unwrap(), Some(kept));
    let (_db, contents, _) = MetadataDb::open(folder.path(), Default::default())
        .await
        .unwrap();
    assert!(!contents.has_raft_data() && contents.identity.node_id.is_none());
}

#[tokio::test]
async fn a_missing_file_is_damage() {
    for suffix in ["", "-wal"] {
        let folder = killed().await;
        fs::remove_file(file(&folder, suffix)).unwrap();
        damage_of(&folder).await;
    }
}

#[tokio::test]
async fn a_kill_and_a_torn_write_are_no_damage() {
    let folder = killed().await;
    let mut log = fs::read(file(&folder, "-wal")).unwrap();
    log.extend([7; 5000]);
    fs::write(file(&folder, "-wal"), log).unwrap();
    assert_starts(&folder).await;
}

#[tokio::test]
async fn an_unreadable_end_is_damage_until_an_operator_removes_it() {
    let folder = stopped(ClusterLevel::TOP).await;
    let path = file(&folder, end::SUFFIX);
    for bytes in [flip(&path, |_| 1), vec![0; 16], Vec::new()] {
        fs::write(&path, bytes).unwrap();
        let why = damage_of(&folder).await;
        assert!(why.contains("controller.db-end is unreadable"), "{why}");
    }
    fs::remove_file(path).unwrap();
    assert_starts(&folder).await;
}

#[tokio::test]
async fn an_unreadable_level_is_damage() {
    let folder = stopped(UNSEALED).await;
    change(
        &folder,
        "UPDATE resource_configs SET configs = '{\"value\":\"r\"}'",
    )
    .await;
    let why = damage_of(&folder).await;
    assert!(
        why.contains("unreadable metadata: Cluster \"level\""),
        "{why}"
    );
}

#[tokio::test]
async fn a_log_entry_that_is_damaged_after_the_start_is_not_returned() {
    let folder = stopped(UNSEALED).await;
    let (db, _, _) = MetadataDb::open(folder.path(), Default::default())
        .await
        .unwrap();
    assert_eq!(db.read_log(0..=9).await.unwrap().len(), 3);
    change(
        &folder,
        "UPDATE raft_log SET payload = 'other' WHERE log_index = 2",
    )
    .await;
    change(&folder, "DELETE FROM raft_log WHERE log_index = 4").await;
    assert_eq!(db.read_log(3..=3).await.unwrap().len(), 1);
    for range in [2..=3, 3..=4] {
        let read = db.read_log(range).await;
        assert!(matches!(read, Err(DbError::Damaged(_))), "{read:?}");
    }
}

#[tokio::test]
async fn an_old_database_gets_no_seal_before_its_level_is_raised() {
    let folder = stopped(UNSEALED).await;
    change(&folder, "UPDATE cluster SET revision = revision + 1").await;
    assert_starts(&folder).await;
    assert!(!file(&folder, end::SUFFIX).exists());
}

#[tokio::test]
async fn the_database_of_a_survivor_is_read_like_a_backup_if_it_is_whole() {
    let mut ids = Vec::new();
    let folder = killed().await;
    for _ in 0..2 {
        let copy = tempfile::tempdir().unwrap();
        fs::copy(file(&folder, ""), file(&copy, "")).unwrap();
        backup::copy_sidecar_files(&file(&folder, ""), &file(&copy, "")).unwrap();
        let (state, label) = backup::read_backup(&file(&copy, "")).await.unwrap();
        assert_eq!(state, dump(ClusterLevel::TOP));
        ids.push(label.backup_id);
    }
    assert_eq!(ids[0], ids[1]);

    flip(&file(&folder, "-wal"), |bytes| bytes.len() - 100);
    let why = backup::read_backup(&file(&folder, "")).await.unwrap_err();
    assert!(why.to_string().contains("lost confirmed changes"), "{why}");
    fs::remove_file(file(&folder, end::SUFFIX)).unwrap();
    let why = backup::read_backup(&file(&folder, "")).await.unwrap_err();
    assert!(why.to_string().contains("the whole data folder"), "{why}");
}

#[tokio::test]
async fn a_survivor_is_only_read_from_its_folder_at_every_level() {
    for level in [UNSEALED, ClusterLevel::TOP] {
        let folder = stopped(level).await;
        let [piped, whole] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        for copy in [&piped, &whole] {
            fs::copy(file(&folder, ""), file(copy, "")).unwrap();
        }
        let why = backup::read_data_folder_state(piped.path())
            .await
            .unwrap_err();
        assert!(why.to_string().contains("the whole data folder"), "{why}");
        let state = backup::read_data_folder_state(folder.path()).await.unwrap();
        assert_eq!(state, dump(level));
        let why = backup::read_backup(&file(&piped, "")).await.unwrap_err();
        assert!(why.to_string().contains("the whole data folder"), "{why}");
        backup::copy_sidecar_files(&file(&folder, ""), &file(&whole, "")).unwrap();
        let (state, _) = backup::read_backup(&file(&whole, "")).await.unwrap();
        assert_eq!(state, dump(level));
    }
}
