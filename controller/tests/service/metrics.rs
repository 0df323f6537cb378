//! The metrics of a controller that are easiest to move in its own process.

use std::collections::BTreeSet;

use chronik_controller_core::offline::OfflinePartitions;
use chronik_controller_metadata::command::Command;
use chronik_types::id::{PartitionIndex, TopicId};

use crate::common::{FakeBroker, Group, heartbeat, until};

async fn assert_shows(group: &Group, series: &str) {
    let page = group.http_get(0, "/metrics").await;
    assert!(page.lines().any(|line| line == series), "{series}: {page}");
}

#[tokio::test]
async fn the_watch_lag_is_that_of_a_brokers_last_heartbeat() {
    let group = Group::start(1).await;
    group.leader().await;
    let mut broker = FakeBroker::register(&group, 0, 1).await;
    broker.heartbeat().await;
    let (page, no_lag) = (
        group.http_get(0, "/metrics").await,
        "chronik_controller_watch_lag_revisions 0",
    );
    assert!(!page.contains(no_lag), "{page}");
    let mut current = heartbeat(1, broker.broker_epoch, 0);
    current.revision = group.controller(0).image().revision;
    broker.sessions.broker_heartbeat(current).await.unwrap();
    assert_shows(&group, no_lag).await;
}

#[tokio::test]
async fn a_controller_without_a_leader_counts_its_failed_proposals() {
    let mut group = Group::unstarted(3).await;
    group.restart(0).await;
    let command = Command::FenceBrokers {
        brokers: Vec::new(),
    };
    assert!(group.controller(0).propose(command).await.is_err());
    assert_shows(
        &group,
        r#"chronik_controller_raft_proposals_failed_total{reason="not_leader"} 1"#,
    )
    .await;
    assert_shows(
        &group,
        r#"chronik_controller_raft_groups{role="leaderless"} 1"#,
    )
    .await;
}

#[tokio::test]
async fn the_worker_thread_is_checked_for_stalls() {
    let group = Group::start(1).await;
    let count: u64 = until("the first check", async || {
        let page = group.http_get(0, "/metrics").await;
        let count = page
            .lines()
            .find_map(|line| line.strip_prefix("chronik_controller_stall_seconds_count "))?;
        (count != "0").then(|| count.parse().unwrap())
    })
    .await;
    assert!(count > 0);
}

#[tokio::test]
async fn a_follower_copies_the_leaders_offline_partitions_and_checks_by_itself_without_one() {
    let mut group = Group::start(3).await;
    let follower = group.follower_of(group.leader().await);
    group.kill(follower).await;
    let mut config = group.config(follower);
    config.sample_interval_ms = 100;
    group.restart_with(follower, config).await;
    let others = Vec::from_iter((0..3).filter(|index| *index != follower));
    // No broker reports this partition, so the follower can only get it from the leader.
    let reported = BTreeSet::from([(TopicId::default(), PartitionIndex(7))]);
    let shown = |group: &Group| group.controller(follower).metrics().offline_partitions();
    let is_copied = |group: &Group| {
        for index in &others {
            let metrics = group.controller(*index).metrics();
            metrics.set_offline_partitions(OfflinePartitions::new(reported.clone()));
        }
        *shown(group).reported() == reported
    };
    group.until("the leader's result", is_copied).await;
    for index in others {
        group.kill(index).await;
    }
    let is_own = |group: &Group| shown(group).reported().is_empty();
    group.until("a result of its own", is_own).await;
}
