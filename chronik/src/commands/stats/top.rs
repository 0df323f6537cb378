//! `chronik top`: health, traffic, brokers, the busiest topics and the groups with the most lag, on one screen.

use std::cell::Cell;
use std::time::Duration;

use chronik_rest_types::{
    Cluster, ClusterHealth, GroupSummary, Groups, History, Stats, TopicStatsList, TopicStatsQuery,
};
use clap::{Args, ValueEnum as _};
use console::style;
use serde_json::json;

use super::history::{HISTORY, render_charts};
use super::{BROKERS, GATEWAYS, Order, STATS, TOPICS, first_page, number};
use crate::access::{Access, OutputFormat};
use crate::commands::{Column, cell, client, lag_cell, show, table};
use crate::output::{Table, counted};
use crate::rest::{RestResponse, with_query};
use crate::screen::Screen;
use crate::watch::{self, Watch};

const KEYS: &str = "  a all  b brokers  t topics  g groups  s sort";
const ROWS_MAX: u32 = 200;
/// Rows of each list if the output is no screen.
const PRINTED_ROWS: usize = 10;
const PROBLEMS_SHOWN: usize = 3;
/// Names are never cut to fewer characters.
const NAME_WIDTH_MIN: usize = 20;

const GROUPS: &[Column<GroupSummary>] = &[
    ("GROUP", |row| cell(&row.group_id)),
    ("STATE", |row| cell(&row.state)),
    ("MEMBERS", |row| cell(&row.member_count)),
    ("CONSUMED/S", |row| number(row.consumed_per_second)),
    ("LAG", |row| lag_cell(row.lag, row.lag_incomplete)),
    ("TOPICS", |row| cell(&row.topics)),
];

#[derive(Args)]
pub struct Top {
    /// The order of the topics.
    #[arg(long, value_name = "COLUMN", default_value = "in")]
    sort: Order,
    /// Time between two updates.
    #[arg(long, value_name = "SECONDS", default_value = "2", value_parser = watch::interval)]
    interval: Duration,
    /// Print once. That is also what happens without a terminal, and for JSON.
    #[arg(long)]
    once: bool,
    #[command(flatten)]
    access: Access,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum View {
    All,
    Brokers,
    Topics,
    Groups,
}

#[derive(serde::Deserialize)]
struct Overview {
    cluster: Cluster,
    health: ClusterHealth,
    stats: Stats,
    history: History,
    topics: TopicStatsList,
    groups: Groups,
}

impl Top {
    pub async fn run(self) -> anyhow::Result<()> {
        let access = &self.access;
        let is_live = !self.once && access.output == OutputFormat::Table && Screen::is_possible();
        let (view, order) = (Cell::new(View::All), Cell::new(self.sort));
        let round = async || {
            let overview = fetch(access, order.get()).await?;
            show(access, &overview, |all| {
                all.render(view.get(), order.get(), is_live.then(Screen::rows))
            })
        };
        if !is_live {
            return round().await;
        }
        let on_key = |key| {
            let orders = Order::value_variants();
            match key {
                'a' => view.set(View::All),
                'b' => view.set(View::Brokers),
                't' => view.set(View::Topics),
                'g' => view.set(View::Groups),
                's' => order.set(orders[(order.get() as usize + 1) % orders.len()]),
                _ => return false,
            }
            true
        };
        Watch {
            access,
            interval: self.interval,
            command: &|| Box::pin(round()),
            keys: KEYS,
            on_key: &on_key,
        }
        .run()
        .await
    }
}

async fn fetch(access: &Access, order: Order) -> anyhow::Result<RestResponse<Overview>> {
    let client = client(access)?;
    let query = TopicStatsQuery {
        internal: Some(false),
        sort: Some(order.into()),
        ..Default::default()
    };
    let topics = first_page(&with_query("/v1/stats/topics", &query), Some(ROWS_MAX));
    let groups = first_page("/v1/groups?sort=lag", Some(ROWS_MAX));
    let sampled = async {
        // The list renews the sample, which the other routes then share.
        let topics = client.document(&topics).await?;
        let others = tokio::try_join!(
            client.document(&groups),
            client.document(STATS),
            client.document(HISTORY)
        )?;
        Ok((topics, others))
    };
    let (cluster, health, (topics, (groups, stats, history))) = tokio::try_join!(
        client.document("/v1/cluster"),
        client.document("/v1/cluster/health"),
        sampled
    )?;
    Ok(RestResponse::read(json!({
        "cluster": cluster, "health": health, "stats": stats, "history": history, "topics": topics, "groups": groups,
    }))?)
}

impl Overview {
    fn render(&self, view: View, order: Order, rows: Option<usize>) -> String {
        let Self {
            stats,
            topics,
            groups,
            ..
        } = self;
        let mut text = self.heading();
        let by = order
            .to_possible_value()
            .map(|value| format!("by {}", value.get_name()))
            .unwrap_or_default();
        let of_groups = if groups.complete {
            "by lag"
        } else {
            "by lag, incomplete"
        };
        let width = rows.map_or(usize::MAX, |_| Screen::columns());
        let lists = [
            (
                View::Brokers,
                table(BROKERS, &stats.brokers),
                stats.brokers.len(),
                "",
            ),
            (
                View::Topics,
                fitted(TOPICS, &topics.topics, width),
                topics.total_count,
                by.as_str(),
            ),
            (
                View::Groups,
                fitted(GROUPS, &groups.groups, width),
                groups.total_count,
                of_groups,
            ),
        ];
        let mut limit = ROWS_MAX as usize;
        if view == View::All {
            text += &section(&render_charts(&self.history), limit, 0, "");
            let room = rows.map(|rows| rows.saturating_sub(text.lines().count() + 2 * lists.len()));
            limit = room.map_or(PRINTED_ROWS, |room| {
                fair_limit(&lists.each_ref().map(|list| list.2), room)
            });
        }
        for (_, table, count, remark) in lists
            .iter()
            .filter(|list| view == View::All || view == list.0)
        {
            text += &section(table, limit, *count, remark);
        }
        if view == View::Brokers {
            text += &section(
                &table(GATEWAYS, &stats.gateways),
                limit,
                stats.gateways.len(),
                "",
            );
        }
        text
    }

    fn heading(&self) -> String {
        let Self {
            cluster, health, ..
        } = self;
        let state = if health.healthy {
            style("healthy".to_owned()).green()
        } else {
            style(counted(health.problems.len(), "problem")).red()
        };
        let mut text = format!(
            "{}  {} of {} up, {}, {}, {} moving\n",
            state.bold(),
            cluster
                .broker_count
                .saturating_sub(cluster.fenced_broker_count),
            counted(cluster.broker_count, "broker"),
            counted(cluster.gateway_count, "gateway"),
            counted(cluster.partition_count, "partition"),
            cluster.reassigning_partition_count
        );
        let problems = health
            .problems
            .iter()
            .map(|one| style(cell(&one.detail)).red());
        let warnings = health
            .warnings
            .iter()
            .map(|one| style(cell(&one.detail)).yellow());
        text.extend(
            problems
                .chain(warnings)
                .take(PROBLEMS_SHOWN)
                .map(|line| format!("{line}\n")),
        );
        text
    }
}

/// A table whose names lose their middle where they would push the figures out of `width`. The last column is text.
fn fitted<T>(columns: &[Column<T>], rows: &[T], width: usize) -> String {
    let figures = table(&columns[1..columns.len() - 1], rows);
    let taken = figures.lines().map(str::len).max().unwrap_or(0) + 2;
    let room = width.saturating_sub(taken).max(NAME_WIDTH_MIN);
    let mut fitted = Table::new(&Vec::from_iter(columns.iter().map(|(title, _)| *title)));
    for row in rows {
        let mut cells = Vec::from_iter(columns.iter().map(|(_, shown)| shown(row)));
        let mut name = Vec::from_iter(cells[0].chars());
        if name.len() > room {
            let end = name.split_off(name.len() - (room - 1) / 2);
            name.truncate(room / 2);
            cells[0] = name.into_iter().chain(['…']).chain(end).collect();
        }
        fitted.row(cells);
    }
    fitted.render()
}

/// The first `limit` rows of a list that has `count`. The remark goes into the empty line above.
fn section(table: &str, limit: usize, count: usize, remark: &str) -> String {
    let mut lines = table.lines();
    let part = if count > limit {
        format!("{limit} of {count} ")
    } else {
        String::new()
    };
    let titles = lines.next().unwrap_or_default();
    let remark = format!(
        "{:>1$}",
        (part + remark).trim_end(),
        titles.len().min(Screen::columns())
    );
    let mut text = format!(
        "{}\n{}\n",
        style(remark.trim_end()).dim(),
        style(titles).bold()
    );
    text.extend(lines.take(limit).flat_map(|line| [line, "\n"]));
    text
}

/// The most rows for each list with which all fit into `room`. Short lists leave their share to the others.
fn fair_limit(counts: &[usize], room: usize) -> usize {
    let fits = |limit: &usize| counts.iter().map(|count| count.min(limit)).sum::<usize>() <= room;
    (1..=ROWS_MAX as usize).rev().find(fits).unwrap_or(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_share_the_screen_and_say_what_they_leave_out() {
        assert_eq!(
            [0, 9, 23].map(|room| fair_limit(&[3, 1_000, 50], room)),
            [1, 3, 10]
        );
        let shown = section("GROUP\na\nb\nc\n", 2, 50, "by lag");
        assert_eq!(
            console::strip_ansi_codes(&shown),
            "2 of 50 by lag\nGROUP\na\nb\n"
        );
    }

    #[test]
    fn a_long_name_leaves_room_for_the_figures() {
        let topics = [chronik_rest_types::TopicStats {
            name: format!("start{}end", "x".repeat(62)),
            ..Default::default()
        }];
        let shown = fitted(TOPICS, &topics, 80);
        assert!(shown.find("LAG").unwrap() + 3 <= 80, "{shown}");
        assert!(
            shown.contains("\nstartx") && shown.contains("x…x") && shown.contains("xend "),
            "{shown}"
        );
        assert_eq!(fitted(TOPICS, &topics, usize::MAX), table(TOPICS, &topics));
    }
}
