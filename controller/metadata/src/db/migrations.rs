//! The steps that bring a database of any released version to the schema of its cluster level.
//!
//! Invariant: a database has no migration above its level or the floor, whichever is higher, because the previous
//! release refuses one that it does not have. A level and its migrations are stored in one transaction.

use std::sync::{Arc, LazyLock};

use chronik_types::cluster_level::ClusterLevel;
use chronik_types::resource_configs::ResourceEntry;
use sqlx::migrate::{Migration, MigrationType, Migrator};
use sqlx::{SqlSafeStr, SqliteConnection};

use super::DbError;
use crate::legacy::UNSTORED_LEVEL;

/// Version, level, description and SQL.
type MigrationStep = (i64, ClusterLevel, &'static str, &'static str);

/// Versions rise, and levels never fall. A released step never changes: the database holds its checksum.
///
/// `sqlx::migrate!` would collect them, but it compiles SQLite a second time, for the compiler's own use.
const MIGRATIONS: &[MigrationStep] = &[
    (
        1,
        ClusterLevel::FLOOR,
        "create raft",
        include_str!("../../../../migrations/0001_create_raft.sql"),
    ),
    (
        2,
        ClusterLevel::FLOOR,
        "create state",
        include_str!("../../../../migrations/0002_create_state.sql"),
    ),
    (
        3,
        ClusterLevel::FLOOR,
        "add reassignment",
        include_str!("../../../../migrations/0003_add_reassignment.sql"),
    ),
    (
        4,
        ClusterLevel::FLOOR,
        "add broker drain",
        include_str!("../../../../migrations/0004_add_broker_drain.sql"),
    ),
    (
        5,
        ClusterLevel::FLOOR,
        "add cluster settings",
        include_str!("../../../../migrations/0005_add_cluster_settings.sql"),
    ),
    (
        6,
        ClusterLevel::FLOOR,
        "create identity",
        include_str!("../../../../migrations/0006_create_identity.sql"),
    ),
    (
        7,
        ClusterLevel::FLOOR,
        "add restores",
        include_str!("../../../../migrations/0007_add_restores.sql"),
    ),
    (
        8,
        ClusterLevel::FLOOR,
        "create backup",
        include_str!("../../../../migrations/0008_create_backup.sql"),
    ),
    (
        9,
        ClusterLevel::FLOOR,
        "add transaction version",
        include_str!("../../../../migrations/0009_add_transaction_version.sql"),
    ),
    (
        10,
        ClusterLevel::FLOOR,
        "create resource configs",
        include_str!("../../../../migrations/0010_create_resource_configs.sql"),
    ),
    #[cfg(test)]
    tests::STEP,
];

static MIGRATOR: LazyLock<Migrator> = LazyLock::new(|| {
    let migration = |&(version, _, description, sql): &MigrationStep| {
        let (sql, has_no_own_transaction) = (sql.into_sql_str(), true);
        Migration::new(
            version,
            description.into(),
            MigrationType::Simple,
            sql,
            has_no_own_transaction,
        )
    };
    Migrator::with_migrations(MIGRATIONS.iter().map(migration).collect())
});

/// Runs the missing migrations up to `level`, and at least those of the floor, in the caller's transaction.
pub async fn migrate(
    connection: &mut SqliteConnection,
    level: ClusterLevel,
) -> Result<(), DbError> {
    if level > ClusterLevel::TOP {
        return Err(DbError::LevelTooHigh(level));
    }
    let level = level.max(ClusterLevel::FLOOR);
    let last = MIGRATIONS.iter().rfind(|(_, needed, ..)| *needed <= level);
    let last = last.map_or(0, |(version, ..)| *version);
    // `run_direct`, because the future of `run` is not `Send`.
    let done = MIGRATOR.run_direct(Some(last), connection, false).await;
    done.map_err(|error| DbError::Migrate(Arc::new(error)))
}

/// The level of a database of any release, also of a later one.
pub async fn stored_level(connection: &mut SqliteConnection) -> Result<ClusterLevel, sqlx::Error> {
    if !has_table(connection, "resource_configs").await? {
        return Ok(UNSTORED_LEVEL);
    }
    let row: Option<String> = sqlx::query_scalar(
        "SELECT json_object('kind', kind, 'name', name, 'configs', json(configs))
         FROM resource_configs WHERE kind = 'cluster' AND name = 'level'",
    )
    .fetch_optional(connection)
    .await?;
    let Some(row) = row else {
        return Ok(UNSTORED_LEVEL);
    };
    let resource: ResourceEntry =
        serde_json::from_str(&row).map_err(|error| sqlx::Error::Decode(error.into()))?;
    let level = ClusterLevel::from_resources(&[resource])
        .map_err(|error| sqlx::Error::Decode(error.into()))?;
    Ok(level.unwrap_or(UNSTORED_LEVEL))
}

/// Whether this version of the program has the migration.
pub fn is_known_migration(version: i64) -> bool {
    MIGRATOR.version_exists(version)
}

pub async fn has_table(connection: &mut SqliteConnection, name: &str) -> Result<bool, sqlx::Error> {
    sqlx::query_scalar(
        "SELECT EXISTS (SELECT 1 FROM sqlite_schema WHERE type = 'table' AND name = ?)",
    )
    .bind(name)
    .fetch_one(connection)
    .await
}

#[cfg(test)]
#[path = "migrations_test.rs"]
mod tests;
