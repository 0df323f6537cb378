//! Clients that write at the same time through faults, each to a topic of its own, and then read it back.
//!
//! Invariant: a service stays down until every client has had a new record acknowledged in each partition.

use std::array;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use serde_json::json;

use super::history::History;
use super::{BalancedCluster, Client, DEADLINE, Listener, haproxy};
use crate::figures::report;
use crate::kcat::Kcat;
use crate::process::{InteractiveProcess, ProcessId};
use crate::tools::build_shim;
use crate::wait::{holds, wait_for, wait_quietly_for};

/// As in the steady programs. Each broker is the preferred leader of one.
const PARTITIONS: usize = 3;
/// Between two records of one client in one partition.
const PAUSE_MS: &str = "150";
/// A fetch that queues behind those for idle brokers takes 5 s or more.
const DELAY_MAX: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    Sigterm,
    Kill9,
}

/// The running clients. They are killed when it is dropped.
pub struct Load {
    runs: Vec<Run>,
}

/// One client at one listener.
struct Run {
    client: Client,
    topic: String,
    program: InteractiveProcess,
    errors: PathBuf,
    partitions: [History; PARTITIONS],
    is_flushed: bool,
}

impl Load {
    /// Returns when all clients write.
    pub fn start(balanced: &BalancedCluster, clients: &[(Client, Listener)]) -> Self {
        let cluster = &balanced.cluster;
        let shim = cluster.file("localhost_names.so");
        if clients.iter().any(|(_, listener)| listener.has_names()) {
            build_shim("localhost_names", &shim, DEADLINE);
        }
        let rest = cluster.rest();
        let start = |&(client, listener): &(Client, Listener)| {
            let topic = format!("{client:?}-at-{}", listener.name());
            let body = json!({"name": topic, "assignments": [[1, 2, 3], [2, 3, 1], [3, 1, 2]]});
            rest.create_topic_in_the_end(&body, DEADLINE);
            cluster.wait_until_spread();
            let mut command = client.program();
            command.args([
                balanced.bootstrap(listener).as_str(),
                topic.as_str(),
                PAUSE_MS,
            ]);
            if listener.has_tls() {
                command.env("CHRONIK_TEST_CA_FILE", balanced.ca_file());
            }
            if listener.has_names() {
                // By default, Go resolves names without the C library.
                command
                    .env("LD_PRELOAD", &shim)
                    .env("GODEBUG", "netdns=cgo");
            }
            let errors = cluster.file(&format!("{topic}.log"));
            Run {
                client,
                program: InteractiveProcess::spawn(&topic, &mut command, &errors),
                topic,
                errors,
                partitions: Default::default(),
                is_flushed: false,
            }
        };
        let mut load = Self {
            runs: clients.iter().map(start).collect(),
        };
        load.wait_for_preferred_leaders(balanced);
        load.wait_for_progress("at the start");
        load
    }

    /// Ends a gateway or broker, and waits until all clients write without it. Gateways should come first: from the
    /// first broker on, some clients are judged less strictly.
    pub fn interrupt(&mut self, balanced: &mut BalancedCluster, service: &str, fault: Fault) {
        if service.starts_with("broker") {
            self.expect_leader_changes();
        }
        let began = Instant::now();
        match fault {
            Fault::Sigterm => {
                balanced.cluster.stop_service(service);
            }
            Fault::Kill9 => balanced.cluster.kill_9(service),
        }
        let when = format!("after {fault:?} of {service}");
        self.wait_for_progress(&when);
        report(&format!("all clients write {:.1?} {when}", began.elapsed()));
    }

    /// Starts the service again, and waits until it has its work back.
    pub fn resume(&self, balanced: &mut BalancedCluster, service: &str) {
        balanced.start_service(service);
        balanced.cluster.wait_until_ready(service, DEADLINE);
        haproxy::wait_for_gateways(&balanced.cluster, &balanced.layout);
        self.wait_for_preferred_leaders(balanced);
    }

    /// Stops the writing, and judges the logs and what each client reads from them.
    pub fn finish(mut self, balanced: &BalancedCluster) {
        self.wait_for_progress("after the last fault");
        for run in &mut self.runs {
            run.program.write_input("stop\n");
        }
        let mut violations = Vec::new();
        for run in &mut self.runs {
            violations.extend(run.judge(balanced));
        }
        assert!(violations.is_empty(), "{violations:#?}");
        for run in &mut self.runs {
            // It has one connection for all fetches to an address, and each waits up to 5 s.
            if run.client == Client::Platformatic {
                run.assert_reads_promptly(balanced);
            }
        }
    }

    fn expect_leader_changes(&mut self) {
        let mut is_first = false;
        for run in &mut self.runs {
            run.read_output();
            for history in &mut run.partitions {
                is_first |= history.leader_changes_from.is_none();
                history
                    .leader_changes_from
                    .get_or_insert(history.sent_count);
            }
        }
        if is_first {
            // Earlier records get their outcome, and reach the followers.
            self.wait_for_progress("before the first broker ends");
        }
    }

    fn wait_for_progress(&mut self, when: &str) {
        let firsts: Vec<[u32; PARTITIONS]> = self.runs.iter_mut().map(Run::next_numbers).collect();
        for (run, firsts) in self.runs.iter_mut().zip(firsts) {
            run.wait_until(&format!("to write {when}"), |run| {
                let mut partitions = run.partitions.iter().zip(firsts);
                partitions.all(|(history, first)| history.acked.last() >= Some(&first))
            });
        }
    }

    fn wait_for_preferred_leaders(&self, balanced: &BalancedCluster) {
        let rest = balanced.cluster.rest();
        for Run { topic, .. } in &self.runs {
            wait_quietly_for(
                &format!("the preferred leaders of {topic}"),
                DEADLINE,
                || {
                    let partitions = rest.partitions(topic)?;
                    let is_settled = partitions
                        .iter()
                        .all(|one| one.is_healthy() && one.leader == one.replicas.first().copied());
                    holds(is_settled, format!("{partitions:?}"))
                },
            );
        }
    }
}

impl Run {
    fn next_numbers(&mut self) -> [u32; PARTITIONS] {
        self.read_output();
        array::from_fn(|partition| self.partitions[partition].sent_count)
    }

    fn read_output(&mut self) {
        for line in self.program.lines_so_far() {
            self.is_flushed |= line == "flushed";
            // Some libraries log to standard output.
            let Some((event, record)) = line.split_once(' ') else {
                continue;
            };
            let Some((partition, number)) = parse_record(record, ' ') else {
                continue;
            };
            let history = &mut self.partitions[partition];
            match event {
                "sent" => history.sent_count = number + 1,
                "acked" => history.acked.extend([number]),
                "read" => history.read.push(number),
                _ => {}
            }
        }
    }

    fn wait_until(&mut self, what: &str, is_done: impl Fn(&Self) -> bool) {
        let what = format!("{} {what}", self.topic);
        let see = format!("see {}", self.errors.display());
        wait_for(&what, DEADLINE, || {
            let is_running = ProcessId::of(self.program.pid()).is_some();
            assert!(is_running, "waited for {what}, but it has ended, {see}");
            self.read_output();
            holds(is_done(self), &see)
        });
    }

    /// Returns the violations. kcat reads the logs, without HAProxy.
    fn judge(&mut self, balanced: &BalancedCluster) -> Vec<String> {
        self.wait_until("to flush", |run| run.is_flushed);
        let kcat = Kcat::at(balanced.direct_address(), &self.topic, DEADLINE);
        let mut logs: [Vec<u32>; PARTITIONS] = Default::default();
        for line in kcat.read("-o beginning -f %p:%s\n").lines() {
            let (partition, number) = parse_record(line, ':').expect("a numbered record");
            logs[partition].push(number);
        }
        self.wait_until("to read everything", |run| {
            let mut partitions = run.partitions.iter().zip(&logs);
            partitions.all(|(history, log)| history.read.len() >= log.len())
        });
        let mut violations = Vec::new();
        let (mut sent, mut acked, mut permitted) = (0, 0, 0);
        for (partition, (history, log)) in self.partitions.iter().zip(&logs).enumerate() {
            let mut verdict = history.judge(self.client.writing(), log);
            if !history.read.starts_with(log) {
                let what = format!("read {:?}, but the log has {log:?}", history.read);
                verdict.violations.push(what);
            }
            for what in verdict.violations {
                violations.push(format!("{}, partition {partition}: {what}", self.topic));
            }
            sent += history.sent_count;
            acked += history.acked.len();
            permitted += verdict.permitted_count;
        }
        report(&format!(
            "{}: {acked} of {sent} records acknowledged, {permitted} lost or swapped as Kafka may do",
            self.topic
        ));
        violations
    }

    /// Writes single records to one partition while the others are idle.
    fn assert_reads_promptly(&mut self, balanced: &BalancedCluster) {
        let kcat = Kcat::at(balanced.direct_address(), &self.topic, DEADLINE);
        let first = self.partitions[0].sent_count;
        let mut delays = Vec::new();
        for number in first..first + 5 {
            kcat.write("-p 0", &format!("{number}\n"));
            let written = Instant::now();
            self.wait_until("to read a new record", |run| {
                run.partitions[0].read.contains(&number)
            });
            delays.push(written.elapsed());
        }
        delays.sort_unstable();
        let median = delays[delays.len() / 2];
        assert!(median < DELAY_MAX, "{} read after {delays:?}", self.topic);
    }
}

/// A partition and a number.
fn parse_record(text: &str, separator: char) -> Option<(usize, u32)> {
    let (partition, number) = text.split_once(separator)?;
    Some((partition.parse().ok()?, number.parse().ok()?))
}
