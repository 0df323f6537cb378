//! Clusters below the floor: when they are raised, and beside which members a controller refuses to start.

use chronik_controller_core::backup::backup_from_folder;
use chronik_controller_metadata::command::Command;
use chronik_proto::v1::broker_health_server::{BrokerHealth, BrokerHealthServer};
use chronik_proto::v1::controller_raft_server::{ControllerRaft, ControllerRaftServer};
use chronik_proto::{uuid_bytes, v1};
use chronik_types::cluster_level::{BELOW_FLOOR_ADVICE, ClusterLevel};
use tokio::net::TcpListener;
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::service::Routes;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status, Streaming};
use uuid::Uuid;

use crate::backup::restore_at;
use crate::common::{Group, new_topic, registration_with};
use crate::disk::until_readiness_says;

const OLD_LEVEL: ClusterLevel = ClusterLevel(ClusterLevel::FLOOR.0 - 1);

type RpcResult<T> = Result<Response<T>, Status>;

/// A broker that only reports this version.
struct BrokerOfVersion(&'static str);

#[tonic::async_trait]
impl BrokerHealth for BrokerOfVersion {
    async fn describe_health(
        &self,
        _: Request<v1::DescribeHealthRequest>,
    ) -> RpcResult<v1::DescribeHealthResponse> {
        Ok(Response::new(v1::DescribeHealthResponse {
            version: self.0.to_owned(),
            ..Default::default()
        }))
    }
}

/// A controller that only describes itself.
struct DescribedController(v1::ControllerDescription);

fn not_running<T>() -> RpcResult<T> {
    Err(Status::unavailable("this controller runs no Raft"))
}

#[tonic::async_trait]
impl ControllerRaft for DescribedController {
    async fn describe(
        &self,
        _: Request<v1::ControllerDescribeRequest>,
    ) -> RpcResult<v1::ControllerDescription> {
        Ok(Response::new(self.0.clone()))
    }

    async fn append(
        &self,
        _: Request<v1::ControllerAppendRequest>,
    ) -> RpcResult<v1::ControllerAppendResponse> {
        not_running()
    }

    async fn vote(
        &self,
        _: Request<v1::ControllerVoteRequest>,
    ) -> RpcResult<v1::ControllerVoteResponse> {
        not_running()
    }

    async fn pre_vote(
        &self,
        _: Request<v1::ControllerVoteRequest>,
    ) -> RpcResult<v1::ControllerVoteResponse> {
        not_running()
    }

    async fn install_snapshot(
        &self,
        _: Request<Streaming<v1::ControllerSnapshotChunk>>,
    ) -> RpcResult<v1::ControllerSnapshotResponse> {
        not_running()
    }

    async fn transfer_leader(
        &self,
        _: Request<v1::ControllerTransferLeaderRequest>,
    ) -> RpcResult<v1::ControllerTransferLeaderResponse> {
        not_running()
    }

    async fn join(
        &self,
        _: Request<v1::ControllerJoinRequest>,
    ) -> RpcResult<v1::ControllerJoinResponse> {
        not_running()
    }
}

/// Serves until the result is dropped.
fn serve(listener: TcpListener, routes: Routes) -> DropGuard {
    let stop = CancellationToken::new();
    let server = Server::builder()
        .add_routes(routes)
        .serve_with_incoming_shutdown(TcpIncoming::from(listener), stop.clone().cancelled_owned());
    tokio::spawn(server);
    stop.drop_guard()
}

/// Takes the place of a stopped controller, as one with an empty disk and a program below the floor.
async fn serve_old_controller(group: &Group, index: usize) -> DropGuard {
    let description = v1::ControllerDescription {
        disk_id: uuid_bytes(Uuid::new_v4()),
        group: group.addresses.iter().map(|one| one.id).collect(),
        rules: OLD_LEVEL.0,
        ..Default::default()
    };
    let listener = TcpListener::bind(&group.addresses[index].rpc_address).await;
    let service = ControllerRaftServer::new(DescribedController(description));
    serve(listener.unwrap(), Routes::new(service))
}

/// Stopped controllers below the floor, with topic `t` on a running broker of this version.
async fn old_cluster(count: usize, broker_version: &'static str) -> (Group, DropGuard) {
    let mut group = Group::start(count).await;
    let leader = group.leader().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let registration = v1::RegisterBrokerRequest {
        rpc_address: listener.local_addr().unwrap().to_string(),
        ..registration_with(1, 0)
    };
    let service = BrokerHealthServer::new(BrokerOfVersion(broker_version));
    let broker = serve(listener, Routes::new(service));
    let registered = group.sessions(leader).register_broker(registration).await;
    registered.unwrap();
    group.create_leaderless(leader, new_topic("t", 1, 1)).await;
    let lower = Command::SetResourceConfigs(OLD_LEVEL.to_resource());
    group.controller(leader).propose(lower).await.unwrap();
    let are_hidden = |group: &Group| (0..count).all(|at| group.controller(at).feed().is_hidden());
    group.until("all to be below the floor", are_hidden).await;
    group.kill_all().await;
    (group, broker)
}

async fn assert_raised(group: &Group, index: usize) {
    until_readiness_says(group, index, "200 OK").await;
    let image = group.controller(index).image();
    assert_eq!(image.level(), ClusterLevel::FLOOR);
    assert!(image.topic_by_name("t").is_some());
}

#[track_caller]
fn assert_names(error: &str, member: &str) {
    assert!(
        error.starts_with(member) && error.ends_with(BELOW_FLOOR_ADVICE),
        "{error}"
    );
}

#[tokio::test]
async fn an_old_cluster_is_raised_once_a_majority_runs_this_program() {
    let (mut group, _broker) = old_cluster(3, env!("CARGO_PKG_VERSION")).await;
    group.restart(0).await;
    until_readiness_says(&group, 0, "controllers [2, 3] do not respond").await;
    assert_eq!(group.controller(0).image().revision, 0);
    assert!(group.controller(0).node().voter_ids().is_empty());
    let old = group.controller(0).feed().applied_image();
    group.restart(1).await;
    assert_raised(&group, 0).await;
    // A broker with a revision that these folders lack has to notice that it was given out again.
    let (next, leadership) = (
        old.revision + 1,
        old.leadership_id_at_revision(old.revision),
    );
    assert!(
        group
            .controller(0)
            .image()
            .has_diverged_from(next, leadership)
    );
    group.restart(2).await;
    assert_raised(&group, 2).await;
}

#[tokio::test]
async fn a_controller_ends_beside_an_older_one() {
    let (mut group, _broker) = old_cluster(3, env!("CARGO_PKG_VERSION")).await;
    let _old = serve_old_controller(&group, 2).await;
    group.restart(0).await;
    assert_names(&group.failure(0).await, "controller 3");
}

#[tokio::test]
async fn no_cluster_is_founded_beside_an_older_controller() {
    let mut group = Group::start(3).await;
    group.kill_all().await;
    group.lose_disk(0);
    let _old = tokio::join!(
        serve_old_controller(&group, 1),
        serve_old_controller(&group, 2)
    );
    group.restart(0).await;
    assert_names(&group.failure(0).await, "controller 2");
}

#[tokio::test]
async fn an_only_controller_ends_while_an_older_broker_runs() {
    let (mut group, _broker) = old_cluster(1, "0.5.0").await;
    group.restart(0).await;
    assert_names(&group.failure(0).await, "broker 1");
}

#[tokio::test]
async fn a_controller_with_an_empty_disk_does_not_pass_the_check_for_the_others() {
    let (mut group, _broker) = old_cluster(3, "0.5.0").await;
    group.lose_disk(2);
    group.restart(0).await;
    group.restart(2).await;
    until_readiness_says(&group, 0, "controllers [2, 3] do not respond").await;
    group.restart(1).await;
    assert_names(&group.failure(1).await, "broker 1");
}

#[tokio::test]
async fn an_old_backup_is_raised_before_the_controllers_resume_from_it() {
    let (mut group, _broker) = old_cluster(1, "0.5.0").await;
    let folder = group.config(0).data_dir;
    let path = folder.with_file_name("old.backup");
    let mut backup = backup_from_folder(&folder).await.unwrap();
    std::io::copy(&mut backup.file, &mut std::fs::File::create(&path).unwrap()).unwrap();
    group.lose_disk(0);
    restore_at(&group, 0, &path).await.unwrap();
    group.restart(0).await;
    assert_raised(&group, 0).await;
    let image = group.controller(0).image();
    assert_eq!(image.restores[0].backup_revision, backup.revision);
    assert!(image.deletion_pause_revision().is_some());
}

#[tokio::test]
async fn a_broker_below_the_floor_is_refused() {
    let group = Group::start(1).await;
    group.leader().await;
    let registration = v1::RegisterBrokerRequest {
        level_max: OLD_LEVEL.0,
        ..registration_with(1, 2)
    };
    let refused = group.sessions(0).register_broker(registration).await;
    assert!(refused.unwrap_err().message().ends_with(BELOW_FLOOR_ADVICE));
}
