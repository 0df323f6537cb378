//! Measures three real controllers with simulated brokers and gateways. Exit code 1: a goal was missed.
#![allow(clippy::print_stdout, reason = "a person or a script reads it")]

mod broker_service;
mod controllers;
mod members;
mod partitions;
mod phases;
mod watchers;

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::Parser;

const STALL_MAX: Duration = Duration::from_millis(250);
const MEMORY_MIB_MAX: u64 = 2048;

/// Takes three controllers through the life of a large cluster, and reports their stalls, their memory and the cost of
/// a change. Needs the product's binaries (CHRONIK_BIN_DIR).
#[derive(Parser)]
#[command(name = "chronik-scale")]
struct Arguments {
    /// One cluster for each: the number of topics, 'x', and the partitions of each topic.
    #[arg(default_values = ["200x10", "200x1000", "200000x1"], value_parser = shape)]
    shapes: Vec<Shape>,
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(i32).range(6..=1000))]
    brokers: i32,
    #[arg(long, default_value_t = 50)]
    gateways: u16,
    /// For a program that has no balancer.
    #[arg(long)]
    no_balancer: bool,
}

#[derive(Clone, Copy)]
struct Shape {
    topic_count: usize,
    partitions_per_topic: usize,
}

fn shape(text: &str) -> anyhow::Result<Shape> {
    let (topics, partitions) = text
        .split_once('x')
        .context("expected a shape such as 200x1000")?;
    let shape = Shape {
        topic_count: topics.parse()?,
        partitions_per_topic: partitions.parse()?,
    };
    ensure!(
        shape.topic_count > 0 && (1..=100_000).contains(&shape.partitions_per_topic),
        "expected at least one topic, of 1 to 100000 partitions"
    );
    Ok(shape)
}

fn main() -> anyhow::Result<ExitCode> {
    let arguments = Arguments::parse();
    let mut has_missed = false;
    for shape in &arguments.shapes {
        println!(
            "{} topics x {} partitions, {} brokers, {} gateways",
            shape.topic_count, shape.partitions_per_topic, arguments.brokers, arguments.gateways
        );
        // With more threads than cores, one member's large response does not delay the heartbeats of the others.
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(4)
            .enable_all()
            .build()?;
        let (stall, memory_mib) = runtime.block_on(phases::run(&arguments, *shape))?;
        println!(
            "longest stall {stall:.0?} (goal {STALL_MAX:?}), peak memory {memory_mib} MiB (goal {MEMORY_MIB_MAX})\n"
        );
        has_missed |= stall > STALL_MAX || memory_mib > MEMORY_MIB_MAX;
    }
    Ok(ExitCode::from(u8::from(has_missed)))
}

/// Between two heartbeats, reports or checks of a condition.
async fn pause(ms: u64) {
    tokio::time::sleep(Duration::from_millis(ms)).await;
}
