//! A cluster with a bucket on a real S3 server, which it reaches through a relay that injects faults.

pub mod runbooks;

use std::time::Duration;

use serde_json::{Value, json};

use crate::cluster::{BROKERS, Cluster, Options};
use crate::kafka_tools::KafkaTools;
use crate::kcat::Kcat;
use crate::log_files;
use crate::numbered::{read, write};
use crate::operator::Operator;
use crate::s3::relay::Relay;
use crate::s3::{self, Platform, S3Server, bucket_setting};
use crate::wait::{holds, wait_for};

pub const DEADLINE: Duration = Duration::from_secs(120);
/// Records are uploaded although their segment is not sealed.
pub const AT_ONCE: (&str, &str) = ("CHRONIK_BROKER_TIER__UPLOAD_AFTER_MS", "200");

/// The topics have one partition with three replicas, and numbered records.
pub struct TieredCluster {
    pub cluster: Cluster,
    pub relay: Relay,
    pub s3: S3Server,
}

/// A cluster that does within moments what takes minutes or hours by default.
pub fn options(relay: &Relay, settings: &[(&str, &str)]) -> Options {
    let quick = [
        ("CHRONIK_BROKER_TIER__CHECK_INTERVAL_MS", "50"),
        ("CHRONIK_BROKER_LOG__RETENTION_CHECK_INTERVAL_MS", "200"),
        (
            "CHRONIK_BROKER_CONSUMER_GROUPS__INITIAL_REBALANCE_DELAY_MS",
            "0",
        ),
        ("CHRONIK_GATEWAY_OFFSETS_TOPIC__PARTITIONS", "3"),
        ("CHRONIK_CONTROLLER_BUCKET_INTERVAL_MS", "500"),
    ];
    let mut environment = s3::environment(relay.address());
    environment.extend(bucket_setting("ORPHAN_AGE_MS", "1000"));
    let options = Options {
        environment,
        ..Options::one_controller()
    };
    options.with_settings("", &[&quick[..], settings].concat())
}

/// A write of a killed cluster can reach the bucket late, and a restore that sees it refuses.
pub fn wait_until_seen_as_lost(operator: &Operator, restore: &str) {
    wait_for("the old cluster to count as lost", DEADLINE, || {
        let error = operator.run(&format!("{restore} --dry-run")).stderr;
        holds(!error.contains("is still running"), error)
    });
}

impl TieredCluster {
    pub fn start(name: &str, settings: &[(&str, &str)]) -> Self {
        Self::start_with(name, |relay| options(relay, settings))
    }

    pub fn start_with(name: &str, options: impl FnOnce(&Relay) -> Options) -> Self {
        let s3 = S3Server::start();
        let relay = Relay::start(s3.address());
        Self {
            cluster: Cluster::start_with(name, options(&relay)),
            relay,
            s3,
        }
    }

    /// Records leave the disks once they are uploaded, unless `configs` say otherwise.
    pub fn create(&self, topic: &str, mut configs: Value) {
        for (name, value) in [
            ("remote.storage.enable", "true"),
            ("local.retention.ms", "1"),
        ] {
            configs
                .as_object_mut()
                .expect("an object")
                .entry(name)
                .or_insert(json!(value));
        }
        self.cluster.rest().create_topic(topic, 1, 3, configs);
        self.cluster.rest().wait_until_healthy(topic, DEADLINE);
    }

    pub fn operator(&self) -> Operator {
        Operator::of(&self.cluster)
    }

    /// Runs `chronik topic alter-config` with these flags.
    pub fn alter(&self, topic: &str, flags: &str) {
        let line = format!("topic alter-config {topic} {flags} --yes");
        self.operator().chronik(&line);
    }

    pub fn kcat(&self, topic: &str) -> Kcat {
        Kcat::of(&self.cluster, topic, DEADLINE)
    }

    pub fn leader(&self, topic: &str) -> String {
        format!("broker-{}", self.cluster.rest().wait_for_leader(topic, 0))
    }

    /// Returns its name. After a restart of brokers, the leader may change until then.
    pub fn wait_for_preferred_leader(&self, topic: &str) -> String {
        let rest = self.cluster.rest();
        wait_for("the preferred leader", DEADLINE, || {
            // A response of the leader shows that the metadata is not from before the restart.
            let state = rest.get(&format!("/v1/tier?topic={topic}"))?;
            holds(
                state["topics"][0]["partitions"][0]["high_watermark"].as_i64() >= Some(0),
                state,
            )?;
            let partition = rest.partition(topic, 0)?;
            let is_settled =
                partition.is_healthy() && partition.leader == Some(partition.replicas[0]);
            holds(is_settled, format!("{partition:?}"))
                .map(|()| format!("broker-{}", partition.replicas[0]))
        })
    }

    /// The beginning of the keys of the topic's partition.
    pub fn prefix(&self, topic: &str) -> String {
        format!("topics/{}/0/", self.topic_id(topic))
    }

    pub fn topic_id(&self, topic: &str) -> String {
        let described = self.operator().chronik(&format!("topic describe {topic}"));
        described["topic_id"]
            .as_str()
            .unwrap_or_else(|| panic!("{described}"))
            .to_owned()
    }

    /// The keys of the topic's segments, oldest first.
    pub fn segments(&self, topic: &str) -> Vec<String> {
        let mut keys = self.s3.keys(&self.prefix(topic));
        keys.retain(|key| key.ends_with(".log"));
        keys
    }

    /// Waits until the state of the topic's partition in the tier is as wanted, and returns it.
    pub fn wait_until(&self, topic: &str, what: &str, is_wanted: impl Fn(&Value) -> bool) -> Value {
        let rest = self.cluster.rest();
        wait_for(what, DEADLINE, || {
            let state =
                rest.get(&format!("/v1/tier?topic={topic}"))?["topics"][0]["partitions"][0].take();
            holds(is_wanted(&state), &state).map(|()| state)
        })
    }

    pub fn wait_for_failure(&self, topic: &str, cause: &str) -> Value {
        let has_cause = |state: &Value| {
            state["failure"]
                .as_str()
                .is_some_and(|why| why.contains(cause))
        };
        self.wait_until(topic, &format!("a failure with '{cause}'"), has_cause)
    }

    pub fn wait_until_only_in_bucket(&self, topic: &str, end: u64) {
        let is_there =
            |state: &Value| state["bucket_end_offset"] == end && state["local_start_offset"] == end;
        self.wait_until(
            topic,
            &format!("records below {end} to be only in the bucket"),
            is_there,
        );
    }

    /// Waits until each replica has received all records of the only topic, and has deleted them again. The files alone
    /// do not show that, because a replica may have its records only in the WAL.
    pub fn wait_for_empty_disks(&self, topic: &str) {
        wait_for("all replicas to delete their records", DEADLINE, || {
            let offsets = self
                .cluster
                .rest()
                .get(&format!("/v1/topics/{topic}/offsets"))?;
            let replicas = offsets["partitions"][0]["replicas"].as_array();
            let is_empty = |replica: &Value| replica["lag"] == 0 && replica["size_bytes"] == 0;
            holds(
                replicas.is_some_and(|all| all.iter().all(is_empty)),
                &offsets,
            )?;
            let file_bytes = BROKERS.map(|broker| log_files::size(&self.cluster, broker));
            holds(
                file_bytes == [0; 3],
                format!("the files have {file_bytes:?} bytes"),
            )
        });
    }

    /// Writes the records from `first` to `end`, and waits until only the bucket has them.
    pub fn fill(&self, topic: &str, first: u64, end: u64) {
        write(&self.cluster, topic, first, end - first);
        self.wait_until_only_in_bucket(topic, end);
    }

    /// Asserts that the topic has each record below `end` once, and that nothing else stays in the bucket.
    pub fn assert_whole(&self, topic: &str, end: u64) {
        self.wait_until_only_in_bucket(topic, end);
        assert_eq!(read(&self.cluster, topic), Vec::from_iter(0..end));
        wait_for("the remains of uploads to be deleted", DEADLINE, || {
            let check = self
                .operator()
                .run(&format!("tier check {topic} --output json"));
            // After a restart, the leadership may be on its way back to the preferred replica.
            holds(
                !check.stdout.contains("its leader does not answer"),
                &check.stdout,
            )?;
            let checked: Value = check.output_of_success("tier check").parse().expect("JSON");
            holds(checked["orphan_count"] == 0, checked)?;
            // Google, Azure and MinIO drop unfinished uploads themselves, after a day or more.
            if Platform::chosen() != Platform::S3 || s3::is_minio() {
                return Ok(());
            }
            let unfinished = self.s3.unfinished();
            holds(unfinished.is_empty(), unfinished.join(", "))
        });
    }

    /// Waits until the broker has refilled its replica of the topic on an empty folder.
    pub fn replace_disk(&mut self, broker: &str, topic: &str) {
        let path = format!("/v1/brokers/{}", broker.trim_start_matches("broker-"));
        let rest = self.cluster.rest();
        let epoch = || Ok::<_, String>(rest.get(&path)?["broker_epoch"].take());
        let before = epoch();
        self.cluster.kill_9(broker);
        std::fs::remove_dir_all(self.cluster.data_dir().join(broker))
            .expect("the folder can be removed");
        self.cluster.start_service(broker);
        wait_for("the broker to register", DEADLINE, || {
            holds(epoch() != before, "it has not")
        });
        rest.wait_until_healthy(topic, DEADLINE);
    }

    pub fn restart_brokers(&mut self, environment: &[(&str, &str)]) {
        for broker in BROKERS {
            self.cluster.kill_9(broker);
            self.cluster.start_service_with(broker, environment);
        }
    }

    pub fn stop(mut self) {
        self.cluster.assert_no_panic();
        self.cluster.stop();
    }
}

pub fn wait_for_upload(tiered: &TieredCluster, topic: &str, end: u64) {
    tiered.wait_until(topic, "the upload", |state| {
        state["bucket_end_offset"] == end
    });
}

pub fn wait_for_no_objects(tiered: &TieredCluster, prefix: &str) {
    wait_for("the topic's objects to be deleted", DEADLINE, || {
        let keys = tiered.s3.keys(prefix);
        holds(keys.is_empty(), keys.join(", "))
    });
}

pub fn delete_records(tiered: &TieredCluster, topic: &str, offset: u64) {
    let file = tiered.cluster.file("delete.json");
    let wanted =
        json!({"version": 1, "partitions": [{"topic": topic, "partition": 0, "offset": offset}]});
    std::fs::write(&file, wanted.to_string()).expect("the folder is writable");
    KafkaTools::start(&tiered.cluster).ok(
        "org.apache.kafka.tools.DeleteRecordsCommand",
        &["--offset-json-file", &file.to_string_lossy()],
    );
}

/// The name and the outcome of each topic in the response of `chronik tier restore`.
pub fn outcomes(restored: Value) -> Vec<String> {
    let topics = restored["topics"].as_array().into_iter().flatten();
    topics
        .map(|topic| format!("{} {}", topic["name"], topic["outcome"]).replace('"', ""))
        .collect()
}
