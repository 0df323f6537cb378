//! Mirrors between real clusters, driven by `chronik mirror`. Unless a test says otherwise, the cluster `west` has the
//! mirror `standby` of the cluster `east`.

mod copying;
mod failback;
mod faults;
mod kafka;
mod logins;
mod migration;
mod mistakes;
mod moves;
mod producers;
mod restored;
mod switching;
mod sync;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::kcat::Kcat;
use chronik_tests::mirror::{DEADLINE, assert_same, quick};
use chronik_tests::operator::Operator;
use chronik_tests::wait::{holds, wait_quietly_for};
use serde_json::json;

/// Returns `east`, which has an empty topic `orders` with one partition, and `west`.
fn start_pair(name: &str, west: Options) -> (Cluster, Cluster) {
    let east = Cluster::start_with(&format!("{name}-east"), quick(Options::smallest()));
    let west = east.start_another(&format!("{name}-west"), quick(west));
    create_topic(&east, "orders", 1);
    (east, west)
}

fn create_topic(cluster: &Cluster, name: &str, partitions: u32) {
    cluster.rest().create_topic(name, partitions, 1, json!({}));
    cluster.wait_until_spread();
}

fn create_mirror(east: &Cluster, west: &Cluster, flags: &str) {
    run(
        west,
        &format!(
            "mirror create standby --source {} {flags}",
            east.bootstrap()
        ),
    );
    west.wait_until_spread();
}

/// The command that `west` runs to swap the roles.
fn reverse(east: &Cluster, west: &Cluster) -> String {
    let (rest, kafka) = (east.rest_addresses().join(","), west.bootstrap());
    format!("mirror reverse standby --source-rest-url {rest} --new-source {kafka}")
}

fn orders(cluster: &Cluster) -> Kcat {
    Kcat::of(cluster, "orders", DEADLINE)
}

/// Runs a command that must succeed, and returns its text.
fn run(cluster: &Cluster, line: &str) -> String {
    Operator::with_deadline(cluster, DEADLINE)
        .run(line)
        .output_of_success(line)
}

/// Repeats a command until it prints this text, with single spaces between its columns.
fn wait_until_shown(cluster: &Cluster, line: &str, text: &str) {
    wait_quietly_for(&format!("`{line}` to show '{text}'"), DEADLINE, || {
        let finished = Operator::of(cluster).run(line);
        let shown = Vec::from_iter(finished.stdout.split_whitespace()).join(" ");
        holds(shown.contains(text), finished.stdout + &finished.stderr)
    });
}

fn assert_catches_up(source: &Cluster, copy: &Cluster) {
    run(copy, "mirror wait standby");
    assert_same(&orders(source), &orders(copy));
}

fn assert_read_only(cluster: &Cluster) {
    let write = orders(cluster).try_write("", "refused\n");
    assert!(write.stderr.contains("Invalid topic"), "{write:?}");
}

/// Kills all services before it starts any of them again.
fn crash(cluster: &mut Cluster) {
    kill_all(cluster);
    start_all(cluster);
}

fn service_names(cluster: &Cluster) -> Vec<String> {
    cluster
        .services()
        .map(|service| service.name.clone())
        .collect()
}

fn kill_all(cluster: &mut Cluster) {
    for name in service_names(cluster) {
        cluster.kill_9(&name);
    }
}

fn start_all(cluster: &mut Cluster) {
    for name in service_names(cluster) {
        cluster.start_service(&name);
    }
    for name in service_names(cluster) {
        cluster.wait_until_ready(&name, DEADLINE);
    }
    run(cluster, "cluster health --wait 2m");
}
