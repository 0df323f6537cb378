//! Sessions of brokers and gateways, from registration to their end, and reports of brokers.

use std::sync::Arc;
use std::time::{Duration, Instant};

use chronik_controller_core::controller::ControllerRole;
use chronik_proto::v1::sessions_client::SessionsClient;
use chronik_proto::{uuid_bytes, v1};
use chronik_types::cluster_image::{ClusterImage, Topic};
use chronik_types::id::BrokerId;
use tokio::task::JoinHandle;
use tonic::Code;
use tonic::transport::Channel;
use uuid::Uuid;

use crate::common::{
    FakeBroker, Group, LEVEL_MAX, create, heartbeat, new_topic, registration, registration_with,
    report, until,
};

/// Topic `a` in the image of controller 0.
fn topic_a(group: &Group) -> Arc<Topic> {
    let image = group.controller(0).image();
    image.topic_by_name("a").unwrap().clone()
}

/// Whether the broker has to register again.
async fn is_fenced(
    sessions: &mut SessionsClient<Channel>,
    request: v1::BrokerHeartbeatRequest,
) -> bool {
    let response = sessions.broker_heartbeat(request).await;
    response.unwrap().into_inner().fenced
}

/// Sends the broker's heartbeats until the task is aborted. A write to a busy disk takes longer than a short session.
fn keep_alive(broker: &FakeBroker) -> JoinHandle<()> {
    let mut broker = broker.clone();
    tokio::spawn(async move { broker.live(Duration::from_millis(100)).await })
}

#[tokio::test]
async fn a_broker_without_heartbeats_is_fenced() {
    let group = Group::start_with(1, 900).await;
    let mut quiet = FakeBroker::register(&group, 0, 1).await;
    let quiet_heart = keep_alive(&quiet);
    let mut lively = FakeBroker::register(&group, 0, 2).await;
    let lively_heart = keep_alive(&lively);
    group.create_leaderless(0, new_topic("a", 1, 2)).await;
    let partition = topic_a(&group).partitions[0].clone();
    let results = quiet
        .report(vec![report(&partition, 1, partition.partition_epoch.0)])
        .await;
    assert_eq!(
        results.results[0].outcome(),
        v1::partition_report_result::Outcome::Accepted
    );
    let before = group.controller(0).node().status().last_log_index;
    let fenced = |image: &Arc<ClusterImage>| image.brokers[&BrokerId(1)].fenced;
    quiet_heart.abort();
    let image = group.image(0, "fencing", fenced).await;
    assert!(!image.brokers[&BrokerId(2)].fenced);
    let partition = &image.topic_by_name("a").unwrap().partitions[0];
    assert_eq!(
        (partition.leader, &*partition.isr),
        (None, &[BrokerId(2)][..])
    );
    assert!(quiet.heartbeat().await && !lively.heartbeat().await);
    let results = quiet
        .report(vec![report(partition, 2, partition.partition_epoch.0)])
        .await;
    assert!(results.fenced && results.results.is_empty());
    let after = group.controller(0).node().status().last_log_index;
    // One fencing and the refused report: heartbeats do not reach the log.
    assert!(after <= before + 2, "{before} {after}");

    lively_heart.abort();
    let request = v1::BrokerHeartbeatRequest {
        shutting_down: true,
        ..heartbeat(2, lively.broker_epoch, 0)
    };
    assert!(is_fenced(&mut lively.sessions, request).await);
    assert!(
        group.controller(0).image().brokers[&BrokerId(2)].fenced,
        "at once"
    );
}

#[tokio::test]
async fn a_new_leader_gives_every_session_a_full_timeout() {
    let mut group = Group::start_with(3, 2400).await;
    let leader = group.leader().await;
    let heart = keep_alive(&FakeBroker::register(&group, leader, 1).await);
    let follower = group.follower_of(leader);
    group
        .image(follower, "broker", |i| i.brokers.contains_key(&BrokerId(1)))
        .await;
    heart.abort();
    // The last moment before the take-over, however late this test sees the new leader.
    let mut before_take_over = Instant::now();
    group.kill(leader).await;
    let leads = |index: &usize| *group.controller(*index).role().borrow() == ControllerRole::Leader;
    let next = until("a new leader", async || {
        let now = Instant::now();
        let next = (0..3).filter(|index| *index != leader).find(leads);
        if next.is_none() {
            before_take_over = now;
        }
        next
    })
    .await;
    assert!(!group.controller(next).image().brokers[&BrokerId(1)].fenced);
    group
        .image(next, "fencing", |i| i.brokers[&BrokerId(1)].fenced)
        .await;
    let after = before_take_over.elapsed();
    assert!(after > Duration::from_millis(2000), "{after:?}");
}

#[tokio::test]
async fn registrations_are_checked() {
    let group = Group::start(1).await;
    group.leader().await;
    let mut sessions = group.sessions(0);
    let register = |incarnation: u128, storage: u128| {
        registration(1, Uuid::from_u128(incarnation), Uuid::from_u128(storage))
    };
    let first = sessions
        .register_broker(register(1, 1))
        .await
        .unwrap()
        .into_inner();
    assert_eq!(
        (first.session_timeout_ms, first.heartbeat_interval_ms),
        (600_000, 100_000)
    );
    let twin = sessions.register_broker(register(2, 2)).await.unwrap_err();
    assert_eq!(twin.code(), Code::AlreadyExists);
    let restarted = sessions
        .register_broker(register(3, 1))
        .await
        .unwrap()
        .into_inner();
    assert!(restarted.broker_epoch > first.broker_epoch);
    let mut wrong = register(4, 1);
    wrong.cluster_id = "another".to_owned();
    let error = sessions.register_broker(wrong).await.unwrap_err();
    assert_eq!(error.code(), Code::FailedPrecondition);
    let mut malformed = register(5, 1);
    malformed.incarnation_id = b"short".to_vec().into();
    let error = sessions.register_broker(malformed).await.unwrap_err();
    assert_eq!(error.code(), Code::InvalidArgument);

    let gateway = v1::RegisterGatewayRequest {
        rest_url: String::new(),
        addresses: None,
        offsets_topic: None,
        gateway_id: "g".to_owned(),
        incarnation_id: uuid_bytes(Uuid::from_u128(1)),
        rack: None,
        endpoints: vec![v1::Endpoint {
            host: "h".to_owned(),
            port: 9092,
            listener: None,
        }],
        named_endpoints: Vec::new(),
        transaction_version: 0,
        level_max: LEVEL_MAX,
        build: None,
    };
    sessions.register_gateway(gateway).await.unwrap();
    assert!(!FakeGateway::new(&group, 1).is_expired(false).await);
    assert!(FakeGateway::new(&group, 2).is_expired(false).await);
    assert!(FakeGateway::new(&group, 1).is_expired(true).await);
    assert!(group.controller(0).image().gateways.is_empty());
}

/// One gateway process, identified by `incarnation`.
struct FakeGateway {
    sessions: SessionsClient<Channel>,
    incarnation: u128,
}

impl FakeGateway {
    fn new(group: &Group, incarnation: u128) -> Self {
        Self {
            sessions: group.sessions(0),
            incarnation,
        }
    }

    /// The name under which the gateway is registered.
    async fn register(&mut self) -> String {
        let request = v1::RegisterGatewayRequest {
            rest_url: String::new(),
            addresses: None,
            offsets_topic: None,
            gateway_id: "g".to_owned(),
            incarnation_id: uuid_bytes(Uuid::from_u128(self.incarnation)),
            rack: None,
            endpoints: Vec::new(),
            named_endpoints: Vec::new(),
            transaction_version: 0,
            level_max: LEVEL_MAX,
            build: None,
        };
        let registered = self.sessions.register_gateway(request).await;
        registered.unwrap().into_inner().registered_as
    }

    /// Whether the gateway has to register again.
    async fn is_expired(&mut self, leaving: bool) -> bool {
        let request = v1::GatewayHeartbeatRequest {
            rest_url: String::new(),
            addresses: None,
            offsets_topic: None,
            gateway_id: "g".to_owned(),
            incarnation_id: uuid_bytes(Uuid::from_u128(self.incarnation)),
            leaving,
            sample: None,
            memory: None,
            security: None,
            has_named_endpoints: false,
            transaction_version: 0,
            level_max: LEVEL_MAX,
            build: None,
        };
        let response = self.sessions.gateway_heartbeat(request).await;
        response.unwrap().into_inner().expired
    }
}

#[tokio::test]
async fn two_gateways_with_the_same_id_get_different_names() {
    let group = Group::start(1).await;
    group.leader().await;
    let names = || {
        let image = group.controller(0).image();
        let names = image.gateways.keys().cloned();
        (image.revision, names.collect::<Vec<_>>())
    };
    let mut first = FakeGateway::new(&group, 1 << 120);
    let mut second = FakeGateway::new(&group, 2 << 120);
    assert_eq!(first.register().await, "g");
    assert_eq!(
        second.register().await,
        "g",
        "it may be the first, restarted"
    );
    assert!(first.is_expired(false).await);
    assert_eq!(first.register().await, "g-01000000");
    let settled = names();
    assert_eq!(settled.1, ["g", "g-01000000"]);
    for _ in 0..5 {
        assert!(!first.is_expired(false).await && !second.is_expired(false).await);
    }
    assert_eq!(names(), settled, "nothing changes while both live");
    assert!(second.is_expired(true).await);
    assert!(first.is_expired(false).await, "its id is free");
    assert_eq!(first.register().await, "g");
    assert_eq!(names().1, ["g"]);
}

/// The image of the preview has version 0 for each broker.
#[tokio::test]
async fn transactions_begin_once_all_brokers_have_registered_with_them() {
    let group = Group::start(1).await;
    group.leader().await;
    let mut sessions = group.sessions(0);
    let register = async |transaction_version: u32| {
        let request = registration_with(1, transaction_version);
        let response = group.sessions(0).register_broker(request).await;
        response.unwrap().into_inner().broker_epoch
    };
    let transactions = || vec![new_topic("__transaction_state", 1, 1)];
    let epoch = register(0).await;
    let refused = create(&mut group.admin(0), transactions(), 0).await;
    assert_eq!(refused[0].error(), v1::AdminError::InvalidTopicName);

    assert!(is_fenced(&mut sessions, heartbeat(1, epoch, 2)).await);
    assert_eq!(register(2).await, epoch);
    assert!(!is_fenced(&mut sessions, heartbeat(1, epoch, 2)).await);
    let created = create(&mut group.admin(0), transactions(), 0).await;
    assert_eq!(created[0].error(), v1::AdminError::TimedOut);
}

#[tokio::test]
async fn thousands_of_reports_take_few_transactions() {
    let group = Group::start(1).await;
    group.leader().await;
    let mut broker = FakeBroker::register(&group, 0, 1).await;
    group.create_leaderless(0, new_topic("a", 3000, 1)).await;
    let topic = topic_a(&group);
    let reports = topic
        .partitions
        .iter()
        .map(|p| report(p, 1, p.partition_epoch.0))
        .collect();
    let before = group.controller(0).node().status().last_log_index;
    let started = Instant::now();
    let response = broker.report(reports).await;
    println!("3000 reports took {:?}", started.elapsed());
    assert_eq!(response.results.len(), 3000);
    assert_eq!(
        group.controller(0).node().status().last_log_index,
        before + 1
    );
    for partition in &topic_a(&group).partitions {
        assert_eq!(partition.leader, Some(BrokerId(1)));
    }
}
