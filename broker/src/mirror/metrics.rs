//! The metrics of mirrors, over the partitions that this broker leads.
//!
//! Invariant: a mirror has series only while it is in the image. No series is per topic or partition.

use std::collections::BTreeMap;
use std::fmt;

use chronik_proto::v1::{MirrorPartition, MirrorPhase};
use chronik_telemetry::metrics::{Scrape, on_scrape};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;

use super::status::{MirrorStatus, describe};

/// Name, help and value.
type Row<T> = (&'static str, &'static str, fn(&Values) -> T);

const GAUGES: [Row<f64>; 5] = [
    ("partitions", "Partitions that copy from the source", |v| {
        v.copying
    }),
    (
        "failed_partitions",
        "Partitions that cannot follow the source",
        |v| v.failed,
    ),
    (
        "lag_offsets",
        "Offsets that the source had at the last contact and that are not copied yet",
        |v| v.lag_offsets,
    ),
    (
        "lag_seconds",
        "How far the slowest partition is behind the source",
        |v| v.lag_ms as f64 / 1000.0,
    ),
    (
        "last_contact_seconds",
        "Longest time since the source answered for a partition",
        |v| v.silence_ms as f64 / 1000.0,
    ),
];
const COUNTERS: [Row<u64>; 4] = [
    ("copied_bytes", "Bytes copied from the source", |v| {
        v.counters.copied_bytes.get()
    }),
    ("copied_records", "Records copied from the source", |v| {
        v.counters.copied_records.get()
    }),
    (
        "lost_offsets",
        "Offsets that the source deleted before they were copied",
        |v| v.counters.lost_offsets.get(),
    ),
    (
        "fetch_errors",
        "Failed attempts to fetch a partition",
        |v| v.counters.fetch_errors.get(),
    ),
];

/// Of one mirror. Clones share their values.
#[derive(Clone, Default)]
pub struct Counters {
    pub copied_bytes: Counter,
    pub copied_records: Counter,
    pub lost_offsets: Counter,
    pub fetch_errors: Counter,
}

#[derive(Default)]
struct Values {
    counters: Counters,
    copying: f64,
    failed: f64,
    lag_offsets: f64,
    lag_ms: u64,
    silence_ms: u64,
}

pub fn register(registry: &mut Registry, status: MirrorStatus) {
    on_scrape(registry, move |scrape| write(scrape, &read(&status)));
}

pub fn register_examples(registry: &mut Registry) {
    on_scrape(registry, |scrape| {
        write(scrape, &[Default::default()].into())
    });
}

fn read(status: &MirrorStatus) -> BTreeMap<String, Values> {
    let running = status.running.upgrade().unwrap_or_default();
    let counters = running.counters.lock().clone().into_iter();
    let mut mirrors = BTreeMap::from_iter(counters.map(|(name, counters)| {
        (
            name,
            Values {
                counters,
                ..Values::default()
            },
        )
    }));
    let led = running.led.lock().clone();
    for led in led.values() {
        if let Some(values) = mirrors.get_mut(&*led.assigned.mirror)
            && let Some(partition) = describe(&led.replica, Some(led))
        {
            values.add(&partition);
        }
    }
    mirrors
}

fn write(scrape: &mut Scrape, mirrors: &BTreeMap<String, Values>) -> fmt::Result {
    for (name, help, value) in GAUGES {
        let series = mirrors
            .iter()
            .map(|(mirror, values)| (mirror.as_str(), value(values)));
        scrape.gauges(
            &format!("chronik_broker_mirror_{name}"),
            help,
            "mirror",
            series,
        )?;
    }
    for (name, help, value) in COUNTERS {
        let series = mirrors
            .iter()
            .map(|(mirror, values)| (mirror.as_str(), value(values)));
        scrape.counters(
            &format!("chronik_broker_mirror_{name}"),
            help,
            "mirror",
            series,
        )?;
    }
    Ok(())
}

impl Values {
    fn add(&mut self, partition: &MirrorPartition) {
        match partition.phase() {
            MirrorPhase::Starting | MirrorPhase::Copying => {
                self.copying += 1.0;
                self.lag_offsets +=
                    (partition.source_end_offset() - partition.high_watermark).max(0) as f64;
                self.lag_ms = self.lag_ms.max(partition.lag_ms);
                self.silence_ms = self
                    .silence_ms
                    .max(partition.contact_age_ms.unwrap_or(partition.lag_ms));
            }
            MirrorPhase::Failed => self.failed += 1.0,
            MirrorPhase::Stopping | MirrorPhase::Stopped | MirrorPhase::Sealed => {}
        }
    }
}
