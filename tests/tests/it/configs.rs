//! Configs, new topics and the protection from deletion, as Apache Kafka's own tools and a Python client see them.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_tests::cluster::Cluster;
use chronik_tests::kafka_tools::{CONFIGS, KafkaTools, TOPICS};
use chronik_tests::kcat::Kcat;
use chronik_tests::operator::Operator;
use chronik_tests::released::requests::{Refused, delete_topic};
use chronik_tests::tools::{python, run, run_ok, words};
use chronik_tests::wait::{holds, wait_for};
use reqwest::Method;

const DEADLINE: Duration = Duration::from_secs(60);

/// Every topic config of Apache Kafka 4.4, with a value that Kafka accepts, mostly the default.
const TOPIC_CONFIGS: &[(&str, &str)] = &[
    ("cleanup.policy", "delete"),
    ("compression.gzip.level", "-1"),
    ("compression.lz4.level", "9"),
    ("compression.type", "zstd"),
    ("compression.zstd.level", "3"),
    ("delete.retention.ms", "86400000"),
    ("errors.deadletterqueue.group.enable", "false"),
    ("file.delete.delay.ms", "60000"),
    ("flush.messages", "1"),
    ("flush.ms", "1000"),
    ("index.interval.bytes", "4096"),
    ("local.retention.bytes", "-2"),
    ("local.retention.ms", "-2"),
    ("max.compaction.lag.ms", "9223372036854775807"),
    ("max.decompressed.message.bytes", "1000"),
    ("max.message.bytes", "1048588"),
    ("message.timestamp.after.max.ms", "3600000"),
    ("message.timestamp.before.max.ms", "9223372036854775807"),
    ("message.timestamp.type", "CreateTime"),
    ("min.cleanable.dirty.ratio", "0.5"),
    ("min.compaction.lag.ms", "0"),
    ("min.insync.replicas", "2"),
    ("preallocate", "false"),
    ("remote.copy.lag.bytes", "-1"),
    ("remote.copy.lag.ms", "0"),
    ("remote.log.copy.disable", "false"),
    ("remote.log.delete.on.disable", "false"),
    ("remote.storage.enable", "false"),
    ("retention.bytes", "-1"),
    ("retention.ms", "604800000"),
    ("segment.bytes", "1073741824"),
    ("segment.index.bytes", "10485760"),
    ("segment.jitter.ms", "0"),
    ("segment.ms", "604800000"),
    ("unclean.leader.election.enable", "true"),
];
/// The remaining configs keep their default, which is empty.
const THROTTLES: [&str; 2] = [
    "follower.replication.throttled.replicas",
    "leader.replication.throttled.replicas",
];

/// Parses names and values from the output of `kafka-configs --describe`.
fn described(output: &str) -> BTreeMap<&str, &str> {
    let lines = output
        .lines()
        .filter_map(|line| line.split_once(" sensitive="));
    lines
        .filter_map(|(config, _)| config.trim().split_once('='))
        .collect()
}

#[test]
fn configs_and_new_topics_are_shown_at_once() {
    let mut cluster = Cluster::start("configs");
    a_topic_is_shown_with_its_leaders_on_first_use(&cluster);
    kafkas_tools_set_and_read_every_config(&cluster);
    a_default_applies_to_topics_without_a_value_of_their_own(&cluster);
    protected_topics_cannot_be_deleted(&cluster);
    cluster.assert_sound();
    cluster.stop();
}

fn kafkas_tools_set_and_read_every_config(cluster: &Cluster) {
    let bootstrap = cluster.bootstrap();
    let tools = KafkaTools::start(cluster);
    let given: Vec<String> = TOPIC_CONFIGS
        .iter()
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    let mut create = vec!["--create", "--topic", "all", "--partitions", "1"];
    for config in &given {
        create.extend(["--config", config]);
    }
    // The topic has one replica, although one of its configs is min.insync.replicas=2.
    create.extend(["--replication-factor", "1"]);
    tools.ok(TOPICS, &create);

    let topic = ["--entity-type", "topics", "--entity-name", "all"];
    let configs = |arguments: &[&str]| tools.ok(CONFIGS, &[&topic, arguments].concat());
    let output = configs(&["--describe", "--all"]);
    let mut expected: BTreeMap<&str, &str> = TOPIC_CONFIGS.iter().copied().collect();
    expected.extend(THROTTLES.map(|name| (name, "")));
    assert_eq!(described(&output), expected, "{output}");

    // acks=all never needs more replicas than the topic has.
    let kcat = Kcat::of(cluster, "all", DEADLINE);
    kcat.write("-X acks=all", "record\n");

    // Only the records of compressed batches have a limit of their own.
    let line = |size| "x".repeat(size) + "\n";
    kcat.write("-z gzip", &line(900));
    kcat.write("", &line(1001));
    let refused = kcat.try_write("-z gzip", &line(1002)).stderr;
    assert!(refused.contains("failed to validate record"), "{refused}");
    let sizes = kcat.read("-o beginning -f %S,");
    assert_eq!(sizes, "6,900,1001,");

    configs(&[
        "--alter",
        "--add-config",
        "cleanup.policy=[compact, delete]",
    ]);
    let output = configs(&["--describe"]);
    assert_eq!(described(&output)["cleanup.policy"], "compact,delete");
    configs(&["--alter", "--add-config", "cleanup.policy="]);
    let output = configs(&["--describe"]);
    assert_eq!(described(&output)["cleanup.policy"], "");
    // Deleting a config that does not exist is no error.
    configs(&words(
        "--alter --delete-config cleanup.policy,no.such.config",
    ));
    assert!(!described(&configs(&["--describe"])).contains_key("cleanup.policy"));

    // The API of older clients replaces all configs.
    let replaced = ["alter_configs.py", &bootstrap, "all", "segment.ms=70000"];
    run_ok(&mut python(replaced[0], &replaced[1..]), "", DEADLINE);
    let output = configs(&["--describe"]);
    let expected = BTreeMap::from([("segment.ms", "70000")]);
    assert_eq!(described(&output), expected, "{output}");

    let tiered = words("--create --topic tiered --config remote.storage.enable=true");
    let refused = tools.run(TOPICS, &tiered);
    let told = format!("{}{}", refused.stdout, refused.stderr);
    assert!(told.contains("the cluster has no bucket"), "{told}");

    let broker = words("--entity-type brokers --entity-name 1 --describe --all");
    let output = tools.ok(CONFIGS, &broker);
    let broker = described(&output);
    assert_eq!(broker["num.partitions"], "1", "{output}");
    assert_eq!(broker["producer.id.expiration.ms"], "86400000");
    assert_eq!(broker["default.replication.factor"], "3");
    assert_eq!(broker["offsets.retention.minutes"], "10080");
    assert!(broker["log.dirs"].ends_with("broker-1"));
    assert_eq!(broker["group.share.max.delivery.count.limit"], "10");
    assert_eq!(broker["transaction.max.timeout.ms"], "900000");
    a_broker_shows_the_configs_that_the_settings_name(cluster, &tools, &broker);
    let port = broker["advertised.listeners"].trim_start_matches("PLAINTEXT://");
    assert!(
        bootstrap.split(',').any(|endpoint| endpoint == port),
        "{output}"
    );

    for entity in ["clients", "ips", "users"] {
        let output = tools.ok(CONFIGS, &["--entity-type", entity, "--describe"]);
        assert_eq!(output.trim(), "", "there are no quotas and no users");
    }

    for entity in ["groups", "client-metrics"] {
        tools.ok(CONFIGS, &["--entity-type", entity, "--describe"]);
        let line = format!("--entity-type {entity} --entity-name any --describe");
        let one = words(&line);
        let output = tools.ok(CONFIGS, &one);
        assert!(output.contains("doesn't exist"), "{output}");
        let output = tools.ok(CONFIGS, &[&one[..], &["--all"]].concat());
        assert!(described(&output).len() >= 3, "{output}");
    }
}

/// The help of a setting names its counterpart among Kafka's broker configs.
fn a_broker_shows_the_configs_that_the_settings_name(
    cluster: &Cluster,
    tools: &KafkaTools,
    shown: &BTreeMap<&str, &str>,
) {
    // A listener without a name has no logins.
    const OF_NAMED_LISTENERS: [&str; 3] = [
        "connections.max.reauth.ms",
        "ssl.client.auth",
        "ssl.principal.mapping.rules",
    ];
    let kafkas_manual = tools.ok("kafka.server.KafkaConfig", &[]);
    let is_kafkas = |word: &&str| {
        word.contains('.') && kafkas_manual.contains(&format!("\"brokerconfigs_{word}\""))
    };
    for service in ["controller", "broker", "gateway"] {
        let help = Operator::of(cluster)
            .run(&format!("{service} --help"))
            .output_of_success(service);
        let words = help.split(|c: char| !c.is_ascii_alphanumeric() && c != '.');
        let mut named: Vec<&str> = words
            .map(|word| word.trim_matches('.'))
            .filter(is_kafkas)
            .collect();
        assert!(!named.is_empty(), "{help}");
        named.retain(|name| !shown.contains_key(name) && !OF_NAMED_LISTENERS.contains(name));
        assert!(
            named.is_empty(),
            "DescribeConfigs lacks {named:?} of a {service}"
        );
    }
}

fn protected_topics_cannot_be_deleted(cluster: &Cluster) {
    const INVALID_REQUEST: Refused = Refused(42);
    const TOPIC_DELETION_DISABLED: Refused = Refused(73);
    const PROTECTION: &str = "delete.protection.enable";
    let (tools, operator) = (KafkaTools::start(cluster), Operator::of(cluster));
    let delete = words("--delete --topic kept");
    let assert_kept = |cause: &str| {
        let refused = tools.run(TOPICS, &delete);
        let told = refused.stdout + &refused.stderr;
        assert!(
            told.contains("TopicDeletionDisabledException") && told.contains(cause),
            "{told}"
        );
        let in_version = |version| delete_topic(&cluster.kafka()[0], "kept", version);
        assert_eq!(
            [2, 3].map(in_version),
            [Err(INVALID_REQUEST), Err(TOPIC_DELETION_DISABLED)]
        );
        operator.assert_fails("topic delete kept --yes", cause);
        let response = cluster
            .rest()
            .ask(Method::DELETE, "/v1/topics/kept", None)
            .expect("a controller responds");
        assert_eq!(response.status, 409, "{response:?}");
    };
    // kafka-topics itself refuses a config that Kafka does not have.
    tools.ok(TOPICS, &words("--create --topic kept"));
    let protect = format!("--topic kept --alter --add-config {PROTECTION}=true");
    tools.ok(CONFIGS, &words(&protect));
    let replace_all = [&cluster.bootstrap(), "kept", "segment.ms=70000"];
    let replaced = run(&mut python("alter_configs.py", &replace_all), "", DEADLINE);
    assert!(
        !replaced.success && replaced.stderr.contains(PROTECTION),
        "{replaced:?}"
    );
    assert_kept(PROTECTION);

    operator.chronik(&format!("topic alter-config kept --delete {PROTECTION}"));
    let of_all_brokers = |change: &str| {
        let line = format!("--entity-type brokers --entity-default --alter {change}");
        tools.ok(CONFIGS, &words(&line));
    };
    of_all_brokers("--add-config delete.topic.enable=false");
    assert_kept("delete.topic.enable");
    of_all_brokers("--delete-config delete.topic.enable");
    tools.ok(TOPICS, &delete);
}

fn a_default_applies_to_topics_without_a_value_of_their_own(cluster: &Cluster) {
    let tools = KafkaTools::start(cluster);
    tools.ok(
        TOPICS,
        &words("--create --topic own --config max.message.bytes=9000"),
    );
    let alter = |change: &str| {
        let brokers = words("--entity-type brokers --entity-default --alter");
        tools.run(CONFIGS, &[brokers, words(change)].concat())
    };
    let expect = |topic: &str, is_accepted: bool| {
        let client = Kcat::of(cluster, topic, DEADLINE);
        wait_for("the limit to apply", DEADLINE, || {
            let told = client.try_write("", &"x".repeat(5_000)).stderr;
            match is_accepted {
                true => holds(told.is_empty(), &told),
                false => holds(told.contains("Message size too large"), &told),
            }
        });
    };
    alter("--add-config message.max.bytes=1000").output_of_success("kafka-configs");
    expect("inherits", false);
    expect("own", true);
    alter("--delete-config message.max.bytes").output_of_success("kafka-configs");
    expect("inherits", true);
    let refused = alter("--add-config log.dirs=/data");
    let told = refused.stdout + &refused.stderr;
    assert!(told.contains("configuration files"), "{told}");
}

fn a_topic_is_shown_with_its_leaders_on_first_use(cluster: &Cluster) {
    let bootstrap = cluster.bootstrap();
    run_ok(
        &mut python("first_use.py", &[&bootstrap, "30"]),
        "",
        DEADLINE,
    );
}
