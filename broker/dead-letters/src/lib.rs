//! Writes the dead letters of share groups, as Apache Kafka 4.4 does (KIP-1191). The core decides which records are
//! dead. `guards` checks the target, `letters` makes the batch, and `produce` sends it to the target's leader.
//!
//! Invariant: the broker writes without the consumer's ACLs, so every write passes the guards with the present image.

mod guards;
mod letters;
mod produce;

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use chronik_broker_core::controller_client::BrokerControllerClient;
use chronik_broker_core::share::{DeadLetterWriteRequest, DeadLetterWriter};
use chronik_broker_replication::disk::blocking;
use chronik_broker_replication::replica::{ReadIsolation, ReadRequest, ReplicaReadError};
use chronik_client::rpc::BrokerChannels;
use chronik_proto::v1;
use chronik_types::clock::now_ms;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::dead_letter::InvalidDeadLetterTopic;
use chronik_types::epoch::LeaderEpoch;
use chronik_types::offset::Offset;
use chronik_types::topic_config::{
    DEAD_LETTER_GROUP_ENABLE, MAX_MESSAGE_BYTES, MESSAGE_TIMESTAMP_TYPE,
};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::letters::{DeadLetterSizeLimits, DeadLetterSource, EncodedDeadLetters, OriginalBatches};

/// Each write holds one read of the log and one batch of dead letters.
const WRITES_MAX: usize = 16;
/// This limit ensures that a target that does not respond leaves most writes to the others.
const WRITES_PER_TARGET_MAX: usize = 2;
/// A larger first batch is read too.
const READ_BYTES: usize = 256 * 1024;
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// More than the headers of a dead letter take.
const HEADERS_BYTES: usize = 64 * 1024;

/// One per broker.
pub struct DeadLetterProducer {
    image: Arc<ArcSwap<ClusterImage>>,
    client: BrokerControllerClient,
    channels: BrokerChannels,
    writes: Semaphore,
    /// By the target's name, while a write uses it.
    writes_by_target: Mutex<HashMap<String, Weak<Semaphore>>>,
    /// One batch is decompressed at a time, because it can be many times its size.
    decompression: Semaphore,
    metrics: DeadLetterMetrics,
}

pub struct DeadLetterMetrics {
    written: Counter,
    omitted_copies: Counter,
    failures: Counter,
}

/// Why dead letters were not written. Operators read the text in the cluster's health.
#[derive(Debug, thiserror::Error)]
enum DeadLetterError {
    #[error(transparent)]
    Topic(#[from] InvalidDeadLetterTopic),
    #[error("the group reads the topic '{0}', so each letter could cause another")]
    OwnSource(String),
    #[error("the topic '{topic}' cannot be created: {cause}")]
    NotCreated { topic: String, cause: String },
    #[error("the record at offset {offset} cannot be read: {cause}")]
    Unreadable { offset: i64, cause: String },
    #[error(
        "partition {partition} of '{topic}' does not take the letter of offset {offset}: {cause}"
    )]
    Refused {
        topic: String,
        partition: i32,
        offset: i64,
        cause: String,
    },
}

impl DeadLetterMetrics {
    pub fn register(registry: &mut Registry) -> Self {
        let [written, omitted_copies, failures] = std::array::from_fn(|_| Counter::default());
        registry.register(
            "chronik_broker_dead_letters",
            "Dead letters of share groups that this broker has written",
            written.clone(),
        );
        registry.register(
            "chronik_broker_dead_letter_copies_omitted",
            "Dead letters that were written without the copy of their record, because it was too large or unreadable",
            omitted_copies.clone(),
        );
        registry.register(
            "chronik_broker_dead_letter_failures",
            "Failed attempts to write dead letters. The share group is held back until one succeeds",
            failures.clone(),
        );
        Self {
            written,
            omitted_copies,
            failures,
        }
    }
}

impl DeadLetterProducer {
    pub fn new(
        image: Arc<ArcSwap<ClusterImage>>,
        client: BrokerControllerClient,
        metrics: DeadLetterMetrics,
    ) -> Self {
        Self {
            image,
            channels: BrokerChannels::new(client.cluster()),
            client,
            writes: Semaphore::new(WRITES_MAX),
            writes_by_target: Mutex::default(),
            decompression: Semaphore::new(1),
            metrics,
        }
    }

    async fn write_batch(
        &self,
        letters: &DeadLetterWriteRequest<'_>,
    ) -> Result<i64, DeadLetterError> {
        let (name, key) = (&letters.target.topic, letters.key);
        let _permits = (
            self.semaphore_for_target(name).acquire_owned().await,
            self.writes.acquire().await,
        );
        let image = self.image.load_full();
        let topic = image.topic(key.topic_id);
        let source = Arc::new(DeadLetterSource {
            topic: topic.map_or_else(|| key.topic_id.to_string(), |topic| topic.name.to_string()),
            partition: key.partition.0,
            group: key.group.to_string(),
            batch_max_bytes: topic
                .map_or(0, |topic| guards::message_max_bytes(&image, topic, None)),
        });
        let Some(target) = guards::check_destination(&image, name, key)? else {
            return Err(self.create_target_topic(name, &source).await);
        };
        let (originals, mut limits) = (Arc::new(read_originals(letters).await?), target.limits);
        loop {
            let batch = self
                .build_batch(letters, source.clone(), originals.clone(), limits)
                .await?;
            match produce::send(&self.channels, &image, target.partition, batch.bytes).await {
                Ok(()) => {
                    self.metrics.written.inc_by(batch.count);
                    self.metrics.omitted_copies.inc_by(batch.omitted_copy_count);
                    return Ok(batch.end_offset);
                }
                // The target's own `compression.type` can make a batch larger.
                Err(refusal) if refusal.is_too_large && batch.count > 1 => limits.batch_bytes = 0,
                Err(refusal) if refusal.is_too_large && limits.dead_letter_bytes > 0 => {
                    limits = DeadLetterSizeLimits {
                        batch_bytes: 0,
                        dead_letter_bytes: 0,
                    };
                }
                Err(refusal) => {
                    return Err(DeadLetterError::Refused {
                        topic: name.clone(),
                        partition: target.partition.partition.0,
                        offset: letters.records[0].offsets.start,
                        cause: refusal.cause,
                    });
                }
            }
        }
    }

    fn semaphore_for_target(&self, target: &str) -> Arc<Semaphore> {
        let mut by_target = self.writes_by_target.lock();
        by_target
            .get(target)
            .and_then(Weak::upgrade)
            .unwrap_or_else(|| {
                let new = Arc::new(Semaphore::new(WRITES_PER_TARGET_MAX));
                by_target.retain(|_, writes| writes.strong_count() > 0);
                by_target.insert(target.to_owned(), Arc::downgrade(&new));
                new
            })
    }

    async fn build_batch(
        &self,
        letters: &DeadLetterWriteRequest<'_>,
        source: Arc<DeadLetterSource>,
        originals: Arc<OriginalBatches>,
        limits: DeadLetterSizeLimits,
    ) -> Result<EncodedDeadLetters, DeadLetterError> {
        let (offset, dead) = (letters.records[0].offsets.start, letters.records.to_vec());
        let unreadable = |cause: String| DeadLetterError::Unreadable { offset, cause };
        let _permit = self.decompression.acquire().await;
        let composed = blocking::spawn(move || {
            letters::build_batch(&source, &dead, &originals, limits, now_ms())
        });
        let composed = composed
            .await
            .map_err(|error| unreadable(error.to_string()))?;
        composed.map_err(|error| unreadable(error.to_string()))
    }

    /// Creates the topic. Even if that succeeds, this attempt fails, because the image lacks the topic.
    async fn create_target_topic(&self, name: &str, source: &DeadLetterSource) -> DeadLetterError {
        // Other topics of the group may have larger records than this one.
        let size_max = source
            .batch_max_bytes
            .max(1 << 20)
            .saturating_add(HEADERS_BYTES);
        let size_max = i32::try_from(size_max).unwrap_or(i32::MAX).to_string();
        let configs = [
            (MAX_MESSAGE_BYTES, size_max.as_str()),
            (DEAD_LETTER_GROUP_ENABLE, "true"),
            (MESSAGE_TIMESTAMP_TYPE, "CreateTime"),
        ];
        let topic = v1::NewTopic {
            name: name.to_owned(),
            partition_count: -1,
            replication_factor: -1,
            configs: configs
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .into(),
            assignments: Vec::new(),
        };
        match self.client.create_topic(topic).await {
            Ok(()) => {
                tracing::info!(topic = name, "created a topic for dead letters");
                DeadLetterError::Topic(InvalidDeadLetterTopic::Missing(name.to_owned()))
            }
            Err(cause) => DeadLetterError::NotCreated {
                topic: name.to_owned(),
                cause,
            },
        }
    }
}

impl DeadLetterWriter for DeadLetterProducer {
    fn write<'a>(
        &'a self,
        letters: DeadLetterWriteRequest<'a>,
    ) -> BoxFuture<'a, Result<i64, String>> {
        Box::pin(async move {
            self.write_batch(&letters).await.map_err(|failure| {
                self.metrics.failures.inc();
                failure.to_string()
            })
        })
    }
}

async fn read_originals(
    letters: &DeadLetterWriteRequest<'_>,
) -> Result<OriginalBatches, DeadLetterError> {
    if !letters.target.copies_records {
        return Ok(OriginalBatches::empty_until(i64::MAX));
    }
    let offset = letters.records[0].offsets.start;
    let unreadable = |cause: String| DeadLetterError::Unreadable { offset, cause };
    let read = timeout(READ_TIMEOUT, read_log(letters, Offset(offset))).await;
    let read = read.map_err(|_| unreadable("the read takes too long".to_owned()))?;
    match read.map_err(|error| unreadable(error.to_string()))? {
        originals if originals.end_offset > offset => Ok(originals),
        _ => Err(unreadable("the log has not returned it yet".to_owned())),
    }
}

/// Reads the log from `offset` on, wherever that is. Below the last stable offset, it learns which records are aborted.
async fn read_log(
    letters: &DeadLetterWriteRequest<'_>,
    offset: Offset,
) -> Result<OriginalBatches, ReplicaReadError> {
    let is_stable = offset < letters.replica.read_limits().last_stable_offset;
    let request = ReadRequest {
        offset,
        max_bytes: READ_BYTES,
        current_leader_epoch: letters.leader_epoch,
        last_fetched_epoch: LeaderEpoch(-1),
        isolation: ReadIsolation::new(is_stable),
    };
    let read = match letters.replica.read(request).await {
        Ok(read) if read.is_cold => letters.replica.read_cold(request, read).await,
        read => read,
    };
    match read {
        Ok(read) => OriginalBatches::from_read(&read, is_stable)
            .map_err(|error| ReplicaReadError::Corrupt(error.to_string())),
        // Retention has deleted the records, so their dead letters have only headers.
        Err(ReplicaReadError::OffsetOutOfRange {
            log_start_offset, ..
        }) if offset < log_start_offset => Ok(OriginalBatches::empty_until(log_start_offset.0)),
        Err(error) => Err(error),
    }
}
