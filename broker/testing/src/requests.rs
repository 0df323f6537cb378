//! Requests to the service `Data`, as a gateway sends them.

use bytes::Bytes;
use chronik_proto::pieces::FetchResponseJoiner;
use chronik_proto::v1::data_client::DataClient;
use chronik_proto::{LINK_HEADER, v1};
use futures::stream::BoxStream;
use futures::{Stream, StreamExt, TryStreamExt, future};
use tonic::transport::Channel;
use tonic::{Request, Status};
use uuid::Uuid;

/// Opens a fetch stream on a link of its own, and returns its whole responses.
pub async fn open_fetch_stream(
    client: &mut DataClient<Channel>,
    requests: impl Stream<Item = v1::FetchRequest> + Send + 'static,
) -> BoxStream<'static, Result<v1::FetchResponse, Status>> {
    let mut request = Request::new(requests);
    let link = Uuid::new_v4().to_string().parse().unwrap();
    request.metadata_mut().insert(LINK_HEADER, link);
    let messages = client.fetch(request).await.unwrap().into_inner();
    let mut joiner = FetchResponseJoiner::default();
    let join = move |message| future::ok(joiner.add(message));
    messages.try_filter_map(join).boxed()
}

pub async fn list_offset(
    client: &mut DataClient<Channel>,
    group: u64,
    timestamp: i64,
    read_committed: bool,
) -> v1::PartitionListOffsetsResult {
    let asked = v1::PartitionListOffsets {
        raft_group_id: group,
        current_leader_epoch: -1,
        timestamp,
    };
    let request = v1::ListOffsetsRequest {
        read_committed,
        partitions: vec![asked],
    };
    let response = client.list_offsets(request).await.unwrap();
    response.into_inner().partitions.remove(0)
}

pub fn produce(request_id: u64, acks: i32, group: u64, records: Vec<u8>) -> v1::ProduceRequest {
    v1::ProduceRequest {
        request_id,
        acks,
        timeout_ms: 20_000,
        partitions: vec![v1::PartitionProduce {
            raft_group_id: group,
            records: Bytes::from(records),
            ..Default::default()
        }],
        ..Default::default()
    }
}
