//! A cluster as a queue, through the program `Queue` with Apache Kafka's own share consumer.

use std::path::Path;
use std::time::Duration;

use crate::process::InteractiveProcess;
use crate::tools::kafka_tool;
use crate::wait::{holds, wait_for};

const DEADLINE: Duration = Duration::from_secs(180);

/// The program ends when this is dropped.
pub struct Queue {
    program: InteractiveProcess,
    deliveries: Vec<Delivery>,
}

#[derive(Debug)]
pub struct Delivery {
    pub value: u32,
    pub count: u32,
    pub is_accepted: bool,
    pub age_ms: i64,
    /// The time since the record was released, if that is known to have succeeded.
    pub pause_ms: Option<i64>,
}

impl Queue {
    pub fn start(bootstrap: &str, stderr: &Path) -> Self {
        Self {
            program: InteractiveProcess::spawn(
                "Queue",
                &mut kafka_tool("Queue", &[bootstrap]),
                stderr,
            ),
            deliveries: Vec::new(),
        }
    }

    /// Runs a command of tests/clients/java/Queue.java, and returns the items of its result.
    pub fn run(&mut self, command: &str) -> Vec<String> {
        self.program.write_input(&format!("{command}\n"));
        self.program.wait_for_line(command, DEADLINE, |line| {
            let items = line.strip_prefix("done")?.trim().split_terminator(';');
            Some(items.map(str::to_owned).collect())
        })
    }

    /// All deliveries so far.
    pub fn deliveries(&mut self) -> &[Delivery] {
        for event in self.run("events") {
            let words = Vec::from_iter(event.split(' '));
            let number = |index: usize| words[index].parse::<i64>().expect("it is a number");
            self.deliveries.push(Delivery {
                value: number(0) as u32,
                count: number(1) as u32,
                is_accepted: words[2] == "ACCEPT",
                age_ms: number(3),
                pause_ms: Some(number(4)).filter(|pause| *pause >= 0),
            });
        }
        &self.deliveries
    }

    /// Waits until the topic has at least so many letters, and returns them in order.
    pub fn letters(&mut self, topic: &str, count: usize) -> Vec<String> {
        wait_for("the dead letters", DEADLINE, || {
            let mut letters = self.run(&format!("letters {topic}"));
            letters.sort();
            holds(letters.len() >= count, format!("{letters:?}")).map(|()| letters)
        })
    }

    /// Asserts that no delivery came before the group's delay, or before the pause that begins with `backoff_ms`.
    /// Returns how many pauses it has checked.
    pub fn assert_none_early(&mut self, delay_ms: i64, backoff_ms: i64) -> usize {
        let deliveries = self.deliveries();
        for one in deliveries {
            let least_ms = backoff_ms << one.count.saturating_sub(2).min(1);
            let is_late_enough = one.pause_ms.is_none_or(|pause| pause >= least_ms);
            assert!(one.age_ms >= delay_ms && is_late_enough, "{one:?}");
        }
        (deliveries.iter().filter(|one| one.pause_ms.is_some())).count()
    }
}
