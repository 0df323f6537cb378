//! Compatibility with earlier releases: today's programs read their data, accept their flags and settings, and keep
//! their interfaces (`tests/fixtures/README.md`).

use std::path::{Path, PathBuf};
use std::time::Duration;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::kafka_tools::KafkaTools;
use chronik_tests::operator::Operator;
use chronik_tests::project_root;
use chronik_tests::released::folders::{self, ExternalFolders};
use chronik_tests::released::requests::{Refused, Sequence, batch, commit_offset, produce};
use chronik_tests::released::{content, contracts, features, history, level_2, level_3, level_4};
use chronik_tests::released::{folder, missing, read, text_of};
use chronik_tests::released::{programs, schemas, services};
use chronik_tests::rest::Rest;
use chronik_tests::wait::{holds, wait_for, wait_quietly_for};

const DEADLINE: Duration = Duration::from_secs(60);
const TOP_LEVEL: u32 = 6;
/// Kafka's OUT_OF_ORDER_SEQUENCE_NUMBER.
const OUT_OF_ORDER: Refused = Refused(45);
/// Topics that refuse an arbitrary record, or whose description would not gain just its line. Other tests cover them.
const SPECIAL_TOPICS: [&str; 5] = [
    level_2::MIRRORED,
    schemas::STORE,
    schemas::VALIDATED,
    history::PURGED,
    history::RETAINED,
];

/// The fixture folders, one for each release.
fn releases() -> Vec<PathBuf> {
    let entries = std::fs::read_dir(folder()).expect("the fixtures");
    let paths = entries.map(|entry| entry.expect("an entry").path());
    let releases: Vec<PathBuf> = paths.filter(|path| path.is_dir()).collect();
    assert!(!releases.is_empty());
    releases
}

/// Fails if a line of `old` is missing in `new`.
fn assert_kept(what: &str, old: &str, new: &str) {
    let gone = missing(old, new);
    assert!(
        gone.is_empty(),
        "{what}: released, and now missing:\n  {}",
        gone.join("\n  ")
    );
}

#[test]
fn every_released_flag_and_setting_is_accepted() {
    let (flags, settings) = (text_of(programs::flags()), text_of(programs::settings()));
    for release in releases() {
        let released = read(&release.join("flags.txt"));
        let is_need = |line: &&str| line.contains(" needs ");
        let kept: Vec<&str> = released.lines().filter(|line| !is_need(line)).collect();
        assert_kept("flags", &kept.join("\n"), &flags);
        // Optional arguments must stay optional.
        let commands = released.lines().filter(|line| is_command(line));
        for command in commands {
            let of_command = |line: &&str| {
                line.strip_prefix(command)
                    .is_some_and(|rest| rest.starts_with(" needs "))
            };
            let new: Vec<&str> = flags.lines().filter(of_command).collect();
            assert_kept("optional arguments", &new.join("\n"), &released);
        }
        assert_kept("settings", &read(&release.join("settings.txt")), &settings);
    }
}

/// Whether the line names a program or a subcommand.
fn is_command(line: &str) -> bool {
    line.split(' ')
        .all(|word| word.starts_with(char::is_alphabetic))
}

/// Whether the release has transactions, the newer groups and the tier.
fn has_features(release: &Path) -> bool {
    !release.ends_with("bf0f52f")
}

/// The cluster level of a release's data, once today's programs have opened it.
fn level(release: &Path) -> u32 {
    match release.file_name().and_then(|name| name.to_str()) {
        Some("bf0f52f" | "23a93f5") => 1,
        Some("2a4ab0a") => 2,
        Some("66bfa4e3") => 3,
        Some("66078562") => 4,
        Some("d8ded916") => 5,
        _ => panic!("add the level of {}", release.display()),
    }
}

/// Starts today's programs on the data of a release.
fn open(release: &Path) -> (ExternalFolders, Cluster) {
    open_with(release, content::options())
}

/// Retention and compaction run at once.
fn with_quick_maintenance() -> Options {
    content::options().with_setting("CHRONIK_BROKER_LOG__RETENTION_CHECK_INTERVAL_MS", 200)
}

fn open_with(release: &Path, mut options: Options) -> (ExternalFolders, Cluster) {
    let (outside, data) = (ExternalFolders::create(), folders::unpack(release));
    if has_features(release) {
        features::assert_stored(data.path());
        options = outside.with_bucket(options);
    }
    if level(release) >= 2 {
        options = outside.with_wal(options);
    }
    if level(release) >= 3 {
        level_3::assert_stored(data.path());
    }
    if level(release) >= 4 {
        level_4::assert_stored(data.path());
    }
    let mut cluster = Cluster::start_with("released", options);
    folders::restart_on(&mut cluster, Some(&outside), data.path());
    (outside, cluster)
}

/// What clients see of the logs and groups. Settings may have been added, and the producer is not part of it.
fn logs(content: &str) -> Vec<&str> {
    let others = ["setting ", "config ", "producer "];
    let is_other = |line: &&str| others.iter().any(|other| line.starts_with(other));
    content.lines().filter(|line| !is_other(line)).collect()
}

fn settings_in(content: &str) -> String {
    let is_setting = |line: &&str| line.starts_with("setting ") || line.starts_with("config ");
    Vec::from_iter(content.lines().filter(is_setting)).join("\n")
}

fn records(content: &str) -> Vec<&str> {
    content
        .lines()
        .filter(|line| line.starts_with("record "))
        .collect()
}

#[test]
fn the_data_of_a_release_can_be_read_and_extended() {
    for release in releases() {
        let stored = read(&release.join("content.txt"));
        let (_outside, mut cluster) = open(&release);
        let found = content::describe(&cluster);
        assert_eq!(logs(&found), logs(&stored));
        assert_kept("settings and configs", &settings_in(&stored), &found);

        go_on_in_sequence(&cluster, &stored);
        let partitions = stored
            .lines()
            .filter_map(|line| line.strip_prefix("partition "))
            .filter(|partition| {
                !SPECIAL_TOPICS
                    .iter()
                    .any(|topic| partition.starts_with(topic))
            });
        let partitions: Vec<&str> = partitions.collect();
        for partition in &partitions {
            let (topic, rest) = partition.split_once(' ').expect("a topic");
            let index = rest.split(' ').next().and_then(|index| index.parse().ok());
            content::write(
                &cluster,
                topic,
                index.expect("a partition"),
                "new\tlater\n",
                &[],
            );
        }
        let address = &cluster.kafka()[0];
        commit_offset(address, "outside", ("compressed", 0), 9, "later").expect("it is taken");
        finalize(&cluster, &release);
        let written = content::describe(&cluster);
        folders::kill(&mut cluster);
        folders::start(&mut cluster);
        let kept = content::describe(&cluster);
        assert_eq!(logs(&kept), logs(&written));
        assert_kept("settings and configs", &settings_in(&stored), &kept);
        let lost = missing(&records(&stored).join("\n"), &kept).len();
        // One new record for each writable partition, and the producer's next one.
        let new = records(&kept).len() - records(&stored).len();
        assert_eq!((lost, new), (0, partitions.len() + 1), "{kept}");
        cluster.assert_sound();
        cluster.stop();
    }
}

#[test]
fn transactions_groups_and_the_tier_of_a_release_continue() {
    for release in releases().iter().filter(|release| has_features(release)) {
        let (_outside, mut cluster) = open(release);
        let tools = KafkaTools::start(&cluster);
        features::assert_served(&cluster, &tools);
        finalize(&cluster, release);
        folders::kill(&mut cluster);
        folders::start(&mut cluster);
        features::assert_served(&cluster, &tools);
        if level(release) >= 3 {
            level_3::assert_producers_expire_as_set(&tools);
        }
        features::assert_clients_continue(&cluster, &tools);
        cluster.assert_sound();
        cluster.stop();
    }
}

#[test]
fn users_rights_quotas_and_the_mirror_of_a_release_continue() {
    for release in releases().iter().filter(|release| level(release) >= 2) {
        let (_outside, mut cluster) = open(release);
        let stored = read(&release.join("metadata.txt"));
        let assert_stored = |cluster: &Cluster| {
            assert_kept("metadata", &stored, &text_of(level_2::describe(cluster)));
            level_2::assert_copy_is_read_only(cluster);
            if level(release) >= 3 {
                level_3::assert_served(cluster);
            }
        };
        assert_stored(&cluster);
        level_2::assert_enforced(&mut cluster);
        finalize(&cluster, release);
        folders::kill(&mut cluster);
        folders::start(&mut cluster);
        assert_stored(&cluster);

        let mut source = cluster.start_another("released-source", content::options());
        let data = folders::unpack(release);
        folders::restart_on(&mut source, None, &data.path().join(folders::SOURCE));
        level_2::assert_mirror_continues(&cluster, &source);
        if level(release) >= 3 {
            level_3::copy_offset(&cluster, &source, 2);
        }
        level_2::assert_copy_can_be_promoted(&cluster, &source);
        level_2::assert_enforced(&mut cluster);
        cluster.assert_sound();
        cluster.stop();
    }
}

#[test]
fn schemas_queues_and_holds_of_a_release_continue_before_and_after_finalize() {
    for release in releases().iter().filter(|release| level(release) >= 4) {
        let stored = read(&release.join("registry.txt"));
        let assert_served = |cluster: &Cluster| {
            assert_kept("registry", &stored, &text_of(schemas::describe(cluster)));
            level_4::assert_served(cluster);
        };
        for is_finalized in [false, true] {
            let (_outside, mut cluster) = open_with(release, with_quick_maintenance());
            assert_served(&cluster);
            if is_finalized {
                finalize(&cluster, release);
                folders::kill(&mut cluster);
                folders::start(&mut cluster);
                assert_served(&cluster);
            }
            schemas::assert_continues(&cluster);
            level_4::assert_clients_continue(&cluster);
            cluster.assert_sound();
            cluster.stop();
        }
    }
}

#[test]
fn the_old_logs_of_a_release_move_and_shrink_before_and_after_finalize() {
    for release in releases().iter().filter(|release| level(release) >= 4) {
        let stored = read(&release.join("content.txt"));
        for is_finalized in [false, true] {
            let options = Options {
                brokers: 2,
                ..with_quick_maintenance()
            };
            let (_outside, mut cluster) = open_with(release, options);
            if is_finalized {
                finalize(&cluster, release);
            }
            folders::add_broker(&mut cluster);
            let original = history::describe(&cluster);
            assert_kept("records", &original, &stored);
            // The new replica serves what it has got from the release's files, which stay on broker 1.
            history::move_to(&cluster, &[2, 1]);
            assert_eq!(history::describe(&cluster), original);
            history::move_to(&cluster, &[1]);
            folders::kill(&mut cluster);
            folders::start(&mut cluster);
            assert_eq!(history::describe(&cluster), original);
            history::assert_retention_and_compaction_continue(&cluster);
            cluster.assert_sound();
            cluster.stop();
        }
    }
}

/// The cluster stays at the level of its release until an operator raises it.
fn finalize(cluster: &Cluster, release: &Path) {
    let operator = Operator::of(cluster);
    assert_eq!(
        operator.chronik("cluster upgrade status")["level"],
        level(release)
    );
    let nothing = serde_json::json!({"partitions": []});
    let refused = cluster.rest().ask(
        reqwest::Method::POST,
        "/v1/recovery/partitions",
        Some(&nothing),
    );
    let why = refused.expect("an answer").body.to_string();
    let must_finalize = why.contains("chronik cluster upgrade finalize");
    assert_eq!(must_finalize, level(release) < 2, "{why}");
    // The fixture's gateway is registered until its session expires.
    wait_for("the levels of all members", DEADLINE, || {
        let status = operator.chronik("cluster upgrade status");
        holds(status["blockers"][0].is_null(), &status)
    });
    assert_eq!(
        operator.chronik("cluster upgrade finalize")["level"],
        TOP_LEVEL
    );
}

/// Continues as a producer that was writing when everything was killed: repeats its last batch, and sends the next.
fn go_on_in_sequence(cluster: &Cluster, stored: &str) {
    let (producer_id, producer_epoch) = content::producer(stored);
    let send = |first: i32, value: &str| {
        let sequence = Sequence {
            producer_id,
            producer_epoch,
            first,
        };
        let batch = batch(&[value], content::SENT_MS, sequence);
        produce(&cluster.kafka()[0], content::IDEMPOTENT, 0, &batch)
    };
    assert_eq!(send(5, "a gap"), Err(OUT_OF_ORDER));
    assert_eq!(send(2, "third"), Ok(2));
    assert_eq!(send(3, "fourth"), Ok(3));
}

#[test]
fn the_interfaces_of_a_release_still_exist() {
    for release in releases() {
        let (_outside, cluster) = open(&release);
        let released = |name: &str| read(&release.join(name));
        // Some metrics appear at their first use.
        content::describe(&cluster);
        content::write(&cluster, "plain", 0, "k\tv\n", &[]);
        // Those of the tier appear with its first check.
        let metrics = released("metrics.txt");
        wait_quietly_for("all released metrics", DEADLINE, || {
            let gone = missing(&metrics, &text_of(services::metrics(&cluster)));
            holds(gone.is_empty(), gone.join("\n"))
        });
        assert_rest_kept(&cluster.rest(), &release, &["rest-api.txt"]);
        if level(&release) >= 2 {
            let gateway = Rest::at_url(&cluster.console_url());
            assert_rest_kept(
                &gateway,
                &release,
                &["rest-api.txt", "gateway-rest-api.txt"],
            );
        }
        let now = services::kafka_apis(&cluster);
        for line in released("kafka-apis.txt").lines() {
            let numbers: Vec<i16> = line
                .split(' ')
                .map(|n| n.parse().expect("a number"))
                .collect();
            let [key, lowest, highest] = numbers[..] else {
                panic!("{line}");
            };
            let is_kept =
                |api: &(i16, i16, i16)| api.0 == key && api.1 <= lowest && api.2 >= highest;
            assert!(
                now.iter().any(is_kept),
                "API {key}, versions {lowest} to {highest}: {now:?}"
            );
        }
    }
}

/// The manual's tests hold today's list to the code.
#[test]
fn every_metric_that_a_release_has_listed_is_still_listed() {
    let listed = |file: PathBuf| text_of(services::listed_metrics(&read(&file)));
    let now = listed(project_root().join("deploy/monitoring/metrics.txt"));
    for release in releases().iter().filter(|release| level(release) >= 4) {
        let released = listed(release.join("metrics-list.txt"));
        assert!(released.contains("[Broker] chronik_broker_copied_bytes counter\n"));
        assert_kept("listed metrics", &released, &now);
    }
}

fn assert_rest_kept(rest: &Rest, release: &Path, descriptions: &[&str]) {
    let described = text_of(services::rest_api(rest));
    for file in descriptions {
        assert_kept(file, &read(&release.join(file)), &described);
    }
    let released = read(&release.join("rest-answers.txt"));
    let mut routes = Vec::from_iter(released.lines().filter_map(|line| line.split(' ').nth(1)));
    routes.dedup();
    // Rates appear with the second sample.
    wait_quietly_for("all of rest-answers.txt", DEADLINE, || {
        let responses = text_of(services::rest_response_shapes(rest, &routes));
        let gone = missing(&released, &responses);
        holds(gone.is_empty(), gone.join("\n"))
    });
}

/// Brokers and gateways of a release work with today's controllers, and the other way round, as long as no field or
/// call has changed its meaning.
#[test]
fn released_contracts_are_only_added_to() {
    let now = text_of(contracts::lines(&project_root().join("proto/chronik")));
    for release in releases() {
        let released = text_of(contracts::lines(&release.join("proto/chronik")));
        assert_kept("contracts", &released, &now);
    }
}
