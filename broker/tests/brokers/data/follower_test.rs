//! Tests of fetches from a follower.

use chronik_broker_replication::peers::LinkState;
use chronik_broker_testing::values;
use chronik_broker_testing::wait::until;

use super::*;

fn from_follower(offset: i64) -> v1::FetchRequest {
    let asked = Fetch {
        from_follower: true,
        ..Fetch::at(offset)
    };
    fetch(offset as u64, asked)
}

#[tokio::test]
async fn a_follower_serves_committed_records_and_names_the_leader_for_the_rest() {
    let mut cluster = Cluster::start(3, 1).await;
    let leader = cluster.nodes[0].id.broker_id;
    let links = watch::Sender::new(values::links(&[(leader.0, LinkState::Up)]));
    let mut client = serve_with(&cluster, 1, links.subscribe(), 64 << 20).await;
    let mut stream = fetch_stream(&mut client).await;
    cluster.ack(0, value("a")).await;
    // The two other replicas are enough to commit a record.
    let follower = cluster.replica(1).clone();
    until("the follower has the record", || {
        follower.read_limits().high_watermark.0 == 1
    })
    .await;
    let read = stream.ask(from_follower(0)).await;
    assert_eq!(read.error(), PartitionError::None);
    assert_eq!((base_offsets(&read), read.high_watermark), (vec![0], 1));

    // At its end, the follower waits for more records, as a leader does.
    stream.send(from_follower(1)).await;
    cluster.ack(0, value("b")).await;
    let read = stream.next_response().await.partitions.remove(0);
    assert_eq!((base_offsets(&read), read.high_watermark), (vec![1], 2));

    // The consumer has already read further, from the leader, than the follower's log reaches.
    cluster.router.cut(cluster.nodes[1].id);
    cluster.ack(0, value("c")).await;
    let refused = stream.ask(from_follower(3)).await;
    assert_eq!(refused.error(), PartitionError::NotLeader);
    assert_eq!(refused.leader.unwrap().broker_id, leader.0);

    // Without a connection to its leader, the follower cannot tell whether there are more records.
    links.send_replace(values::links(&[(leader.0, LinkState::Silent)]));
    let refused = stream.ask(from_follower(2)).await;
    assert_eq!(refused.error(), PartitionError::NotLeader);
    cluster.stop_all().await;
}
