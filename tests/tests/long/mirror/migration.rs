//! The commands of docs/migrate.md move a live Apache Kafka.

use std::collections::BTreeMap;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::guide::Guide;
use chronik_tests::kafka_tools::{KafkaTools, TOPICS};
use chronik_tests::mirror::{
    Application, COMMITTED, DEADLINE, Log, UNCOMMITTED, assert_group_continues, assert_same,
    assert_takes_transactions, assert_within, kcat, quick, read, start_kafka,
};
use chronik_tests::operator::Operator;
use chronik_tests::tools::words;
use chronik_tests::wait::{holds, wait_quietly_for};

const ORDERS: &str = "--create --topic orders --partitions 3";
const PRICES: &str = "--create --topic prices --config cleanup.policy=compact --config segment.ms=200 \
                      --config min.cleanable.dirty.ratio=0.01";

fn is_compacted(log: &Log) -> bool {
    log.keys().next().is_some_and(|(_, offset)| *offset > 0)
}

fn newest_by_key(log: &Log) -> BTreeMap<&str, &str> {
    log.values()
        .filter_map(|record| record.split_once('|'))
        .collect()
}

fn has_aborted(log: &Log) -> bool {
    log.values().any(|record| record.contains("aborted"))
}

fn expect_mirror_mark(cluster: &Cluster, is_marked: bool) {
    for line in ["topic list", "topic describe orders", "topic stats orders"] {
        wait_quietly_for(&format!("the mark in `{line}`"), DEADLINE, || {
            let shown = Operator::of(cluster).run(line).stdout;
            let is_right = shown.contains("orders") && shown.contains("mirror:kafka") == is_marked;
            holds(is_right, shown)
        });
    }
}

/// Kafka goes on compacting, so the copy also has records that Kafka has removed since.
fn assert_same_prices(old: &str, new: &str) {
    let both = |isolation| [old, new].map(|cluster| read(&kcat(cluster, "prices"), isolation));
    let [original, copy] = both(UNCOMMITTED);
    assert_within(&original, &copy);
    let [original, copy] = both(COMMITTED);
    assert_within(&original, &copy);
    assert_eq!(newest_by_key(&original), newest_by_key(&copy));
    assert!(is_compacted(&copy) && !has_aborted(&copy), "{copy:?}");
}

#[test]
fn the_guide_moves_transactions_a_compacted_topic_and_a_group_from_apache_kafka() {
    let cluster = Cluster::start_with("migrate", quick(Options::smallest()));
    let kafka = start_kafka("migrate", &[]);
    let (old, new) = (kafka.bootstrap(), cluster.bootstrap());
    let tools = KafkaTools::start_at(&cluster, &old);
    for topic in [ORDERS, PRICES] {
        tools.ok(TOPICS, &words(topic));
    }
    let mut writer = Application::start(&cluster, &["write", &old, "orders", "prices"]);
    let reader = Application::start(&cluster, &["read", &old, "orders", "billing"]);
    writer.wait_for_total(3);
    wait_quietly_for("Kafka to compact", DEADLINE, || {
        let first = kcat(&old, "prices").read("-o beginning -c 1 -f %o");
        holds(
            !["", "0"].contains(&first.as_str()),
            "offset 0 is still there",
        )
    });

    let guide = Guide::open("migrate.md", &cluster)
        .with("KAFKA", &old)
        .with("CHRONIK", &new);
    assert!(guide.run("1. Check").contains("2 topics, 4 partitions"));
    assert!(guide.run("2. Copy").contains("caught up: 2 topics"));
    cluster.wait_until_spread();
    assert!(guide.run("3. Try it").contains("copying"));
    expect_mirror_mark(&cluster, true);
    let refused = kcat(&new, "orders").try_write("", "too early\n");
    assert!(refused.stderr.contains("Invalid topic"), "{refused:?}");

    // The group stops first, so that it has records of both clusters left.
    let read_at_kafka = reader.stop_after(20);
    writer.wait_for_more(3);
    writer.stop_after(0);
    assert!(
        guide
            .run("4. Stop the clients")
            .contains("ready to switch: 2 topics")
    );
    assert!(
        guide
            .run("5. Promote")
            .contains("writable here now: 2 topics")
    );

    expect_mirror_mark(&cluster, false);
    let orders = kcat(&new, "orders");
    assert_same(&kcat(&old, "orders"), &orders);
    assert!(has_aborted(&read(&orders, UNCOMMITTED)));
    assert_same_prices(&old, &new);
    drop(kafka);

    assert_takes_transactions(&cluster);
    assert_group_continues(&cluster, &read_at_kafka);
    assert!(
        guide
            .run("6. Start the clients")
            .contains("deleted mirror kafka")
    );
    cluster.assert_no_panic();
}
