//! Mirrors of a fake source's topic `t`. Tests name its partitions by their index.

mod copy_test;
mod divergence_test;
mod fault_test;
mod switch_test;

use std::sync::Arc;
use std::time::Duration;

use chronik_broker_replication::replica::{
    MirrorPhase as LogPhase, ReadIsolation, ReadRequest, ReadResult, Replica,
};
use chronik_broker_testing::batches::{commit_marker, idempotent, transactional, value};
use chronik_broker_testing::wait::{until, wait_for};
use chronik_proto::v1::broker_mirrors_client::BrokerMirrorsClient;
use chronik_proto::v1::{self, MirrorPartition, MirrorPhase, PartitionError};
use chronik_types::cluster_image::{ClusterImage, Topic};
use chronik_types::epoch::LeaderEpoch;
use chronik_types::id::{RaftGroupId, TopicId};
use chronik_types::mirror::{MirrorDefinition, MirrorState, MirrorTopic};
use chronik_types::offset::Offset;
use chronik_types::record_batch::{BatchHeader, batch_headers};
use parking_lot::Mutex;
use uuid::Uuid;

use super::harness::{BROKERS, Cluster, all_registered};
use crate::fake_controller::FakeController;
use crate::fake_source::{FakeSource, Log, TOPIC_ID};

struct Test {
    cluster: Cluster,
    controller: FakeController,
    source: Arc<Mutex<FakeSource>>,
}

impl Test {
    /// The topic is an ordinary one so far.
    async fn start(partition_count: usize, brokers: &[i32]) -> Test {
        let (cluster, controller) =
            Cluster::tuned(|replication| replication.rest_after_ms = 400).await;
        all_registered(&controller).await;
        controller.keep_leaders();
        controller.create_topic("t", partition_count, brokers);
        let test = Test {
            cluster,
            controller,
            source: FakeSource::serve(partition_count).await,
        };
        test.set_rate(None);
        test
    }

    fn set_rate(&self, bytes_per_second: Option<u64>) {
        let mirror = MirrorDefinition {
            name: "old".to_owned(),
            source: vec![format!("127.0.0.1:{}", self.source.lock().port)],
            source_cluster_id: "source".to_owned(),
            bytes_per_second,
            ..MirrorDefinition::default()
        };
        self.controller
            .change(|image| image.set_fact(mirror.to_fact()));
    }

    fn set_state(&self, state: MirrorState) {
        self.controller.change(|image| {
            let source_topic_id = TopicId(Uuid::from_bytes(TOPIC_ID));
            let tie = MirrorTopic {
                mirror: "old",
                source_topic_id,
                state,
                epoch: image.revision,
            };
            let fact = tie.to_fact(topic(image).topic_id);
            image.set_fact(fact);
        });
    }

    fn set_config(&self, name: &str, value: &str) {
        self.controller.change(|image| {
            let mut topic = topic(image);
            topic.configs.insert(name.to_owned(), value.to_owned());
            image.put_topic(Arc::new(topic));
        });
    }

    fn log<T>(&self, partition: u64, change: impl FnOnce(&mut Log) -> T) -> T {
        change(&mut self.source.lock().logs[partition as usize])
    }

    /// Waits until a leader reports this, in the image's epoch.
    async fn reports(
        &self,
        partition: u64,
        what: &str,
        holds: &dyn Fn(&MirrorPartition) -> bool,
    ) -> MirrorPartition {
        let image = self.controller.image();
        let epoch = image.mirror_topics().next().unwrap().1.epoch;
        let mut clients = Vec::new();
        for broker in self.cluster.brokers.values() {
            clients.push(
                BrokerMirrorsClient::connect(format!("http://{}", broker.rpc_address))
                    .await
                    .unwrap(),
            );
        }
        let look = async || {
            let mut all = Vec::new();
            for client in &mut clients {
                let response = client
                    .describe_mirror_partitions(v1::DescribeMirrorPartitionsRequest {})
                    .await;
                all.extend(response.unwrap().into_inner().partitions);
            }
            all.into_iter()
                .find(|one| one.raft_group_id == partition + 1 && one.epoch == epoch && holds(one))
        };
        wait_for(&format!("partition {partition}: {what}"), look).await
    }

    async fn reaches(&self, partition: u64, phase: MirrorPhase) -> MirrorPartition {
        self.reports(partition, phase.as_str_name(), &|one| one.phase() == phase)
            .await
    }

    /// Waits until the partition has the source's start and end.
    async fn catches_up(&self, partition: u64) -> MirrorPartition {
        let wanted = self.log(partition, |log| {
            (MirrorPhase::Copying, log.start, log.end, Some(log.end))
        });
        let holds = |one: &MirrorPartition| {
            (
                one.phase(),
                one.log_start_offset,
                one.high_watermark,
                one.source_end_offset,
            ) == wanted
        };
        self.reports(partition, &format!("{wanted:?}"), &holds)
            .await
    }

    async fn fails(&self, partition: u64, cause: &str) {
        let reason = self.reaches(partition, MirrorPhase::Failed).await.reason;
        assert!(reason.contains(cause), "{reason}");
    }

    async fn leader(&self, partition: u64) -> Arc<Replica> {
        let look = async || {
            let mut replicas = self
                .cluster
                .brokers
                .values()
                .filter_map(|broker| broker.replicas.get(RaftGroupId(partition + 1)));
            replicas.find(|replica| replica.watch_leadership().borrow().ready)
        };
        wait_for("a leader is ready", look).await
    }

    /// Runs work with the first partition on the runtime of broker 1, where the tasks that it starts belong.
    async fn on_leader<F>(&self, work: impl FnOnce(Arc<Replica>) -> F) -> F::Output
    where
        F: Future<Output: Send> + Send + 'static,
    {
        self.cluster.brokers[&1]
            .runtime
            .spawn(work(self.leader(0).await))
            .await
            .unwrap()
    }

    /// Commits another phase to the log of the first partition, whatever the image says.
    async fn store_phase(&self, phase: LogPhase) {
        let commit = |replica: Arc<Replica>| async move {
            let leadership = *replica.watch_leadership().borrow();
            let mut entry = replica.mirror_entry().0.unwrap();
            entry.phase = phase;
            replica.commit_mirror_entry(&leadership, entry).await
        };
        self.on_leader(commit).await.unwrap();
    }

    /// Reads with `read_committed`.
    async fn read(&self, partition: u64, offset: i64, max_bytes: usize) -> ReadResult {
        let request = ReadRequest {
            offset: Offset(offset),
            max_bytes,
            current_leader_epoch: LeaderEpoch(-1),
            last_fetched_epoch: LeaderEpoch(-1),
            isolation: ReadIsolation::ReadCommitted,
        };
        wait_for("the leader serves the offset", async || {
            self.leader(partition).await.read(request).await.ok()
        })
        .await
    }

    /// Offset and checksum of each stable batch from `offset` on.
    async fn contents(&self, partition: u64, mut offset: i64) -> Vec<(i64, u32)> {
        let mut found = Vec::new();
        loop {
            let headers = headers(&self.read(partition, offset, usize::MAX).await);
            let Some(last) = headers.last() else {
                return found;
            };
            offset = last.next_offset().0;
            found.extend(
                headers
                    .iter()
                    .map(|header| (header.base_offset.0, header.crc)),
            );
        }
    }

    fn source_contents(&self, partition: u64) -> Vec<(i64, u32)> {
        self.log(partition, |log| {
            log.batches
                .iter()
                .map(|(header, _)| (header.base_offset.0, header.crc))
                .collect()
        })
    }

    /// The response of the first partition's leader, after the errors that clients retry.
    async fn produce(&self, batch: Vec<u8>) -> PartitionError {
        use PartitionError::{NotEnoughReplicas, NotLeader, TimedOut};
        let ask = async || {
            let leader = self.leader(0).await.replica_id().broker_id.0;
            let response = self
                .cluster
                .produce_batch(Duration::from_secs(30), leader, 1, batch.clone(), None)
                .await;
            (![NotLeader, NotEnoughReplicas, TimedOut].contains(&response)).then_some(response)
        };
        wait_for("the leader answers", ask).await
    }

    /// Waits until a metric of broker 1 has such a value.
    async fn metric(&self, name: &str, holds: fn(f64) -> bool) {
        let series = format!("{name}{{mirror=\"old\"}} ");
        let look = async || {
            let page = self.cluster.metrics_page().await;
            let value = page.lines().find_map(|line| line.strip_prefix(&series))?;
            holds(value.parse().unwrap()).then_some(())
        };
        wait_for(name, look).await;
    }
}

fn topic(image: &ClusterImage) -> Topic {
    Topic::clone(image.topic_by_name("t").unwrap())
}

fn headers(read: &ReadResult) -> Vec<BatchHeader> {
    batch_headers(&read.records.concat())
        .map(|batch| batch.unwrap().1)
        .collect()
}

/// Ends a transaction of producer 7.
fn marker(is_commit: bool) -> Vec<u8> {
    let mut marker = commit_marker(0, 1);
    (marker.is_commit, marker.coordinator_epoch) = (is_commit, 900);
    marker.encode_batch(1_000)
}

/// Each partition has copied the offsets 0 and 1.
async fn copy_two(test: &Test, partition_count: u64) -> Vec<(i64, u32)> {
    for partition in 0..partition_count {
        test.log(partition, |log| {
            (0..2).for_each(|offset| log.append(offset, value("copied")))
        });
    }
    test.set_state(MirrorState::Copying);
    for partition in 0..partition_count {
        test.catches_up(partition).await;
    }
    test.source_contents(0)
}
