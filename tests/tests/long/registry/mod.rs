//! The built-in schema registry with five clients, and through kills, restores and failovers.

mod clients;
mod ledger;
mod losses;
mod migration;
mod race;

use std::time::Duration;

use chronik_tests::cluster::Cluster;
use chronik_tests::operator::Operator;

const DEADLINE: Duration = Duration::from_secs(120);
const SCHEMAS: &str = "_schemas";

/// Runs a command that must succeed, and waits until the gateways have its changes.
fn run(cluster: &Cluster, line: &str) {
    Operator::of(cluster).run(line).output_of_success(line);
    cluster.wait_until_spread();
}

fn mirror_everything(source: &Cluster, copy: &Cluster) {
    let create = "mirror create standby --topics * --replication-factor 1";
    run(copy, &format!("{create} --source {}", source.bootstrap()));
    run(copy, "mirror wait standby");
}
