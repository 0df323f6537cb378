//! Writes and checks what fixtures have from release 66078562 on: a queue with dead letters and pauses, a retention
//! hold, a protected topic, a transaction that began beside the markers of the one before, and offsets from the bucket.
//!
//! Invariant: nothing that is checked expires. A pause before a redelivery begins again when its state is loaded.

use std::path::Path;
use std::time::Duration;

use reqwest::Method;
use serde_json::json;

use super::content::{SENT_MS, alter, create, in_the_end, wait_for_start};
use super::features::topic;
use super::folders::{files_with, wal_in};
use super::history::write_segment;
use super::requests::{
    Sequence, batch, commit_offset, committed_offset, find_coordinator, transaction,
};
use crate::cluster::Cluster;
use crate::operator::Operator;
use crate::queue::Queue;
use crate::wait::{holds, wait_for};

const DEADLINE: Duration = Duration::from_secs(60);
/// A topic of three segments with four records each, of which the group `HOLDER` has read the first.
const HELD: &str = "held";
const HOLDER: &str = "holder";
const PROTECTED: &str = "protected";
/// A group whose offset was lost with the broker's disks.
const RESTORED_GROUP: &str = "restored-from-bucket";
const RESTORED_PARTITION: (&str, i32) = (super::level_2::RECOVERED, 0);
const DEAD_LETTERS: &str = "dead.tasks";
const QUEUE_CONFIGS: [(&str, &str); 6] = [
    ("share.auto.offset.reset", "earliest"),
    ("share.delivery.delay.ms", "1"),
    ("share.redelivery.backoff.ms", "2000000000"),
    ("share.redelivery.backoff.max.ms", "2000000000"),
    ("errors.deadletterqueue.topic.name", DEAD_LETTERS),
    ("errors.deadletterqueue.copy.record.enable", "true"),
];
const OVERLAPPED: &str = "overlapped";
const TRANSACTIONAL_ID: &str = "beside-the-markers";
/// The records of the committed transaction, and of the open one that followed it.
const OVERLAPPING: [&str; 2] = ["before the overlap", "in the overlap"];
/// The tag 10,002 as a varint. That field of a transaction's record has the outcome of the previous transaction.
const PREVIOUS_OUTCOME_TAG: [u8; 2] = [0x92, 0x4e];

/// Commits an offset, and waits until the bucket has a backup with it.
pub(super) fn commit_before_loss(cluster: &Cluster, bucket: &Path) {
    let address = &cluster.kafka()[0];
    in_the_end(|| find_coordinator(address, RESTORED_GROUP));
    in_the_end(|| commit_offset(address, RESTORED_GROUP, RESTORED_PARTITION, 1, "saved"));
    wait_for("a backup of the offset", DEADLINE, || {
        let found = files_with(bucket, RESTORED_GROUP);
        holds(found.contains("backups/"), found)
    });
}

/// Needs the users of `level_2::fill`.
pub fn fill(cluster: &Cluster) {
    let operator = Operator::of(cluster);
    operator.chronik("user logout billing");
    operator
        .chronik("acl add --user auditor --operation describe --topic held --host 198.51.100.0/24");
    let configs =
        json!({"delete.protection.enable": "true", "max.decompressed.message.bytes": "3000000"});
    create(cluster, PROTECTED, 1, configs);
    fill_held(cluster);
    fill_queue(cluster);
}

/// Leaves a transaction open that began before the previous one had its markers. No checkpoint may follow.
pub(super) fn fill_after_checkpoint(cluster: &Cluster, wal: &Path) {
    create(cluster, OVERLAPPED, 1, json!({}));
    let address = &cluster.kafka()[0];
    // The second transaction races with the markers. The next attempt aborts one that came too late.
    wait_for("two transactions to overlap", DEADLINE, || {
        transaction::commit_and_begin(address, TRANSACTIONAL_ID, OVERLAPPED, OVERLAPPING, SENT_MS)
            .map_err(|refused| refused.to_string())?;
        holds(has_previous_outcome(wal), "the markers came first")
    });
}

/// Asserts that the open transaction's last record names the previous one. No service has run on `data` since the kill.
pub fn assert_stored(data: &Path) {
    assert!(has_previous_outcome(&data.join(wal_in(data))));
}

/// Asserts what `content::describe` and `level_2::describe` do not show. Changes nothing.
pub fn assert_served(cluster: &Cluster) {
    let (rest, address) = (cluster.rest(), &cluster.kafka()[0]);
    assert_eq!(
        in_the_end(|| committed_offset(address, RESTORED_GROUP, RESTORED_PARTITION)),
        (1, "saved".to_owned())
    );
    let backup = rest.text("/v1/cluster/backup").expect("REST responds");
    assert!(backup.contains("every:billing"), "the logout is gone");
    let deleted = rest.ask(Method::DELETE, &format!("/v1/topics/{PROTECTED}"), None);
    let refusal = deleted.expect("REST responds").body.to_string();
    assert!(refusal.contains("delete.protection.enable"), "{refusal}");

    cluster.expect_metrics("broker", "retention_held_bytes > 0");
    wait_for_start(cluster, HELD, 4);
    let configs = rest
        .get("/v1/groups/workers/configs")
        .expect("REST responds");
    for (name, value) in QUEUE_CONFIGS {
        let is_set =
            |config: &serde_json::Value| config["name"] == name && config["value"] == value;
        let mut listed = configs["configs"].as_array().into_iter().flatten();
        assert!(listed.any(is_set), "{name}: {configs}");
    }
    open_producer(cluster);
    let committed = read_committed(cluster);
    assert!(!committed.is_empty());
    assert!(
        committed.lines().all(|line| line == OVERLAPPING[0]),
        "{committed}"
    );
}

/// Commits the open transaction, releases a segment of the hold, and works on the queue.
pub fn assert_clients_continue(cluster: &Cluster) {
    let address = &cluster.kafka()[0];
    let (before, producer) = (read_committed(cluster), open_producer(cluster));
    in_the_end(|| transaction::commit_with_next_epoch(address, TRANSACTIONAL_ID, producer));
    wait_for("the commit marker", DEADLINE, || {
        let read = read_committed(cluster);
        holds(read == format!("{before}{}\n", OVERLAPPING[1]), read)
    });

    in_the_end(|| commit_offset(address, HOLDER, (HELD, 0), 8, ""));
    wait_for_start(cluster, HELD, 8);

    // Records 1 and 2 were released, and still wait for their next delivery.
    let mut queue = Queue::start(&cluster.bootstrap(), &cluster.file("queue.log"));
    let letters = work(&mut queue, 5);
    assert!(letters[0].starts_with("0|key-0|0|"), "{letters:?}");
    assert!(letters[1].starts_with("0|key-5|5|"), "{letters:?}");
}

fn fill_held(cluster: &Cluster) {
    create(cluster, HELD, 1, json!({"segment.ms": "1"}));
    for _ in 0..3 {
        write_segment(
            cluster,
            HELD,
            &batch(&["unread"; 4], SENT_MS, Sequence::NONE),
        );
    }
    in_the_end(|| commit_offset(&cluster.kafka()[0], HOLDER, (HELD, 0), 4, ""));
    let hold = json!({"retention.hold.groups": HOLDER, "retention.hold.bytes": "5000000",
        "retention.ms": "1"});
    alter(cluster, HELD, hold);
    wait_for_start(cluster, HELD, 4);
}

fn fill_queue(cluster: &Cluster) {
    create(cluster, "tasks", 1, json!({}));
    let target = json!({"errors.deadletterqueue.group.enable": "true"});
    create(cluster, DEAD_LETTERS, 1, target);
    let mut queue = Queue::start(&cluster.bootstrap(), &cluster.file("queue.log"));
    queue.run("set BROKER - errors.deadletterqueue.topic.name.prefix=dead.");
    let configs = QUEUE_CONFIGS.map(|(name, value)| format!("{name}={value}"));
    queue.run(&format!("set GROUP workers {}", configs.join(" ")));
    work(&mut queue, 0);
}

/// Writes five numbers, and asserts that a member gets these and no others. It rejects the first, and releases the
/// next two. Returns all dead letters.
fn work(queue: &mut Queue, first: u32) -> Vec<String> {
    let end = first + 5;
    queue.run(&format!("write tasks 1 {first} {end}"));
    queue.run("work workers tasks");
    wait_for("the deliveries", DEADLINE, || {
        let deliveries = queue.deliveries();
        holds(deliveries.len() >= 5, format!("{deliveries:?}"))
    });
    let count = end as usize / 5;
    let letters = queue.letters(DEAD_LETTERS, count);
    queue.run("stop");
    let delivered = Vec::from_iter(queue.deliveries().iter().map(|one| one.value));
    assert_eq!(delivered, Vec::from_iter(first..end));
    assert_eq!(letters.len(), count, "{letters:?}");
    letters
}

/// Whether the last record of the transactional id in this WAL folder has the tag.
fn has_previous_outcome(wal: &Path) -> bool {
    let files = files_with(wal, TRANSACTIONAL_ID);
    let Some(last_file) = files.lines().max() else {
        return false;
    };
    let bytes = std::fs::read(last_file).expect("the WAL is readable");
    let id = TRANSACTIONAL_ID.as_bytes();
    let position = bytes.windows(id.len()).rposition(|window| window == id);
    let record = bytes[position.expect("grep has found it")..]
        .iter()
        .take(160);
    let record = Vec::from_iter(record.copied());
    record.windows(2).any(|pair| pair == PREVIOUS_OUTCOME_TAG)
}

/// Its id and epoch. Fails unless the coordinator has the transaction as open.
fn open_producer(cluster: &Cluster) -> (i64, i16) {
    let path = format!("/v1/transactions/{TRANSACTIONAL_ID}");
    let described = wait_for("the transaction", DEADLINE, || cluster.rest().get(&path));
    assert_eq!(described["state"], "Ongoing", "{described}");
    let number = |name: &str| described[name].as_i64().expect("a number");
    let epoch = i16::try_from(number("producer_epoch")).expect("an epoch");
    (number("producer_id"), epoch)
}

fn read_committed(cluster: &Cluster) -> String {
    topic(cluster, OVERLAPPED).read("-X isolation.level=read_committed")
}
