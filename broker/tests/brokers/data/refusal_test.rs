//! Every call that is refused for its leader or its epoch names the leader.

use super::*;

/// The error and the leader of each call that has a leader epoch.
async fn with_epoch(
    client: &mut DataClient<Channel>,
    current_leader_epoch: i32,
) -> [(PartitionError, Option<v1::Leader>); 3] {
    let request = v1::ListOffsetsRequest {
        read_committed: false,
        partitions: vec![v1::PartitionListOffsets {
            raft_group_id: GROUP,
            current_leader_epoch,
            timestamp: -1,
        }],
    };
    let listed = client.list_offsets(request).await.unwrap();
    let listed = &listed.get_ref().partitions[0];
    let request = v1::OffsetForLeaderEpochRequest {
        partitions: vec![v1::PartitionLeaderEpoch {
            raft_group_id: GROUP,
            current_leader_epoch,
            leader_epoch: 0,
        }],
    };
    let end = client.offset_for_leader_epoch(request).await.unwrap();
    let end = &end.get_ref().partitions[0];
    let mut request = fetch(1, Fetch::at(0));
    let Some(v1::fetch_request::Kind::Start(start)) = &mut request.kind else {
        panic!("the request starts a fetch");
    };
    start.partitions[0].current_leader_epoch = current_leader_epoch;
    let mut stream = fetch_stream(client).await;
    stream.send(request).await;
    let fetched = stream.next_response().await.partitions.remove(0);
    [
        (listed.error(), listed.leader),
        (end.error(), end.leader),
        (fetched.error(), fetched.leader),
    ]
}

/// The same for the calls that have none.
async fn without_epoch(
    client: &mut DataClient<Channel>,
) -> [(PartitionError, Option<v1::Leader>); 4] {
    let request = v1::DeleteRecordsRequest {
        timeout_ms: 20_000,
        partitions: vec![v1::PartitionDeleteRecords {
            raft_group_id: GROUP,
            before_offset: -1,
        }],
    };
    let deleted = client.delete_records(request).await.unwrap();
    let deleted = &deleted.get_ref().partitions[0];
    let request = v1::DescribeProducersRequest {
        raft_group_ids: vec![GROUP],
    };
    let described = client.describe_producers(request).await.unwrap();
    let described = &described.get_ref().partitions[0];
    let request = v1::WriteMarkersRequest {
        markers: vec![v1::PartitionMarker {
            raft_group_id: GROUP,
            ..Default::default()
        }],
    };
    let marked = client.write_markers(request).await.unwrap();
    let marked = &marked.get_ref().results[0];
    let mut stream = produce_stream(client).await;
    let produced = stream.ask(produce(1, -1, GROUP, value("b"))).await;
    [
        (deleted.error(), deleted.leader),
        (described.error(), described.leader),
        (marked.error(), marked.leader),
        (produced.error(), produced.leader),
    ]
}

#[tokio::test]
async fn every_refusal_for_a_leader_or_an_epoch_names_the_leader() {
    let mut cluster = Cluster::start(3, 1).await;
    cluster.ack(0, value("a")).await;
    cluster.wait_for_leadership(1, |l| l.leader.is_some()).await;
    let epoch = cluster
        .replica(0)
        .watch_leadership()
        .borrow()
        .leader_epoch
        .0;
    let leader = Some(v1::Leader {
        broker_id: 1,
        leader_epoch: epoch,
    });
    for node in [0, 1] {
        let mut client = serve(&cluster, node).await;
        let fenced = (PartitionError::FencedLeaderEpoch, leader);
        assert_eq!(with_epoch(&mut client, epoch - 1).await, [fenced; 3]);
        let unknown = (PartitionError::UnknownLeaderEpoch, leader);
        assert_eq!(with_epoch(&mut client, epoch + 1).await, [unknown; 3]);
    }
    let mut follower = serve(&cluster, 1).await;
    let not_leader = (PartitionError::NotLeader, leader);
    assert_eq!(with_epoch(&mut follower, epoch).await, [not_leader; 3]);
    assert_eq!(without_epoch(&mut follower).await, [not_leader; 4]);
    cluster.stop_all().await;
}
