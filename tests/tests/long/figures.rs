//! Figures with a goal: how fast a cluster starts, and how much CPU and memory it uses when idle. `make figures` runs
//! these tests alone, and holds the figures to their goals.

use std::time::{Duration, Instant};

use chronik_tests::cluster::Cluster;
use chronik_tests::figures::{DurationSummary, cpu_time, proportional_memory_mib, report, watch};
use chronik_tests::tools::{run_franz_go, words};
use chronik_tests::wait::measure_over;
use serde_json::json;

const DEADLINE: Duration = Duration::from_secs(120);
const START_GOAL: Duration = Duration::from_secs(1);
const IDLE_WINDOW: Duration = Duration::from_secs(10);
/// CPU time while idle, as a share of one core.
const IDLE_CPU_GOAL: f64 = 0.05;
const IDLE_MEMORY_GOAL_MIB: f64 = 150.0;

#[test]
fn a_fresh_cluster_takes_its_first_record() {
    let mut times = Vec::new();
    for _ in 0..3 {
        let mut cluster = Cluster::start("start");
        // Includes the start of the client and the creation of the topic.
        let began = Instant::now();
        let arguments = ["-topic", "first", "-count", "1"];
        run_franz_go("probe", &cluster.bootstrap(), &arguments, DEADLINE);
        times.push(cluster.started_in() + began.elapsed());
        cluster.stop();
    }
    let spread = DurationSummary::of(times);
    report(&format!(
        "start of a fresh cluster to the first acked record, 3 runs: {spread}"
    ));
    let (slowest, goal) = (spread.max.as_secs_f64(), START_GOAL.as_secs_f64());
    watch("slowest start to the first record", slowest, goal);
}

fn services_mib(cluster: &Cluster) -> f64 {
    let pids = cluster.pids().into_iter();
    pids.map(proportional_memory_mib).sum()
}

#[test]
fn an_idle_cluster_with_300_partitions_is_measured() {
    let mut cluster = Cluster::start("idle");
    let rest = cluster.rest();
    let empty = services_mib(&cluster);
    let began = Instant::now();
    rest.create_topic("idle", 300, 3, json!({}));
    rest.wait_until_healthy("idle", DEADLINE);
    let created = began.elapsed();
    // Writes to every partition, so that none is idle only because it was never used.
    let arguments = words("-topic idle -partitions 300 -records 3000 -idempotent=false");
    run_franz_go("produce", &cluster.bootstrap(), &arguments, DEADLINE);
    rest.wait_until_healthy("idle", DEADLINE);

    let mut processes: Vec<(String, u32)> = cluster
        .services()
        .map(|service| (service.name.clone(), service.process.pid))
        .collect();
    processes.push(("chronik dev".to_owned(), cluster.launcher_pid()));
    let before: Vec<Duration> = processes.iter().map(|(_, pid)| cpu_time(*pid)).collect();
    measure_over(IDLE_WINDOW);
    let shares: Vec<f64> = processes
        .iter()
        .zip(before)
        .map(|((_, pid), before)| {
            (cpu_time(*pid) - before).as_secs_f64() / IDLE_WINDOW.as_secs_f64()
        })
        .collect();
    let share: f64 = shares.iter().sum();
    let full = services_mib(&cluster);
    report(&format!(
        "300 partitions x 3 replicas: created in {:.2} s; idle they use {:.2} % of one core; \
         memory of all 7 processes {full:.0} MiB, {empty:.0} MiB before them",
        created.as_secs_f64(),
        share * 100.0
    ));
    for ((name, pid), share) in processes.iter().zip(&shares) {
        let memory = proportional_memory_mib(*pid);
        report(&format!(
            "  {name}: {:.2} %, {memory:.1} MiB",
            share * 100.0
        ));
    }
    watch("CPU use while idle", share, IDLE_CPU_GOAL);
    watch("MiB of an empty cluster", empty, IDLE_MEMORY_GOAL_MIB);
    cluster.assert_sound();
    cluster.stop();
}
