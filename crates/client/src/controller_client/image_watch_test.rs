//! Which images a client accepts, and what it does with one below the floor.

use std::path::Path;
use std::time::Duration;

use chronik_proto::v1::watch_server::{Watch, WatchServer};
use chronik_types::cluster_level::BELOW_FLOOR_ADVICE;
use chronik_types::facts::ClusterFact;
use futures::StreamExt;
use futures::stream::BoxStream;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response};

use super::*;
use crate::controller_client::tests::image_at;
use crate::{ControllerClientOptions, JoinPolicy, UnsupportedLevel, load_folder_level, load_image};

const BELOW_FLOOR: ClusterLevel = ClusterLevel(ClusterLevel::FLOOR.0 - 1);
const LIMIT: Duration = Duration::from_secs(20);

/// Sends these images to each watcher. After the last one, the stream stays open.
struct Images(parking_lot::Mutex<Vec<Vec<ClusterImage>>>);

#[tonic::async_trait]
impl Watch for Images {
    type WatchImageStream = BoxStream<'static, Result<v1::WatchEvent, Status>>;

    async fn watch_image(
        &self,
        _: Request<v1::WatchRequest>,
    ) -> Result<Response<Self::WatchImageStream>, Status> {
        let images = self.0.lock().pop().unwrap_or_default();
        let events = images
            .into_iter()
            .map(|image| Ok(v1::WatchEvent::from_image(&image)));
        let events = futures::stream::iter(events).chain(futures::stream::pending());
        Ok(Response::new(events.boxed()))
    }
}

fn image_of(cluster_id: &str, revision: u64) -> ClusterImage {
    image_at(cluster_id, revision, ClusterLevel::FLOOR)
}

fn led_by(leadership: u128, revision: u64) -> ClusterImage {
    let mut image = image_of("ours", revision);
    let id = format!("{leadership:032x}").parse().unwrap();
    image.set_fact(ClusterFact::Leadership(5, Some(id)));
    image
}

/// A client whose first watch gets the last list.
async fn client_of(
    folder: &Path,
    join_policy: JoinPolicy,
    images: Vec<Vec<ClusterImage>>,
) -> ControllerClient {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    // It does not check its callers.
    let server =
        tonic::transport::Server::builder().add_service(WatchServer::new(Images(images.into())));
    tokio::spawn(server.serve_with_incoming(rpc::incoming(listener, &Default::default())));
    let client = ControllerClient::open(ControllerClientOptions {
        controllers: vec![address],
        cluster: rpc::OwnCluster::default(),
        data_dir: folder.to_owned(),
        join_policy,
        level: Default::default(),
        stop: CancellationToken::new(),
    });
    client.unwrap()
}

async fn watch_until_above(client: &ControllerClient, revision: u64) -> Arc<ClusterImage> {
    tokio::spawn(run_image_watch(client.clone(), false));
    let mut view = client.watch_view();
    let next = view.wait_for(|view| view.image.revision > revision);
    let next = timeout(LIMIT, next).await;
    next.unwrap().unwrap().image.clone()
}

/// The first image above `revision` that a new gateway takes.
async fn first_above(revision: u64, images: Vec<Vec<ClusterImage>>) -> Arc<ClusterImage> {
    let folder = tempfile::tempdir().unwrap();
    let client = client_of(folder.path(), JoinPolicy::AnyCluster, images).await;
    watch_until_above(&client, revision).await
}

/// The folder of a broker that has last run below the floor, at revision 9.
fn old_folder() -> tempfile::TempDir {
    let (folder, image) = (
        tempfile::tempdir().unwrap(),
        image_at("ours", 9, BELOW_FLOOR),
    );
    crate::image_file::raise_level(folder.path(), &image).unwrap();
    crate::save_image(folder.path(), &image).unwrap();
    folder
}

#[tokio::test]
async fn the_image_of_another_cluster_is_rejected() {
    let first = vec![image_of("ours", 2), image_of("another", 9)];
    let next = first_above(2, vec![vec![image_of("ours", 3)], first]).await;
    assert_eq!((next.cluster_id.as_str(), next.revision), ("ours", 3));
}

#[tokio::test]
async fn the_image_of_a_diverged_controller_causes_a_warning_and_the_longest_pause() {
    // With only one subscriber, the thread of another test could turn the warning off for all.
    let _second = tracing::Dispatch::new(tracing_subscriber::registry());
    let log = tempfile::NamedTempFile::new().unwrap();
    let subscriber = tracing_subscriber::fmt()
        .with_writer(log.reopen().unwrap())
        .with_max_level(tracing::Level::WARN)
        .finish();
    let _logging = tracing::subscriber::set_default(subscriber);
    let began = std::time::Instant::now();
    let images = vec![vec![led_by(1, 8)], vec![led_by(1, 7), led_by(2, 9)]];
    assert_eq!(first_above(7, images).await.revision, 8);
    assert!(began.elapsed() >= RETRY_MAX.mul_f64(0.75));
    let log = std::fs::read_to_string(log.path()).unwrap();
    assert!(log.contains("has lost revision 7"), "{log}");
}

#[tokio::test]
async fn a_saved_image_below_the_floor_is_not_served_but_refuses_controllers_that_are_behind() {
    let folder = old_folder();
    let images = vec![vec![image_of("ours", 10)], vec![image_of("ours", 8)]];
    let client = client_of(folder.path(), JoinPolicy::AnyCluster, images).await;
    assert_eq!(client.watch_view().borrow().image.revision, 0);
    assert_eq!(client.newest_known_image().revision, 9);
    assert!(!client.may_register());
    assert_eq!(watch_until_above(&client, 0).await.revision, 10);
    assert!(client.may_register());
}

#[tokio::test]
async fn a_live_image_below_the_floor_ends_the_process_and_is_not_joined() {
    let folder = tempfile::tempdir().unwrap();
    let images = vec![vec![image_at("ours", 9, BELOW_FLOOR)]];
    let client = client_of(folder.path(), JoinPolicy::ClusterOfDataDir, images).await;
    tokio::spawn(run_image_watch(client.clone(), false));
    let error = timeout(LIMIT, client.wait_for_unsupported_level()).await;
    assert_eq!(error, Ok(UnsupportedLevel::BelowFloor(BELOW_FLOOR)));
    assert!(!client.may_register());
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
}

#[tokio::test]
async fn only_its_own_cluster_at_the_floor_raises_a_folder() {
    let folder = old_folder();
    let open = |images| client_of(folder.path(), JoinPolicy::ClusterOfDataDir, images);
    let older = vec![image_at("ours", 9, BELOW_FLOOR)];
    let client = open(vec![older, vec![image_of("another", 20)]]).await;
    let error = client.raise_folder_to_floor().await.unwrap_err();
    assert!(error.to_string().contains(BELOW_FLOOR_ADVICE), "{error}");
    assert_eq!(load_folder_level(folder.path()).unwrap(), BELOW_FLOOR);

    let client = open(vec![vec![image_of("ours", 10)]]).await;
    client.raise_folder_to_floor().await.unwrap();
    assert_eq!(
        load_folder_level(folder.path()).unwrap(),
        ClusterLevel::FLOOR
    );
    assert_eq!(load_image(folder.path()).unwrap().unwrap().revision, 9);

    // After a kill at this point, the broker starts without a controller, and waits for an image to serve from.
    let client = open(Vec::new()).await;
    assert!(client.may_register());
    assert_eq!(watch_request(&client, false, false).from_revision, 0);
    client.raise_folder_to_floor().await.unwrap();
}

fn after(revision: u64, delta: v1::ImageDelta) -> Result<u64, ImageWatchError> {
    let mut image = ClusterImage {
        revision,
        ..Default::default()
    };
    apply_delta(&mut image, delta).map(|()| image.revision)
}

fn delta(base_revision: u64, revision: u64) -> v1::ImageDelta {
    let change = v1::ImageChange {
        revision,
        ..Default::default()
    };
    v1::ImageDelta {
        base_revision,
        traceparent: String::new(),
        change: Some(change),
    }
}

#[test]
fn changes_apply_on_top_of_their_base_only() {
    assert_eq!(after(4, delta(4, 6)).unwrap(), 6);
    assert!(matches!(
        after(4, delta(5, 6)),
        Err(ImageWatchError::Gap { base: 5, ours: 4 })
    ));
}

#[test]
fn an_empty_delta_confirms_the_current_image() {
    let confirmed = v1::ImageDelta {
        traceparent: String::new(),
        base_revision: 4,
        change: None,
    };
    assert_eq!(after(4, confirmed).unwrap(), 4);
    assert_eq!(after(4, delta(4, 4)).unwrap(), 4);
}

#[test]
fn an_image_of_another_history_is_refused_although_its_revision_is_higher() {
    assert!(check_same_history(&led_by(1, 7), &led_by(1, 9)).is_ok());
    let refused = check_same_history(&led_by(1, 7), &led_by(2, 9));
    assert!(matches!(refused, Err(ImageWatchError::Diverged(7))));
}
