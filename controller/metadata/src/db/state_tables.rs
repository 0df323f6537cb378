//! Reads and writes the state tables: cluster, controllers, brokers, gateways, topics, partitions, raft_applied.
//!
//! Rows are passed in lists, so that a change of thousands of partitions takes few statements.
//! Inserts name their columns, so that they work before and after a migration that adds one.

use std::collections::BTreeMap;
use std::sync::Arc;

use chronik_rest_types::Event;
use chronik_types::cluster_image::{
    Broker, ClusterSettings, Controller, ControllerRestore, Gateway, Partition, Topic,
};
use chronik_types::cluster_level::ClusterLevel;
use chronik_types::epoch::{BrokerEpoch, LeaderEpoch, PartitionEpoch};
use chronik_types::id::{BrokerId, ControllerId, PartitionIndex, RaftGroupId, TopicId};
use chronik_types::resource_configs::ResourceEntry;
use serde::Serialize;
use serde::de::DeserializeOwned;
use sqlx::{QueryBuilder, Row, Sqlite, SqliteConnection};
use uuid::Uuid;

use super::DbError;
use super::migrations::migrate;
use super::raft_tables::{LogPosition, to_signed, to_unsigned};
use crate::state::{BrokerRow, PendingRestore, SCHEMA_VERSION, StateDump};

/// The last log entry that the state includes, and the membership in force at that entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AppliedRow {
    pub position: Option<LogPosition>,
    pub membership_position: Option<LogPosition>,
    /// JSON.
    pub membership: String,
}

/// The table `cluster`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterRow {
    pub cluster_id: String,
    pub revision: u64,
    pub controller_leader: Option<ControllerId>,
    pub next_raft_group_id: u64,
    pub next_producer_id: i64,
    pub settings: ClusterSettings,
    pub restores: Vec<ControllerRestore>,
    pub pending_restore: Option<PendingRestore>,
}

/// The rows that some applied commands changed, with their new values.
#[derive(Debug, Clone)]
pub struct StateRows {
    pub applied: AppliedRow,
    pub cluster: ClusterRow,
    pub controllers: Vec<Controller>,
    pub removed_controllers: Vec<ControllerId>,
    pub brokers: Vec<BrokerRow>,
    pub removed_brokers: Vec<BrokerId>,
    pub gateways: Vec<Gateway>,
    pub removed_gateways: Vec<String>,
    /// Topics that are written with all their partitions.
    pub topics: Vec<Arc<Topic>>,
    pub removed_topics: Vec<TopicId>,
    pub partitions: Vec<(TopicId, Partition)>,
    /// A resource without configs is removed. A later resource replaces an earlier one.
    pub resources: Vec<ResourceEntry>,
    pub events: Vec<Event>,
    /// How many events stay after those are added.
    pub events_max: usize,
}

pub async fn save_changed_rows(
    connection: &mut SqliteConnection,
    rows: &StateRows,
) -> Result<(), DbError> {
    if let Some(level) = ClusterLevel::from_resources(&rows.resources)? {
        migrate(connection, level).await?;
    }
    save_applied(connection, &rows.applied).await?;
    save_cluster(connection, &rows.cluster).await?;
    super::events::append_events(connection, &rows.events, rows.events_max).await?;
    for removed in &rows.removed_controllers {
        sqlx::query("DELETE FROM controllers WHERE controller_id = ?")
            .bind(to_signed(removed.0))
            .execute(&mut *connection)
            .await?;
    }
    for removed in &rows.removed_brokers {
        sqlx::query("DELETE FROM brokers WHERE broker_id = ?")
            .bind(removed.0)
            .execute(&mut *connection)
            .await?;
    }
    for removed in &rows.removed_gateways {
        sqlx::query("DELETE FROM gateways WHERE gateway_id = ?")
            .bind(removed)
            .execute(&mut *connection)
            .await?;
    }
    for removed in &rows.removed_topics {
        delete_topic(connection, *removed).await?;
    }
    write_json_rows(connection, PUT_CONTROLLERS, &rows.controllers).await?;
    write_json_rows(connection, PUT_BROKERS, &rows.brokers).await?;
    write_json_rows(connection, PUT_GATEWAYS, &rows.gateways).await?;
    for topics in rows.topics.chunks(ROWS_PER_STATEMENT) {
        put_topics(connection, topics).await?;
    }
    write_json_rows(connection, PUT_RESOURCES, &rows.resources).await?;
    write_json_rows(connection, DELETE_EMPTY_RESOURCES, &rows.resources).await?;
    let partitions: Vec<_> = rows.partitions.iter().map(|(id, p)| (*id, p)).collect();
    put_partitions(connection, &partitions).await
}

/// Replaces the whole state with a snapshot.
pub async fn replace_state(
    connection: &mut SqliteConnection,
    dump: &StateDump,
    applied: &AppliedRow,
) -> Result<(), DbError> {
    let level = ClusterLevel::from_resources(&dump.resources)?.unwrap_or(ClusterLevel::FLOOR);
    migrate(connection, level).await?;
    for sql in [
        "DELETE FROM controllers",
        "DELETE FROM brokers",
        "DELETE FROM gateways",
        "DELETE FROM topics",
        "DELETE FROM partitions",
        "DELETE FROM resource_configs",
    ] {
        sqlx::query(sql).execute(&mut *connection).await?;
    }
    let rows = StateRows {
        applied: applied.clone(),
        cluster: ClusterRow {
            cluster_id: dump.cluster_id.clone(),
            revision: dump.revision,
            controller_leader: dump.controller_leader,
            next_raft_group_id: dump.next_raft_group_id,
            next_producer_id: dump.next_producer_id,
            settings: dump.settings.clone(),
            restores: dump.restores.clone(),
            pending_restore: dump.pending_restore.clone(),
        },
        controllers: dump.controllers.clone(),
        removed_controllers: Vec::new(),
        brokers: dump.brokers.clone(),
        removed_brokers: Vec::new(),
        gateways: dump.gateways.clone(),
        removed_gateways: Vec::new(),
        topics: dump.topics.clone(),
        removed_topics: Vec::new(),
        partitions: Vec::new(),
        resources: dump.resources.clone(),
        events: Vec::new(),
        events_max: usize::MAX,
    };
    save_changed_rows(connection, &rows).await
}

/// Loads the whole state. There is none if the database is new.
pub async fn load_state(
    connection: &mut SqliteConnection,
) -> Result<(Option<AppliedRow>, Option<StateDump>), DbError> {
    let applied = load_applied(connection).await?;
    let cluster = sqlx::query(
        "SELECT cluster_id, revision, controller_leader, next_raft_group_id, next_producer_id,
                settings, restores, pending_restore
         FROM cluster",
    )
    .fetch_optional(&mut *connection)
    .await?;
    let Some(row) = cluster else {
        return Ok((applied, None));
    };
    let controller_leader: Option<i64> = row.try_get("controller_leader")?;
    let pending_restore: Option<&str> = row.try_get("pending_restore")?;
    let dump = StateDump {
        schema_version: SCHEMA_VERSION,
        cluster_id: row.try_get("cluster_id")?,
        revision: to_unsigned("revision", row.try_get("revision")?)?,
        controller_leader: controller_leader
            .map(|id| to_unsigned("leader", id))
            .transpose()?
            .map(ControllerId),
        next_raft_group_id: to_unsigned("raft group id", row.try_get("next_raft_group_id")?)?,
        next_producer_id: row.try_get("next_producer_id")?,
        controllers: load_controllers(connection).await?,
        brokers: load_brokers(connection).await?,
        gateways: load_gateways(connection).await?,
        topics: load_topics(connection).await?,
        settings: from_json("settings", row.try_get("settings")?)?,
        restores: from_json("restores", row.try_get("restores")?)?,
        pending_restore: pending_restore
            .map(|text| from_json("pending restore", text))
            .transpose()?,
        resources: load_resources(connection).await?,
    };
    Ok((applied, Some(dump)))
}

const PUT_CONTROLLERS: &str =
    "INSERT OR REPLACE INTO controllers (controller_id, rpc_address, rest_address)
    SELECT value->>'controller_id', value->>'rpc_address', value->>'rest_address'
    FROM json_each(?)";
const PUT_BROKERS: &str = "INSERT OR REPLACE INTO brokers
    (broker_id, incarnation_id, broker_epoch, rpc_address, rack, fenced, storage_id, drain,
     transaction_version)
    SELECT value->>'broker_id', value->>'incarnation_id', value->>'broker_epoch',
           value->>'rpc_address', value->>'rack', value->>'fenced', value->>'storage_id',
           value->>'drain', value->>'transaction_version'
    FROM json_each(?)";
const PUT_GATEWAYS: &str = "INSERT OR REPLACE INTO gateways
    (gateway_id, incarnation_id, rack, endpoints, transaction_version)
    SELECT value->>'gateway_id', value->>'incarnation_id', value->>'rack', value->'endpoints',
           value->>'transaction_version'
    FROM json_each(?)";
const PUT_TOPICS: &str = "INSERT OR REPLACE INTO topics (topic_id, name, configs)
    SELECT value->>'topic_id', value->>'name', value->'configs' FROM json_each(?)";
const PUT_RESOURCES: &str = "INSERT OR REPLACE INTO resource_configs (kind, name, configs)
    SELECT value->>'kind', value->>'name', value->'configs' FROM json_each(?) ORDER BY key";
const DELETE_EMPTY_RESOURCES: &str = "DELETE FROM resource_configs WHERE configs = '{}'
    AND (kind, name) IN (SELECT value->>'kind', value->>'name' FROM json_each(?))";
/// Most rows in one statement; bounds the JSON text in memory.
const ROWS_PER_STATEMENT: usize = 5000;
const PARTITIONS_PER_STATEMENT: usize = 500;

async fn write_json_rows<T: Serialize>(
    connection: &mut SqliteConnection,
    sql: &'static str,
    rows: &[T],
) -> Result<(), DbError> {
    for rows in rows.chunks(ROWS_PER_STATEMENT) {
        sqlx::query(sql)
            .bind(to_json("rows", &rows)?)
            .execute(&mut *connection)
            .await?;
    }
    Ok(())
}

/// Binds each value, because writing and parsing JSON costs about as much as storing a row.
async fn put_partitions(
    connection: &mut SqliteConnection,
    partitions: &[(TopicId, &Partition)],
) -> Result<(), DbError> {
    for part in partitions.chunks(PARTITIONS_PER_STATEMENT) {
        let mut insert = build_partitions_insert(part)?;
        let is_frequent = [1, PARTITIONS_PER_STATEMENT].contains(&part.len());
        insert
            .build()
            .persistent(is_frequent)
            .execute(&mut *connection)
            .await?;
    }
    Ok(())
}

fn build_partitions_insert(
    partitions: &[(TopicId, &Partition)],
) -> Result<QueryBuilder<Sqlite>, DbError> {
    let mut insert = QueryBuilder::<Sqlite>::new(
        "INSERT OR REPLACE INTO partitions (topic_id, partition_index, raft_group_id, replicas,
             isr, leader, leader_epoch, partition_epoch, reassignment, wanted_leader)
         VALUES ",
    );
    for (at, (topic_id, partition)) in partitions.iter().enumerate() {
        let moving = partition
            .reassignment
            .as_ref()
            .map(|moving| to_json("reassignment", moving));
        insert.push(if at == 0 { "(" } else { ", (" });
        insert
            .separated(", ")
            .push_bind(topic_id.to_string())
            .push_bind(partition.partition.0)
            .push_bind(to_signed(partition.raft_group_id.0))
            .push_bind(to_json("replicas", &partition.replicas)?)
            .push_bind(to_json("isr", &partition.isr)?)
            .push_bind(partition.leader.map(|id| id.0))
            .push_bind(partition.leader_epoch.0)
            .push_bind(partition.partition_epoch.0)
            .push_bind(moving.transpose()?)
            .push_bind(partition.wanted_leader.map(|id| id.0));
        insert.push(")");
    }
    Ok(insert)
}

async fn put_topics(
    connection: &mut SqliteConnection,
    topics: &[Arc<Topic>],
) -> Result<(), DbError> {
    #[derive(Serialize)]
    struct TopicRow<'a> {
        topic_id: TopicId,
        name: &'a str,
        configs: &'a BTreeMap<String, String>,
    }
    let rows: Vec<_> = topics
        .iter()
        .map(|t| TopicRow {
            topic_id: t.topic_id,
            name: &t.name,
            configs: &t.configs,
        })
        .collect();
    write_json_rows(connection, PUT_TOPICS, &rows).await?;
    let partitions: Vec<_> = topics
        .iter()
        .flat_map(|t| t.partitions.iter().map(|p| (t.topic_id, p)))
        .collect();
    put_partitions(connection, &partitions).await
}

async fn delete_topic(connection: &mut SqliteConnection, id: TopicId) -> Result<(), DbError> {
    for sql in [
        "DELETE FROM topics WHERE topic_id = ?",
        "DELETE FROM partitions WHERE topic_id = ?",
    ] {
        sqlx::query(sql)
            .bind(id.to_string())
            .execute(&mut *connection)
            .await?;
    }
    Ok(())
}

async fn save_applied(
    connection: &mut SqliteConnection,
    applied: &AppliedRow,
) -> Result<(), DbError> {
    sqlx::query(
        "INSERT OR REPLACE INTO raft_applied
             (id, log_index, term, membership_log_index, membership_term, membership)
         VALUES (1, ?, ?, ?, ?, ?)",
    )
    .bind(applied.position.map(|p| to_signed(p.index)))
    .bind(applied.position.map(|p| to_signed(p.term)))
    .bind(applied.membership_position.map(|p| to_signed(p.index)))
    .bind(applied.membership_position.map(|p| to_signed(p.term)))
    .bind(&applied.membership)
    .execute(connection)
    .await?;
    Ok(())
}

async fn save_cluster(
    connection: &mut SqliteConnection,
    cluster: &ClusterRow,
) -> Result<(), DbError> {
    let pending_restore = cluster.pending_restore.as_ref();
    let pending_restore = pending_restore
        .map(|pending| to_json("pending restore", pending))
        .transpose()?;
    sqlx::query(
        "INSERT OR REPLACE INTO cluster (id, cluster_id, revision, controller_leader,
             next_raft_group_id, next_producer_id, settings, restores, pending_restore)
         VALUES (1, ?, ?, ?, ?, ?, ?, ?, ?)",
    )
    .bind(&cluster.cluster_id)
    .bind(to_signed(cluster.revision))
    .bind(cluster.controller_leader.map(|id| to_signed(id.0)))
    .bind(to_signed(cluster.next_raft_group_id))
    .bind(cluster.next_producer_id)
    .bind(to_json("settings", &cluster.settings)?)
    .bind(to_json("restores", &cluster.restores)?)
    .bind(pending_restore)
    .execute(connection)
    .await?;
    Ok(())
}

async fn load_applied(connection: &mut SqliteConnection) -> Result<Option<AppliedRow>, DbError> {
    type Row = (Option<i64>, Option<i64>, Option<i64>, Option<i64>, String);
    let row: Option<Row> = sqlx::query_as(
        "SELECT log_index, term, membership_log_index, membership_term, membership
         FROM raft_applied",
    )
    .fetch_optional(connection)
    .await?;
    let position = |index: Option<i64>, term: Option<i64>| match (index, term) {
        (Some(index), Some(term)) => Ok::<_, DbError>(Some(LogPosition {
            index: to_unsigned("log index", index)?,
            term: to_unsigned("term", term)?,
        })),
        _ => Ok(None),
    };
    row.map(
        |(index, term, membership_index, membership_term, membership)| {
            Ok(AppliedRow {
                position: position(index, term)?,
                membership_position: position(membership_index, membership_term)?,
                membership,
            })
        },
    )
    .transpose()
}

async fn load_resources(connection: &mut SqliteConnection) -> Result<Vec<ResourceEntry>, DbError> {
    let rows: Vec<String> = sqlx::query_scalar(
        "SELECT json_object('kind', kind, 'name', name, 'configs', json(configs))
         FROM resource_configs ORDER BY kind, name",
    )
    .fetch_all(connection)
    .await?;
    rows.iter().map(|row| from_json("resource", row)).collect()
}

async fn load_controllers(connection: &mut SqliteConnection) -> Result<Vec<Controller>, DbError> {
    let rows: Vec<(i64, String, String)> =
        sqlx::query_as("SELECT controller_id, rpc_address, rest_address FROM controllers")
            .fetch_all(connection)
            .await?;
    rows.into_iter()
        .map(|(id, rpc_address, rest_address)| {
            let controller_id = ControllerId(to_unsigned("controller id", id)?);
            Ok(Controller {
                controller_id,
                rpc_address,
                rest_address,
            })
        })
        .collect()
}

async fn load_brokers(connection: &mut SqliteConnection) -> Result<Vec<BrokerRow>, DbError> {
    let rows = sqlx::query("SELECT * FROM brokers")
        .fetch_all(connection)
        .await?;
    rows.iter()
        .map(|row| {
            let drain: &str = row.try_get("drain")?;
            let broker = Broker {
                broker_id: BrokerId(row.try_get("broker_id")?),
                incarnation_id: parse_uuid(row.try_get("incarnation_id")?)?,
                broker_epoch: BrokerEpoch(to_unsigned(
                    "broker epoch",
                    row.try_get("broker_epoch")?,
                )?),
                rpc_address: row.try_get("rpc_address")?,
                rack: row.try_get("rack")?,
                fenced: row.try_get("fenced")?,
                drain: from_json("drain", &format!("\"{drain}\""))?,
                transaction_version: row.try_get("transaction_version")?,
            };
            let storage_id = parse_uuid(row.try_get("storage_id")?)?;
            Ok(BrokerRow { broker, storage_id })
        })
        .collect()
}

async fn load_gateways(connection: &mut SqliteConnection) -> Result<Vec<Gateway>, DbError> {
    let rows: Vec<(String, String, Option<String>, String, u32)> = sqlx::query_as(
        "SELECT gateway_id, incarnation_id, rack, endpoints, transaction_version FROM gateways",
    )
    .fetch_all(connection)
    .await?;
    rows.into_iter()
        .map(
            |(gateway_id, incarnation_id, rack, endpoints, transaction_version)| {
                Ok(Gateway {
                    gateway_id,
                    incarnation_id: parse_uuid(&incarnation_id)?,
                    rack,
                    endpoints: from_json("endpoints", &endpoints)?,
                    transaction_version,
                })
            },
        )
        .collect()
}

async fn load_topics(connection: &mut SqliteConnection) -> Result<Vec<Arc<Topic>>, DbError> {
    let rows: Vec<(String, String, String)> =
        sqlx::query_as("SELECT topic_id, name, configs FROM topics ORDER BY topic_id")
            .fetch_all(&mut *connection)
            .await?;
    let mut partitions = load_partitions(connection).await?.into_iter().peekable();
    let mut topics = Vec::with_capacity(rows.len());
    for (topic_id, name, configs) in rows {
        let own = std::iter::from_fn(|| partitions.next_if(|(id, _)| *id == topic_id));
        let topic = Topic {
            topic_id: TopicId(parse_uuid(&topic_id)?),
            name: name.into(),
            configs: from_json("configs", &configs)?,
            partitions: own.map(|(_, partition)| partition).collect(),
        };
        topics.push(Arc::new(topic));
    }
    Ok(topics)
}

/// All partitions with their topic's id, ordered by topic and partition index.
async fn load_partitions(
    connection: &mut SqliteConnection,
) -> Result<Vec<(String, Partition)>, DbError> {
    let rows = sqlx::query("SELECT * FROM partitions ORDER BY topic_id, partition_index")
        .fetch_all(connection)
        .await?;
    rows.iter()
        .map(|row| {
            let raft_group_id = to_unsigned("raft group id", row.try_get("raft_group_id")?)?;
            let leader: Option<i32> = row.try_get("leader")?;
            let wanted_leader: Option<i32> = row.try_get("wanted_leader")?;
            let reassignment: Option<&str> = row.try_get("reassignment")?;
            let partition = Partition {
                partition: PartitionIndex(row.try_get("partition_index")?),
                raft_group_id: RaftGroupId(raft_group_id),
                replicas: from_json("replicas", row.try_get("replicas")?)?,
                isr: from_json("isr", row.try_get("isr")?)?,
                leader: leader.map(BrokerId),
                leader_epoch: LeaderEpoch(row.try_get("leader_epoch")?),
                partition_epoch: PartitionEpoch(row.try_get("partition_epoch")?),
                reassignment: reassignment
                    .map(|text| from_json("reassignment", text))
                    .transpose()?,
                wanted_leader: wanted_leader.map(BrokerId),
            };
            Ok((row.try_get("topic_id")?, partition))
        })
        .collect()
}

pub(super) fn parse_uuid(text: &str) -> Result<Uuid, DbError> {
    text.parse().map_err(|_| DbError::Corrupt {
        what: "uuid",
        why: text.to_owned(),
    })
}

pub(super) fn to_json<T: Serialize>(what: &'static str, value: &T) -> Result<String, DbError> {
    serde_json::to_string(value).map_err(|error| DbError::Corrupt {
        what,
        why: error.to_string(),
    })
}

pub(super) fn from_json<T: DeserializeOwned>(what: &'static str, text: &str) -> Result<T, DbError> {
    serde_json::from_str(text).map_err(|error| DbError::Corrupt {
        what,
        why: error.to_string(),
    })
}
