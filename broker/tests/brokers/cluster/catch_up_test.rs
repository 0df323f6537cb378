//! A follower returns to a leader that has purged the entries which it has missed, but still stores them.

use std::sync::Arc;

use chronik_broker_testing::wait::{until, wait_for};
use chronik_types::cluster_image::Topic;
use chronik_types::offset::Offset;

use super::harness::{Cluster, all_in_sync, all_registered, create_topic, read_log, roll};

const GROUP: u64 = 1;
/// The cluster's page of metrics is this broker's.
const RETURNING: i32 = 1;
const RECORD_BYTES: usize = 10_000;

/// A leader of release 0.4 purges by size, and a leader that got its log as a copy has purged all of that.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_fetches_only_the_entries_that_it_has_missed() {
    let (mut cluster, controller) = Cluster::start().await;
    all_registered(&controller).await;
    create_topic(&controller, 1).await;
    // The records have old timestamps.
    controller.change(|image| {
        let mut topic = Topic::clone(image.topic_by_name("t").unwrap());
        topic.configs.insert("retention.ms".into(), "-1".into());
        image.put_topic(Arc::new(topic));
    });
    let wrote: Vec<String> = (0..130).map(|n| format!("{n:0RECORD_BYTES$}")).collect();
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
                .purged()
                .filter(|it| it.next_offset == Offset(130))
        })
        .await;
    }

    cluster.start_broker(RETURNING, None);
    let returning = cluster.started_replica_of(RETURNING, GROUP).await;
    until("the follower has all", || {
        returning.high_watermark() == Offset(130)
    })
    .await;
    all_in_sync(&controller, "the follower is in sync").await;
    assert_eq!(read_log(&returning, Offset(0)).await, wrote);
    assert_eq!(returning.log().purged(), None, "it has kept its log");
    let page = cluster.metrics_page().await;
    let series = "chronik_broker_copied_bytes_total ";
    let fetched = page.lines().find_map(|line| line.strip_prefix(series));
    let fetched_records = fetched.unwrap().parse::<usize>().unwrap() / RECORD_BYTES;
    // It may not have known that its last record was committed.
    assert!((30..=31).contains(&fetched_records), "{fetched_records}");
    drop(returning);
    cluster.end();
}
