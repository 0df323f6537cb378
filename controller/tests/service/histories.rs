//! Controllers from before a restore, controllers that are behind their brokers, ids with a gap, and clones.

use std::path::PathBuf;

use axum::http::Method;
use chronik_client::{
    COUNTER_HEADER, LAST_EPOCH_HEADER, is_duplicate_process_refusal, request_with_number_header,
};
use chronik_controller_core::backup::restore;
use chronik_controller_core::controller::{ControllerHandle, ControllerRole};
use chronik_controller_core::rpc::watch::WatchRpc;
use chronik_controller_metadata::config::Config;
use chronik_proto::v1;
use chronik_proto::v1::watch_server::Watch as _;
use chronik_types::id::ControllerId;
use chronik_types::incarnation::new_id_for_lock;
use futures::StreamExt as _;
use tonic::{Code, Request};
use uuid::Uuid;

use crate::backup::{back_up, restore_at};
use crate::common::{
    FakeBroker, Group, heartbeat, new_topic, refusing_address, registration, registration_with,
    until,
};
use crate::rest::{call, router};

async fn health(group: &Group, index: usize) -> String {
    let router = router(group.controller(index));
    let (_, response) = call(&router, Method::GET, "/v1/cluster/health", "").await;
    response.to_string()
}

#[tokio::test]
async fn controllers_from_before_a_restore_stay_apart() {
    let mut group = Group::start(3).await;
    let leader = group.leader().await;
    FakeBroker::register(&group, leader, 1).await;
    let backup = back_up(&group, leader, "a.backup").await;
    group.kill_all().await;
    group.lose_disk(0);
    let alone = Config {
        controllers: group.addresses[..1].to_vec(),
        ..group.config(0)
    };
    restore(&alone, &backup, false).await.unwrap();
    group.restart_with(0, alone).await;
    group.leader().await;
    FakeBroker::register(&group, 0, 1).await;
    group.create_leaderless(0, new_topic("new", 1, 1)).await;

    group.restart(1).await;
    group.restart(2).await;
    let leads = |group: &Group, index: usize| {
        *group.controller(index).role().borrow() == ControllerRole::Leader
    };
    let old_leads = |group: &Group| leads(group, 1) || leads(group, 2);
    group.until("a leader of the old history", old_leads).await;
    let old = if leads(&group, 1) { 1 } else { 2 };
    // No broker of the new history has called it.
    let is_behind = |group: &Group| group.controller(old).lock_stale_reason().is_some();
    group.until("the old leader to notice", is_behind).await;
    let request = v1::AllocateProducerIdsRequest { count: 1 };
    let refused = group.admin(old).allocate_producer_ids(request).await;
    assert!(refused.unwrap_err().message().contains("restored"));
    assert!(health(&group, old).await.contains("controllers-behind"));
    assert!(!health(&group, 0).await.contains("controllers-behind"));
    group.create_leaderless(0, new_topic("later", 1, 1)).await;
    assert!(leads(&group, 0));
    assert_eq!(group.controller(0).node().voter_ids().len(), 1);
    assert!(group.controller(old).image().topic_by_name("new").is_none());
}

#[tokio::test]
async fn controllers_that_are_behind_a_broker_change_nothing() {
    let group = Group::start(1).await;
    group.leader().await;
    let broker = FakeBroker::register(&group, 0, 1).await;
    assert!(!health(&group, 0).await.contains("controllers-behind"));
    let request = v1::BrokerHeartbeatRequest {
        revision: group.controller(0).image().revision + 100,
        ..heartbeat(1, broker.broker_epoch, 0)
    };
    let refused = group.sessions(0).broker_heartbeat(request).await;
    assert_eq!(refused.unwrap_err().code(), Code::Unavailable);
    let request = v1::AllocateProducerIdsRequest { count: 1 };
    let refused = group.admin(0).allocate_producer_ids(request).await;
    assert!(
        refused
            .unwrap_err()
            .message()
            .contains("behind their brokers")
    );
    assert!(health(&group, 0).await.contains("controllers-behind"));
    let router = router(group.controller(0));
    let (status, _) = call(&router, Method::GET, "/v1/cluster/backup", "").await;
    assert_eq!(status, 503);
    let (_, response) = call(&router, Method::GET, "/v1/brokers/1/may-stop", "").await;
    assert_eq!(response["may_stop"], false, "{response}");
}

/// Copies the folder of controller 0, which is down, and returns the copy.
fn copy_folder(group: &Group) -> PathBuf {
    let folder = group.config(0).data_dir;
    let copy = folder.with_file_name("snapshot");
    std::fs::create_dir(&copy).unwrap();
    for file in std::fs::read_dir(&folder).unwrap().map(Result::unwrap) {
        std::fs::copy(file.path(), copy.join(file.file_name())).unwrap();
    }
    copy
}

async fn restart_on(group: &mut Group, copy: PathBuf) {
    group.kill(0).await;
    let folder = group.config(0).data_dir;
    std::fs::remove_dir_all(&folder).unwrap();
    std::fs::rename(copy, &folder).unwrap();
    group.restart(0).await;
    group.leader().await;
}

#[tokio::test]
async fn controllers_on_an_old_copy_give_out_other_producer_ids() {
    let mut group = Group::start(1).await;
    group.leader().await;
    group.kill(0).await;
    let copy = copy_folder(&group);
    group.restart(0).await;
    group.leader().await;
    let lost = group.allocate_producer_ids(0, 10).await;
    restart_on(&mut group, copy).await;
    let first = group.allocate_producer_ids(0, 10).await;
    assert!(first.abs_diff(lost) >= 10, "{first}, {lost}");
}

#[tokio::test]
async fn controllers_on_an_old_copy_are_noticed_after_they_have_passed_the_broker() {
    let mut group = Group::start(1).await;
    group.leader().await;
    FakeBroker::register(&group, 0, 1).await;
    group.kill(0).await;
    let copy = copy_folder(&group);
    group.restart(0).await;
    group.leader().await;
    group
        .create_leaderless(0, new_topic("payments", 1, 1))
        .await;
    let seen = group.controller(0).image();
    restart_on(&mut group, copy).await;
    for name in ["scratch", "more", "still-more"] {
        group.create_leaderless(0, new_topic(name, 1, 1)).await;
    }
    assert!(group.controller(0).image().revision > seen.revision);

    let leadership = chronik_proto::uuid_bytes(seen.leadership_id_at_revision(seen.revision));
    let request = v1::WatchRequest {
        from_revision: seen.revision,
        cluster_id: seen.cluster_id.clone(),
        with_credentials: false,
        leadership: leadership.clone(),
    };
    let service = WatchRpc::new(group.controller(0).clone(), Default::default());
    let events = service.watch_image(Request::new(request)).await.unwrap();
    let first = events.into_inner().next().await.unwrap().unwrap();
    assert!(
        first.decode_delta().unwrap().is_none(),
        "no change may apply to the broker's image"
    );

    let request = v1::RegisterBrokerRequest {
        revision: seen.revision,
        leadership,
        ..registration(1, Uuid::new_v4(), Uuid::from_u128(9))
    };
    let refused = group.sessions(0).register_broker(request).await;
    assert!(refused.unwrap_err().message().contains("given out again"));
    assert!(health(&group, 0).await.contains("controllers-behind"));
}

/// Its image may have users that were deleted while it was cut off or down.
#[tokio::test]
async fn a_controller_without_a_leader_sends_no_first_image_and_no_backup() {
    let mut group = Group::start(3).await;
    let follower = group.follower_of(group.leader().await);
    group
        .image(follower, "a cluster", |image| !image.cluster_id.is_empty())
        .await;
    for other in (0..3).filter(|index| *index != follower) {
        group.kill(other).await;
    }
    let assert_refused = async |controller: &ControllerHandle| {
        let service = WatchRpc::new(controller.clone(), Default::default());
        let watch = service.watch_image(Request::new(v1::WatchRequest::default()));
        let mut events = watch.await.unwrap().into_inner();
        let router = router(controller);
        let backup = call(&router, Method::GET, "/v1/cluster/backup", "");
        let (first, (status, _)) = tokio::join!(events.next(), backup);
        assert!(first.is_none());
        assert_eq!(status, 503);
    };
    assert_refused(group.controller(follower)).await;
    group.kill(follower).await;
    group.restart(follower).await;
    assert_refused(group.controller(follower)).await;
}

#[tokio::test]
async fn a_controller_confirms_that_it_is_current_without_a_write() {
    let group = Group::start(3).await;
    let leader = group.leader().await;
    let follower = group.follower_of(leader);
    let log_end = || group.controller(leader).node().status().last_log_index;
    let before = log_end();
    // A new leader may still record a few addresses.
    for _ in 0..20 {
        let request = v1::DescribeQuorumRequest { confirm: true };
        group
            .admin(follower)
            .describe_quorum(request)
            .await
            .unwrap();
    }
    assert!(log_end() < before + 10, "{before} {}", log_end());
}

#[tokio::test]
async fn a_restore_starts_above_a_broker_whatever_the_clock_says() {
    let mut group = Group::start(1).await;
    group.leader().await;
    FakeBroker::register(&group, 0, 1).await;
    let backup = back_up(&group, 0, "a.backup").await;
    group.kill(0).await;
    group.lose_disk(0);
    restore_at(&group, 0, &backup).await.unwrap();
    group.restart(0).await;
    group.leader().await;
    // As after an earlier restore with a clock that was a day ahead.
    let seen = group.controller(0).image().revision + 86_400_000_000;
    let request = v1::RegisterBrokerRequest {
        revision: seen,
        ..registration_with(1, 0)
    };
    group.sessions(0).register_broker(request).await.unwrap();
    let image = group.controller(0).image();
    assert!(image.is_revision_forgotten(seen) && image.restores.len() == 1);
    assert_eq!(
        image.deletion_pause_revision(),
        Some(image.last_restore_revision())
    );
    assert!(group.allocate_producer_ids(0, 1).await.cast_unsigned() > seen);

    assert!(health(&group, 0).await.contains("deletions-paused"));
    let resume = r#"{"topics":[],"resume_deletions":true}"#;
    let rest = router(group.controller(0));
    // The broker does not say what it remembers.
    let (status, response) = call(&rest, Method::POST, "/v1/recovery/topics", resume).await;
    assert_eq!(status.as_u16(), 409, "{response}");
    assert!(format!("{response:?}").contains("brokers [1] did not answer"));
    assert!(
        group
            .controller(0)
            .image()
            .deletion_pause_revision()
            .is_some()
    );
    let keep = r#"{"topics":[],"resume_deletions":true,"keep_restored":true}"#;
    let (status, response) = call(&rest, Method::POST, "/v1/recovery/topics", keep).await;
    assert!(status.is_success(), "{response}");
    assert_eq!(group.controller(0).image().deletion_pause_revision(), None);
}

#[tokio::test]
async fn controllers_with_discovery_are_restored_although_their_ids_have_a_gap() {
    let mut group = Group::start(3).await;
    group.leader().await;
    let is_removed = async || {
        let rest = router(group.controller(0));
        let (status, _) = call(&rest, Method::DELETE, "/v1/controllers/2", "").await;
        status.is_success().then_some(())
    };
    until("a removal", is_removed).await;
    group.kill(1).await;
    let leader = group.leader().await;
    let backup = back_up(&group, leader, "a.backup").await;
    for index in [0, 2] {
        group.kill(index).await;
        group.lose_disk(index);
    }
    for index in [0, 2] {
        let config = Config {
            controllers: Vec::new(),
            discovery: vec![group.addresses[2 - index].rpc_address.clone()],
            founder_count: 3,
            rpc_advertised: Some(group.addresses[index].rpc_address.clone()),
            rest_advertised: Some(group.addresses[index].rest_address.clone()),
            ..group.config(index)
        };
        restore(&config, &backup, false).await.unwrap();
        group.restart_with(index, config).await;
    }
    let image = group.controller(group.leader().await).image();
    let ids = Vec::from_iter(image.controllers.keys().copied());
    assert_eq!(ids, [1, 3].map(ControllerId));
}

/// The registered broker sends no response here, like one that is slow or paused.
#[tokio::test]
async fn a_clone_is_refused_until_the_session_of_the_registered_broker_has_ended() {
    let group = Group::start(1).await;
    group.leader().await;
    let at = |address: &str, process: Uuid| v1::RegisterBrokerRequest {
        rpc_address: address.to_owned(),
        ..registration(1, process, Uuid::from_u128(3))
    };
    let (here, there) = (refusing_address(), "127.0.0.1:1");
    let mut sessions = group.sessions(0);
    let first = at(&here, new_id_for_lock("original"));
    sessions.register_broker(first).await.unwrap();
    for clone in [
        at(there, new_id_for_lock("copy")),
        at(&here, new_id_for_lock("copy")),
        at(there, Uuid::new_v4()),
    ] {
        let refused = sessions.register_broker(clone).await;
        assert_eq!(refused.unwrap_err().code(), Code::AlreadyExists);
    }

    let restarted = at(&here, new_id_for_lock("original"));
    let session = sessions.register_broker(restarted).await.unwrap();
    let leaving = v1::BrokerHeartbeatRequest {
        shutting_down: true,
        ..heartbeat(1, session.into_inner().broker_epoch, 0)
    };
    sessions.broker_heartbeat(leaving).await.unwrap();
    let moved = at(&here, new_id_for_lock("copy"));
    sessions.register_broker(moved).await.unwrap();
}

#[tokio::test]
async fn a_refusal_says_when_the_registered_broker_has_run_at_the_same_time() {
    let group = Group::start(1).await;
    group.leader().await;
    let [original, clone] =
        ["original", "copy"].map(|lock| registration(1, new_id_for_lock(lock), Uuid::from_u128(3)));
    let mut sessions = group.sessions(0);
    let session = sessions.register_broker(original).await.unwrap();
    let beat = || heartbeat(1, session.get_ref().broker_epoch, clone.transaction_version);
    for is_proven in [false, false, true] {
        sessions.broker_heartbeat(beat()).await.unwrap();
        let refusal = sessions.register_broker(clone.clone()).await.unwrap_err();
        assert_eq!(is_duplicate_process_refusal(&refusal), is_proven);
    }
}

#[tokio::test]
async fn a_process_that_was_replaced_never_registers_again() {
    let group = Group::start(1).await;
    group.leader().await;
    let mut sessions = group.sessions(0);
    let process = |lock| registration(1, new_id_for_lock(lock), Uuid::from_u128(3));
    let (original, mut epochs) = (process("original"), Vec::new());
    for request in [original.clone(), process("copy")] {
        let session = sessions.register_broker(request).await.unwrap();
        let epoch = session.into_inner().broker_epoch;
        let leaving = v1::BrokerHeartbeatRequest {
            shutting_down: true,
            ..heartbeat(1, epoch, 0)
        };
        sessions.broker_heartbeat(leaving).await.unwrap();
        epochs.push(epoch);
    }
    let again = request_with_number_header(original, LAST_EPOCH_HEADER, epochs[0]);
    let refusal = sessions.register_broker(again).await.unwrap_err();
    assert!(is_duplicate_process_refusal(&refusal));

    // After a snapshot with memory, a restart on one machine names the lock of the process on the other.
    let (first, restarted) = (process("original"), process("original"));
    let session = sessions.register_broker(first.clone()).await.unwrap();
    sessions.register_broker(restarted).await.unwrap();
    let again =
        request_with_number_header(first, LAST_EPOCH_HEADER, session.get_ref().broker_epoch);
    let refusal = sessions.register_broker(again).await.unwrap_err();
    assert_eq!(refusal.code(), Code::AlreadyExists);
}

#[tokio::test]
async fn of_two_processes_in_one_session_the_one_with_the_lower_counter_is_refused() {
    let group = Group::start(1).await;
    group.leader().await;
    let mut sessions = group.sessions(0);
    // The second process is a restart, which counts from the beginning.
    for _ in 0..2 {
        let process = registration(1, new_id_for_lock("original"), Uuid::from_u128(3));
        let session = sessions.register_broker(process).await.unwrap();
        for (counter, is_clone) in [(5, false), (5, false), (9, false), (0, false), (7, true)] {
            let beat = heartbeat(1, session.get_ref().broker_epoch, 0);
            let beat = request_with_number_header(beat, COUNTER_HEADER, counter);
            let refusal = sessions.broker_heartbeat(beat).await.err();
            assert_eq!(
                refusal.as_ref().is_some_and(is_duplicate_process_refusal),
                is_clone,
                "{counter}"
            );
        }
    }
}
