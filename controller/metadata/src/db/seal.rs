//! Keeps the table `seal`: a checksum of the schema and of all rows, and the number of commits (docs/design/damage.md).
//!
//! Invariant: once a database has a seal, every commit updates it, at a cost that follows the changed rows. How the
//! checksum is computed must never change. No migration creates the table, because released databases have it without.

use std::collections::BTreeMap;

use crc_fast::CrcAlgorithm;
use futures::TryStreamExt;
use sqlx::{AssertSqlSafe, SqliteConnection};

use super::migrations::{has_table, stored_level};
use crate::legacy;

const CREATE: &str = "CREATE TABLE IF NOT EXISTS seal (
    id INTEGER PRIMARY KEY CHECK (id = 1),
    commit_count INTEGER NOT NULL,
    checksum INTEGER NOT NULL
) STRICT";
/// Nothing depends on the events, so damage to one is no reason to discard the database.
const COLUMNS: &str =
    "SELECT t.name, c.name FROM sqlite_schema AS t JOIN pragma_table_info(t.name) AS c
    WHERE t.type = 'table' AND t.name NOT IN ('seal', 'events') AND t.name NOT GLOB 'sqlite_*'
    ORDER BY t.name, c.cid";
const SCHEMA_LINES: &str = "SELECT 1, CAST(sql AS BLOB) FROM sqlite_schema
    WHERE sql IS NOT NULL AND name NOT GLOB 'sqlite_*'";

/// The row of the table `seal`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DbSeal {
    pub commit_count: i64,
    pub checksum: i64,
}

/// Updates the seal for one connection. Triggers of that connection list each row that is added or removed.
#[derive(Debug, Default)]
pub struct SealUpdater {
    /// The last seal, with the version of the schema that the triggers were made for.
    last: Option<(DbSeal, i64)>,
}

impl SealUpdater {
    /// Continues the stored seal, if there is one. Must be called before the connection changes a row.
    pub async fn resume(connection: &mut SqliteConnection) -> Result<Self, sqlx::Error> {
        let Some(seal) = load_seal(connection).await? else {
            return Ok(Self::default());
        };
        let version = create_change_triggers(connection).await?;
        Ok(Self {
            last: Some((seal, version)),
        })
    }

    /// The last step before a commit. Returns the number of commits with this one, if the database has a seal.
    pub async fn update(
        &mut self,
        connection: &mut SqliteConnection,
    ) -> Result<Option<i64>, sqlx::Error> {
        if self.last.is_none() && !legacy::is_sealed(stored_level(connection).await?) {
            return Ok(None);
        }
        let version = schema_version(connection).await?;
        let (checksum, version) = match self.last {
            Some((seal, known)) if known == version => {
                let changes = "SELECT sign, line FROM temp.changed_rows".to_owned();
                let difference = sum_checksums(connection, changes).await?;
                (seal.checksum.wrapping_add(difference), version)
            }
            // The first seal, or a migration.
            _ => {
                sqlx::query(CREATE).execute(&mut *connection).await?;
                let version = create_change_triggers(connection).await?;
                (database_checksum(connection).await?, version)
            }
        };
        let seal = DbSeal {
            commit_count: self.last.map_or(0, |(seal, _)| seal.commit_count) + 1,
            checksum,
        };
        sqlx::query("DELETE FROM temp.changed_rows")
            .execute(&mut *connection)
            .await?;
        sqlx::query("INSERT OR REPLACE INTO seal (id, commit_count, checksum) VALUES (1, ?, ?)")
            .bind(seal.commit_count)
            .bind(seal.checksum)
            .execute(connection)
            .await?;
        self.last = Some((seal, version));
        Ok(Some(seal.commit_count))
    }
}

pub async fn load_seal(connection: &mut SqliteConnection) -> Result<Option<DbSeal>, sqlx::Error> {
    if !has_table(connection, "seal").await? {
        return Ok(None);
    }
    let (commit_count, checksum): (i64, i64) =
        sqlx::query_as("SELECT commit_count, checksum FROM seal")
            .fetch_one(connection)
            .await?;
    Ok(Some(DbSeal {
        commit_count,
        checksum,
    }))
}

/// Reads the whole database.
pub async fn database_checksum(connection: &mut SqliteConnection) -> Result<i64, sqlx::Error> {
    let mut checksum = sum_checksums(connection, SCHEMA_LINES.to_owned()).await?;
    for (table, columns) in checksummed_tables(connection).await? {
        let (name, row) = (
            quote_identifier(&table),
            row_expression(&table, &columns, "stored"),
        );
        let rows = format!("SELECT 1, {row} FROM main.{name} AS stored");
        checksum = checksum.wrapping_add(sum_checksums(connection, rows).await?);
    }
    Ok(checksum)
}

/// Adds up the CRCs of the lines that `query` returns, each with its sign. Their order does not matter.
async fn sum_checksums(
    connection: &mut SqliteConnection,
    query: String,
) -> Result<i64, sqlx::Error> {
    let mut lines = sqlx::query_as::<_, (i64, Vec<u8>)>(AssertSqlSafe(query)).fetch(connection);
    let mut total = 0_i64;
    while let Some((sign, bytes)) = lines.try_next().await? {
        let crc = crc_fast::checksum(CrcAlgorithm::Crc64Nvme, &bytes).cast_signed();
        total = total.wrapping_add(crc.wrapping_mul(sign));
    }
    Ok(total)
}

/// Makes the triggers for the present schema, and returns its version. They are temporary, so the file does not have
/// them. A row that `INSERT OR REPLACE` removes is listed only with `recursive_triggers`.
async fn create_change_triggers(connection: &mut SqliteConnection) -> Result<i64, sqlx::Error> {
    let mut statements =
        vec!["CREATE TEMP TABLE IF NOT EXISTS changed_rows (sign INTEGER, line BLOB)".to_owned()];
    for (table, columns) in checksummed_tables(connection).await? {
        let added = format!("(1, {})", row_expression(&table, &columns, "NEW"));
        let removed = format!("(-1, {})", row_expression(&table, &columns, "OLD"));
        let both = format!("{added}, {removed}");
        for (event, rows) in [("INSERT", added), ("DELETE", removed), ("UPDATE", both)] {
            let (trigger, name) = (
                quote_identifier(&format!("{table} {event}")),
                quote_identifier(&table),
            );
            statements.push(format!("DROP TRIGGER IF EXISTS temp.{trigger}"));
            statements.push(format!(
                "CREATE TEMP TRIGGER {trigger} AFTER {event} ON main.{name}
                 BEGIN INSERT INTO changed_rows VALUES {rows}; END"
            ));
        }
    }
    sqlx::query(AssertSqlSafe(statements.join(";\n")))
        .persistent(false)
        .execute(&mut *connection)
        .await?;
    schema_version(connection).await
}

/// The tables that the checksum covers, with their columns.
async fn checksummed_tables(
    connection: &mut SqliteConnection,
) -> Result<BTreeMap<String, Vec<String>>, sqlx::Error> {
    let columns: Vec<(String, String)> = sqlx::query_as(COLUMNS).fetch_all(connection).await?;
    let mut found = BTreeMap::<String, Vec<String>>::new();
    for (table, column) in columns {
        found.entry(table).or_default().push(column);
    }
    Ok(found)
}

/// An SQL expression for the bytes of `row`: the table's name and each value as a literal.
fn row_expression(table: &str, columns: &[String], row: &str) -> String {
    let mut parts = vec![format!("'{}'", table.replace('\'', "''"))];
    for column in columns {
        parts.push(format!("quote({row}.{})", quote_identifier(column)));
    }
    format!("CAST(concat_ws(',', {}) AS BLOB)", parts.join(", "))
}

/// Quotes a name for SQL, because a damaged file can have any names.
fn quote_identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

async fn schema_version(connection: &mut SqliteConnection) -> Result<i64, sqlx::Error> {
    sqlx::query_scalar("PRAGMA main.schema_version")
        .fetch_one(connection)
        .await
}
