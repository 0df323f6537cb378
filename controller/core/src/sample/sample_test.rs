//! From the brokers' responses to lists, rates, history and metrics. Broker 1 leads `t-0` and coordinates all groups;
//! broker 2 leads `t-1`.

use chronik_controller_fixtures::{broker_mut, configs, gateway, image, topic_id, topic_mut};
use chronik_proto::{uuid_bytes, v1};
use chronik_rest_types as dto;
use chronik_types::cluster_image::{ClusterImage, Topic};
use chronik_types::id::{BrokerId, RaftGroupId};
use chronik_types::topic_name::CONSUMER_OFFSETS;
use futures::FutureExt;
use prometheus_client::registry::Registry;

use super::history::{POINTS_MAX, SERIES_MAX};
use super::*;
use crate::offline::OfflinePartitions;
use crate::sample::response::SampledBroker;

const COORDINATOR: u64 = 9;

fn cluster() -> ClusterImage {
    let mut image = image(2, &[&[1, 2], &[2, 1]]);
    let mut offsets = topic_mut(&mut image).clone();
    (offsets.topic_id, offsets.name) = (topic_id(2), CONSUMER_OFFSETS.into());
    offsets.partitions = vec![offsets.partitions[0].clone()].into();
    offsets.partitions[0].raft_group_id = RaftGroupId(COORDINATOR);
    image.put_topic(Arc::new(offsets));
    image
}

/// Both partitions end at `end`, and a record has 10 bytes.
fn broker_samples(end: u32, groups: &[(&str, &[i64])]) -> Vec<SampledBroker> {
    let response = |broker: i32| {
        let log = |(raft_group_id, leader)| v1::SampledLog {
            raft_group_id,
            size_bytes: u64::from(end) * 10,
            disk_bytes: None,
            leader_epoch: (leader == broker).then_some(1),
            start_offset: 0,
            high_watermark: end.into(),
            total_bytes: Some(u64::from(end) * 80),
        };
        let traffic = v1::TrafficSample {
            topic_id: uuid_bytes(topic_id(1).0),
            records_in: end.into(),
            ..Default::default()
        };
        let sample = v1::BrokerSample {
            logs: [(0, 1), (1, 2), (COORDINATOR, 1)].map(log).into(),
            traffic: Some(traffic.clone()),
            topics: vec![traffic],
            ..Default::default()
        };
        SampledBroker {
            broker_id: BrokerId(broker),
            sample,
            clock: Default::default(),
        }
    };
    let groups = groups.iter().map(|(id, positions)| v1::SampledGroup {
        group_id: (*id).to_owned(),
        group_type: "classic".to_owned(),
        state: "Stable".to_owned(),
        member_count: 1,
        reports_uncommitted: true,
        topics: vec![v1::GroupPositions {
            topic_id: uuid_bytes(topic_id(1).0),
            partitions: (0..).take(positions.len()).collect(),
            positions: positions.to_vec(),
            uncommitted: Vec::new(),
        }],
    });
    let mut responses = vec![response(1), response(2)];
    responses[0].sample.coordinators = vec![v1::SampledCoordinator {
        raft_group_id: COORDINATOR,
        groups: groups.collect(),
    }];
    responses
}

fn without(broker: i32, mut responses: Vec<SampledBroker>) -> Vec<SampledBroker> {
    responses.retain(|one| one.broker_id.0 != broker);
    responses
}

fn at(begun: Instant, responses: Vec<SampledBroker>) -> SampleView {
    SampleView {
        sample: ClusterSample::new(cluster().into(), responses, (begun, 0), None).into(),
        rates: Arc::default(),
    }
}

fn first(responses: Vec<SampledBroker>) -> SampleView {
    at(Instant::now(), responses)
}

/// The sample 10 s later.
fn next(before: &SampleView, responses: Vec<SampledBroker>) -> SampleView {
    let last = &before.sample;
    let time = (last.begun + Duration::from_secs(10), last.time_ms + 10_000);
    let sample = ClusterSample::new(last.image.clone(), responses, time, Some(last));
    SampleView {
        rates: SampleRates::between(before, &sample).into(),
        sample: sample.into(),
    }
}

fn groups(view: &SampleView, image: &ClusterImage) -> dto::Groups {
    lists::list_groups(
        view,
        image,
        &Default::default(),
        &Default::default(),
        &Default::default(),
    )
    .unwrap()
}

fn lags(view: &SampleView) -> Vec<Option<u64>> {
    groups(view, &cluster())
        .groups
        .iter()
        .map(|one| one.lag)
        .collect()
}

fn usage(view: &SampleView, image: &ClusterImage) -> dto::TopicUsage {
    let query = dto::TopicStatsQuery {
        internal: Some(false),
        ..Default::default()
    };
    lists::list_topics(
        view,
        image,
        &Default::default(),
        &query,
        &Default::default(),
    )
    .unwrap()
    .topics
    .remove(0)
    .usage
}

fn scraped(view: &SampleView, max: usize) -> String {
    let (metrics, mut registry, mut text) = (
        metrics::SampleMetrics::default(),
        Registry::default(),
        String::new(),
    );
    metrics.register(&mut registry);
    metrics.publish(metrics::SampleSeries::from_view(view, max), Duration::ZERO);
    prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
    text
}

#[test]
fn disk_use_and_placement_count_all_files_and_a_topic_s_size_only_its_records() {
    let mut responses = broker_samples(10, &[]);
    for log in &mut responses[0].sample.logs {
        log.disk_bytes = Some(131);
    }
    let view = first(responses);
    let topic = usage(&view, &cluster());
    assert_eq!([topic.size_bytes, topic.disk_bytes], [200, 462].map(Some));
    let of_broker = |id| view.sample.brokers[&BrokerId(id)].disk_bytes;
    assert_eq!([1, 2].map(of_broker), [393, 300]);
    let of_partition = |id| view.sample.sizes[&RaftGroupId(id)];
    assert_eq!([0, 1].map(of_partition), [131, 100]);
}

#[test]
fn lag_is_never_negative_and_unknown_without_a_leader() {
    let all = || {
        broker_samples(
            10,
            &[
                ("a", &[4, 12]),
                ("b", &[i64::MAX; 2]),
                ("c", &[]),
                ("d", &[7]),
            ],
        )
    };
    let view = first(all());
    assert_eq!(lags(&view), [Some(6), Some(0), None, Some(3)]);
    assert_eq!(view.sample.lag(), Some(9));
    let topic = usage(&view, &cluster());
    assert_eq!(
        [
            topic.size_bytes,
            topic.disk_bytes,
            topic.offset_count,
            topic.group_count,
            topic.lag
        ],
        [200, 400, 20, 3, 6].map(Some)
    );

    let view = next(&view, without(2, all()));
    assert_eq!(lags(&view), [None, None, None, Some(3)]);
    assert_eq!(view.sample.lag(), None);
    let topic = usage(&view, &cluster());
    assert_eq!(
        [topic.size_bytes, topic.offset_count, topic.lag],
        [Some(200), None, None]
    );
    assert_eq!([topic.disk_bytes, view.sample.disk_bytes()], [None; 2]);
    let text = scraped(&view, 10);
    assert!(
        text.contains("chronik_sample_missing_brokers 1\n")
            && text.matches("{group=\"a\",topic").count() == 1
            && text.contains("chronik_group_lag_incomplete{group=\"a\",topic=\"t\"} 1\n"),
        "{text}"
    );
}

#[test]
fn a_dead_broker_without_replicas_hides_no_bytes() {
    let (image, responses) = (image(3, &[&[1, 2]]), broker_samples(10, &[]));
    let sample = ClusterSample::new(image.into(), responses, (Instant::now(), 0), None);
    assert_eq!(sample.disk_bytes(), Some(600));
}

#[test]
fn deleted_records_are_skipped_and_no_lag_for_every_type_of_group() {
    for group_type in summary::GROUP_TYPES {
        let mut all = broker_samples(1000, &[("a", &[10, 996])]);
        all[0].sample.logs[0].start_offset = 1000;
        all[0].sample.coordinators[0].groups[0].group_type = group_type.to_owned();
        let view = first(all);
        let group = groups(&view, &cluster()).groups.remove(0);
        assert_eq!([group.lag, group.skipped_offsets], [4, 990].map(Some));
        let text = scraped(&view, 10);
        for line in [
            "chronik_group_lag_offsets{group=\"a\",topic=\"t\"} 4\n",
            "chronik_group_skipped_offsets{group=\"a\",topic=\"t\"} 990\n",
        ] {
            assert!(text.contains(line), "{text}");
        }
    }
}

#[test]
fn a_lag_that_an_outage_hides_sorts_as_the_highest() {
    let all = broker_samples(10, &[("idle", &[]), ("known", &[7]), ("most", &[0, 0])]);
    let (view, image) = (first(without(2, all)), cluster());
    let query = dto::GroupQuery {
        sort: Some(dto::GroupSort::Lag),
        ..Default::default()
    };
    let list = lists::list_groups(
        &view,
        &image,
        &query,
        &Default::default(),
        &Default::default(),
    )
    .unwrap();
    let ids = Vec::from_iter(list.groups.iter().map(|one| one.group_id.as_str()));
    assert_eq!(ids, ["most", "known", "idle"]);
    let query = dto::TopicStatsQuery {
        sort: Some(dto::TopicSort::Lag),
        ..Default::default()
    };
    let list = lists::list_topics(
        &view,
        &image,
        &Default::default(),
        &query,
        &Default::default(),
    )
    .unwrap();
    assert_eq!(list.topics[0].name, "t");
}

#[test]
fn a_partition_without_a_majority_or_with_a_full_disk_counts_as_offline() {
    let (view, mut image) = (first(broker_samples(10, &[])), cluster());
    let counts = |image: &ClusterImage, offline: &OfflinePartitions| {
        let list = lists::list_topics(
            &view,
            image,
            offline,
            &Default::default(),
            &Default::default(),
        )
        .unwrap();
        (
            list.topics[1].leaderless_count,
            list.topics[1].offline_count,
        )
    };
    let none = OfflinePartitions::default();
    assert_eq!(counts(&image, &none), (0, Some(0)));
    let full = OfflinePartitions::new([(topic_id(1), 0.into())].into());
    assert_eq!(counts(&image, &full), (0, Some(1)));
    broker_mut(&mut image, 2).fenced = true;
    assert_eq!(counts(&image, &none), (1, Some(2)));
}

#[test]
fn an_owned_partition_without_a_commit_lags_by_its_whole_log() {
    let mut all = broker_samples(10, &[("a", &[10]), ("b", &[])]);
    all[1].sample.logs[1].start_offset = 3;
    for group in &mut all[0].sample.coordinators[0].groups {
        group.topics[0].uncommitted = vec![1];
    }
    let view = first(all);
    assert_eq!(lags(&view), [Some(7); 2]);
    assert!(!view.sample.is_lag_incomplete());
    let text = scraped(&view, 10);
    assert!(
        text.contains("chronik_group_lag_offsets{group=\"b\",topic=\"t\"} 7\n"),
        "{text}"
    );
}

#[test]
fn a_partition_that_a_share_group_has_not_fetched_from_makes_its_lag_incomplete() {
    let mut all = broker_samples(10, &[("a", &[4])]);
    let group = &mut all[0].sample.coordinators[0].groups[0];
    group.group_type = "share".to_owned();
    group.topics[0].uncommitted = vec![1];
    let view = first(all);
    assert_eq!(lags(&view), [Some(6)]);
    assert!(groups(&view, &cluster()).groups[0].lag_incomplete);
}

#[test]
fn an_incomplete_lag_is_marked() {
    let marks = |view: &SampleView| {
        Vec::from_iter(
            groups(view, &cluster())
                .groups
                .iter()
                .map(|one| one.lag_incomplete),
        )
    };
    // Group `a` is only ahead because its offsets are read after the log's end.
    let view = first(broker_samples(
        10,
        &[("a", &[12]), ("b", &[900]), ("c", &[0, 0])],
    ));
    let later = || broker_samples(20, &[("a", &[22]), ("b", &[900]), ("c", &[0, 0])]);
    let beyond = next(&view, later());
    assert_eq!(marks(&beyond), [false, true, false]);
    assert!(beyond.sample.is_lag_incomplete() && usage(&beyond, &cluster()).lag_incomplete);
    let text = scraped(&beyond, 10);
    for group in ["a", "c"] {
        let line = format!("chronik_group_lag_incomplete{{group=\"{group}\",topic=\"t\"}} 0\n");
        assert!(text.contains(&line), "{text}");
    }
    assert!(
        text.contains("chronik_group_lag_incomplete{group=\"b\",topic=\"t\"} 1\n"),
        "{text}"
    );
    assert_eq!(marks(&first(without(2, later()))), [false, false, true]);
}

#[test]
fn a_tiered_topic_is_marked_and_has_the_size_of_the_bucket_too() {
    let (view, mut image) = (first(broker_samples(10, &[])), cluster());
    assert_eq!(usage(&view, &image).total_bytes, Some(200));
    let mut topic = Topic::clone(image.topic_by_name("t").unwrap());
    topic.configs = configs(&[("remote.storage.enable", "true")]);
    image.put_topic(topic.into());
    let list = lists::list_topics(
        &view,
        &image,
        &Default::default(),
        &Default::default(),
        &Default::default(),
    )
    .unwrap();
    let tiered = &list.topics[1];
    assert!(tiered.tiered && !list.topics[0].tiered);
    assert_eq!(
        (tiered.usage.size_bytes, tiered.usage.total_bytes),
        (Some(200), Some(1_600))
    );
}

#[test]
fn groups_stay_listed_until_their_new_coordinator_answers() {
    let view = first(broker_samples(10, &[("a", &[4, 4])]));
    // Broker 2 is still loading, and broker 1 has not noticed the election.
    let mut replaced = broker_samples(10, &[("a", &[4, 4])]);
    replaced[1].sample.logs[2].leader_epoch = Some(2);
    let view = next(&view, replaced);
    let list = groups(&view, &cluster());
    assert_eq!(
        (list.complete, &*list.groups[0].state, list.groups[0].lag),
        (false, "Unknown", None)
    );
    assert_eq!(view.sample.lag(), None);
    let view = next(&view, broker_samples(10, &[]));
    assert_eq!((lags(&view), view.sample.lag()), (vec![], Some(0)));
}

#[test]
fn a_new_topic_inherits_nothing_from_an_old_one_with_its_name() {
    let view = first(broker_samples(10, &[("a", &[4, 4])]));
    let (mut topic, mut later) = (topic_mut(&mut cluster()).clone(), ClusterImage::default());
    topic.topic_id = topic_id(3);
    later.put_topic(topic.into());
    assert_eq!(usage(&view, &later), dto::TopicUsage::default());
    let group = groups(&view, &later).groups.remove(0);
    assert_eq!((group.topics.len(), group.lag), (0, None));
}

#[test]
fn restarts_resets_and_first_commits_make_no_spikes() {
    let rates = |view: &SampleView| {
        let topic = view.rates.topic_rates(topic_id(1));
        [
            view.rates.cluster.records_in_per_second,
            topic.records_in_per_second,
            view.rates.group_rate("a"),
        ]
    };
    let view = first(broker_samples(100, &[("a", &[0])]));
    assert_eq!(rates(&view), [None; 3]);
    let view = next(&view, broker_samples(200, &[("a", &[50])]));
    assert_eq!(rates(&view), [20.0, 20.0, 5.0].map(Some));
    let view = next(&view, broker_samples(200, &[("a", &[0])]));
    assert_eq!(rates(&view), [Some(0.0); 3]);
    let mut restarted = broker_samples(300, &[("a", &[0, 300])]);
    restarted[1].sample.incarnation_id = vec![1; 16].into();
    let view = next(&view, restarted);
    assert_eq!(rates(&view), [Some(10.0), None, None]);
    assert!(
        scraped(&view, 1)
            .contains("chronik_group_consumed_offsets_total{group=\"a\",topic=\"t\"} 50\n")
    );
}

#[test]
fn metrics_keep_the_highest_lags_and_count_the_rest() {
    let long = "x".repeat(2000);
    let text = scraped(
        &first(broker_samples(
            10,
            &[("a", &[9]), ("b\"\\\n", &[1]), (&long, &[0])],
        )),
        1,
    );
    assert_eq!(text.matches("chronik_group_lag_offsets{").count(), 1);
    for line in [
        r#"chronik_group_lag_offsets{group="b\"\\\n",topic="t"} 9"#,
        r#"chronik_sample_series_omitted{kind="lag"} 2"#,
        r#"chronik_group_members{group="a",type="classic"} 1"#,
        r#"chronik_groups{type="classic",state="Stable"} 3"#,
        r#"chronik_topic_size_bytes{topic="t"} 200"#,
        "chronik_sample_duration_seconds_count 1",
    ] {
        assert!(
            text.lines().any(|one| one == line),
            "{line} is not in {text}"
        );
    }
}

#[test]
fn history_keeps_an_hour_and_drops_deleted_groups() {
    let (mut history, mut view, group) = (
        SampleHistory::default(),
        first(Vec::new()),
        HistorySubject::Group("a".into()),
    );
    for step in 0..400 {
        view = next(&view, broker_samples(step / 7, &[("a", &[0])]));
        history.record(&view);
    }
    let points = history.read_and_watch_series(&group, None);
    assert!(
        points
            .iter()
            .map(|one| one.lag)
            .eq((40..400).map(|step| Some(step / 7)))
    );
    assert_eq!(
        history.read_and_watch_series(&group, Some(points[357].time_ms)),
        points[358..]
    );
    history.record(&next(&view, broker_samples(0, &[])));
    assert_eq!(history.read_and_watch_series(&group, None), []);
    assert_eq!(
        history
            .read_and_watch_series(&HistorySubject::Cluster, None)
            .len(),
        POINTS_MAX
    );
    history.record(&view);
    assert_eq!(
        history
            .read_and_watch_series(&HistorySubject::Cluster, None)
            .len(),
        1,
        "the clock was set back"
    );
}

#[test]
fn a_full_history_makes_room_for_lagging_and_watched_groups() {
    let ids: Vec<String> = (0..SERIES_MAX).map(|id| id.to_string()).collect();
    let mut all: Vec<(&str, &[i64])> = ids.iter().map(|id| (&**id, &[10][..])).collect();
    let (mut history, view) = (SampleHistory::default(), first(broker_samples(10, &all)));
    history.record(&view);
    all.extend([("lagging", &[0][..]), ("idle", &[10])]);
    let mut record = |view: &SampleView| {
        history.record(view);
        ["lagging", "idle"].map(|id| {
            history
                .read_and_watch_series(&HistorySubject::Group(id.into()), None)
                .len()
        })
    };
    let view = next(&view, broker_samples(10, &all));
    assert_eq!(record(&view), [1, 0]);
    assert_eq!(record(&next(&view, broker_samples(10, &all))), [2, 1]);
}

#[test]
fn a_slow_heartbeat_is_no_clock_offset() {
    let (gateways, own, mut image) = (GatewaySamples::default(), gateway("g", 1), cluster());
    image.gateways.insert("g".to_owned(), own.clone());
    let mut sample = v1::GatewaySample {
        clock_ms: 5000,
        ..Default::default()
    };
    gateways.record_report(own.incarnation_id, sample, None, 5400);
    gateways.end_interval(&image);
    sample.previous = Some(v1::gateway_sample::RoundTrip {
        clock_ms: 5000,
        duration_ms: 800,
    });
    (sample.clock_ms, sample.uptime_ms, sample.requests) = (7000, 2000, 30);
    gateways.record_report(own.incarnation_id, sample, None, 7000);
    // The second interval has no heartbeat.
    gateways.end_interval(&image);
    gateways.end_interval(&image);
    let stats = gateways.stats(&own, None);
    assert_eq!(
        (
            stats.requests_per_second,
            stats.process.unwrap().clock_offset_ms
        ),
        (Some(15.0), Some(0))
    );
    gateways.end_interval(&cluster());
    assert!(gateways.stats(&own, None).process.is_none());
}

#[tokio::test]
async fn an_old_sample_is_shown_while_brokers_hang_but_not_after_a_change() {
    let (samples, old) = (SampleStore::default(), Instant::now() - AGE_MAX * 2);
    samples.latest.send_replace(Some(at(old, Vec::new())));
    assert_eq!(samples.wait_for_recent_view().await.sample.begun, old);
    assert!(*samples.requested_since.borrow() > Some(old));

    let changed = Instant::now();
    *samples.group_changed_at.lock() = Some(changed);
    let mut waiting = samples.wait_for_recent_view().boxed();
    assert!(timeout(REFRESH_WAIT * 2, &mut waiting).await.is_err());
    samples.latest.send_replace(Some(first(Vec::new())));
    assert!(waiting.await.sample.begun >= changed);
}
