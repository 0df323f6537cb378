//! Mirrors of a live Apache Kafka: its compaction, and from docs/migrate.md a secured source and the way back.

use std::collections::BTreeMap;
use std::fs;

use chronik_tests::certificates::Authority;
use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::guide::Guide;
use chronik_tests::kafka_cluster::{KafkaCluster, STANDARD_AUTHORIZER};
use chronik_tests::kafka_tools::{CONFIGS, CONSUMER_GROUPS, KafkaTools, TOPICS};
use chronik_tests::kcat::Kcat;
use chronik_tests::login::Login;
use chronik_tests::mirror::{
    Application, COMMITTED, DEADLINE, Log, assert_same, assert_takes_transactions, kcat,
    partition_offset, quick, read, start_kafka,
};
use chronik_tests::operator::Operator;
use chronik_tests::process::InteractiveProcess;
use chronik_tests::tools::{self, words};
use chronik_tests::wait::{holds, wait_quietly_for};

use super::{create_topic, orders, run, wait_until_shown};

const ACLS: &str = "org.apache.kafka.tools.AclCommand";
const PASSWORD: &str = "password-of-mirror";

fn save(cluster: &Cluster, name: &str, text: &str) {
    fs::write(cluster.file(name), text).expect("the folder is writable");
}

/// With a CA of its own. Returns it with its administrator.
fn start_secured_kafka(cluster: &Cluster) -> (KafkaCluster, Login) {
    let authority = Authority::create(cluster.file("kafka-certs"));
    let pair = authority.listener("kafka", "127.0.0.1");
    let [key, certificate, ca] = [pair.key_file, pair.cert_file, authority.ca_file()]
        .map(|file| fs::read_to_string(file).expect("it was issued"));
    save(cluster, "kafka.pem", &(key + &certificate));
    save(cluster, "kafka-ca.crt", &ca);
    let admin = Login::new("admin", &authority.ca_file()).with_mechanism("PLAIN");
    save(cluster, "admin.properties", &admin.properties());
    let modules = "org.apache.kafka.common.security";
    let plain = format!(
        "{modules}.plain.PlainLoginModule required user_admin=\"{}\";",
        admin.password
    );
    let scram = format!("{modules}.scram.ScramLoginModule required;");
    let key_store = cluster.file("kafka.pem").display().to_string();
    let properties = [
        // The listener keeps its name.
        (
            "listener.security.protocol.map",
            "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_PLAINTEXT:SASL_SSL",
        ),
        ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-512"),
        (
            "listener.name.sasl_plaintext.plain.sasl.jaas.config",
            &plain,
        ),
        (
            "listener.name.sasl_plaintext.scram-sha-512.sasl.jaas.config",
            &scram,
        ),
        ("ssl.keystore.type", "PEM"),
        ("ssl.keystore.location", &key_store),
        ("authorizer.class.name", STANDARD_AUTHORIZER),
        ("super.users", "User:ANONYMOUS;User:admin"),
    ];
    (start_kafka("secured", &properties), admin)
}

/// Adds the guide's table, and three others that differ in one thing.
fn add_credentials(cluster: &mut Cluster, table: &str) {
    save(
        cluster,
        "kafka.password",
        &format!("\u{feff}{PASSWORD}\r\n"),
    );
    save(cluster, "admin.password", "password-of-admin");
    let table = table.replace("/etc/chronik/", &cluster.file("").display().to_string());
    let table = table.replace("kafka-1.example.com", "127.0.0.1");
    let named = |name| table.replace("kafka]", &format!("{name}]"));
    let with_admins_password = |name| named(name).replace("kafka.password", "admin.password");
    let tables = [
        named("kafka"),
        named("other-ca").replace("kafka-ca.crt", "data/certs/ca.crt"),
        with_admins_password("wrong"),
        with_admins_password("plain")
            .replace("SCRAM-SHA-512", "PLAIN")
            .replace("\"mirror\"", "\"admin\""),
    ];
    for service in ["controller-1", "broker-1"] {
        cluster.restart_with_config(service, |text| text + &tables.concat());
    }
    run(cluster, "cluster health --wait 2m");
}

#[test]
fn a_source_with_tls_sasl_and_acls_moves_with_its_acls() {
    let mut cluster = Cluster::start_with("secured", quick(Options::secure()));
    let (kafka, admin) = start_secured_kafka(&cluster);
    let (old, config) = (kafka.bootstrap(), cluster.file("admin.properties"));
    let jvm = KafkaTools::start_at(&cluster, &old);
    let at_kafka = |class, line: &str| {
        jvm.ok(
            class,
            &words(&format!("{line} --command-config {}", config.display())),
        )
    };
    at_kafka(TOPICS, "--create --topic orders");
    at_kafka(TOPICS, "--create --topic payroll");
    at_kafka(
        CONFIGS,
        &format!("--alter --user mirror --add-config SCRAM-SHA-512=[password={PASSWORD}]"),
    );
    at_kafka(
        ACLS,
        "--add --allow-principal User:billing --producer --consumer --topic * --group billing",
    );
    at_kafka(
        ACLS,
        "--add --deny-principal User:billing --operation Write --topic payroll",
    );
    let original = kcat(&old, "orders").as_user(&admin);
    original.write("", "a\nb\nc\n");
    at_kafka(
        CONSUMER_GROUPS,
        "--reset-offsets --group billing --topic orders --to-offset 2 --execute",
    );

    let guide = Guide::open("migrate.md", &cluster).with("KAFKA", &old);
    add_credentials(&mut cluster, guide.blocks("A secured source", "toml")[0]);
    let (operator, check) = (
        Operator::of(&cluster),
        format!("mirror check --source {old}"),
    );
    operator.assert_fails(&check, "TLS");
    operator.assert_fails(&format!("{check} --credentials other-ca"), "certificate");
    operator.assert_fails(
        &format!("{check} --credentials wrong"),
        "SASL_AUTHENTICATION_FAILED",
    );
    assert!(run(&cluster, &format!("{check} --credentials plain")).contains("2 topics"));

    let billing = Login::new("billing", &cluster.ca_file());
    save(&cluster, "billing.password", &billing.password);
    assert!(guide.run("A secured source").contains("billing"));
    wait_until_shown(&cluster, "acl list", "payroll");
    cluster.wait_until_spread();
    let copy = orders(&cluster).as_user(&billing);
    assert_same(&original, &copy);

    let viewer = Operator::of(&cluster).as_user(&cluster.create_user("viewer", Some("read")));
    assert_eq!(
        viewer.chronik("mirror describe kafka")["credentials"],
        "kafka"
    );
    viewer.assert_fails("mirror failover kafka --yes", "403");
    viewer.assert_fails(&check, "403");

    run(&cluster, "mirror promote kafka --yes");
    run(&cluster, "mirror delete kafka --yes");
    cluster.wait_until_spread();
    copy.write("", "d\n");
    assert_eq!(copy.read("-o stored -X group.id=billing"), "c\nd\n");
    let denied = Kcat::of(&cluster, "payroll", DEADLINE)
        .as_user(&billing)
        .try_write("", "x\n");
    assert!(denied.stderr.contains("authorization failed"), "{denied:?}");

    cluster.stop();
    let search = tools::run(
        &mut guide.shell(&format!("grep -rl {PASSWORD} data kafka.password")),
        "",
        DEADLINE,
    );
    assert_eq!(search.stdout, "kafka.password\n");
}

fn without_offsets(log: &Log) -> Vec<&String> {
    log.values().collect()
}

#[test]
fn mirror_maker_takes_records_and_a_group_back_to_apache_kafka() {
    let cluster = Cluster::start_with("way-back", quick(Options::one_controller()));
    let kafka = start_kafka("way-back", &[]);
    let (old, new) = (kafka.bootstrap(), cluster.bootstrap());
    create_topic(&cluster, "orders", 1);
    assert_takes_transactions(&cluster);
    let seen = Application::start(&cluster, &["read", &new, "orders", "billing"]).stop_after(20);
    assert_takes_transactions(&cluster);

    let guide = Guide::open("migrate.md", &cluster)
        .with("KAFKA", &old)
        .with("CHRONIK", &new);
    let blocks = guide.blocks("The way back", "sh");
    guide.run_script(blocks[0]);
    // This Kafka has one broker.
    let kinds = [
        "",
        "checkpoints.topic.",
        "heartbeats.topic.",
        "config.storage.",
        "offset.storage.",
        "status.storage.",
    ];
    let factors = kinds
        .map(|kind| format!("{kind}replication.factor = 1\n"))
        .concat();
    let printed = fs::read_to_string(cluster.file("back.properties")).unwrap();
    let quick_start = "plugin.discovery = service_load\noffset.storage.partitions = 1\n";
    save(
        &cluster,
        "back.properties",
        &(printed + &factors + quick_start),
    );
    let maker = InteractiveProcess::spawn(
        "MirrorMaker 2",
        &mut guide.shell(blocks[1]),
        &cluster.file("maker.log"),
    );

    let (jvm, original) = (
        KafkaTools::start_at(&cluster, &old),
        read(&orders(&cluster), COMMITTED),
    );
    wait_quietly_for("records and group at Kafka", DEADLINE, || {
        let end = kcat(&old, "orders").offset_at(-1)?;
        holds(end >= original.len() as i64, end)?;
        let groups = jvm.ok(CONSUMER_GROUPS, &["--list"]);
        holds(groups.contains("billing"), groups)
    });
    drop(maker);
    assert_eq!(
        without_offsets(&read(&kcat(&old, "orders"), COMMITTED)),
        without_offsets(&original)
    );
    let rest = Application::start(&cluster, &["read", &old, "orders", "billing"]).stop_after(1);
    let (_, first) = partition_offset(&rest[0]);
    assert!(
        (1..=seen.len() as u64).contains(&first),
        "it has read {}, and continues at {first}",
        seen.len()
    );
}

/// Kafka first removes a part of the last copied batch, and then all of it.
#[test]
fn kafkas_compaction_of_the_last_copied_batch_is_no_divergence() {
    let mut cluster = Cluster::start_with("compacted", quick(Options::smallest()));
    let kafka = start_kafka("compacted", &[]);
    let (old, new) = (kafka.bootstrap(), cluster.bootstrap());
    let topic = "--create --topic prices --config cleanup.policy=compact --config segment.ms=200 \
                 --config min.cleanable.dirty.ratio=0.01";
    KafkaTools::start_at(&cluster, &old).ok(TOPICS, &words(topic));
    let source = kcat(&old, "prices");
    let write = |keys: &str| {
        let lines = keys
            .split(' ')
            .map(|key| format!("{key}:{}\n", "x".repeat(200)));
        source.write("-K : -z zstd -X linger.ms=500", &String::from_iter(lines));
    };
    write("a b c d");
    run(
        &cluster,
        &format!("mirror create kafka --source {old} --topics prices"),
    );
    for overwritten in ["c d", "roll"] {
        run(&cluster, "mirror wait kafka");
        cluster.wait_until_spread();
        let last = source.offset_at(-1).unwrap() - 1;
        cluster.stop_service("broker-1");
        write(overwritten);
        wait_quietly_for("Kafka to compact", DEADLINE, || {
            // Kafka compacts a segment only after it has begun the next one.
            write("roll");
            let first = source.read(&format!("-o {last} -c 1 -f %o"));
            holds(first.parse().is_ok_and(|first: i64| first > last), first)
        });
        cluster.start_service("broker-1");
    }
    run(&cluster, "mirror promote kafka --yes");
    let [original, copy] = [&old, &new].map(|cluster| {
        let records = kcat(cluster, "prices").read("-o beginning -f %k:%o,");
        let offsets = records.split(',').filter_map(|one| one.split_once(':'));
        BTreeMap::from_iter(offsets.map(|(key, offset)| (key.to_owned(), offset.to_owned())))
    });
    assert_eq!((copy.len(), copy), (5, original));
}
