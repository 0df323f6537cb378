//! Follows the example with which each guide of the manual opens, and compares what it prints with the page.
//!
//! The examples share a cluster, as they do for a reader who tries one after the other. That of docs/schemas.md runs in
//! `cli::topic_schemas`, that of docs/console.md in `console/test/guide.ts`, and those of docs/testing.md in
//! `packages/test.sh`.

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::guide::Guide;
use chronik_tests::s3::bucket_setting;

/// A page, and the file that its reader saves.
type Example = (&'static str, Option<&'static str>);

const ON_AN_OPEN_CLUSTER: [Example; 12] = [
    // First, because it lists all topics.
    ("administer.md", None),
    // Early, because it elects the leaders of all topics.
    ("replicas.md", None),
    ("addresses.md", None),
    ("topic-configs.md", None),
    ("records.md", None),
    ("groups.md", None),
    ("queues.md", Some("worker.py")),
    ("transactions.md", Some("pay.py")),
    ("sizing.md", None),
    ("tier.md", None),
    ("mirrors.md", None),
    ("apply.md", Some("chronik.toml")),
];
const ON_A_SECURED_CLUSTER: [Example; 3] = [
    ("security.md", None),
    ("logins.md", None),
    ("rights.md", None),
];
/// These stop services, and start them again.
const WITH_FAILURES: [Example; 5] = [
    ("monitor.md", None),
    ("upgrade.md", None),
    ("controllers.md", None),
    ("disks.md", None),
    ("recover.md", None),
];

fn follow(examples: &[Example], cluster: &mut Cluster, addresses: &[(&str, String)]) {
    let mut guide = Guide::open(examples[0].0, cluster).with("no_proxy", "*");
    for &(page, file) in examples {
        eprintln!("following {page}");
        guide.turn_to(page, addresses);
        guide.follow("Try it", file, cluster);
    }
}

#[test]
fn the_opening_examples_print_what_the_guides_show() {
    let bucket = tempfile::tempdir().expect("a folder");
    let mut options = Options::one_controller()
        .with_setting("CHRONIK_BROKER_TIER__UPLOAD_AFTER_MS", 1000)
        .with_setting(
            "CHRONIK_BROKER_CONSUMER_GROUPS__INITIAL_REBALANCE_DELAY_MS",
            0,
        );
    let url = format!("file://{}", bucket.path().display());
    options.environment.extend(bucket_setting("URL", &url));
    let mut cluster = Cluster::start_with("guides", options);
    let mut source = cluster.start_another("guides-source", Options::smallest());
    let addresses = [
        ("127.0.0.1:9093", cluster.kafka()[1].clone()),
        ("127.0.0.1:9094", cluster.kafka()[2].clone()),
        ("127.0.0.1:9095", cluster.kafka()[3].clone()),
        ("127.0.0.1:9092", cluster.kafka()[0].clone()),
        ("127.0.0.1:8080", cluster.rest_addresses()[0].clone()),
        ("127.0.0.1:9192", source.kafka()[0].clone()),
        ("127.0.0.1:8180", source.rest_addresses()[0].clone()),
    ];
    follow(&ON_AN_OPEN_CLUSTER, &mut cluster, &addresses);
    cluster.stop();
    source.stop();
}

#[test]
fn the_opening_examples_for_a_secured_cluster_print_what_the_guides_show() {
    let mut cluster = Cluster::start_with("guides-secured", Options::secure());
    let addresses = [("127.0.0.1:9092", cluster.kafka()[0].clone())];
    follow(&ON_A_SECURED_CLUSTER, &mut cluster, &addresses);
    cluster.stop();
}

#[test]
fn the_opening_examples_with_failures_print_what_the_guides_show() {
    let mut cluster = Cluster::start("guides-failures");
    let addresses = [("127.0.0.1:8080", cluster.rest_addresses()[0].clone())];
    follow(&WITH_FAILURES, &mut cluster, &addresses);
    // The test has restarted this broker, and the last example has killed it. `stop` would expect a clean exit.
    cluster.kill_9("broker-2");
    cluster.stop();
}

#[test]
fn the_opening_example_with_a_lost_site_prints_what_the_guide_shows() {
    let mut cluster = Cluster::start("guides-lost-site");
    let addresses = [("127.0.0.1:8090", cluster.console_url())];
    follow(&[("data-centres.md", None)], &mut cluster, &addresses);
    cluster.stop();
}
