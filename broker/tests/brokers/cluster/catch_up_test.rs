//! A follower returns to a leader that has purged the entries which it has missed, but still stores them.

use chronik_broker_testing::wait::{until, wait_for};
use chronik_types::offset::Offset;

use super::harness::{
    Cluster, all_in_sync, all_registered, create_topic, keep_old_records, read_log, roll,
};
use crate::fake_controller::FakeController;

const GROUP: u64 = 1;
/// The cluster's page of metrics is this broker's.
const RETURNING: i32 = 1;

/// Writes 130 records, of which the last 30 are purged on the running brokers, and missed by the stopped one.
async fn miss_purged_records(cluster: &mut Cluster, controller: &FakeController) -> Vec<String> {
    all_registered(controller).await;
    create_topic(controller, 1).await;
    keep_old_records(controller);
    let wrote: Vec<String> = (0..130).map(|n| format!("{n:040}")).collect();
    for value in &wrote[..100] {
        cluster.produce(GROUP, value).await;
    }
    let returning = cluster.started_replica_of(RETURNING, GROUP).await;
    until("the follower has all", || {
        returning.high_watermark() == Offset(100)
    })
    .await;
    drop(returning);
    cluster.stop_in_order(RETURNING).await;
    for values in wrote[100..].chunks(10) {
        for value in values {
            let leader = cluster.produce_at(&[2, 3], GROUP, value).await;
            assert_ne!(leader, RETURNING);
        }
        roll(&cluster.replica_of(2, GROUP)).await;
        roll(&cluster.replica_of(3, GROUP)).await;
    }
    for id in [2, 3] {
        let replica = cluster.replica_of(id, GROUP);
        wait_for("all records are purged", async || {
            replica.purge(u64::MAX).await.ok()?;
            replica
                .log()
                .last_purged()
                .filter(|it| it.next_offset == Offset(130))
        })
        .await;
    }
    wrote
}

/// A leader that got its log as a copy has purged all of that.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_fetches_only_the_entries_that_it_has_missed() {
    let (mut cluster, controller) = Cluster::start().await;
    let wrote = miss_purged_records(&mut cluster, &controller).await;
    cluster.start_broker(RETURNING, None);
    let returning = cluster.started_replica_of(RETURNING, GROUP).await;
    until("the follower has all", || {
        returning.high_watermark() == Offset(130)
    })
    .await;
    all_in_sync(&controller, "the follower is in sync").await;
    assert_eq!(read_log(&returning, Offset(0)).await, wrote);
    assert_eq!(returning.log().last_purged(), None, "it has kept its log");
    let page = cluster.metrics_page().await;
    let series = "chronik_broker_copied_bytes_total ";
    let fetched = page.lines().find_map(|line| line.strip_prefix(series));
    let fetched_bytes: u64 = fetched.unwrap().parse().unwrap();
    // It has missed 30 of 130 records, and a few entries without any.
    let all_bytes = returning.log().disk_bytes();
    assert!(
        (20..40).contains(&(fetched_bytes * 100 / all_bytes)),
        "{fetched_bytes} of {all_bytes}"
    );
    drop(returning);
    cluster.end();
}

/// Otherwise the follower would get the same wrong bytes again and again, until the leader's scrub has found them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_source_that_has_sent_damaged_bytes_finds_its_damage() {
    let (mut cluster, controller) = Cluster::start().await;
    let wrote = miss_purged_records(&mut cluster, &controller).await;
    let leads = |id: &i32| {
        cluster
            .replica_of(*id, GROUP)
            .watch_leadership()
            .borrow()
            .is_leader
    };
    let leader = wait_for("a broker leads", async || [2, 3].into_iter().find(leads)).await;
    let last = cluster.files(leader, "log").pop().unwrap();
    let mut bytes = std::fs::read(&last).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    std::fs::write(&last, bytes).unwrap();
    cluster.start_broker(RETURNING, None);
    let returning = cluster.started_replica_of(RETURNING, GROUP).await;
    until("the follower has all", || {
        returning.high_watermark() == Offset(130)
    })
    .await;
    assert_eq!(read_log(&returning, Offset(0)).await, wrote);
    until("the damaged file is replaced", || !last.exists()).await;
    drop(returning);
    cluster.end();
}
