//! What the S3 tier costs and gains, as ratios within one run. The S3 server needs 8 GB in /dev/shm.

use std::time::{Duration, Instant};

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::figures::{cpu_time, median, report, watch};
use chronik_tests::ledger::{ProducerResult, produce};
use chronik_tests::operator::Operator;
use chronik_tests::probe::{self, latencies, now, p99};
use chronik_tests::s3::{self, S3Server};
use chronik_tests::tools::{kcat, run_ok};
use chronik_tests::wait::{holds, wait_for};
use reqwest::Method;
use serde_json::{Value, json};

const DEADLINE: Duration = Duration::from_secs(300);
const ROUNDS: usize = 3;
/// Large records, so that the clients are not the limit.
const RECORD_BYTES: u64 = 10_000;
const RECORDS: u64 = 150_000;
const MEGABYTES: f64 = (RECORDS * RECORD_BYTES) as f64 / 1e6;
/// Records per second beside which latencies are measured.
const STEADY_RATE: u64 = 4_000;

struct Bench {
    cluster: Cluster,
    s3: S3Server,
}

#[test]
fn the_tier_is_measured() {
    let s3 = S3Server::start_apart();
    let mut environment = s3::environment(s3.address());
    let settings = [
        ("CHRONIK_BROKER_TIER__CHECK_INTERVAL_MS", "200"),
        ("CHRONIK_BROKER_LOG__RETENTION_CHECK_INTERVAL_MS", "500"),
        ("CHRONIK_BROKER_LOG__COPY_BYTES_PER_SECOND", "0"),
        ("CHRONIK_CONTROLLER_BUCKET_INTERVAL_MS", "1000"),
    ];
    environment.extend(settings.map(|(name, value)| (name.to_owned(), value.to_owned())));
    let options = Options {
        controllers: 1,
        brokers: 4,
        alone: true,
        environment,
        ..Options::default()
    };
    let mut bench = Bench {
        cluster: Cluster::start_with("tier-figures", options),
        s3,
    };
    bench.reading();
    bench.new_replica();
    bench.drain_and_new_disk();
    bench.throughput();
    bench.latency();
    bench.cluster.assert_no_panic();
    bench.cluster.stop();
}

/// The medians of both, measured in turns.
fn in_turns(mut measure: impl FnMut(bool) -> f64) -> (f64, f64) {
    let (without, with) = (0..ROUNDS).map(|_| (measure(false), measure(true))).unzip();
    (median(without), median(with))
}

impl Bench {
    fn throughput(&self) {
        let (without, with) = in_turns(|is_tiered| {
            self.create("bulk", is_tiered);
            let (server, own) = (cpu_time(self.s3.pid()), self.cpu_seconds());
            let rate = MEGABYTES / self.write("bulk", RECORDS, 0).seconds;
            let (server, own) = (
                (cpu_time(self.s3.pid()) - server).as_secs_f64(),
                self.cpu_seconds() - own,
            );
            let uploaded = if is_tiered {
                self.state("bulk")["bucket_bytes"].as_f64().unwrap_or(0.0) / 1e6
            } else {
                0.0
            };
            report(&format!(
                "tier: {rate:.0} MB/s with {uploaded:.0} of {MEGABYTES:.0} MB uploaded meanwhile; \
                 CPU: cluster {own:.1} s, S3 server {server:.1} s"
            ));
            self.delete("bulk");
            rate
        });
        report(&format!(
            "tier: produce {with:.0} MB/s with uploads, {without:.0} without"
        ));
    }

    fn latency(&self) {
        self.create("front", false);
        let (without, with) = in_turns(|is_tiered| {
            self.create("bulk", is_tiered);
            let (probe, began) = (probe::start(&self.cluster, "front", 1), now());
            self.write("bulk", 20 * STEADY_RATE, STEADY_RATE);
            let window = began..now();
            let found = p99(&latencies(&probe.finish(DEADLINE), window));
            self.delete("bulk");
            found
        });
        report(&format!(
            "tier: produce p99 {with:.1} ms with uploads, {without:.1} without: {:.2}x",
            with / without
        ));
        watch(
            "tier: p99 with uploads, relative to without",
            with / without,
            1.5,
        );
    }

    fn reading(&self) {
        self.create("read", true);
        let produced = self.write("read", RECORDS, 0);
        self.upload_all("read");
        let per_gigabyte = |count: f64| count * 1e3 / MEGABYTES;
        let (puts, gets) = (self.requests("put"), self.requests("get"));
        report(&format!(
            "tier: uploads take {:.0} PUTs and {:.0} GETs per GB",
            per_gigabyte(puts),
            per_gigabyte(gets)
        ));
        let bootstrap = self.cluster.bootstrap();
        let consume = || {
            let mut consume = kcat(&["-C", "-b", &bootstrap, "-t", "read", "-e", "-q", "-f", "."]);
            // Otherwise it gets fresh pages for each response, and needs more CPU time than the cluster.
            consume.envs(
                ["MALLOC_MMAP_THRESHOLD_", "MALLOC_TRIM_THRESHOLD_"].map(|name| (name, "33554432")),
            );
            assert_eq!(run_ok(&mut consume, "", DEADLINE).len() as u64, RECORDS);
        };
        let hot = self.rate("from the disks", consume);
        Operator::of(&self.cluster)
            .chronik("topic alter-config read --set local.retention.ms=1 --yes");
        self.wait_until("read", |state| state["local_start_offset"] == RECORDS);
        // The cache holds a sixth of the topic, so no round finds anything in it.
        let cold = self.rate("from the bucket", consume);
        let gets = (self.requests("get") - gets) / ROUNDS as f64;
        report(&format!(
            "tier: a cold read has {:.2}x the speed of a hot one, and takes {:.0} GETs per GB",
            cold / hot,
            per_gigabyte(gets)
        ));
        watch("tier: hot read, relative to cold", hot / cold, 1.0 / 0.5);
        produced.verify(&self.cluster);
        self.delete("read");
    }

    /// A replica moves to a broker that has nothing of it. Leaves the topic `moved`, on brokers 1, 2 and 4.
    fn new_replica(&self) {
        let [(without, all), (with, some)] = [false, true].map(|is_tiered| {
            self.create("moved", is_tiered);
            self.write("moved", RECORDS / 10 * 9, 0);
            if is_tiered {
                self.upload_all("moved");
                Operator::of(&self.cluster)
                    .chronik("topic alter-config moved --set remote.log.copy.disable=true");
            }
            self.write("moved", RECORDS / 10, 0);
            let copied = || self.copied_bytes("broker-4");
            let (rest, before, began) = (self.cluster.rest(), copied(), Instant::now());
            let wanted =
                json!({"partitions": [{"topic": "moved", "partition": 0, "replicas": [1, 2, 4]}]});
            let response = rest.ask(Method::POST, "/v1/reassignments", Some(&wanted));
            assert!(
                response
                    .as_ref()
                    .is_some_and(|response| response.status < 300),
                "{response:?}"
            );
            wait_for("the new replica to be in sync", DEADLINE, || {
                holds(rest.partition("moved", 0)?.isr.contains(&4), "it is not")
            });
            let found = (began.elapsed().as_secs_f64(), (copied() - before) / 1e6);
            if !is_tiered {
                self.delete("moved");
            }
            found
        });
        report(&format!(
            "tier: a new replica copies {some:.0} MB and is in sync after {with:.1} s with 90 % in the bucket, \
             {all:.0} MB and {without:.1} s without: {:.1}x sooner",
            without / with
        ));
        watch(
            "tier: time to be in sync, relative to without",
            with / without,
            1.0 / 3.0,
        );
    }

    /// Broker 4 is drained, so `moved` goes to broker 3. Then that broker loses its disk.
    fn drain_and_new_disk(&mut self) {
        let (operator, before) = (Operator::of(&self.cluster), self.copied_bytes("broker-3"));
        operator.chronik("broker drain 4 --decommission");
        wait_for("the drain to be done", DEADLINE, || {
            let status = operator.chronik("broker drain-status 4");
            holds(status["done"] == true, status)
        });
        let drained = (self.copied_bytes("broker-3") - before) / 1e6;
        self.cluster.kill_9("broker-3");
        std::fs::remove_dir_all(self.cluster.data_dir().join("broker-3"))
            .expect("the folder can be removed");
        self.cluster.start_service("broker-3");
        self.cluster.wait_until_ready("broker-3", DEADLINE);
        wait_for("the copy to begin", DEADLINE, || {
            holds(self.copied_bytes("broker-3") > 0.0, "it has not")
        });
        self.cluster.rest().wait_until_healthy("moved", DEADLINE);
        let replaced = self.copied_bytes("broker-3") / 1e6;
        report(&format!(
            "tier: of {MEGABYTES:.0} MB with 90 % in the bucket, a drain copies {drained:.0} MB, \
             and a new disk {replaced:.0} MB"
        ));
        for copied in [drained, replaced] {
            assert!((0.09..0.12).contains(&(copied / MEGABYTES)), "{copied} MB");
        }
        self.delete("moved");
    }

    fn copied_bytes(&self, broker: &str) -> f64 {
        let metric = "chronik_broker_copied_bytes_total";
        self.cluster.metric(broker, metric).expect("a metric")
    }

    /// One partition on brokers 1 to 3.
    fn create(&self, topic: &str, is_tiered: bool) {
        let configs = json!({"remote.storage.enable": is_tiered.to_string()});
        let body = json!({"name": topic, "assignments": [[1, 2, 3]], "configs": configs});
        self.cluster.rest().create_topic_in_the_end(&body, DEADLINE);
        self.cluster.rest().wait_until_healthy(topic, DEADLINE);
    }

    /// Returns when the deletion no longer loads the machine.
    fn delete(&self, topic: &str) {
        Operator::of(&self.cluster).chronik(&format!("topic delete {topic} --yes"));
        wait_for("the objects to be deleted", DEADLINE, || {
            holds(self.s3.keys("topics/").is_empty(), "some are left")
        });
        // SAFETY: sync has no preconditions.
        unsafe { libc::sync() };
    }

    /// `rate` is in records per second, or 0 for as many as possible.
    fn write(&self, topic: &str, records: u64, rate: u64) -> ProducerResult {
        let arguments = format!(
            "-partitions 1 -size {RECORD_BYTES} -records {records} -rate {rate} -timeout 290s"
        );
        let produced = produce(
            &self.cluster,
            topic,
            &Vec::from_iter(arguments.split(' ')),
            DEADLINE,
        );
        produced.assert_all_acked(records);
        produced
    }

    fn upload_all(&self, topic: &str) {
        let operator = Operator::of(&self.cluster);
        operator.chronik(&format!("topic alter-config {topic} --set segment.ms=1"));
        self.wait_until(topic, |state| state["waiting_bytes"] == 0);
        operator.chronik(&format!("topic alter-config {topic} --delete segment.ms"));
    }

    /// The median speed of a read of the whole topic, in MB/s.
    fn rate(&self, what: &str, read: impl Fn()) -> f64 {
        let (server, own) = (cpu_time(self.s3.pid()), self.cpu_seconds());
        let once = |_| {
            let began = Instant::now();
            read();
            MEGABYTES / began.elapsed().as_secs_f64()
        };
        let rate = median((0..ROUNDS).map(once).collect());
        let (server, own) = (
            (cpu_time(self.s3.pid()) - server).as_secs_f64(),
            self.cpu_seconds() - own,
        );
        report(&format!(
            "tier: read {what}: {rate:.0} MB/s; CPU: cluster {own:.1} s, S3 server {server:.1} s"
        ));
        rate
    }

    fn state(&self, topic: &str) -> Value {
        let mut status = self
            .cluster
            .rest()
            .get(&format!("/v1/tier?topic={topic}"))
            .expect("an answer");
        status["topics"][0]["partitions"][0].take()
    }

    fn wait_until(&self, topic: &str, is_wanted: impl Fn(&Value) -> bool) {
        wait_for("the tier", DEADLINE, || {
            let state = self.state(topic);
            holds(is_wanted(&state), state)
        });
    }

    fn requests(&self, kind: &str) -> f64 {
        let name = format!("chronik_broker_tier_requests_total{{kind=\"{kind}\",outcome=\"ok\"}}");
        self.cluster
            .services()
            .filter_map(|service| self.cluster.metric(&service.name, &name).ok())
            .sum()
    }

    fn cpu_seconds(&self) -> f64 {
        self.cluster
            .pids()
            .into_iter()
            .map(|pid| cpu_time(pid).as_secs_f64())
            .sum()
    }
}
