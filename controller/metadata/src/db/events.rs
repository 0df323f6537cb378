//! Reads and writes the table `events`.
//!
//! Invariant: no migration creates it, because released databases have it without. Snapshots and backups lack it.

use chronik_rest_types::Event;
use sqlx::SqliteConnection;

use super::state_tables::to_json;
use super::{DbError, execute};

/// Creates the table if needed. Returns the oldest event first, and skips unreadable ones: nothing depends on them.
pub async fn load_events(connection: &mut SqliteConnection) -> Result<Vec<Event>, DbError> {
    let create =
        "CREATE TABLE IF NOT EXISTS events (position INTEGER PRIMARY KEY, event TEXT NOT NULL)";
    execute(connection, create).await?;
    let select = "SELECT CAST(event AS BLOB) FROM events ORDER BY position";
    let rows: Vec<Vec<u8>> = sqlx::query_scalar(select).fetch_all(connection).await?;
    Ok(rows
        .iter()
        .filter_map(|row| serde_json::from_slice(row).ok())
        .collect())
}

/// Keeps the newest `events_max`.
pub async fn append_events(
    connection: &mut SqliteConnection,
    events: &[Event],
    events_max: usize,
) -> Result<(), DbError> {
    if events.is_empty() {
        return Ok(());
    }
    sqlx::query("INSERT INTO events (event) SELECT value FROM json_each(?) ORDER BY key")
        .bind(to_json("events", &events)?)
        .execute(&mut *connection)
        .await?;
    sqlx::query("DELETE FROM events WHERE position <= (SELECT max(position) FROM events) - ?")
        .bind(i64::try_from(events_max).unwrap_or(i64::MAX))
        .execute(connection)
        .await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::events::{EventLog, snapshot_gap_events};

    #[tokio::test]
    async fn the_table_and_the_memory_keep_the_newest_events() {
        let folder = tempfile::tempdir().unwrap();
        let mut connection = crate::db::connect(&folder.path().join("db")).await.unwrap();
        assert_eq!(load_events(&mut connection).await.unwrap(), []);
        let all = Vec::from_iter(
            (0..105).flat_map(|revision| snapshot_gap_events(revision, revision + 1, 0)),
        );
        let log = EventLog::default();
        log.set_events_max(100);
        for some in all.chunks(40) {
            append_events(&mut connection, some, log.events_max())
                .await
                .unwrap();
            log.append(some.to_vec());
        }
        execute(&mut connection, "INSERT INTO events (event) VALUES ('?')")
            .await
            .unwrap();
        assert!(load_events(&mut connection).await.unwrap() == all[5..]);
        assert!(
            log.between_revisions(0, u64::MAX)
                .iter()
                .map(|event| &**event)
                .eq(&all[5..])
        );
    }
}
