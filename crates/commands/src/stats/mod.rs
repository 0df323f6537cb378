//! `chronik cluster stats` and `chronik topic stats`: rates, sizes and lag from the leading controller's sample.
//!
//! Invariant: a figure that is unknown is shown as `-`, never as 0.

pub mod history;
pub(crate) mod offsets;
pub mod top;

use chronik_rest_types::{
    BrokerStats, GatewayStats, PageQuery, ProcessUsage, Stats, TopicSort, TopicStats,
    TopicStatsList, TopicStatsQuery,
};
use clap::{Args, ValueEnum};

use crate::paths::STATS;
use crate::request::get_fresh_and_print;
use crate::rest::with_query;
use crate::table::{Column, cell, kind_labels, lag_cell, render_labelled, render_table, size_cell};
use crate::units;
use crate::watch::ReadFlags;

const BROKER_COLUMNS: &[Column<BrokerStats>] = &[
    ("BROKER", |row| cell(&row.broker_id)),
    ("RECORDS/S", |row| {
        number_cell(row.rates.records_in_per_second)
    }),
    ("IN/S", |row| byte_rate_cell(row.rates.bytes_in_per_second)),
    ("OUT/S", |row| {
        byte_rate_cell(row.rates.bytes_out_per_second)
    }),
    ("STORED", |row| size_cell(row.disk_bytes)),
    ("FREE", |row| {
        size_cell(row.disk.as_ref().map(|disk| disk.available_bytes))
    }),
    ("FSYNC", |row| {
        cell(&row.fsync_ms.map(|millis| format!("{millis:.1}ms")))
    }),
    ("CPU", |row| cpu_cell(&row.process)),
    ("MEMORY", |row| memory_cell(&row.process)),
    ("BUDGET", |row| budget_cell(&row.process)),
];
const GATEWAY_COLUMNS: &[Column<GatewayStats>] = &[
    ("GATEWAY", |row| cell(&row.gateway_id)),
    ("CONNECTIONS", |row| cell(&row.connection_count)),
    ("REQUESTS/S", |row| number_cell(row.requests_per_second)),
    ("IN/S", |row| byte_rate_cell(row.bytes_in_per_second)),
    ("OUT/S", |row| byte_rate_cell(row.bytes_out_per_second)),
    ("CPU", |row| cpu_cell(&row.process)),
    ("MEMORY", |row| memory_cell(&row.process)),
    ("BUDGET", |row| budget_cell(&row.process)),
];
const TOPIC_COLUMNS: &[Column<TopicStats>] = &[
    ("TOPIC", |row| cell(&row.name)),
    ("PARTITIONS", |row| cell(&row.partition_count)),
    ("RECORDS/S", |row| {
        number_cell(row.usage.rates.records_in_per_second)
    }),
    ("IN/S", |row| {
        byte_rate_cell(row.usage.rates.bytes_in_per_second)
    }),
    ("OUT/S", |row| {
        byte_rate_cell(row.usage.rates.bytes_out_per_second)
    }),
    ("SIZE", |row| size_cell(row.usage.total_bytes)),
    ("OFFSETS", |row| cell(&row.usage.offset_count)),
    ("LAG", |row| {
        lag_cell(row.usage.lag, row.usage.lag_incomplete)
    }),
    ("STATE", |row| {
        let offline_count = row.offline_count.unwrap_or(row.leaderless_count);
        let state = match (offline_count, row.under_replicated_count) {
            (0, 0) => "ok".to_owned(),
            (0, count) => format!("{count} under-replicated"),
            (count, _) => format!("{count} offline"),
        };
        [vec![state], kind_labels(row.tiered, row.mirror.as_deref())]
            .concat()
            .join(", ")
    }),
];

#[derive(Args)]
pub struct TopicStatsArgs {
    /// Only this topic.
    name: Option<String>,
    /// Only topics whose name contains this text, in any case.
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    /// The order. Numbers begin with the highest.
    #[arg(long, value_name = "COLUMN", default_value = "name")]
    sort: TopicSortArg,
    /// Show at most this many topics.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    limit: Option<u32>,
    /// Include internal topics, such as __consumer_offsets.
    #[arg(long)]
    internal: bool,
    #[command(flatten)]
    reading: ReadFlags,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum TopicSortArg {
    In,
    Out,
    Records,
    Size,
    Lag,
    Partitions,
    Name,
}

impl From<TopicSortArg> for TopicSort {
    fn from(order: TopicSortArg) -> Self {
        match order {
            TopicSortArg::In => Self::BytesIn,
            TopicSortArg::Out => Self::BytesOut,
            TopicSortArg::Records => Self::RecordsIn,
            TopicSortArg::Size => Self::Size,
            TopicSortArg::Lag => Self::Lag,
            TopicSortArg::Partitions => Self::Partitions,
            TopicSortArg::Name => Self::Name,
        }
    }
}

impl TopicStatsArgs {
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let query = TopicStatsQuery {
            internal: (!self.internal && self.name.is_none()).then_some(false),
            topic: self.name,
            search: self.search,
            sort: Some(self.sort.into()),
            ..TopicStatsQuery::default()
        };
        let path = with_page_size(&with_query("/v1/stats/topics", &query), self.limit);
        get_fresh_and_print(&self.reading, &path, |list: &TopicStatsList| {
            render_table(TOPIC_COLUMNS, &list.topics)
        })
        .await
    }
}

pub(crate) fn render_cluster(stats: &Stats) -> String {
    let cluster = &stats.cluster;
    let lines = [
        ("sampled at", units::format_time(stats.sampled_at_ms)),
        (
            "records/s",
            number_cell(cluster.rates.records_in_per_second),
        ),
        ("in/s", byte_rate_cell(cluster.rates.bytes_in_per_second)),
        ("out/s", byte_rate_cell(cluster.rates.bytes_out_per_second)),
        ("stored", size_cell(cluster.disk_bytes)),
        ("groups", cell(&cluster.group_count)),
        ("lag", lag_cell(cluster.lag, cluster.lag_incomplete)),
    ];
    [
        render_labelled(12, &lines),
        render_table(BROKER_COLUMNS, &stats.brokers),
        render_table(GATEWAY_COLUMNS, &stats.gateways),
    ]
    .join("\n")
}

fn with_page_size(path: &str, page_size: Option<u32>) -> String {
    with_query(
        path,
        &PageQuery {
            page_size,
            page_token: None,
        },
    )
}

fn byte_rate_cell(rate: Option<f64>) -> String {
    size_cell(rate.map(|rate| rate.ceil() as u64))
}

/// Only a true 0 is shown as 0.
fn number_cell(value: Option<f64>) -> String {
    cell(&value.map(|value| {
        if value < 10.0 && value.fract() > 0.0 {
            format!("{:.1}", value.max(0.1))
        } else {
            format!("{value:.0}")
        }
    }))
}

fn cpu_cell(process: &Option<ProcessUsage>) -> String {
    let cores = process.as_ref().and_then(|process| process.cpu_cores);
    cell(&cores.map(|cores| format!("{:.0}%", cores * 100.0)))
}

fn memory_cell(process: &Option<ProcessUsage>) -> String {
    size_cell(process.as_ref().and_then(|process| process.memory_bytes))
}

fn budget_cell(process: &Option<ProcessUsage>) -> String {
    size_cell(
        process
            .as_ref()
            .and_then(|process| process.memory_budget_bytes),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_and_small_figures_are_not_shown_as_zero() {
        assert_eq!(
            [None, Some(0.0), Some(0.01), Some(1234.6)].map(number_cell),
            ["-", "0", "0.1", "1235"]
        );
        let silent = render_table(
            BROKER_COLUMNS,
            [&BrokerStats {
                broker_id: 7,
                ..Default::default()
            }],
        );
        assert_eq!(
            silent.lines().nth(1).unwrap().replace(' ', ""),
            "7---------"
        );
    }
}
