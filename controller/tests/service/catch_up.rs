//! What brokers report about replicas that are behind, as the REST API of a follower and the metrics show it.

use axum::http::Method;
use chronik_proto::v1;
use serde_json::json;

use crate::common::{FakeBroker, Group, new_topic, report, until};
use crate::rest::{call, router};

#[tokio::test]
async fn a_copy_that_lacks_room_is_a_problem_until_it_begins() {
    let group = Group::start_with(3, 600_000).await;
    let leader = group.leader().await;
    let mut brokers = Vec::new();
    for id in 1..=3 {
        brokers.push(FakeBroker::register(&group, leader, id).await);
    }
    group.create_leaderless(leader, new_topic("t", 1, 3)).await;
    let image = group.controller(leader).image();
    let partition = &image.topic_by_name("t").unwrap().partitions[0];
    let [first, _, last] = [0, 1, 2].map(|index| partition.replicas[index].broker_id.0);
    let mut leads = report(partition, 1, partition.partition_epoch.0);
    leads.replicas[2].state = v1::replica_progress::State::Lagging.into();
    brokers[first as usize - 1].report(vec![leads]).await;

    let (behind, router) = (
        &brokers[last as usize - 1],
        router(group.controller(group.follower_of(leader))),
    );
    // Reports a copy until health, the list of partitions and the leader's metrics show it.
    let check = async |lacking_bytes: u64, expected_problem: Option<String>| {
        let request = v1::ReportPartitionsRequest {
            broker_id: last,
            broker_epoch: behind.broker_epoch,
            copies: vec![v1::CopyProgress {
                raft_group_id: partition.raft_group_id.0,
                total_bytes: 9 << 20,
                lacking_bytes,
                ..Default::default()
            }],
            ..Default::default()
        };
        let count = u8::from(expected_problem.is_some());
        let series = [
            format!("chronik_controller_copies_without_room {count}\n"),
            "chronik_controller_catch_up_remaining_bytes{kind=\"recovery\"} 9437184\n".to_owned(),
        ];
        until("the copy to be shown", async || {
            let mut sessions = behind.sessions.clone();
            sessions.report_partitions(request.clone()).await.unwrap();
            let (_, list) = call(&router, Method::GET, "/v1/partitions", "").await;
            let metrics = group.http_get(leader, "/metrics").await;
            let (_, health) = call(&router, Method::GET, "/v1/cluster/health", "").await;
            let mut problems = health["problems"].as_array()?.iter();
            let problem = problems.find(|one| one["kind"] == "copies-without-room");
            let names = problem.and_then(|one| Some(one["detail"].as_str()?.split_once("): ")?.1));
            let listed = &list["partitions"][0]["catch_ups"][0];
            let is_shown = names == expected_problem.as_deref()
                && health["catch_up"]["remaining_bytes"] == 9 << 20
                && listed["broker_id"] == last
                && listed["lacking_bytes"] == json!((lacking_bytes > 0).then_some(lacking_bytes))
                && series.iter().all(|line| metrics.contains(line));
            is_shown.then_some(())
        })
        .await;
    };
    check(
        3 << 20,
        Some(format!("t-0 on broker {last} (lacks 3 MiB of room)")),
    )
    .await;
    check(0, None).await;
}
