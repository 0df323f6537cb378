//! Compares a fetch session with a model that looks at every partition in every fetch, while records, leaders, topics,
//! rights, racks and the client's partitions change at random.

use std::collections::BTreeMap;
use std::sync::Arc;

use chronik_fuzz::Random;
use chronik_gateway_core::protocol::rights::READ_TOPIC;
use chronik_types::epoch::LeaderEpoch;
use chronik_types::id::BrokerId;

use super::fetch_test::fetch;
use super::*;
use crate::testing::fakes::broker::HIGH_WATERMARK;
use crate::testing::hint;

const TOPICS: [&str; 2] = ["a", "b"];
const PARTITIONS: usize = 6;
const FETCHES: usize = 200;
/// The only broker in the rack that the client may name.
const NEAR: i32 = 2;

/// A topic and an index.
type Key = (&'static str, usize);
/// Topic, index, error code, high watermark, and whether there are records.
type FetchedPartition = (String, usize, i16, i64, bool);

struct Log {
    group: u64,
    leader: i32,
    leader_epoch: i32,
    end: i64,
}

struct Watched {
    key: Key,
    offset: i64,
    /// The high watermark in the last response, unless that had an error.
    sent: Option<i64>,
}

struct Model {
    cluster: Cluster,
    client: KafkaClient,
    next: k::FetchRequest,
    logs: BTreeMap<Key, Log>,
    last_group: u64,
    denied: Option<&'static str>,
    /// In the order of the session.
    watched: Vec<Watched>,
}

#[test]
fn a_session_answers_like_a_model_that_looks_at_every_partition() {
    chronik_fuzz::each(3, |random| {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_all().build().unwrap().block_on(async {
            let mut model = Model::start(random).await;
            for _ in 0..FETCHES {
                model.step(random).await;
            }
        });
    });
}

fn any_key(random: &mut Random) -> Key {
    (TOPICS[random.index(2)], random.index(PARTITIONS))
}

impl Model {
    async fn start(random: &mut Random) -> Model {
        let cluster = Cluster::enforcing().await;
        cluster.controller.change_image(|image| {
            image.brokers.get_mut(&BrokerId(NEAR)).unwrap().rack = Some("near".to_owned());
        });
        for broker in &cluster.brokers {
            *broker.state.session.lock() = Some(Vec::new());
        }
        let mut model = Model {
            client: cluster.client(0).await,
            cluster,
            next: fetch("", &[], 0, 1 << 20),
            logs: BTreeMap::new(),
            last_group: 100,
            denied: None,
            watched: Vec::new(),
        };
        model.next.topics.clear();
        model.next.session_epoch = 0;
        for topic in TOPICS {
            model.create(topic, random);
            for index in 0..PARTITIONS {
                model.seek((topic, index), HIGH_WATERMARK);
            }
        }
        model.publish_image().await;
        model.check_fetch(false).await;
        model
    }

    /// Makes a few changes, and checks the next fetch.
    async fn step(&mut self, random: &mut Random) {
        for _ in 0..random.below(3) {
            if let Some(log) = self.logs.get_mut(&any_key(random)) {
                log.end += 1;
            }
        }
        let key = any_key(random);
        let was_limited = std::mem::replace(&mut self.next.max_bytes, 1 << 20) == 1;
        // Otherwise the gateway finds out during the fetch, and has to ask twice.
        let mut is_announced = true;
        match random.below(24) {
            0 | 1 => self.seek(key, HIGH_WATERMARK),
            2 if self.watched.len() > 1 => self.forget(key),
            3 => self.next.rack_id = ["", "", "near"][random.index(3)].into(),
            4 => self.next.isolation_level ^= 1,
            5 => {
                self.denied = (random.below(3) == 0).then_some(key.0);
                self.publish_image().await;
            }
            6 => {
                self.delete(key.0);
                if random.below(4) > 0 {
                    self.create(key.0, random);
                }
                self.publish_image().await;
            }
            7 => {
                self.move_leader(key);
                self.publish_image().await;
            }
            8 => is_announced = self.move_leader_for_another_client(key).await,
            9 => {
                self.move_leader(key);
                is_announced = false;
            }
            // After a batch that did not fit, such a fetch may leave records to the next one.
            10 if !was_limited => {
                *self.cluster.brokers[random.index(3)].state.session.lock() = Some(Vec::new());
                is_announced = false;
            }
            _ => {}
        }
        if is_announced && random.below(4) == 0 {
            self.next.max_bytes = 1;
        }
        for key in self.check_fetch(is_announced).await {
            if random.below(4) > 0 {
                self.seek(key, self.logs[&key].end);
            }
        }
        if !is_announced {
            self.publish_image().await;
        }
    }

    /// Returns the partitions that had records.
    async fn check_fetch(&mut self, checks_brokers: bool) -> Vec<Key> {
        self.publish_logs();
        let response = self.client.call(&self.next, 11).await;
        assert_eq!(response.error_code, 0);
        self.next.topics.clear();
        self.next.forgotten_topics_data.clear();
        self.next.session_id = response.session_id;
        self.next.session_epoch += 1;
        if checks_brokers {
            self.check_brokers();
        }
        let responses = response.responses.iter().flat_map(|topic| {
            topic.partitions.iter().map(|one| {
                let has_records = one.records.as_ref().is_some_and(|all| !all.is_empty());
                let (name, index) = (topic.topic.to_string(), one.partition_index as usize);
                (name, index, one.error_code, one.high_watermark, has_records)
            })
        });
        let (expected, served) = self.expected_response();
        let epoch = self.next.session_epoch;
        assert_eq!(Vec::from_iter(responses), expected, "fetch {epoch}");
        served
    }

    /// Kafka's rules for a session. Returns the response, and the partitions with records.
    fn expected_response(&mut self) -> (Vec<FetchedPartition>, Vec<Key>) {
        let (mut responses, mut served) = (Vec::new(), Vec::new());
        for at in 0..self.watched.len() {
            let (key, offset) = (self.watched[at].key, self.watched[at].offset);
            let (error, end) = match self.readable(key) {
                Ok(log) => (0, Some(log.end)),
                Err(error) => (error.code(), None),
            };
            let has_room = self.next.max_bytes > 1 || served.is_empty();
            let has_records = has_room && end.is_some_and(|end| offset < end);
            if has_records {
                served.push(key);
            }
            let sent = std::mem::replace(&mut self.watched[at].sent, end);
            if has_records || end.is_none() || end != sent {
                responses.push((key.0.into(), key.1, error, end.unwrap_or(-1), has_records));
            }
        }
        // The response that begins a session leaves the order as it is.
        if self.next.session_epoch > 1 {
            self.watched.sort_by_key(|one| served.contains(&one.key));
        }
        (responses, served)
    }

    /// Each broker's session has what a full request would name, in the same order.
    fn check_brokers(&self) {
        for broker in &self.cluster.brokers {
            let expected = Vec::from_iter(self.watched.iter().filter_map(|one| {
                let log = self.readable(one.key).ok()?;
                let reader = self.near().unwrap_or(log.leader);
                let ask = (log.group, one.offset, reader != log.leader);
                (reader == broker.broker_id).then_some(ask)
            }));
            let kept = broker.state.session.lock().clone().unwrap().into_iter();
            let kept = kept.map(|ask| (ask.raft_group_id, ask.fetch_offset, ask.from_follower));
            // A single partition needs no session.
            if expected.len() > 1 {
                let (id, epoch) = (broker.broker_id, self.next.session_epoch);
                assert_eq!(Vec::from_iter(kept), expected, "broker {id}, fetch {epoch}");
            }
        }
    }

    fn readable(&self, key: Key) -> Result<&Log, ErrorCode> {
        if self.denied == Some(key.0) {
            return Err(ErrorCode::TopicAuthorizationFailed);
        }
        let log = self.logs.get(&key);
        log.ok_or(ErrorCode::UnknownTopicOrPartition)
    }

    fn near(&self) -> Option<i32> {
        (!self.next.rack_id.is_empty()).then_some(NEAR)
    }

    fn seek(&mut self, key: Key, offset: i64) {
        let mut topic = fetch(key.0, &[key.1 as i32], 0, 0).topics.remove(0);
        topic.partitions[0].fetch_offset = offset;
        self.next.topics.push(topic);
        match self.watched.iter_mut().find(|one| one.key == key) {
            Some(known) => known.offset = offset,
            None => self.watched.push(Watched {
                key,
                offset,
                sent: None,
            }),
        }
    }

    fn forget(&mut self, key: Key) {
        self.next.forgotten_topics_data = vec![message!(k::fetch_request::ForgottenTopic {
            topic: key.0.into(),
            partitions: vec![key.1 as i32],
        })];
        self.watched.retain(|one| one.key != key);
    }

    fn create(&mut self, topic: &'static str, random: &mut Random) {
        let (first_group, mut leaders) = (self.last_group + 1, Vec::new());
        for index in 0..PARTITIONS {
            self.last_group += 1;
            let log = Log {
                group: self.last_group,
                leader: 1 + random.below(3) as i32,
                leader_epoch: 1,
                end: HIGH_WATERMARK,
            };
            leaders.push(Some(log.leader));
            self.logs.insert((topic, index), log);
        }
        let controller = &self.cluster.controller;
        controller.add_topic(topic, first_group, &leaders);
    }

    fn delete(&mut self, topic: &str) {
        self.logs.retain(|key, _| key.0 != topic);
        self.cluster.controller.change_image(|image| {
            if let Some(topic_id) = image.topic_by_name(topic).map(|found| found.topic_id) {
                image.remove_topic(topic_id);
            }
        });
    }

    fn move_leader(&mut self, key: Key) {
        if let Some(log) = self.logs.get_mut(&key) {
            log.leader = 1 + log.leader % 3;
            log.leader_epoch += 1;
        }
    }

    /// Returns whether the gateway has learnt of the new leader, from the fetch of that client.
    async fn move_leader_for_another_client(&mut self, key: Key) -> bool {
        self.move_leader(key);
        self.publish_logs();
        let request = fetch(key.0, &[key.1 as i32], 0, 1 << 20);
        self.cluster.client(0).await.call(&request, 11).await;
        self.near().is_none() && self.readable(key).is_ok()
    }

    /// Waits until the gateway has the topics, the leaders and the rights.
    async fn publish_image(&self) {
        self.cluster.controller.change_image(|image| {
            for ((name, index), log) in &self.logs {
                let topic_id = image.topic_by_name(name).unwrap().topic_id;
                let topic = Arc::make_mut(image.topics.get_mut(&topic_id).unwrap());
                topic.partitions[*index].leader = Some(BrokerId(log.leader));
                topic.partitions[*index].leader_epoch = LeaderEpoch(log.leader_epoch);
            }
        });
        let allowed = TOPICS.into_iter().filter(|one| Some(*one) != self.denied);
        let rights = Vec::from_iter(allowed.map(|topic| (READ_TOPIC, topic)));
        self.cluster.allow(&rights).await;
    }

    fn publish_logs(&self) {
        for broker in &self.cluster.brokers {
            broker.state.records.lock().clear();
            broker.state.not_leader_of.lock().clear();
            for (key, log) in &self.logs {
                let ends = &broker.state.high_watermarks;
                ends.lock().insert(log.group, log.end);
                if ![Some(log.leader), self.near()].contains(&Some(broker.broker_id)) {
                    broker.set_not_leader(log.group, hint(log.leader, log.leader_epoch));
                }
                let mut watched = self.watched.iter();
                if watched.any(|one| one.key == *key && one.offset < log.end) {
                    broker.set_records(log.group, batch_with_headers(&[]));
                }
            }
        }
    }
}
