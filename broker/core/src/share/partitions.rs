//! The share partitions that this broker has loaded, and the task of each: it loads the state, stores its changes,
//! releases expired locks and has dead letters written.
//!
//! Invariant: a share partition is closed when its leader epoch ends, when the coordinator refuses its state, or when
//! no session uses it, no record waits and everything is stored. The next request then loads it again.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use chronik_broker_replication::replica::read::offsets::{EARLIEST, LATEST};
use chronik_broker_replication::replica::read::watermark::WatermarkSubscription;
use chronik_broker_replication::replica::{ReadIsolation, Replica};
use chronik_broker_replication::replicas::ReplicaRegistry;
use chronik_client::rpc::OwnCluster;
use chronik_coordinator::consumer_group::GroupConfig;
use chronik_coordinator::consumer_group::config::ShareDeliveryRules;
use chronik_proto::v1;
use chronik_types::clock::now_ms;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::group_config::{OffsetReset, SHARE_AUTO_OFFSET_RESET};
use chronik_types::id::RaftGroupId;
use chronik_types::topic_config::is_held_for_group;
use parking_lot::{Mutex, MutexGuard};
use prometheus_client::metrics::counter::Counter;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::ShareError;
use super::dead_letters::{self, DeadLetterTarget, DeadLetterWriter};
use super::partition::SharePartition;
use super::store::{SharePartitionKey, ShareStateCall, ShareStateStore};
use super::window::DeliveryWindow;
use crate::reconcile::EarlierImages;

/// One per broker.
pub struct SharePartitionRegistry {
    pub(super) replicas: ReplicaRegistry,
    image: Arc<ArcSwap<ClusterImage>>,
    earlier: EarlierImages,
    config: GroupConfig,
    store: ShareStateStore,
    given_up: Counter,
    dead_letters: OnceLock<Box<dyn DeadLetterWriter>>,
    loaded: Mutex<HashMap<SharePartitionKey, Arc<SharePartition>>>,
    next_session: AtomicU64,
    stop: CancellationToken,
}

/// A session's use of a share partition. When it is dropped, the session's records are released.
pub struct ShareAttachment {
    pub partition: Arc<SharePartition>,
    partitions: Arc<SharePartitionRegistry>,
    group: Arc<str>,
    session: u64,
    _new_records: WatermarkSubscription,
}

impl SharePartitionRegistry {
    pub fn new(
        cluster: OwnCluster,
        replicas: ReplicaRegistry,
        image: Arc<ArcSwap<ClusterImage>>,
        earlier: EarlierImages,
        config: GroupConfig,
        given_up: Counter,
        stop: CancellationToken,
    ) -> Arc<SharePartitionRegistry> {
        Arc::new(SharePartitionRegistry {
            replicas,
            store: ShareStateStore::new(image.clone(), cluster),
            image,
            earlier,
            config,
            given_up,
            dead_letters: OnceLock::new(),
            loaded: Mutex::default(),
            next_session: AtomicU64::new(0),
            stop,
        })
    }

    /// Call it once, before the broker serves requests.
    pub fn set_dead_letter_writer(&self, writer: Box<dyn DeadLetterWriter>) {
        assert!(self.dead_letters.set(writer).is_ok(), "a writer is set");
    }

    /// The share partitions whose dead letters are not being written.
    pub fn dead_letter_findings(&self) -> Vec<v1::FeatureFinding> {
        let image = self.image.load();
        let finding = |(key, partition): (&SharePartitionKey, &Arc<SharePartition>)| {
            Some(v1::FeatureFinding {
                detail: partition.dead_letter_failure.lock().clone()?,
                kind: v1::feature_finding::Kind::DeadLettersFailing.into(),
                topic: image.topic(key.topic_id)?.name.to_string(),
                partition: key.partition.0,
                group: key.group.to_string(),
            })
        };
        self.lock().iter().filter_map(finding).collect()
    }

    pub(super) fn delivery_rules(&self, group: &str) -> ShareDeliveryRules {
        self.earlier
            .with_group_configs(&self.image.load(), group, |own| {
                self.config.share_rules(own)
            })
    }

    /// A number that no other session of this broker has.
    pub(super) fn next_session_id(&self) -> u64 {
        self.next_session.fetch_add(1, Ordering::Relaxed)
    }

    /// Starts to load the share partition unless it is there. `wake` is notified when it may have records.
    pub(super) fn attach(
        self: &Arc<Self>,
        key: SharePartitionKey,
        replica: &Replica,
        session: u64,
        wake: &Arc<Notify>,
    ) -> Result<ShareAttachment, ShareError> {
        let mut leadership = replica.watch_leadership();
        let now = *leadership.borrow();
        if !now.is_leader {
            self.replicas.record_leaderless_request(replica.group_id());
            return Err(ShareError::NotLeader);
        }
        let mut loaded = self.lock();
        let known = loaded
            .get(&key)
            .filter(|known| known.leader_epoch == now.leader_epoch);
        let partition = known.cloned().unwrap_or_else(|| {
            let partition = Arc::new(SharePartition::new(now.leader_epoch));
            loaded.insert(key.clone(), partition.clone());
            let (this, key, served, group_id) = (
                self.clone(),
                key.clone(),
                partition.clone(),
                replica.group_id(),
            );
            tokio::spawn(async move {
                let lost = leadership
                    .wait_for(|later| !later.is_leader || later.leader_epoch != now.leader_epoch);
                let end = tokio::select! {
                    () = async { drop(lost.await) } => ShareError::NotLeader,
                    () = this.stop.cancelled() => ShareError::NotLeader,
                    end = this.load_and_serve_partition(&key, group_id, &served) => end,
                    end = this.write_dead_letters(&key, group_id, &served) => end,
                };
                this.close(&mut this.lock(), &key, &served, end);
            });
            partition
        });
        // This happens under the lock, so that it is not closed as unused meanwhile.
        partition.attach(session, wake.clone());
        Ok(ShareAttachment {
            partition,
            partitions: self.clone(),
            group: key.group,
            session,
            _new_records: replica
                .watermark()
                .register(ReadIsolation::ReadUncommitted, wake.clone()),
        })
    }

    /// Returns why the share partition has to be closed.
    async fn load_and_serve_partition(
        &self,
        key: &SharePartitionKey,
        group_id: RaftGroupId,
        partition: &Arc<SharePartition>,
    ) -> ShareError {
        let owned = v1::ShareState {
            owner: rand::random::<u64>().max(1),
            leader_epoch: partition.leader_epoch.0,
            ..v1::ShareState::default()
        };
        let mut coordinator = None;
        let load = async {
            let progress = self
                .store
                .call(ShareStateCall::Load, key, owned.clone(), &mut coordinator)
                .await?;
            let start = match progress.start_offset {
                Some(start) => start,
                None => self.initial_offset(key, group_id, partition).await?,
            };
            let now = Instant::now();
            let mut window = DeliveryWindow::new(start, &progress.ranges, now);
            let has_changed = window.release_lost_locks((now, &self.delivery_rules(&key.group)));
            partition.set_loaded(window, has_changed || progress.start_offset.is_none());
            Ok(())
        };
        tokio::select! {
            loaded = load => if let Err(error) = loaded {
                return error;
            },
            // The coordinator may be unreachable for long.
            () = async { while !self.close_if_unused(key, partition) { partition.task_wakeup.notified().await } } => {
                return ShareError::NotLeader;
            }
        }
        loop {
            let rules = self.delivery_rules(&key.group);
            let expiry = partition.expire_locks_and_delays(&rules);
            self.given_up.inc_by(partition.take_given_up_count());
            if let Some((sequence, progress)) = partition.unstored_progress(&rules) {
                #[cfg(feature = "sabotage")]
                if chronik_broker_replication::sabotage::is_active(
                    chronik_broker_replication::sabotage::Sabotage::ForgetAcknowledgements,
                ) {
                    partition.set_stored(Ok(sequence));
                    continue;
                }
                let state = v1::ShareState {
                    sequence,
                    progress: Some(progress),
                    ..owned
                };
                match self
                    .store
                    .call(ShareStateCall::Store, key, state, &mut coordinator)
                    .await
                {
                    Ok(_) => partition.set_stored(Ok(sequence)),
                    Err(error) => return error,
                }
            } else if self.close_if_unused(key, partition) {
                return ShareError::NotLeader;
            } else {
                tokio::select! {
                    () = partition.task_wakeup.notified() => {}
                    () = sleep_until(expiry.unwrap_or_else(Instant::now)), if expiry.is_some() => {}
                }
            }
        }
    }

    /// Returns why the share partition has to be closed.
    async fn write_dead_letters(
        &self,
        key: &SharePartitionKey,
        group_id: RaftGroupId,
        partition: &SharePartition,
    ) -> ShareError {
        let (Some(writer), Some(replica)) = (self.dead_letters.get(), self.replicas.get(group_id))
        else {
            return std::future::pending().await;
        };
        let target = || {
            (self.earlier).with_group_configs(
                &self.image.load(),
                &key.group,
                DeadLetterTarget::from_configs,
            )
        };
        dead_letters::run_dead_letter_writer(writer.as_ref(), key, &replica, partition, target)
            .await
    }

    /// Where a group begins that has not read the partition yet.
    async fn initial_offset(
        &self,
        key: &SharePartitionKey,
        group_id: RaftGroupId,
        partition: &SharePartition,
    ) -> Result<i64, ShareError> {
        let replica = self
            .replicas
            .get(group_id)
            .ok_or(ShareError::UnknownPartition)?;
        let rules = self.delivery_rules(&key.group);
        let timestamp = match rules.offset_reset {
            _ if self.starts_at_held_records(key) => EARLIEST,
            OffsetReset::Latest => LATEST,
            OffsetReset::Earliest => EARLIEST,
            OffsetReset::ByDuration(age) => {
                i64::try_from(age.as_millis()).map_or(0, |age_ms| (now_ms() - age_ms).max(0))
            }
        };
        let isolation = ReadIsolation::new(rules.read_committed);
        let find = |timestamp| replica.list_offset(timestamp, partition.leader_epoch, isolation);
        // The end is read first, so that no record that arrives during the search is left out.
        let end = find(LATEST).await?;
        let found = find(timestamp).await?.or(end);
        Ok(found.ok_or(ShareError::NotLeader)?.offset.0)
    }

    /// A start at the end would release all that retention has held for the group, so the group has to ask for it.
    fn starts_at_held_records(&self, key: &SharePartitionKey) -> bool {
        let image = self.image.load();
        let topic = image.topic(key.topic_id);
        topic.is_some_and(|topic| is_held_for_group(&topic.configs, &key.group))
            && !self.earlier.with_group_configs(&image, &key.group, |own| {
                own.contains_key(SHARE_AUTO_OFFSET_RESET)
            })
    }

    fn close_if_unused(&self, key: &SharePartitionKey, partition: &Arc<SharePartition>) -> bool {
        let mut loaded = self.lock();
        let is_unused = partition.is_unused();
        if is_unused {
            self.close(&mut loaded, key, partition, ShareError::NotLeader);
        }
        is_unused
    }

    fn close(
        &self,
        loaded: &mut HashMap<SharePartitionKey, Arc<SharePartition>>,
        key: &SharePartitionKey,
        partition: &Arc<SharePartition>,
        why: ShareError,
    ) {
        // The share partition of a later leader epoch may have replaced it.
        if loaded
            .get(key)
            .is_some_and(|known| Arc::ptr_eq(known, partition))
        {
            loaded.remove(key);
        }
        partition.set_stored(Err(why));
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<SharePartitionKey, Arc<SharePartition>>> {
        self.loaded.lock()
    }
}

impl Drop for ShareAttachment {
    fn drop(&mut self) {
        self.partition
            .detach(self.session, &self.partitions.delivery_rules(&self.group));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use chronik_broker_replication::memory::fetch::FetchMemory;
    use chronik_broker_replication::replica::TierState;
    use chronik_broker_testing::cluster::{Cluster, LIMIT};
    use chronik_broker_testing::wait::until;
    use chronik_service::memory::{MIB, MemoryPool};
    use chronik_types::id::TopicId;
    use chronik_types::offset::Offset;

    use super::*;
    use crate::share::session::{SharePartitionRequest, ShareSession, ShareSessionRequest};
    use crate::share::window::RecordDemand;

    /// A session that reads the first replica of the cluster from offset 0, as several partitions. Each has the number
    /// of deliveries that its first record has had.
    fn session(cluster: &Cluster, pool: &MemoryPool, delivery_counts: &[u32]) -> ShareSession {
        let replicas = ReplicaRegistry::default();
        let (own, image, earlier, config, given_up, stop) = Default::default();
        let partitions = SharePartitionRegistry::new(
            own,
            replicas.clone(),
            image,
            earlier,
            config,
            given_up,
            stop,
        );
        for (index, &delivery_count) in (0u8..).zip(delivery_counts) {
            let SharePartitionRequest {
                group_id,
                topic_id,
                partition,
                ..
            } = asked(index);
            replicas.insert(group_id, cluster.replica(0).clone());
            // It needs no coordinator.
            let loaded =
                SharePartition::new(cluster.replica(0).watch_leadership().borrow().leader_epoch);
            let first = v1::ShareRange {
                offset_count: 1,
                delivery_count,
                ..Default::default()
            };
            loaded.set_loaded(DeliveryWindow::new(0, &[first], Instant::now()), false);
            loaded.set_stored(Ok(u64::MAX));
            let key = SharePartitionKey {
                group: "billing".into(),
                topic_id,
                partition,
            };
            partitions.lock().insert(key, Arc::new(loaded));
        }
        ShareSession::new(
            partitions,
            "billing".into(),
            "reader".into(),
            FetchMemory::new(pool.clone()),
            Default::default(),
        )
    }

    fn asked(index: u8) -> SharePartitionRequest {
        SharePartitionRequest {
            group_id: RaftGroupId(u64::from(index) + 1),
            topic_id: TopicId(Default::default()),
            partition: i32::from(index).into(),
            acknowledgements: Ok(Vec::new()),
            is_fetched: true,
        }
    }

    fn request(room_bytes: usize) -> ShareSessionRequest {
        ShareSessionRequest {
            partitions: vec![asked(0)],
            max_wait: Duration::ZERO,
            max_bytes: room_bytes,
            capacity_bytes: room_bytes,
            demand: RecordDemand {
                records_max: 1,
                is_strict: true,
                has_records: false,
            },
        }
    }

    #[tokio::test]
    async fn a_last_delivery_comes_without_the_records_of_other_partitions() {
        let mut cluster = Cluster::with_batches_on_disk(3, 70_000).await;
        for delivery_counts in [[4, 0], [0, 4], [4, 4]] {
            let session = session(&cluster, &MemoryPool::new(8 * MIB), &delivery_counts);
            let mut delivered = Vec::new();
            for _ in 0..2 {
                let mut request = request(MIB);
                (request.partitions, request.demand.records_max) = (vec![asked(0), asked(1)], 10);
                let responses = session.handle_request(request).await.0.into_iter();
                let acquired =
                    Vec::from_iter(responses.flat_map(|one| one.fetched.unwrap().acquired));
                let has_last = acquired.iter().any(|one| one.delivery_count == 5);
                assert!(!has_last || acquired.len() == 1, "{acquired:?}");
                delivered.extend(has_last.then_some(4));
            }
            assert_eq!(
                delivered.iter().sum::<u32>(),
                delivery_counts.iter().sum::<u32>()
            );
        }
        cluster.stop_all().await;
    }

    #[tokio::test]
    async fn a_read_from_the_bucket_waits_for_memory() {
        let mut cluster = Cluster::with_batches_on_disk(3, 70_000).await;
        let tier = TierState {
            log_id: 1,
            end_offset: Offset(3),
            foreign_end_offset: Offset(3),
            ..TierState::default()
        };
        let leadership = *cluster.replica(0).watch_leadership().borrow();
        let deadline = Instant::now() + LIMIT;
        let published = cluster
            .replica(0)
            .commit_tier_state(&leadership, tier, deadline);
        published.await.unwrap();

        let pool = MemoryPool::new(8 * MIB);
        let (session, all) = (session(&cluster, &pool, &[0]), pool.force_reserve(8 * MIB));
        let response = tokio::spawn(async move { session.handle_request(request(MIB)).await });
        until("the read waits", || pool.has_waiters()).await;
        drop(all);
        // Only now does it turn to the bucket, which this broker lacks.
        let error = response.await.unwrap().0.remove(0).fetched.unwrap_err();
        assert!(format!("{error:?}").contains("bucket.url"), "{error:?}");
        assert_eq!(pool.used_bytes(), 0);
        cluster.stop_all().await;
    }

    #[tokio::test]
    async fn a_read_from_the_disk_waits_for_memory_and_holds_it_until_it_is_sent() {
        let mut cluster = Cluster::with_batches_on_disk(3, 70_000).await;
        let pool = MemoryPool::new(8 * MIB);
        let session = session(&cluster, &pool, &[0]);
        let all = pool.force_reserve(8 * MIB);
        // A batch that the gateway has no room for needs no memory, and is neither read nor acquired.
        let before = cluster.disk_read_bytes(0);
        let withheld = session
            .handle_request(request(1000))
            .await
            .0
            .remove(0)
            .fetched
            .unwrap();
        assert!(withheld.acquired.is_empty() && withheld.withheld_bytes > 70_000);
        assert!(cluster.disk_read_bytes(0) - before < 10_000);

        let request = request(MIB);
        let response = tokio::spawn(async move { session.handle_request(request).await });
        until("the read waits", || pool.has_waiters()).await;
        drop(all);
        let delivery = response.await.unwrap().0.remove(0).fetched.unwrap();
        assert_eq!(delivery.acquired[0].offsets, 0..1);
        // Its batch is a slice of a read of all three.
        assert_eq!(pool.used_bytes(), 3 * delivery.records.concat().len());
        drop(delivery);
        assert_eq!(pool.used_bytes(), 0);
        cluster.stop_all().await;
    }
}
