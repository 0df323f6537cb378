//! Checks that the cluster gets quiet once faults and load have ended.
//!
//! Invariant: the verdict rests on counts, not on speed. A cluster is quiet when, for one whole window, no service
//! campaigns, no work waits, and brokers make no Raft call but a few heartbeats.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::fleet::Fleet;
use crate::wait::{holds, measure_over, quietly_within};

/// Several times the interval of heartbeats between replicas.
const WINDOW: Duration = Duration::from_secs(3);
/// These must not rise. The controllers' own Raft group has heartbeats at all times.
const COUNTERS: [&str; 3] = [
    "chronik_broker_campaigns_total",
    "chronik_broker_raft_rpc_calls_total",
    "chronik_controller_campaigns_total",
];
/// Clients are still connected, and a coordinator asks a majority before it responds to them.
const HEARTBEATS_MAX: f64 = 16.0;
/// These must be 0.
const GAUGES: [&str; 3] = [
    "chronik_broker_raft_proposals_in_flight",
    "chronik_broker_raft_proposals_queued",
    "chronik_memory_pool_stalled_seconds",
];

/// Values by service and series.
type Reading = BTreeMap<(String, String), f64>;

/// Returns when the quiet window began. An error says what went on in the last window, and what health reports. All
/// services must run.
pub fn until_quiet(fleet: &Fleet, bound: Duration) -> Result<Duration, String> {
    let began = Instant::now();
    let is_quiet = || {
        let (waited, before) = (began.elapsed(), read(fleet)?);
        measure_over(WINDOW);
        let busy = unrest(&before, &read(fleet)?);
        holds(busy.is_empty(), busy.join(", ")).map(|()| waited)
    };
    quietly_within(bound, is_quiet).map_err(|why| {
        let health = fleet.operator().run("cluster health").stdout;
        format!("not quiet after {bound:?}: {why}; health: {health}")
    })
}

/// A metric that no service has is an error, since it would look quiet.
fn read(fleet: &Fleet) -> Result<Reading, String> {
    let mut reading = Reading::new();
    for service in fleet.names("") {
        reading.extend(parse(&service, &fleet.metrics(&service)?));
    }
    for name in COUNTERS.iter().chain(&GAUGES) {
        let is_there = reading.keys().any(|(_, series)| name_of(series) == *name);
        holds(is_there, format!("no service has the metric {name}"))?;
    }
    Ok(reading)
}

fn parse(service: &str, page: &str) -> Reading {
    let sample = |line: &str| {
        let mut words = line.split(' ');
        let (series, value) = (words.next()?, words.next()?.parse().ok()?);
        Some(((service.to_owned(), series.to_owned()), value))
    };
    page.lines().filter_map(sample).collect()
}

fn name_of(series: &str) -> &str {
    series.split('{').next().unwrap_or_default()
}

fn unrest(before: &Reading, after: &Reading) -> Vec<String> {
    let describe = |(key, value): (&(String, String), &f64)| {
        let ((service, series), name) = (key, name_of(&key.1));
        let rise = value - before.get(key).unwrap_or(&0.0);
        let allowed = match series.contains("kind=\"heartbeat\"") {
            true => HEARTBEATS_MAX,
            false => 0.0,
        };
        if COUNTERS.contains(&name) && !(0.0..=allowed).contains(&rise) {
            Some(format!("{series} of {service} rose by {rise}"))
        } else if GAUGES.contains(&name) && *value != 0.0 {
            Some(format!("{series} of {service} is {value:.0}"))
        } else {
            None
        }
    };
    after.iter().filter_map(describe).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(heartbeats: u32, stalled_seconds: u32, fetches: u32) -> Reading {
        let page = format!(
            "# TYPE chronik_broker_campaigns counter\nchronik_broker_campaigns_total 4\n\
             chronik_broker_raft_rpc_calls_total{{kind=\"heartbeat\"}} {heartbeats}\n\
             chronik_memory_pool_stalled_seconds{{pool=\"log\"}} {stalled_seconds}.0\n\
             chronik_broker_fetches_total {fetches}\n"
        );
        parse("broker-1", &page)
    }

    #[test]
    fn only_rising_counters_of_raft_and_waiting_work_are_unrest() {
        assert_eq!(unrest(&page(7, 3, 1), &page(9, 0, 9)), [""; 0]);
        assert_eq!(
            unrest(&page(7, 0, 1), &page(27, 12, 1)),
            [
                "chronik_broker_raft_rpc_calls_total{kind=\"heartbeat\"} of broker-1 rose by 20",
                "chronik_memory_pool_stalled_seconds{pool=\"log\"} of broker-1 is 12"
            ]
        );
    }
}
