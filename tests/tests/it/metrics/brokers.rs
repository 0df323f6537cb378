//! The brokers' metrics through the life of partitions: elections, load, rest, a dead follower, a move, deletion.

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::kafka_tools::KafkaTools;
use chronik_tests::kcat::Kcat;
use chronik_tests::numbered::write;
use chronik_tests::operator::Operator;
use chronik_tests::released::requests::{Sequence, batch, produce};
use chronik_tests::share_group::{consume, start_at_earliest};
use chronik_tests::wait::{holds, wait_for};
use serde_json::json;

use super::{DEADLINE, under_load};

const NOT_ENOUGH_REPLICAS: i16 = 19;

#[test]
fn raft_metrics_follow_a_partition_through_load_rest_a_failure_and_a_move() {
    let settings = [
        ("REPLICATION__REST_AFTER_MS", "1000"),
        ("LOG__RAFT_KEEP_BYTES", "1048576"),
        ("LOG__RETENTION_CHECK_INTERVAL_MS", "200"),
    ];
    let options = Options::one_controller().with_settings("CHRONIK_BROKER_", &settings);
    let mut cluster = Cluster::start_with("broker-metrics", options);
    cluster.expect_metrics(
        "broker",
        "raft_groups = 0; raft_term = 0; raft_voters = 0; raft_commits_total = 0; raft_follower_lag_entries absent;
        raft_last_election_timestamp_seconds = 0; registered = 3; image_revision > 0; wal_files > 0;
        disk_size_bytes > 0",
    );
    let topic = json!({"name": "orders", "assignments": [[1, 2, 3]], "configs": {"min.insync.replicas": "2"}});
    cluster.rest().create_topic_in_the_end(&topic, DEADLINE);
    cluster.expect_metrics(
        "broker",
        "raft_groups{role=leader} = 1; raft_groups{role=follower} = 2; raft_term > 0; raft_in_sync_replicas = 3;
        raft_voters = 3; raft_quorum_size = 2; campaigns_total > 0; leaders_elected_total > 0;
        raft_last_election_timestamp_seconds > 1.7e9; peers_connected = 6; peer_connections > 5;
        raft_votes_received_total{kind=vote,outcome=granted} > 0; raft_rpc_calls_total{kind=vote} > 0;
        raft_last_heartbeat_timestamp_seconds > 1.7e9; partition_reports_total > 0; partitions_led = 1",
    );
    load_is_counted(&cluster);
    // The replicas are scraped many times per second meanwhile.
    cluster.expect_metrics(
        "broker",
        "replicas_resting = 3; raft_proposals_in_flight = 0; raft_proposals_queued = 0; raft_follower_lag_entries = 0;
        raft_in_flight_bytes = 0",
    );
    a_dead_follower_lags(&mut cluster);
    a_move_needs_a_snapshot(&cluster);
    retention_purges_the_log(&cluster);
    cluster.assert_no_panic();
}

fn load_is_counted(cluster: &Cluster) {
    let kcat = Kcat::of(cluster, "orders", DEADLINE);
    // Larger than the window of a new link.
    kcat.write("", &"a".repeat(300_000));
    cluster.expect_metrics("broker", "peer_appends_split_total > 0");
    let load = || kcat.write("-X batch.num.messages=1", &"a\n".repeat(1_000));
    under_load(load, || {
        cluster.expect_metrics(
            "broker",
            "raft_proposals_in_flight > 0; raft_proposals_queued > 0; replicas_open = 3; raft_commits_total > 999;
            raft_batch_commits_total > 0; raft_commit_batch_size_sum > 999; raft_commit_seconds_sum > 0;
            raft_appends_sent_total > 0; raft_appends_received_total > 0; raft_append_bytes_sum > 60000;
            raft_rpc_seconds_sum{kind=append} > 0; replication_seconds_sum > 0; fsync_seconds_sum > 0;
            wal_written_bytes_total > 60000; raft_log_entries > 3; raft_log_bytes > 0;
            raft_log_index{position=committed} > 3; raft_log_index{position=applied} > 3; raft_in_flight_bytes > 0",
        );
    });
}

fn a_dead_follower_lags(cluster: &mut Cluster) {
    cluster.kill_9("broker-3");
    write(cluster, "orders", 0, 4_096);
    cluster.expect_metrics(
        "broker",
        "raft_follower_lag_entries{peer=3} > 0; raft_follower_lag_max_entries{peer=3} > 0; raft_in_sync_replicas = 2;
        raft_follower_lag_seconds{peer=3} > 0.3; raft_rpc_errors_total > 0",
    );
    Operator::of(cluster).chronik("topic alter-config orders --set min.insync.replicas=3");
    let record = batch(&["a"], -1, Sequence::NONE);
    wait_for("a refusal", DEADLINE, || {
        let response =
            produce(&cluster.kafka()[0], "orders", 0, &record).map_err(|refused| refused.0);
        holds(
            response == Err(NOT_ENOUGH_REPLICAS),
            format!("{response:?}"),
        )
    });
    cluster.expect_metrics("broker", "raft_proposals_failed_total{reason=min_isr} > 0");
    Operator::of(cluster).chronik("topic alter-config orders --set min.insync.replicas=1");
    cluster.start_service("broker-3");
    cluster.expect_metrics(
        "broker",
        "raft_follower_lag_entries = 0; raft_follower_lag_seconds = 0; raft_in_sync_replicas = 3",
    );
}

fn a_move_needs_a_snapshot(cluster: &Cluster) {
    let operator = Operator::of(cluster);
    cluster
        .rest()
        .create_topic_in_the_end(&json!({"name": "moved", "assignments": [[1]]}), DEADLINE);
    write(cluster, "moved", 0, 4_096);
    operator.chronik("cluster set --reassignment-bytes-per-second 10000");
    operator.chronik("partition reassign moved:0=2");
    cluster.expect_metrics(
        "broker-1",
        "raft_learners = 1; raft_membership_changes_total > 0; raft_log_purges_total > 0;
        raft_log_index{position=snapshot} > 0; copied_bytes_served_total > 0;
        raft_appends_rejected_total > 0; raft_rpc_calls_total{kind=snapshot} > 0",
    );
    cluster.expect_metrics(
        "controller",
        "chronik_controller_reassignments{state=active} = 1; chronik_controller_reassignment_lag_entries > 0",
    );
    operator.chronik("cluster set --reassignment-bytes-per-second 1000000000");
    cluster.expect_metrics(
        "broker-2",
        "raft_snapshot_transfers_total{outcome=ok} > 0; copies_installed_total > 0; copied_bytes_total > 4e6;
        raft_snapshot_bytes > 4e6; raft_snapshot_install_seconds_count > 0; raft_leader_transfers_total > 0",
    );
    // A counter that vanished with the replica would lose its last increase.
    cluster.expect_metrics(
        "broker-1",
        "topic_log_bytes{topic=moved} = 0; topic_produced_records_total{topic=moved} > 4095; raft_learners = 0",
    );
}

/// A purge takes a snapshot only of a replica that has not saved its state since, so the topic must not rest.
fn retention_purges_the_log(cluster: &Cluster) {
    let configs = json!({"retention.ms": "1", "segment.ms": "1"});
    let topic = json!({"name": "brief", "assignments": [[1]], "configs": configs});
    cluster.rest().create_topic_in_the_end(&topic, DEADLINE);
    let kcat = Kcat::of(cluster, "brief", DEADLINE);
    let load = || kcat.write("", "a\n");
    under_load(load, || {
        cluster.expect_metrics(
            "broker-1",
            "raft_snapshots_total > 0; raft_snapshot_create_seconds_count > 0; raft_log_index{position=purged} > 0",
        );
    });
}

#[test]
fn the_busiest_topics_have_series_until_they_are_deleted() {
    let settings = [
        ("TELEMETRY__METRICS_SERIES_MAX", "2"),
        ("LOG__RETENTION_CHECK_INTERVAL_MS", "100"),
        ("CONSUMER_GROUPS__SHARE_DELIVERY_COUNT_LIMIT", "2"),
    ];
    let cluster = Cluster::start_with(
        "topic-metrics",
        Options::smallest().with_settings("CHRONIK_BROKER_", &settings),
    );
    let mut size = 0;
    for (topic, count) in [("jobs", 1), ("orders", 50), ("payments", 100)] {
        cluster.rest().create_topic(topic, 1, 1, json!({}));
        let records = batch(&vec!["a"; count], -1, Sequence::NONE);
        wait_for("a leader", DEADLINE, || {
            produce(&cluster.kafka()[0], topic, 0, &records)
        });
        size = records.len();
    }
    cluster.expect_metrics(
        "broker",
        "fetched_records_total = 0; fetched_bytes_total = 0",
    );
    Kcat::of(&cluster, "payments", DEADLINE).read("");
    let less = size - 1;
    cluster.expect_metrics(
        "broker",
        &format!(
            "topic_produced_records_total{{topic=payments}} = 100; topic_produced_records_total = 150;
            topic_produced_bytes_total{{topic=payments}} = {size}; topic_log_bytes{{topic=payments}} = {size};
            topic_fetched_records_total{{topic=payments}} > 99; topic_fetched_bytes_total{{topic=payments}} > {less};
            topic_fetched_bytes_total{{topic=orders}} = 0; topic_log_bytes{{topic=jobs}} absent; topics_left_out = 1;
            produced_records_total = 151; produced_bytes_total > {size}; log_bytes > {size}; log_disk_bytes > {size};
            fetched_records_total > 99; fetched_bytes_total > {less}"
        ),
    );
    let operator = Operator::of(&cluster);
    operator.chronik("topic alter-config orders --set retention.ms=1 --yes");
    operator.chronik("topic delete payments --yes");
    cluster.expect_metrics(
        "broker",
        "topic_produced_records_total{topic=payments} absent; topic_produced_records_total{topic=jobs} = 1;
        topics_left_out = 0; replicas = 2; retention_runs_total > 0; election_seconds_count > 0",
    );
    cluster.expect_metrics("broker", "produced_records_total = 151");

    operator.chronik("topic delete orders --yes");
    let tools = KafkaTools::start(&cluster);
    start_at_earliest(&tools);
    consume(&tools, 2, &["--release"]);
    cluster.expect_metrics(
        "broker",
        "topic_fetched_records_total{topic=jobs} = 2; share_records_given_up_total = 1",
    );
    cluster.assert_no_panic();
}
