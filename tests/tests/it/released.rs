//! Compatibility with earlier releases: today's programs open the data of each, and keep the interfaces of the previous
//! one (`tests/fixtures/README.md`).

mod interfaces;
mod migration;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::kafka_tools::KafkaTools;
use chronik_tests::operator::Operator;
use chronik_tests::released::folders::{self, ExternalFolders};
use chronik_tests::released::requests::{Refused, Sequence, batch, commit_offset, produce};
use chronik_tests::released::{content, features, history, level_2, level_3, level_4, schemas};
use chronik_tests::released::{folder, missing, read, text_of};
use chronik_tests::wait::{holds, wait_for};
use chronik_types::cluster_level::ClusterLevel;

const DEADLINE: Duration = Duration::from_secs(60);
/// Kafka's OUT_OF_ORDER_SEQUENCE_NUMBER.
const OUT_OF_ORDER: Refused = Refused(45);
/// Topics that refuse an arbitrary record, or whose description would not gain just its line. Other checks cover them.
const SPECIAL_TOPICS: [&str; 5] = [
    level_2::MIRRORED,
    schemas::STORE,
    schemas::VALIDATED,
    history::PURGED,
    history::RETAINED,
];
/// The fixtures, oldest first. The index of a release is the cluster level of its data; the preview had none.
const COMMITS: [&str; 6] = [
    "bf0f52f", "23a93f5", "2a4ab0a", "66bfa4e3", "66078562", "d8ded916",
];
const PREVIOUS: Release = Release(ClusterLevel::FLOOR.0 as usize);

/// An index into `COMMITS`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Release(usize);

impl Release {
    fn folder(self) -> PathBuf {
        folder().join(COMMITS[self.0])
    }

    fn read(self, file: &str) -> String {
        read(&self.folder().join(file))
    }
}

#[test]
fn every_fixture_is_listed_and_the_last_one_is_at_the_floor() {
    let entries = std::fs::read_dir(folder()).expect("the fixtures");
    let paths = entries.map(|entry| entry.expect("an entry").path());
    let found = BTreeSet::from_iter(paths.filter(|path| path.is_dir()));
    let listed = BTreeSet::from_iter(COMMITS.map(|commit| folder().join(commit)));
    assert_eq!(found, listed, "each release needs a test of its own below");
    assert_eq!(PREVIOUS.0 + 1, COMMITS.len());
}

#[test]
fn the_data_of_the_preview_is_migrated_through_kills_and_continues() {
    assert_data_continues(Release(0));
}

#[test]
fn the_data_of_0_1_is_migrated_through_kills_and_continues() {
    assert_data_continues(Release(1));
}

#[test]
fn the_data_of_0_2_is_migrated_through_kills_and_continues() {
    assert_data_continues(Release(2));
}

#[test]
fn the_data_of_0_3_is_migrated_through_kills_and_continues() {
    assert_data_continues(Release(3));
}

#[test]
fn the_data_of_0_4_is_migrated_through_kills_and_continues() {
    assert_data_continues(Release(4));
}

#[test]
fn the_data_of_0_5_continues_and_its_interfaces_still_exist() {
    assert_data_continues(Release(5));
}

#[test]
fn old_logs_schemas_queues_and_holds_of_0_4_continue_before_finalize() {
    assert_maintenance_continues(Release(4), ClusterLevel::FLOOR);
}

#[test]
fn old_logs_schemas_queues_and_holds_of_0_4_continue_after_finalize() {
    assert_maintenance_continues(Release(4), ClusterLevel::TOP);
}

#[test]
fn old_logs_schemas_queues_and_holds_of_0_5_continue_before_finalize() {
    assert_maintenance_continues(Release(5), ClusterLevel::FLOOR);
}

#[test]
fn old_logs_schemas_queues_and_holds_of_0_5_continue_after_finalize() {
    assert_maintenance_continues(Release(5), ClusterLevel::TOP);
}

/// Records, producers, transactions, groups, the tier, rights and the mirror, before and after `finalize`.
fn assert_data_continues(release: Release) {
    let (_outside, mut cluster) = install(release, content::options());
    if release < PREVIOUS {
        migration::interrupt_at_each_stage(&mut cluster);
    }
    folders::start(&mut cluster);
    assert_at_floor(&cluster);
    let (stored, found) = (release.read("content.txt"), content::describe(&cluster));
    assert_eq!(logs(&found), logs(&stored));
    assert_kept("settings and configs", &settings_in(&stored), &found);
    if release == PREVIOUS {
        interfaces::assert_served(&cluster);
    }
    let tools = (release >= Release(1)).then(|| KafkaTools::start(&cluster));
    assert_features_are_served(&cluster, release, tools.as_ref());
    go_on_in_sequence(&cluster, &stored);
    let address = &cluster.kafka()[0];
    commit_offset(address, "outside", ("compressed", 0), 9, "later").expect("it is taken");
    if release >= Release(2) {
        level_2::assert_enforced(&mut cluster);
        // The gateway enforces ACLs until it restarts.
        cluster.stop_service("gateway-1");
        cluster.start_service("gateway-1");
        cluster.wait_until_ready("gateway-1", DEADLINE);
    }

    let written = content::describe(&cluster);
    finalize(&cluster);
    crash(&mut cluster);
    assert_eq!(logs(&content::describe(&cluster)), logs(&written));
    assert_features_are_served(&cluster, release, tools.as_ref());
    if let Some(tools) = tools {
        if release >= Release(3) {
            level_3::assert_producers_expire_as_set(&tools);
        }
        features::assert_clients_continue(&cluster, &tools);
    }
    let _source = (release >= Release(2)).then(|| continue_and_promote_mirror(&cluster, release));
    assert_old_and_new_records_survive_a_crash(&mut cluster, &stored);
    if release >= Release(2) {
        level_2::assert_enforced(&mut cluster);
    }
    cluster.assert_sound();
    cluster.stop();
}

/// What needs retention and compaction to run at once, which would change the content while the other tests compare it.
fn assert_maintenance_continues(release: Release, level: ClusterLevel) {
    let options = Options {
        brokers: 2,
        ..content::options().with_setting("CHRONIK_BROKER_LOG__RETENTION_CHECK_INTERVAL_MS", 200)
    };
    let (_outside, mut cluster) = install(release, options);
    folders::start(&mut cluster);
    assert_at_floor(&cluster);
    folders::add_broker(&mut cluster);
    let registry = release.read("registry.txt");
    let assert_served = |cluster: &Cluster| {
        assert_kept("registry", &registry, &text_of(schemas::describe(cluster)));
        level_4::assert_served(cluster);
    };
    assert_served(&cluster);
    if level == ClusterLevel::TOP {
        finalize(&cluster);
    }

    let original = history::describe(&cluster);
    assert_kept("records", &original, &release.read("content.txt"));
    // The new replica serves what it has got from the release's files, which stay on broker 1.
    history::move_to(&cluster, &[2, 1]);
    assert_eq!(history::describe(&cluster), original);
    history::move_to(&cluster, &[1]);
    crash(&mut cluster);
    assert_eq!(history::describe(&cluster), original);
    assert_served(&cluster);

    history::assert_retention_and_compaction_continue(&cluster);
    schemas::assert_continues(&cluster);
    level_4::assert_clients_continue(&cluster);
    cluster.assert_sound();
    cluster.stop();
}

/// A cluster of today's programs that has the data of a release. No service runs.
fn install(release: Release, mut options: Options) -> (ExternalFolders, Cluster) {
    let (outside, data) = (
        ExternalFolders::create(),
        folders::unpack(&release.folder()),
    );
    if release >= Release(1) {
        features::assert_stored(data.path());
        options = outside.with_bucket(options);
    }
    if release >= Release(2) {
        options = outside.with_wal(options);
    }
    if release >= Release(3) {
        level_3::assert_stored(data.path());
    }
    if release >= Release(4) {
        level_4::assert_stored(data.path());
    }
    let mut cluster = Cluster::start_with("released", options);
    folders::replace_data(&mut cluster, Some(&outside), data.path());
    (outside, cluster)
}

fn crash(cluster: &mut Cluster) {
    folders::kill(cluster);
    folders::start(cluster);
}

/// Does not wait: a cluster that serves must be at the floor, and only an operator raises it further.
fn assert_at_floor(cluster: &Cluster) {
    let status = Operator::of(cluster).chronik("cluster upgrade status");
    assert_eq!(status["level"], ClusterLevel::FLOOR.0, "{status}");
}

fn finalize(cluster: &Cluster) {
    assert_at_floor(cluster);
    let operator = Operator::of(cluster);
    // The fixture's gateway is registered until its session expires.
    wait_for("the levels of all members", DEADLINE, || {
        let status = operator.chronik("cluster upgrade status");
        holds(status["blockers"][0].is_null(), &status)
    });
    assert_eq!(
        operator.chronik("cluster upgrade finalize --yes")["level"],
        ClusterLevel::TOP.0
    );
}

/// Checks what `content::describe` does not show. Changes nothing. The preview has nothing that needs `tools`.
fn assert_features_are_served(cluster: &Cluster, release: Release, tools: Option<&KafkaTools>) {
    if let Some(tools) = tools {
        features::assert_served(cluster, tools);
    }
    if release >= Release(2) {
        let found = text_of(level_2::describe(cluster));
        assert_kept("metadata", &release.read("metadata.txt"), &found);
        level_2::assert_copy_is_read_only(cluster);
    }
    if release >= Release(3) {
        level_3::assert_served(cluster);
    }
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

/// Returns the mirror's source, whose data is of the same release, and is migrated without an interruption.
fn continue_and_promote_mirror(cluster: &Cluster, release: Release) -> Cluster {
    let mut source = cluster.start_another("released-source", content::options());
    let data = folders::unpack(&release.folder());
    folders::replace_data(&mut source, None, &data.path().join(folders::SOURCE));
    folders::start(&mut source);
    level_2::assert_mirror_continues(cluster, &source);
    if release >= Release(3) {
        level_3::copy_offset(cluster, &source, 2);
    }
    level_2::assert_copy_can_be_promoted(cluster, &source);
    source
}

/// Appends a record to each partition that takes any.
fn assert_old_and_new_records_survive_a_crash(cluster: &mut Cluster, stored: &str) {
    let partitions = stored.lines().filter_map(|line| {
        let mut words = line.strip_prefix("partition ")?.split(' ');
        let (topic, index) = (words.next()?, words.next()?.parse::<i32>().ok()?);
        (!SPECIAL_TOPICS.contains(&topic)).then_some((topic, index))
    });
    let partitions = Vec::from_iter(partitions);
    assert!(!partitions.is_empty());
    for &(topic, index) in &partitions {
        content::write(cluster, topic, index, "new\tlater\n", &[]);
    }
    let written = content::describe(cluster);
    crash(cluster);
    let kept = content::describe(cluster);
    assert_eq!(logs(&kept), logs(&written));
    assert_kept("settings and configs", &settings_in(stored), &kept);
    let records = stored.lines().filter(|line| line.starts_with("record"));
    assert_kept("records", &Vec::from_iter(records).join("\n"), &kept);
    assert_eq!(
        kept.matches(" key new headers ").count(),
        partitions.len(),
        "{kept}"
    );
    // These were written before `finalize`.
    for text in [" 6 fourth\n", " at 9 \"later\"\n"] {
        assert_eq!(kept.matches(text).count(), 1, "{text}: {kept}");
    }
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
