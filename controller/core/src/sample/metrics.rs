//! Metrics of groups and topics, from the last scheduled sample.
//!
//! Invariants: only the leader has their series. An unknown value or a deleted group has none. A family has at most
//! `telemetry.metrics-series-max` series: those with the highest values.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

use super::SampleView;
use super::summary::{ClusterSample, GROUP_STATES, GROUP_TYPES, GroupSums, GroupTopicProgress};

/// Clients choose group ids, of up to 32 KiB. A group with a longer id than this has no series.
const LABEL_MAX_BYTES: usize = 1024;

/// Name, type, labels and help, in the order of `SampleSeries::families`.
const FAMILIES: [(&str, MetricType, &[&str], &str); 8] = [
    (
        "chronik_group_lag_offsets",
        MetricType::Gauge,
        &["group", "topic"],
        "Offsets that a group can still read in a topic, with transaction markers; on the leader.",
    ),
    (
        "chronik_group_skipped_offsets",
        MetricType::Gauge,
        &["group", "topic"],
        "Offsets deleted before a group read them, until it commits a later one; on the leader.",
    ),
    (
        "chronik_group_lag_incomplete",
        MetricType::Gauge,
        &["group", "topic"],
        "1 while a lag is partly unknown or an offset is beyond the end, otherwise 0; on the leader.",
    ),
    (
        "chronik_group_consumed_offsets",
        MetricType::Counter,
        &["group", "topic"],
        "How far a group's offsets in a topic have advanced; on the leader.",
    ),
    (
        "chronik_group_members",
        MetricType::Gauge,
        &["group", "type"],
        "Members of a group; on the leader.",
    ),
    (
        "chronik_groups",
        MetricType::Gauge,
        &["type", "state"],
        "Groups, by type and state; on the leader.",
    ),
    (
        "chronik_topic_size_bytes",
        MetricType::Gauge,
        &["topic"],
        "Bytes of the records in one copy of a topic on the disks; on the leader.",
    ),
    (
        "chronik_sample_series_omitted",
        MetricType::Gauge,
        &["kind"],
        "Series beyond telemetry.metrics-series-max, or with a group id above 1 KiB; on the leader.",
    ),
];

/// Cheap to clone; all clones feed the same metrics.
#[derive(Debug, Clone)]
pub struct SampleMetrics {
    series: Arc<ArcSwap<SampleSeries>>,
    seconds: Histogram,
    missing_brokers: Gauge,
}

#[derive(Debug, Default)]
pub(crate) struct SampleSeries {
    families: [Vec<SeriesRow<String>>; 8],
    missing_brokers: usize,
}

/// A value and its labels. A family with one label ignores the second.
type SeriesRow<T> = (u64, [T; 2]);

impl Default for SampleMetrics {
    fn default() -> Self {
        Self {
            series: Arc::default(),
            seconds: Histogram::new(exponential_buckets(0.002, 2.0, 11)),
            missing_brokers: Gauge::default(),
        }
    }
}

impl SampleMetrics {
    pub fn register(&self, registry: &mut Registry) {
        registry.register(
            "chronik_sample_duration_seconds",
            "Time to take a scheduled sample of all brokers",
            self.seconds.clone(),
        );
        registry.register(
            "chronik_sample_missing_brokers",
            "Active brokers that did not answer for the last sample; valid on the leader",
            self.missing_brokers.clone(),
        );
        registry.register_collector(Box::new(self.clone()));
    }

    /// Gives each family a series, for the manual.
    #[cfg(feature = "testing")]
    pub fn add_example_series(&self) {
        let families = FAMILIES.map(|_| to_owned_rows(vec![(0, ["example"; 2])]));
        self.series.store(Arc::new(SampleSeries {
            families,
            missing_brokers: 0,
        }));
    }

    pub(crate) fn publish(&self, series: SampleSeries, took: Duration) {
        self.seconds.observe(took.as_secs_f64());
        self.missing_brokers
            .set(i64::try_from(series.missing_brokers).unwrap_or(i64::MAX));
        self.series.store(Arc::new(series));
    }

    pub(crate) fn clear(&self) {
        self.missing_brokers.set(0);
        self.series.store(Arc::default());
    }
}

impl Collector for SampleMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let series = self.series.load_full();
        for ((name, kind, names, help), rows) in FAMILIES.into_iter().zip(&series.families) {
            let mut family = encoder.encode_descriptor(name, help, None, kind)?;
            for (value, labels) in rows {
                let labels: Vec<_> = names
                    .iter()
                    .copied()
                    .zip(labels.iter().map(String::as_str))
                    .collect();
                let line = family.encode_family(&labels)?;
                match kind {
                    MetricType::Counter => ConstCounter::new(*value).encode(line)?,
                    _ => ConstGauge::new(i64::try_from(*value).unwrap_or(i64::MAX)).encode(line)?,
                }
            }
        }
        Ok(())
    }
}

impl SampleSeries {
    pub(crate) fn from_view(SampleView { sample, rates }: &SampleView, max: usize) -> Self {
        let image = &sample.image;
        let mut lags = progress_rows(sample, |_, one| one.lag);
        let mut skipped = progress_rows(sample, |_, one| one.skipped_offsets);
        let mut incomplete = progress_rows(sample, |group, one| {
            group.is_topic_lag_incomplete(one).then_some(1)
        });
        let mut members = Vec::new();
        let mut states: Vec<SeriesRow<&str>> = GROUP_TYPES
            .into_iter()
            .flat_map(|kind| GROUP_STATES.map(|state| (0, [kind, state])))
            .collect();
        for (id, group) in &sample.groups {
            members.extend(
                group
                    .member_count
                    .map(|count| (count, [&**id, &*group.group_type])),
            );
            let labels = [&*group.group_type, &*group.state];
            if let Some((count, _)) = states.iter_mut().find(|(_, of)| *of == labels) {
                *count += 1;
            }
        }
        let topics = image.topics.iter();
        let mut sizes = topics
            .filter_map(|(id, topic)| {
                Some((sample.topics.get(id)?.size_bytes?, [&*topic.name, ""]))
            })
            .collect();
        let omitted = vec![
            (keep_highest(&mut lags, max), ["lag", ""]),
            (keep_highest(&mut skipped, max), ["skipped", ""]),
            (keep_highest(&mut incomplete, max), ["incomplete", ""]),
            (keep_highest(&mut members, max), ["members", ""]),
            (keep_highest(&mut sizes, max), ["size", ""]),
        ];
        let marked = BTreeSet::from_iter(incomplete.iter().map(|(_, labels)| *labels));
        let complete = lags.iter().filter(|(_, labels)| !marked.contains(labels));
        let free_count = max.saturating_sub(incomplete.len());
        incomplete.extend(complete.take(free_count).map(|(_, labels)| (0, *labels)));
        let total = |[group, topic]: [&str; 2]| {
            rates
                .groups
                .get(group)?
                .totals
                .get(image.topic_ids.get(topic)?)
                .copied()
        };
        let consumed = lags
            .iter()
            .map(|(_, labels)| (total(*labels).unwrap_or(0), *labels))
            .collect();
        let active = image.brokers.values().filter(|broker| !broker.fenced);
        Self {
            families: [
                lags, skipped, incomplete, consumed, members, states, sizes, omitted,
            ]
            .map(to_owned_rows),
            missing_brokers: active
                .filter(|broker| !sample.brokers.contains_key(&broker.broker_id))
                .count(),
        }
    }
}

/// A row for each group and topic that has the value.
fn progress_rows(
    sample: &ClusterSample,
    value: fn(&GroupSums, &GroupTopicProgress) -> Option<u64>,
) -> Vec<SeriesRow<&str>> {
    let mut rows = Vec::new();
    for (id, group) in &sample.groups {
        rows.extend(group.topics.iter().filter_map(|(topic, one)| {
            Some((
                value(group, one)?,
                [&**id, &*sample.image.topic(*topic)?.name],
            ))
        }));
    }
    rows
}

/// Returns how many rows it has removed.
fn keep_highest(rows: &mut Vec<SeriesRow<&str>>, max: usize) -> u64 {
    let count = rows.len();
    rows.retain(|(_, [first, _])| first.len() <= LABEL_MAX_BYTES);
    rows.sort_unstable_by(|a, b| b.0.cmp(&a.0).then_with(|| a.1.cmp(&b.1)));
    rows.truncate(max);
    (count - rows.len()) as u64
}

fn to_owned_rows(rows: Vec<SeriesRow<&str>>) -> Vec<SeriesRow<String>> {
    rows.into_iter()
        .map(|(value, labels)| (value, labels.map(str::to_owned)))
        .collect()
}
