//! Makes the metrics of real services move. `tests/manual/metrics.rs` checks that no metric is without such a test.

mod brokers;
mod controllers;
mod gateways;

use std::sync::mpsc::{TryRecvError, channel};
use std::time::Duration;

use chronik_tests::cluster::Cluster;
use chronik_tests::project_root;

const DEADLINE: Duration = Duration::from_secs(120);

/// The list is generated from a list of registries, which could lack one that a service has.
#[test]
fn the_manual_lists_every_metric_of_running_services() {
    let cluster = Cluster::start("metrics-page");
    let list = project_root().join("deploy/monitoring/metrics.txt");
    let list = std::fs::read_to_string(list).unwrap();
    let names = list.lines().map(|line| line.split([' ', '{']).next());
    let listed = Vec::from_iter(names.flatten());
    for service in ["controller-1", "broker-1", "gateway-1"] {
        let page = cluster.http(service).text("/metrics").unwrap();
        let helps = page.lines().filter_map(|line| line.strip_prefix("# HELP "));
        let names = Vec::from_iter(helps.filter_map(|help| help.split(' ').next()));
        assert!(!names.is_empty(), "{service}: {page}");
        let is_missing = |name: &&str| !listed.contains(name);
        let missing = Vec::from_iter(names.into_iter().filter(is_missing));
        assert!(missing.is_empty(), "{service}: {missing:?}");
    }
}

/// Repeats `load` until `look` has ended, for metrics that show only work in progress.
fn under_load(mut load: impl FnMut() + Send, look: impl FnOnce()) {
    std::thread::scope(|scope| {
        let (_looking, ended) = channel::<()>();
        scope.spawn(move || {
            while ended.try_recv() == Err(TryRecvError::Empty) {
                load();
            }
        });
        look();
    });
}
