//! The controllers' metrics through load, the loss of a disk, a hand-over and the loss of the majority.

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::rest::Rest;
use chronik_tests::wait::wait_for;
use reqwest::Method;
use serde_json::json;

use super::{DEADLINE, under_load};

#[test]
fn raft_metrics_follow_the_controllers_through_load_and_a_lost_disk() {
    let settings = [
        ("SNAPSHOT_LOG_ENTRIES", "20"),
        ("RETAINED_LOG_ENTRIES", "5"),
    ];
    let options = Options {
        brokers: 1,
        ..Options::default().with_settings("CHRONIK_CONTROLLER_RAFT__", &settings)
    };
    let mut cluster = Cluster::start_with("controller-metrics", options);
    cluster
        .rest()
        .create_topic_in_the_end(&json!({"name": "orders", "assignments": [[1]]}), DEADLINE);
    cluster.expect_metrics(
        "controller",
        "raft_groups{role=leader} = 1; raft_groups{role=follower} = 2; is_leader = 1; raft_in_sync_replicas = 3;
        campaigns_total > 0; leaders_elected_total > 0; election_seconds_count > 0; raft_follower_lag_entries = 0;
        raft_last_election_timestamp_seconds > 1.7e9; raft_votes_received_total{kind=vote,outcome=granted} > 0;
        raft_last_heartbeat_timestamp_seconds > 1.7e9; raft_rpc_calls_total{kind=heartbeat} > 0; watchers > 0;
        heartbeats_total{kind=broker} > 0; full_images_sent_total > 0; commands_total{result=applied} > 0",
    );
    cluster.expect_metrics(
        "controller-1",
        "raft_voters = 3; raft_quorum_size = 2; raft_term > 0; disk_free_bytes > 0; disk_size_bytes > 0; topics = 1;
        brokers{state=active} = 1; gateways = 1; partitions{state=led} = 1; image_revision > 1; events_total > 0",
    );
    let lost = cluster.rest().controller_leader(DEADLINE) % 3 + 1;
    let name = format!("controller-{lost}");
    cluster.kill_9(&name);
    load_leaves_a_follower_behind(&cluster, lost);

    std::fs::remove_dir_all(cluster.data_dir().join(&name)).unwrap();
    cluster.start_service(&name);
    cluster.wait_until_ready(&name, DEADLINE);
    cluster.expect_metrics(
        &name,
        "raft_snapshot_bytes > 100; raft_snapshot_install_seconds_count > 0",
    );
    cluster.expect_metrics(
        "controller",
        "raft_snapshot_transfers_total{outcome=ok} > 0; raft_membership_changes_total > 0; raft_in_sync_replicas = 3;
        raft_appends_rejected_total > 0; raft_follower_lag_seconds = 0; raft_proposals_in_flight = 0",
    );
    a_stopping_leader_hands_over(&mut cluster);
    cluster.kill_9(&format!("controller-{}", leader(&cluster)));
    cluster.expect_metrics(
        "controller",
        "raft_rpc_errors_total{kind=pre_vote} > 0; raft_groups{role=leader} = 0",
    );
    cluster.assert_no_panic();
}

fn load_leaves_a_follower_behind(cluster: &Cluster, follower: u64) {
    let (rest, mut retention_ms) = (Rest::new(cluster.rest_addresses().to_vec()), 1_000);
    let change = move || {
        retention_ms += 1;
        let body = json!({"configs": {"retention.ms": retention_ms.to_string()}});
        rest.ask(Method::PATCH, "/v1/topics/orders/configs", Some(&body));
    };
    under_load(change, || {
        cluster.expect_metrics(
            "controller",
            &format!(
                "raft_proposals_in_flight > 0; raft_commits_total > 20; raft_batch_commits_total > 20;
                raft_commit_batch_size_sum > 20; raft_commit_seconds_sum > 0; raft_appends_sent_total > 20;
                raft_appends_received_total > 20; raft_append_bytes_sum > 1000; raft_rpc_seconds_sum{{kind=append}} > 0;
                raft_follower_lag_entries{{peer={follower}}} > 5; raft_follower_lag_max_entries{{peer={follower}}} > 5;
                raft_follower_lag_seconds{{peer={follower}}} > 0.1; raft_rpc_errors_total > 0"
            ),
        );
        for other in (1..=3).filter(|id| *id != follower) {
            cluster.expect_metrics(
                &format!("controller-{other}"),
                "raft_snapshots_total > 0; raft_snapshot_create_seconds_count > 0; raft_log_purges_total > 0;
                raft_log_index{position=purged} > 0; raft_log_index{position=committed} > 20; raft_log_entries > 0;
                raft_log_bytes > 0; fsync_seconds_sum > 0",
            );
        }
    });
}

/// Leaves two controllers running. A leader hands nothing over while no follower has its whole log.
fn a_stopping_leader_hands_over(cluster: &mut Cluster) {
    wait_for("a hand-over", DEADLINE, || {
        let name = format!("controller-{}", leader(cluster));
        cluster.stop_service(&name);
        // Appends for the disk that was replaced are refused with the same words.
        for line in cluster.log(&name).lines() {
            let is_notice = line.contains("transfer_leader");
            assert!(
                !(is_notice && line.contains("check the addresses")),
                "{line}"
            );
        }
        let successor = format!("controller-{}", leader(cluster));
        if cluster
            .metric(&successor, "chronik_controller_raft_leader_transfers_total")
            .is_ok_and(|count| count > 0.0)
        {
            return Ok(());
        }
        cluster.start_service(&name);
        cluster.wait_until_ready(&name, DEADLINE);
        Err("the leader was replaced by an election")
    });
}

fn leader(cluster: &Cluster) -> u64 {
    let leads = |id: &u64| {
        cluster.metric(&format!("controller-{id}"), "chronik_controller_is_leader") == Ok(1.0)
    };
    wait_for("a leader", DEADLINE, || (1..=3).find(leads).ok_or("none"))
}
