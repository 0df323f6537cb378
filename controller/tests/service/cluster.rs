//! Groups of one and of three controllers: writes through any controller, failover, watches.

use std::time::{Duration, Instant};

use chronik_proto::v1;
use chronik_types::id::BrokerId;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tonic::Code;

use crate::common::{FakeBroker, Group, Watcher, create, new_topic, within};

/// Runs `work` with brokers that report leadership and stay alive until it ends.
async fn with_brokers<T>(group: &Group, count: i32, work: impl Future<Output = T>) -> T {
    let at = group.leader().await;
    let mut brokers = Vec::new();
    for broker_id in 1..=count {
        brokers.push(FakeBroker::register(group, at, broker_id).await);
    }
    let leading = brokers.iter_mut().map(|broker| {
        let mut heart = broker.clone();
        let images = group.controller(at).feed().subscribe();
        async move {
            tokio::join!(
                broker.lead_all(images),
                heart.live(Duration::from_millis(300))
            );
        }
    });
    tokio::select! {
        _ = futures::future::join_all(leading) => panic!("brokers ended"),
        done = work => done,
    }
}

#[tokio::test]
async fn one_controller_creates_topics_and_recovers_them() {
    let started = Instant::now();
    let mut group = Group::start(1).await;
    let leader = group.leader().await;
    println!("one controller leads after {:?}", started.elapsed());
    with_brokers(&group, 3, async {
        let topics = vec![
            new_topic("plain", 6, 3),
            new_topic("defaults", -1, -1),
            new_topic("__consumer_offsets", -1, -1),
            new_topic("bad name", 1, 1),
            new_topic("wide", 1, 4),
            new_topic("none", 0, 1),
        ];
        let started = Instant::now();
        let created = create(&mut group.admin(leader), topics, 10_000).await;
        println!("created after {:?}", started.elapsed());
        let shape: Vec<_> = created
            .iter()
            .map(|t| (t.error(), t.partition_count, t.replication_factor))
            .collect();
        assert_eq!(
            shape,
            [
                (v1::AdminError::None, 6, 3),
                (v1::AdminError::None, 1, 3),
                (v1::AdminError::None, 50, 3),
                (v1::AdminError::InvalidTopicName, 0, 0),
                (v1::AdminError::InvalidReplicationFactor, 0, 0),
                (v1::AdminError::InvalidPartitions, 0, 0),
            ]
        );
        assert_eq!(created[2].configs["cleanup.policy"], "compact");
    })
    .await;
    let before = group.controller(leader).image();
    let plain = before.topic_by_name("plain").unwrap();
    for partition in &plain.partitions {
        assert!(partition.leader.is_some() && partition.isr.len() == 3);
    }
    for id in (1..=3).map(BrokerId) {
        let led = plain.partitions.iter().filter(|p| p.leader == Some(id));
        assert_eq!(led.count(), 2, "leaders are balanced");
    }

    let first = group.allocate_producer_ids(leader, 500).await;
    group.kill(leader).await;
    group.restart(leader).await;
    assert_eq!(group.leader().await, leader);
    let after = group.controller(leader).image();
    assert_eq!(
        (&after.topics, &after.cluster_id),
        (&before.topics, &before.cluster_id)
    );
    let second = group.allocate_producer_ids(leader, 500).await;
    assert!(second >= first + 500, "{second} was given out before");
    assert!(first >= 1 << 52, "Apache Kafka may have given out {first}");
}

#[tokio::test]
async fn any_controller_accepts_writes_and_the_group_survives_its_leader() {
    let started = Instant::now();
    let mut group = Group::start(3).await;
    let leader = group.leader().await;
    println!(
        "three controllers have a leader after {:?}",
        started.elapsed()
    );
    let follower = group.follower_of(leader);
    with_brokers(&group, 3, async {
        let created = create(
            &mut group.admin(follower),
            vec![new_topic("a", 3, 3)],
            10_000,
        )
        .await;
        assert_eq!(created[0].error(), v1::AdminError::None);
        let again = create(&mut group.admin(follower), vec![new_topic("a", 3, 3)], 0).await;
        assert_eq!(again[0].error(), v1::AdminError::TopicAlreadyExists);
    })
    .await;
    let image = group
        .image(follower, "topic", |i| i.topic_by_name("a").is_some())
        .await;
    assert_eq!(image.controllers.len(), 3);
    assert!(image.controller_leader.is_some());

    let mut watcher = Watcher::open(group.channel(follower), Default::default()).await;
    watcher
        .until("image", |image| image.topic_by_name("a").is_some())
        .await;
    assert_eq!(watcher.full_image_count, 1);
    let killed = Instant::now();
    group.kill(leader).await;
    let next = group.leader().await;
    println!("a new leader after {:?}", killed.elapsed());
    assert_ne!(next, leader);
    let survivor = group.follower_of(next);
    group
        .create_leaderless(survivor, new_topic("b", 1, 1))
        .await;

    // The watcher continues at another controller from its revision.
    let mut resumed = Watcher::open(group.channel(next), watcher.image.clone()).await;
    resumed
        .until("topic b", |image| image.topic_by_name("b").is_some())
        .await;
    assert_eq!(resumed.full_image_count, 0, "changes were enough");
    assert_eq!(resumed.image, *group.controller(next).image());

    // Enough changes for snapshots and purges, so that the killed controller needs a snapshot.
    for number in 0..100 {
        let configs = v1::AlterTopicConfigsRequest {
            topics: vec![v1::TopicConfigChanges {
                name: "a".to_owned(),
                changes: vec![v1::ConfigChange {
                    name: "retention.ms".to_owned(),
                    operation: v1::config_change::Operation::Set.into(),
                    value: number.to_string(),
                }],
                ..Default::default()
            }],
            validate_only: false,
        };
        let results = group
            .admin(survivor)
            .alter_topic_configs(configs)
            .await
            .unwrap();
        assert_eq!(results.into_inner().topics[0].error(), v1::AdminError::None);
    }
    // Snapshot and purge happen some time after the writes.
    group
        .until("a purge: the log is bounded", |group| {
            group.controller(next).node().status().purged_log_index != 0
        })
        .await;
    group.restart(leader).await;
    let revision = group.controller(next).image().revision;
    let image = group
        .image(leader, "catching up", |i| i.revision >= revision)
        .await;
    assert_eq!(
        image.topic_by_name("a").unwrap().configs["retention.ms"],
        "99"
    );

    // Kill and restart all controllers at once.
    let before = group.controller(next).image();
    group.kill_all().await;
    group.restart_all().await;
    let leader = group.leader().await;
    let after = group.controller(leader).image();
    assert_eq!(
        (&after.topics, &after.brokers),
        (&before.topics, &before.brokers)
    );
    // An orderly stop hands over leadership.
    let stopped = Instant::now();
    group.stop(leader).await;
    let stop_took = stopped.elapsed();
    // The limits of the hand-over and of the drain, and a stall.
    assert!(stop_took < Duration::from_secs(10), "{stop_took:?}");
    assert_ne!(group.leader().await, leader);
    println!("handed over after {:?}", stopped.elapsed());
}

#[tokio::test]
async fn without_a_majority_writes_fail_and_reads_continue() {
    let mut group = Group::start(3).await;
    let leader = group.leader().await;
    assert!(group.controller(leader).node().has_caught_up());
    let last = group.follower_of(leader);
    group
        .image(last, "joined", |image| !image.cluster_id.is_empty())
        .await;
    for index in (0..3).filter(|index| *index != last) {
        group.kill(index).await;
    }
    let request = v1::CreateTopicsRequest {
        topics: vec![new_topic("a", 1, 1)],
        timeout_ms: 0,
        validate_only: false,
    };
    let error = within("an error", group.admin(last).create_topics(request))
        .await
        .unwrap_err();
    assert!(
        matches!(error.code(), Code::Unavailable | Code::DeadlineExceeded),
        "{error}"
    );
    let router = crate::rest::router(group.controller(last));
    let (status, _) = crate::rest::call(&router, axum::http::Method::GET, "/v1/topics", "").await;
    assert_eq!(status, 200);
}

#[tokio::test]
async fn a_rest_port_without_tls_speaks_http_2_as_release_0_1_did() {
    const SETTINGS_FRAME: u8 = 4;
    let group = Group::start(1).await;
    let address = &group.addresses[0].rest_address;
    let mut stream = tokio::net::TcpStream::connect(address).await.unwrap();
    stream
        .write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
        .await
        .unwrap();
    let mut header = [0; 9];
    stream.read_exact(&mut header).await.unwrap();
    assert_eq!(header[3], SETTINGS_FRAME);
}
