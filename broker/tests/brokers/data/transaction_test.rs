//! Tests of transactions as gateways and coordinators use them.

use chronik_broker_testing::batches::transactional;
use chronik_types::record_batch::BatchHeader;

use super::*;

fn in_transaction(
    request_id: u64,
    last_marker: Option<i64>,
    records: Vec<u8>,
) -> v1::ProduceRequest {
    let mut request = produce(request_id, -1, GROUP, records);
    request.partitions[0].confirmation = last_marker.map(|last_marker| {
        let last_marker = Some(last_marker);
        v1::TransactionConfirmation { last_marker }
    });
    request
}

fn marker(raft_group_id: u64, producer_epoch: i32, commit: bool) -> v1::PartitionMarker {
    v1::PartitionMarker {
        raft_group_id,
        producer_id: 7,
        producer_epoch,
        coordinator_epoch: 3,
        commit,
        transaction_version: 1,
        last_marker: None,
    }
}

fn fetch_committed(request_id: u64, offset: i64, knows_aborted: bool) -> v1::FetchRequest {
    let mut request = fetch(request_id, Fetch::at(offset));
    if let Some(v1::fetch_request::Kind::Start(start)) = &mut request.kind {
        start.read_committed = true;
        start.knows_aborted = knows_aborted;
    }
    request
}

#[tokio::test]
async fn a_transaction_is_written_ended_and_read() {
    let mut cluster = Cluster::start(1, 1).await;
    let mut client = serve(&cluster, 0).await;
    let mut stream = produce_stream(&mut client).await;
    let records = || transactional(7, 0, 0, 2);
    let refused = stream.ask(in_transaction(1, None, records())).await;
    assert_eq!(refused.error(), PartitionError::TransactionUnconfirmed);
    assert_eq!((refused.last_marker, refused.base_offset), (-1, -1));
    let confirmed = Some(refused.last_marker);
    let written = stream.ask(in_transaction(2, confirmed, records())).await;
    assert_eq!(
        (written.error(), written.base_offset),
        (PartitionError::None, 0)
    );

    // Consumers wait for the end of the transaction, not for records.
    let mut consumer = fetch_stream(&mut client).await;
    consumer.send(fetch_committed(1, 0, true)).await;
    cluster.ack(0, value("a")).await;
    let mut list = async |committed| list_offset(&mut client, GROUP, -1, committed).await.offset;
    assert_eq!((list(true).await, list(false).await), (0, 3));

    let described = async |client: &mut DataClient<Channel>| {
        let request = v1::DescribeProducersRequest {
            raft_group_ids: vec![GROUP, UNKNOWN_GROUP],
        };
        let response = client.describe_producers(request).await.unwrap();
        let mut partitions = response.into_inner().partitions;
        assert_eq!(partitions[1].error(), PartitionError::UnknownPartition);
        let producer = partitions.remove(0).producers.remove(0);
        assert!(producer.last_timestamp_ms > 0);
        (
            producer.last_sequence,
            producer.coordinator_epoch,
            producer.transaction_start_offset,
        )
    };
    assert_eq!(described(&mut client).await, (1, -1, 0));

    let request = v1::WriteMarkersRequest {
        markers: vec![
            marker(UNKNOWN_GROUP, 0, false),
            marker(GROUP, 0, false),
            marker(GROUP, -1, false),
            marker(GROUP, 1 << 20, false),
        ],
    };
    let response = client.write_markers(request).await.unwrap().into_inner();
    let errors = response
        .results
        .iter()
        .map(v1::PartitionMarkerResult::error);
    let expected = [
        PartitionError::UnknownPartition,
        PartitionError::None,
        PartitionError::InvalidBatch,
        PartitionError::InvalidBatch,
    ];
    assert_eq!(errors.collect::<Vec<_>>(), expected);
    assert_eq!(described(&mut client).await, (1, 3, -1));

    let read = consumer.next_response().await.partitions.remove(0);
    assert_eq!(base_offsets(&read), [0, 2, 3]);
    assert_eq!((read.high_watermark, read.last_stable_offset), (4, 4));
    let aborted = v1::AbortedTransaction {
        producer_id: 7,
        first_offset: 0,
    };
    assert_eq!(read.aborted_transactions, [aborted]);
    // The record routes do not skip them by that list.
    let read = consumer.ask(fetch_committed(3, 0, false)).await;
    assert_eq!(base_offsets(&read), [0, 2, 3]);
    let headers = read.records.iter().map(|batch| BatchHeader::parse(batch));
    let counts: Vec<i32> = headers.map(|header| header.unwrap().record_count).collect();
    assert_eq!(counts, [0, 1, 1]);
    let read = consumer.ask(fetch(2, Fetch::at(0))).await;
    assert_eq!(base_offsets(&read), [0, 2, 3]);
    assert_eq!(read.aborted_transactions, []);

    // The confirmation is from before the marker.
    let late = transactional(7, 0, 2, 1);
    let refused = stream.ask(in_transaction(3, confirmed, late)).await;
    assert_eq!(refused.error(), PartitionError::TransactionUnconfirmed);
    assert_eq!(refused.last_marker, 3);
    cluster.stop_all().await;
}

#[tokio::test]
async fn markers_that_come_too_late_or_to_a_follower_are_refused() {
    let mut cluster = Cluster::start(3, 1).await;
    cluster.wait_for_leadership(1, |l| l.leader.is_some()).await;
    let mut leader = serve(&cluster, 0).await;
    let mut follower = serve(&cluster, 1).await;
    let write = async |client: &mut DataClient<Channel>, marker| {
        let markers = vec![marker];
        let request = v1::WriteMarkersRequest { markers };
        let response = client.write_markers(request).await.unwrap();
        response.into_inner().results.remove(0)
    };
    let refused = write(&mut follower, marker(GROUP, 5, true)).await;
    assert_eq!(refused.error(), PartitionError::NotLeader);
    assert_eq!(refused.leader.unwrap().broker_id, 1);
    for _ in 0..2 {
        let written = write(&mut leader, marker(GROUP, 5, true)).await;
        assert_eq!(written.error(), PartitionError::None);
    }
    let late = write(&mut leader, marker(GROUP, 4, true)).await;
    assert_eq!(late.error(), PartitionError::InvalidProducerEpoch);
    let old = v1::PartitionMarker {
        coordinator_epoch: 2,
        ..marker(GROUP, 5, true)
    };
    let fenced = write(&mut leader, old).await;
    assert_eq!(fenced.error(), PartitionError::TransactionCoordinatorFenced);
    let after = |last_marker| v1::PartitionMarker {
        last_marker: Some(last_marker),
        ..marker(GROUP, 5, true)
    };
    let late = write(&mut leader, after(0)).await;
    assert_eq!(late.error(), PartitionError::TransactionUnconfirmed);
    assert_eq!(late.last_marker, 1);
    let written = write(&mut leader, after(late.last_marker)).await;
    assert_eq!(written.error(), PartitionError::None);
    cluster.stop_all().await;
}
