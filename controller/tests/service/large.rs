//! A cluster so large that requests and the sample run off the worker thread.

use crate::common::{FakeBroker, Group, Watcher, new_topic};

#[tokio::test]
async fn a_large_cluster_serves_requests_lists_and_watchers() {
    let mut group = Group::start_with(1, 600_000).await;
    group.leader().await;
    FakeBroker::register(&group, 0, 1).await;
    group
        .create_leaderless(0, new_topic("large", 5_000, 1))
        .await;
    group.create_leaderless(0, new_topic("small", 1, 1)).await;
    for (path, expected) in [
        ("/v1/cluster", r#""leaderless_partition_count":5001"#),
        ("/v1/cluster", r#""offline_partition_count":5001"#),
        ("/v1/topics", r#""offline_count":5000"#),
        ("/v1/topics/small", r#""offline":true"#),
        ("/v1/partitions?topic=small", r#""offline":true"#),
        ("/v1/brokers", r#""replica_count":5001"#),
        (
            "/v1/partitions?page_size=11",
            r#""next_page_token":"10:large""#,
        ),
        ("/v1/stats/topics", r#""leaderless_count":5000"#),
        ("/v1/reassignments", r#""reassignments":[]"#),
    ] {
        let response = group.http_get(0, path).await;
        assert!(response.contains(expected), "{path}: {response}");
    }
    let mut watcher = Watcher::open(group.channel(0), Default::default()).await;
    watcher
        .until("both topics", |image| {
            image.topics == group.controller(0).image().topics
        })
        .await;
    drop(watcher);
    let stored = group.controller(0).image();
    group.stop(0).await;
    group.restart(0).await;
    assert!(group.controller(0).image().topics == stored.topics);
}
