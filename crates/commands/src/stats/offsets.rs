//! `chronik topic offsets`: the offsets and sizes of a topic's partitions and replicas, as the brokers have them now.

use chronik_rest_types::{PartitionOffsets, ReplicaOffsets, TopicOffsets};
use clap::Args;

use crate::paths::topic_path;
use crate::request::get_and_print;
use crate::table::{Column, cell, leader_cell, render_table, size_cell};
use crate::watch::ReadFlags;

#[derive(Args)]
pub struct TopicOffsetsArgs {
    /// The topic's name.
    name: String,
    /// Show each replica, with its lag and its position in Raft's log.
    #[arg(long)]
    replicas: bool,
    #[command(flatten)]
    reading: ReadFlags,
}

impl TopicOffsetsArgs {
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let render = if self.replicas {
            render_replicas
        } else {
            render_partitions
        };
        get_and_print(
            &self.reading,
            &format!("{}/offsets", topic_path(&self.name)?),
            render,
        )
        .await
    }
}

fn render_partitions(topic: &TopicOffsets) -> String {
    let columns: &[Column<PartitionOffsets>] = &[
        ("PARTITION", |row| cell(&row.partition)),
        ("LEADER", |row| leader_cell(row.leader, row.offline)),
        ("START", |row| cell(&row.start_offset)),
        ("STABLE", |row| cell(&row.last_stable_offset)),
        ("END", |row| cell(&row.end_offset)),
        ("OFFSETS", |row| {
            cell(
                &row.end_offset
                    .zip(row.start_offset)
                    .map(|(end, start)| (end - start).max(0)),
            )
        }),
        ("SIZE", |row| size_cell(row.size_bytes)),
        ("REPLICA-LAG", |row| {
            cell(&Vec::from_iter(
                row.replicas
                    .iter()
                    .map(|one| format!("{}:{}", one.broker_id, cell(&one.lag))),
            ))
        }),
    ];
    render_table(columns, &topic.partitions)
}

fn render_replicas(topic: &TopicOffsets) -> String {
    let columns: &[Column<(&PartitionOffsets, &ReplicaOffsets)>] = &[
        ("PARTITION", |(partition, _)| cell(&partition.partition)),
        ("BROKER", |(_, row)| cell(&row.broker_id)),
        ("STATE", |(partition, row)| match partition.leader {
            _ if row.log_end_offset.is_none() => cell(&"no-answer"),
            Some(leader) if leader == row.broker_id => cell(&"leader"),
            _ => cell(&if row.in_sync {
                "in-sync"
            } else {
                "out-of-sync"
            }),
        }),
        ("LOG-END", |(_, row)| cell(&row.log_end_offset)),
        ("LAG", |(_, row)| cell(&row.lag)),
        ("SIZE", |(_, row)| size_cell(row.size_bytes)),
        ("TERM", |(_, row)| cell(&row.term)),
        ("LAST-INDEX", |(_, row)| cell(&row.last_log_index)),
        ("COMMITTED", |(_, row)| cell(&row.commit_index)),
        ("APPLIED", |(_, row)| cell(&row.applied_index)),
        ("RESTING", |(_, row)| cell(&row.resting)),
    ];
    let rows = topic
        .partitions
        .iter()
        .flat_map(|one| one.replicas.iter().map(move |replica| (one, replica)));
    render_table(columns, &Vec::from_iter(rows))
}
