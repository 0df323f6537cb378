//! `chronik history`: the last hour of the cluster, a broker, a topic or a group, as one-line charts.
//!
//! Invariant: a chart's scale starts at 0, it hides no peak, and it has a gap where a figure is unknown.

use chronik_rest_types::{History, HistoryPoint, HistoryQuery};
use clap::{ArgGroup, Args};

use super::{byte_rate, number};
use crate::commands::read;
use crate::output::{Table, counted};
use crate::rest::with_query;
use crate::screen::Screen;
use crate::units;
use crate::watch::Reading;

pub const HISTORY: &str = "/v1/stats/history";
const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
/// Room for the columns before a chart.
const FIGURES_WIDTH: usize = 36;

/// A title, the figure of a point, and how it is shown.
type Series = (
    &'static str,
    fn(&HistoryPoint) -> Option<f64>,
    fn(Option<f64>) -> String,
);

const SERIES: [Series; 6] = [
    (
        "RECORDS/S",
        |point| point.rates.records_in_per_second,
        number,
    ),
    ("IN/S", |point| point.rates.bytes_in_per_second, byte_rate),
    ("OUT/S", |point| point.rates.bytes_out_per_second, byte_rate),
    (
        "STORED",
        |point| point.disk_bytes.map(|bytes| bytes as f64),
        byte_rate,
    ),
    ("LAG", |point| point.lag.map(|lag| lag as f64), number),
    ("CONSUMED/S", |point| point.consumed_per_second, number),
];

#[derive(Args)]
#[command(group = ArgGroup::new("subject"))]
pub struct ShowHistory {
    /// Of this broker.
    #[arg(long, value_name = "ID", group = "subject")]
    broker: Option<i32>,
    /// Of this topic.
    #[arg(long, value_name = "NAME", group = "subject")]
    topic: Option<String>,
    /// Of this group.
    #[arg(long, value_name = "ID", group = "subject")]
    group: Option<String>,
    /// Only after this time: 2026-01-31T12:00:00Z, Unix time, or an age such as 15m.
    #[arg(long, value_name = "TIME", value_parser = units::parse_time, allow_hyphen_values = true)]
    since: Option<i64>,
    /// List each sample instead of charts.
    #[arg(long)]
    samples: bool,
    #[command(flatten)]
    reading: Reading,
}

impl ShowHistory {
    pub async fn run(self) -> anyhow::Result<()> {
        let query = HistoryQuery {
            broker: self.broker,
            topic: self.topic,
            group: self.group,
            after_ms: self.since,
        };
        let render = if self.samples {
            render_samples
        } else {
            render_charts
        };
        read(&self.reading, &with_query(HISTORY, &query), render).await
    }
}

pub fn render_charts(history: &History) -> String {
    let points = &history.points;
    let Some((first, last)) = points.first().zip(points.last()) else {
        return "no samples: the name is unknown or new, or the controllers have a new leader\n"
            .to_owned();
    };
    let span = format!(
        "{} since {}",
        counted(points.len(), "sample"),
        units::time(first.time_ms)
    );
    let mut table = Table::new(&["", "LAST", "PEAK", &span]);
    let width = Screen::columns().saturating_sub(FIGURES_WIDTH).max(10);
    for (title, figure, shown) in known_series(history) {
        let values: Vec<_> = points.iter().map(figure).collect();
        table.row(vec![
            title.to_lowercase(),
            shown(figure(last)),
            shown(peak(&values)),
            chart(&values, width),
        ]);
    }
    table.render()
}

fn render_samples(history: &History) -> String {
    let series = known_series(history);
    let mut table = Table::new(&Vec::from_iter(
        ["TIME"].into_iter().chain(series.iter().map(|one| one.0)),
    ));
    for point in &history.points {
        let figures = series.iter().map(|(_, figure, shown)| shown(figure(point)));
        table.row(
            [units::time(point.time_ms)]
                .into_iter()
                .chain(figures)
                .collect(),
        );
    }
    table.render()
}

fn known_series(history: &History) -> Vec<Series> {
    SERIES
        .into_iter()
        .filter(|(_, figure, _)| history.points.iter().any(|point| figure(point).is_some()))
        .collect()
}

fn peak(values: &[Option<f64>]) -> Option<f64> {
    values.iter().flatten().copied().reduce(f64::max)
}

fn chart(values: &[Option<f64>], width: usize) -> String {
    let (top, count) = (
        peak(values).unwrap_or(0.0).max(f64::MIN_POSITIVE),
        values.len(),
    );
    let width = width.min(count);
    let columns = (0..width)
        .map(|column| peak(&values[column * count / width..(column + 1) * count / width]));
    let bar = |value: f64| BARS[(value / top * (BARS.len() - 1) as f64).ceil() as usize];
    columns.map(|value| value.map_or(' ', bar)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chart_keeps_peaks_and_gaps() {
        let values = [Some(0.0), Some(1.0), None, None, Some(700.0), Some(0.0)];
        assert_eq!(chart(&values, 80), "▁▂  █▁");
        assert_eq!(chart(&values, 3), "▂ █");
        assert_eq!(chart(&[Some(0.0)], 3), "▁");
    }
}
