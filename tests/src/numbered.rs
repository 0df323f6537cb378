//! Writes and reads numbered records with kcat, so that a test compares plain lists of numbers.
//!
//! All records are in partition 0, about 1 KiB each, and written with acks=all.

use std::ops::Range;
use std::time::Duration;

use crate::cluster::Cluster;
use crate::kcat::Kcat;

const DEADLINE: Duration = Duration::from_secs(120);

/// Writes `count` records, numbered from `first`.
pub fn write(cluster: &Cluster, topic: &str, first: u64, count: u64) {
    write_with(cluster, topic, first..first + count, "-X linger.ms=5");
}

/// Like `write`, in batches of 500 records however busy the machine is. `count` must be a multiple of that.
pub fn write_full_batches(cluster: &Cluster, topic: &str, first: u64, count: u64) {
    let batching = "-X linger.ms=10000 -X batch.num.messages=500";
    write_with(cluster, topic, first..first + count, batching);
}

fn write_with(cluster: &Cluster, topic: &str, numbers: Range<u64>, batching: &str) {
    let filler = "x".repeat(1000);
    let input: String = numbers
        .map(|number| format!("{number:08} {filler}\n"))
        .collect();
    let options = format!("-p 0 -X acks=all -X enable.idempotence=true {batching}");
    Kcat::of(cluster, topic, DEADLINE).write(&options, &input);
}

/// Numbers of all records that can be read.
pub fn read(cluster: &Cluster, topic: &str) -> Vec<u64> {
    let output = Kcat::of(cluster, topic, DEADLINE).read("-p 0 -o beginning");
    let number = |line: &str| line[..8].parse().expect("a number");
    output.lines().map(number).collect()
}
