//! The servers and their clients: large messages, and shards.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::task::{Context, Poll};

use bytes::Bytes;
use chronik_proto::codec::Codec;
use chronik_proto::v1;
use chronik_service::shards::ShardRuntimes;
use futures::TryStreamExt;
use http::uri::PathAndQuery;
use tokio::net::TcpListener;
use tonic::Streaming;
use tonic::client::Grpc;
use tonic::codec::{Codec as _, EncodeBody};
use tonic::server::NamedService;
use tonic::service::Routes;
use tower::Service;
use tower::util::MapRequestLayer;

use super::*;

type Message = v1::PartitionFetchResult;

const PATH: &str = "/probe/call";
const COPIED_BYTES_MAX: usize = 64 * 1024;

/// Returns each message, with the name of the thread that received it as another field.
#[derive(Clone)]
struct Echo;

impl NamedService for Echo {
    const NAME: &str = "probe";
}

impl Service<Request<Body>> for Echo {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Ready<Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let mut codec = Codec::<Message, Message>::default();
        // With this limit, tonic refuses a large message that reaches its buffer.
        let requests = Streaming::new_request(
            codec.decoder(),
            request.into_body(),
            None,
            Some(COPIED_BYTES_MAX),
        );
        let responses = requests.map_ok(|mut message| {
            let name = std::thread::current().name().unwrap().to_owned();
            message.records.push(name.into());
            message
        });
        let body = EncodeBody::new_client(codec.encoder(), responses, None, Some(COPIED_BYTES_MAX));
        ready(Ok(Response::new(Body::new(body))))
    }
}

async fn serve(shards: ShardRuntimes) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(serve_on_shards(
        listener,
        Routes::new(Echo),
        OwnCluster::default(),
        shards,
    ));
    address
}

/// Returns the name of the server's thread.
async fn echo(channel: &ServiceChannel, size: usize) -> Bytes {
    let sent = Message {
        records: vec![vec![7; size].into()],
        ..Default::default()
    };
    let mut client = Grpc::new(with_tracing(channel.clone()))
        .max_encoding_message_size(COPIED_BYTES_MAX)
        .max_decoding_message_size(COPIED_BYTES_MAX);
    client.ready().await.unwrap();
    let (path, codec) = (
        PathAndQuery::from_static(PATH),
        Codec::<Message, Message>::default(),
    );
    let responses = client
        .server_streaming(tonic::Request::new(sent.clone()), path, codec)
        .await;
    let mut response = responses
        .unwrap()
        .into_inner()
        .message()
        .await
        .unwrap()
        .unwrap();
    let thread = response.records.pop().unwrap();
    assert!(response == sent);
    thread
}

#[tokio::test]
async fn large_messages_pass_no_buffer_of_tonic_on_either_side() {
    let channel = records_channel(
        &serve(ShardRuntimes::default()).await,
        &OwnCluster::default(),
    )
    .unwrap();
    assert_eq!(channel.peer_shard_count(), None);
    echo(&channel, 3 << 20).await;
    assert_eq!(channel.peer_shard_count(), Some(1));
}

#[tokio::test]
async fn a_controllers_large_answer_passes_no_buffer_of_tonic() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, cluster) = (
        listener.local_addr().unwrap().to_string(),
        OwnCluster::default(),
    );
    // Only brokers receive without a copy, but `Echo` needs that.
    let gathered: OnRequest = |request| request.map(gather);
    let router = server(&cluster)
        .layer(MapRequestLayer::new(gathered))
        .add_routes(Routes::new(Echo));
    tokio::spawn(router.serve_with_incoming(incoming(listener, &cluster)));
    echo(&records_channel(&address, &cluster).unwrap(), 3 << 20).await;
}

#[tokio::test]
async fn a_connection_moves_to_its_shard_and_needs_the_first_one_no_longer() {
    let (shards, _threads) = ShardRuntimes::start(3).unwrap();
    let address = serve(shards.clone()).await;
    let first_call = shards.spawn(2, async move {
        let channel = records_channel(&address, &OwnCluster::default())
            .unwrap()
            .pin_to_shard(4);
        assert_eq!(echo(&channel, 3 << 20).await, "shard-1");
        channel
    });
    let channel = first_call.await.unwrap();
    assert_eq!(channel.peer_shard_count(), Some(3));

    // Blocks shard 0.
    let (sender, responded) = std::sync::mpsc::channel();
    shards.spawn(2, async move { sender.send(echo(&channel, 10).await) });
    assert_eq!(
        responded.recv_timeout(Duration::from_secs(60)).unwrap(),
        "shard-1"
    );
}
