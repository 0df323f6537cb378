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
use super::{
    BROKER_COLUMNS, GATEWAY_COLUMNS, STATS, TOPIC_COLUMNS, TopicSortArg, number_cell,
    with_page_size,
};
use crate::access::{AccessFlags, OutputFormat};
use crate::output::{TextTable, count_with_noun};
use crate::request::{print_response, rest_client};
use crate::rest::{RestResponse, with_query};
use crate::screen::TerminalScreen;
use crate::table::{Column, cell, lag_and_skipped_cell, render_table};
use crate::watch::{self, WatchLoop};

const KEY_HELP: &str = "  a all  b brokers  t topics  g groups  s sort";
const ROWS_MAX: u32 = 200;
/// Rows of each list if the output is no screen.
const PRINTED_ROWS: usize = 10;
const PROBLEMS_SHOWN: usize = 3;
/// Names are never cut to fewer characters.
const NAME_WIDTH_MIN: usize = 20;

const GROUP_COLUMNS: &[Column<GroupSummary>] = &[
    ("GROUP", |row| cell(&row.group_id)),
    ("STATE", |row| cell(&row.state)),
    ("MEMBERS", |row| cell(&row.member_count)),
    ("CONSUMED/S", |row| number_cell(row.consumed_per_second)),
    ("LAG", |row| {
        lag_and_skipped_cell(row.lag, row.lag_incomplete, row.skipped_offsets)
    }),
    ("TOPICS", |row| cell(&row.topics)),
];

#[derive(Args)]
pub struct TopArgs {
    /// The order of the topics.
    #[arg(long, value_name = "COLUMN", default_value = "in")]
    sort: TopicSortArg,
    /// Time between two updates.
    #[arg(long, value_name = "SECONDS", default_value = "2", value_parser = watch::parse_interval)]
    interval: Duration,
    /// Print once. That is also what happens without a terminal, and for JSON.
    #[arg(long)]
    once: bool,
    #[command(flatten)]
    access: AccessFlags,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum TopView {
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

impl TopArgs {
    pub async fn run(self) -> anyhow::Result<()> {
        let access = &self.access;
        let is_live =
            !self.once && access.output == OutputFormat::Table && TerminalScreen::is_supported();
        let (view, order) = (Cell::new(TopView::All), Cell::new(self.sort));
        let refresh = async || {
            let overview = fetch_overview(access, order.get()).await?;
            print_response(access, &overview, |all| {
                all.render(view.get(), order.get(), is_live.then(TerminalScreen::rows))
            })
        };
        if !is_live {
            return refresh().await;
        }
        let on_key = |key| {
            let orders = TopicSortArg::value_variants();
            match key {
                'a' => view.set(TopView::All),
                'b' => view.set(TopView::Brokers),
                't' => view.set(TopView::Topics),
                'g' => view.set(TopView::Groups),
                's' => order.set(orders[(order.get() as usize + 1) % orders.len()]),
                _ => return false,
            }
            true
        };
        WatchLoop {
            access,
            interval: self.interval,
            command: &|| Box::pin(refresh()),
            key_help: KEY_HELP,
            on_key: &on_key,
        }
        .run()
        .await
    }
}

async fn fetch_overview(
    access: &AccessFlags,
    order: TopicSortArg,
) -> anyhow::Result<RestResponse<Overview>> {
    let client = rest_client(access)?;
    let query = TopicStatsQuery {
        internal: Some(false),
        sort: Some(order.into()),
        ..Default::default()
    };
    let topics = with_page_size(&with_query("/v1/stats/topics", &query), Some(ROWS_MAX));
    let groups = with_page_size("/v1/groups?sort=lag", Some(ROWS_MAX));
    let sampled = async {
        // The list renews the sample, which the other routes then share.
        let topics = client.get_document(&topics).await?;
        let others = tokio::try_join!(
            client.get_document(&groups),
            client.get_document(STATS),
            client.get_document(HISTORY)
        )?;
        Ok((topics, others))
    };
    let (cluster, health, (topics, (groups, stats, history))) = tokio::try_join!(
        client.get_document("/v1/cluster"),
        client.get_document("/v1/cluster/health"),
        sampled
    )?;
    Ok(RestResponse::from_document(json!({
        "cluster": cluster, "health": health, "stats": stats, "history": history, "topics": topics, "groups": groups,
    }))?)
}

impl Overview {
    fn render(&self, view: TopView, order: TopicSortArg, rows: Option<usize>) -> String {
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
        let width = rows.map_or(usize::MAX, |_| TerminalScreen::columns());
        let lists = [
            (
                TopView::Brokers,
                render_table(BROKER_COLUMNS, &stats.brokers),
                stats.brokers.len(),
                "",
            ),
            (
                TopView::Topics,
                render_fitted_table(TOPIC_COLUMNS, &topics.topics, width),
                topics.total_count,
                by.as_str(),
            ),
            (
                TopView::Groups,
                render_fitted_table(GROUP_COLUMNS, &groups.groups, width),
                groups.total_count,
                of_groups,
            ),
        ];
        let mut limit = ROWS_MAX as usize;
        if view == TopView::All {
            text += &render_section(&render_charts(&self.history), limit, 0, "");
            let available =
                rows.map(|rows| rows.saturating_sub(text.lines().count() + 2 * lists.len()));
            limit = available.map_or(PRINTED_ROWS, |available| {
                rows_per_list(&lists.each_ref().map(|list| list.2), available)
            });
        }
        for (_, table, count, remark) in lists
            .iter()
            .filter(|list| view == TopView::All || view == list.0)
        {
            text += &render_section(table, limit, *count, remark);
        }
        if view == TopView::Brokers {
            text += &render_section(
                &render_table(GATEWAY_COLUMNS, &stats.gateways),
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
            style(count_with_noun(health.problems.len(), "problem")).red()
        };
        let mut text = format!(
            "{}  {} of {} up, {}, {}, {} moving\n",
            state.bold(),
            cluster
                .broker_count
                .saturating_sub(cluster.fenced_broker_count),
            count_with_noun(cluster.broker_count, "broker"),
            count_with_noun(cluster.gateway_count, "gateway"),
            count_with_noun(cluster.partition_count, "partition"),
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
fn render_fitted_table<T>(columns: &[Column<T>], rows: &[T], width: usize) -> String {
    let figures = render_table(&columns[1..columns.len() - 1], rows);
    let taken = figures.lines().map(str::len).max().unwrap_or(0) + 2;
    let available = width.saturating_sub(taken).max(NAME_WIDTH_MIN);
    let mut fitted = TextTable::new(&Vec::from_iter(columns.iter().map(|(title, _)| *title)));
    for row in rows {
        let mut cells = Vec::from_iter(columns.iter().map(|(_, shown)| shown(row)));
        let mut name = Vec::from_iter(cells[0].chars());
        if name.len() > available {
            let end = name.split_off(name.len() - (available - 1) / 2);
            name.truncate(available / 2);
            cells[0] = name.into_iter().chain(['…']).chain(end).collect();
        }
        fitted.add_row(cells);
    }
    fitted.render()
}

/// The first `limit` rows of a list that has `count`. The remark goes into the empty line above.
fn render_section(table: &str, limit: usize, count: usize, remark: &str) -> String {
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
        titles.len().min(TerminalScreen::columns())
    );
    let mut text = format!(
        "{}\n{}\n",
        style(remark.trim_end()).dim(),
        style(titles).bold()
    );
    text.extend(lines.take(limit).flat_map(|line| [line, "\n"]));
    text
}

/// The most rows for each list with which all fit into `available` lines. Short lists leave their share to the others.
fn rows_per_list(counts: &[usize], available: usize) -> usize {
    let fits =
        |limit: &usize| counts.iter().map(|count| count.min(limit)).sum::<usize>() <= available;
    (1..=ROWS_MAX as usize).rev().find(fits).unwrap_or(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_share_the_screen_and_say_what_they_leave_out() {
        assert_eq!(
            [0, 9, 23].map(|available| rows_per_list(&[3, 1_000, 50], available)),
            [1, 3, 10]
        );
        let shown = render_section("GROUP\na\nb\nc\n", 2, 50, "by lag");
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
        let shown = render_fitted_table(TOPIC_COLUMNS, &topics, 80);
        assert!(shown.find("LAG").unwrap() + 3 <= 80, "{shown}");
        assert!(
            shown.contains("\nstartx") && shown.contains("x…x") && shown.contains("xend "),
            "{shown}"
        );
        assert_eq!(
            render_fitted_table(TOPIC_COLUMNS, &topics, usize::MAX),
            render_table(TOPIC_COLUMNS, &topics)
        );
    }
}
