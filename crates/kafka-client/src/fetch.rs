//! A fetch session with one broker of the source (KIP-227), by default as a consumer with `read_uncommitted`.
//!
//! Invariant: what it returns comes from the cluster and the topic with the ids that the caller has named.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_service::memory::MemoryPool;
use chronik_types::epoch::LeaderEpoch;
use chronik_types::id::{PartitionIndex, ProducerId, TopicId};
use chronik_types::offset::Offset;
use kafka_wire::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use kafka_wire::fetch_response::PartitionData;
use kafka_wire::{FetchRequest, FetchResponse};
use uuid::Uuid;

use crate::connection::SourceConnection;
use crate::list_offsets::OffsetQuery;
use crate::{Error, LogBoundary, SourceClient, SourceErrorCode, SourceMetadata, metadata};

/// The first one reports diverging epochs, but has no topic ids yet.
const VERSIONS: RangeInclusive<i16> = TOPIC_NAME_VERSION..=13;
const TOPIC_NAME_VERSION: i16 = 12;
/// The session epoch that requests no session.
const NO_SESSION: i32 = -1;
const THROTTLE_MAX: Duration = Duration::from_secs(60);

/// Where to read a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchPosition {
    pub topic: Arc<str>,
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    pub leader_epoch: LeaderEpoch,
    pub offset: Offset,
    /// The epoch of the batch before `offset`; it is -1 if unknown.
    pub last_fetched_epoch: LeaderEpoch,
}

#[derive(Debug, Clone, Copy)]
pub struct FetchLimits {
    /// For the whole response, except that its first batch may have any size.
    pub max_bytes: usize,
    pub max_wait: Duration,
}

/// The source's response for one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PartitionFetchOutcome {
    Records(SourceRecords),
    /// The source has left the partition out, as it does when it throttles.
    Omitted,
    /// The source's log does not have the batch before the offset.
    Diverged,
    /// The offset is below the start or above the end, or its epoch is newer than the source's.
    OutOfRange {
        log_start_offset: Offset,
    },
    Failed(Error),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceRecords {
    /// At most the high watermark.
    pub log_start_offset: Offset,
    pub high_watermark: Offset,
    /// Negative if the source does not report it.
    pub last_stable_offset: Offset,
    /// The batches are not checked yet. There may be none, and the last one may be cut off.
    pub batches: Bytes,
    /// With `with_read_committed`: the producers and first offsets of the aborted transactions, in any order.
    pub aborted: Vec<(ProducerId, Offset)>,
}

/// Has a connection of its own, which it opens again after a failure.
pub struct SourceFetchSession {
    client: SourceClient,
    address: String,
    cluster_id: String,
    memory: MemoryPool,
    open: Option<(SourceConnection, FetchSessionState)>,
    throttle: Duration,
    reads_committed: bool,
}

type SessionPartitionKey = (TopicId, PartitionIndex);

/// What the source remembers. Requests and responses leave out what has not changed.
#[derive(Default)]
pub(crate) struct FetchSessionState {
    id: i32,
    epoch: i32,
    positions: HashMap<SessionPartitionKey, FetchPosition>,
    /// The last responses, without their batches.
    last_offsets: HashMap<SessionPartitionKey, SourceRecords>,
}

impl FetchPosition {
    fn key(&self) -> SessionPartitionKey {
        (self.topic_id, self.partition)
    }

    fn wire_topic_id(&self) -> kafka_wire_core::Uuid {
        kafka_wire_core::Uuid::from_bytes(self.topic_id.0.into_bytes())
    }
}

impl SourceFetchSession {
    /// A response waits for its share of `memory`, and holds it until all its batches are dropped.
    pub fn new(
        client: SourceClient,
        address: String,
        cluster_id: String,
        memory: MemoryPool,
    ) -> SourceFetchSession {
        SourceFetchSession {
            client,
            address,
            cluster_id,
            memory,
            open: None,
            throttle: Duration::ZERO,
            reads_committed: false,
        }
    }

    /// For a consumer with `with_read_committed` that reads a backlog. The broker keeps no session for it, so it fills
    /// each response in the order of the positions, and one partition may take all of it.
    #[must_use]
    pub fn with_read_committed(self) -> SourceFetchSession {
        SourceFetchSession {
            reads_committed: true,
            ..self
        }
    }

    /// Returns one response for each position, in their order.
    pub async fn fetch(
        &mut self,
        positions: &[FetchPosition],
        limits: FetchLimits,
    ) -> Result<Vec<PartitionFetchOutcome>, Error> {
        if !self.throttle.is_zero() {
            tokio::time::sleep(std::mem::take(&mut self.throttle)).await;
        }
        let (mut connection, mut session) = match self.open.take() {
            Some(open) => open,
            None => (self.connect().await?, FetchSessionState::default()),
        };
        let is_by_name =
            connection.negotiate_version::<FetchRequest>(VERSIONS)? == TOPIC_NAME_VERSION;
        let request = match self.reads_committed {
            true => read_committed_request(positions, limits),
            false => session.next_request(positions, limits),
        };
        let response = connection.call(VERSIONS, &request).await?;
        drop(request);
        if self.reads_committed {
            session = FetchSessionState::default();
        }
        self.throttle = Duration::from_millis(response.throttle_time_ms.try_into().unwrap_or(0))
            .min(THROTTLE_MAX);
        let named = response.responses.iter().filter(|_| is_by_name);
        let names: BTreeSet<String> = named.map(|topic| topic.topic.to_string()).collect();
        let mut fetched = session.handle_response(positions, response, is_by_name)?;
        if !names.is_empty() {
            // The topic may have been replaced just before the fetch.
            let ids = self.fetch_topic_ids(&names).await?;
            for (position, fetched) in positions.iter().zip(&mut fetched) {
                if names.contains(&*position.topic) && !ids.contains(&position.topic_id) {
                    *fetched = PartitionFetchOutcome::Failed(Error::Refused(
                        SourceErrorCode::UNKNOWN_TOPIC_ID,
                    ));
                    session.epoch = 0;
                }
            }
        }
        self.resolve_out_of_range(positions, &mut fetched).await;
        self.open = Some((connection, session));
        Ok(fetched)
    }

    async fn connect(&mut self) -> Result<SourceConnection, Error> {
        let mut connection = self.client.connect(&self.address).await?;
        let response = connection
            .call(metadata::VERSIONS, &metadata::metadata_request(Some(&[])))
            .await?;
        if SourceMetadata::new(&response).cluster_id != self.cluster_id {
            let cause = "it belongs to another cluster".to_owned();
            return Err(Error::Connection {
                address: self.address.clone(),
                cause,
            });
        }
        connection.memory = Some(self.memory.clone());
        Ok(connection)
    }

    async fn fetch_topic_ids(
        &mut self,
        names: &BTreeSet<String>,
    ) -> Result<HashSet<TopicId>, Error> {
        let request =
            metadata::metadata_request(Some(&Vec::from_iter(names.iter().map(String::as_str))));
        let response = self
            .client
            .call(&self.address, metadata::VERSIONS, &request)
            .await?;
        Ok(SourceMetadata::new(&response)
            .topics
            .iter()
            .map(|topic| topic.topic_id)
            .collect())
    }

    /// Apache Kafka does not say on which side of the log an offset is out of range.
    async fn resolve_out_of_range(
        &mut self,
        positions: &[FetchPosition],
        fetched: &mut [PartitionFetchOutcome],
    ) {
        let mut requested = Vec::new();
        for (position, fetched) in positions.iter().zip(&*fetched) {
            if *fetched
                == PartitionFetchOutcome::Failed(Error::Refused(
                    SourceErrorCode::OFFSET_OUT_OF_RANGE,
                ))
            {
                requested.push(OffsetQuery {
                    topic: &position.topic,
                    topic_id: position.topic_id,
                    partition: position.partition,
                    leader_epoch: position.leader_epoch,
                });
            }
        }
        if requested.is_empty() {
            return;
        }
        let mut starts = self
            .client
            .list_offsets_on_broker(&self.address, &requested, LogBoundary::Start)
            .await;
        for (position, fetched) in positions.iter().zip(fetched) {
            match starts.remove(&position.key()) {
                Some(Ok(log_start_offset)) => {
                    *fetched = PartitionFetchOutcome::OutOfRange { log_start_offset }
                }
                Some(Err(error)) => *fetched = PartitionFetchOutcome::Failed(error),
                None => {}
            }
        }
    }
}

impl FetchSessionState {
    fn next_request(&mut self, positions: &[FetchPosition], limits: FetchLimits) -> FetchRequest {
        if self.epoch == 0 {
            self.positions.clear();
            self.last_offsets.clear();
        }
        let mut request = FetchRequest::default();
        request.max_wait_ms = limits.max_wait.as_millis().try_into().unwrap_or(i32::MAX);
        request.min_bytes = 1;
        request.max_bytes = limits.max_bytes.try_into().unwrap_or(i32::MAX);
        (request.session_id, request.session_epoch) = (self.id, self.epoch);
        let is_new =
            |position: &&FetchPosition| self.positions.get(&position.key()) != Some(position);
        let changed: Vec<&FetchPosition> = positions.iter().filter(is_new).collect();
        // Partitions with records share the response, so that their appends run side by side.
        let share = request.max_bytes / changed.len().clamp(1, 8) as i32;
        for run in changed.chunk_by(|a, b| a.topic_id == b.topic_id) {
            let mut topic = FetchTopic::default();
            (topic.topic, topic.topic_id) = ((*run[0].topic).into(), run[0].wire_topic_id());
            for position in run {
                let mut partition = FetchPartition::default();
                partition.partition = position.partition.0;
                partition.current_leader_epoch = position.leader_epoch.0;
                partition.fetch_offset = position.offset.0;
                partition.last_fetched_epoch = position.last_fetched_epoch.0;
                partition.partition_max_bytes = share;
                topic.partitions.push(partition);
                self.positions.insert(position.key(), (*position).clone());
            }
            request.topics.push(topic);
        }
        if self.positions.len() > positions.len() {
            let desired: HashSet<SessionPartitionKey> =
                positions.iter().map(FetchPosition::key).collect();
            for (key, position) in self.positions.extract_if(|key, _| !desired.contains(key)) {
                let mut topic = ForgottenTopic::default();
                (topic.topic, topic.topic_id) =
                    ((*position.topic).into(), position.wire_topic_id());
                topic.partitions = vec![position.partition.0];
                request.forgotten_topics_data.push(topic);
                self.last_offsets.remove(&key);
            }
        }
        request
    }

    pub(crate) fn handle_response(
        &mut self,
        positions: &[FetchPosition],
        response: FetchResponse,
        is_by_name: bool,
    ) -> Result<Vec<PartitionFetchOutcome>, Error> {
        if response.error_code != 0 && self.epoch != 0 {
            // The source has dropped the session.
            self.epoch = 0;
            return Ok(vec![PartitionFetchOutcome::Omitted; positions.len()]);
        }
        SourceErrorCode::check(response.error_code)?;
        self.id = response.session_id;
        self.epoch = if self.id == 0 {
            0
        } else {
            self.epoch.checked_add(1).unwrap_or(1)
        };
        let is_throttled = response.throttle_time_ms > 0 && response.responses.is_empty();
        let named = positions.iter().filter(|_| is_by_name);
        let ids: HashMap<&str, TopicId> = named
            .map(|position| (&*position.topic, position.topic_id))
            .collect();
        let mut sent = HashMap::new();
        for topic in response.responses {
            let id = ids.get(topic.topic.as_str()).copied();
            let id = id.unwrap_or(TopicId(Uuid::from_bytes(topic.topic_id.to_bytes())));
            for partition in topic.partitions {
                sent.insert(
                    (id, PartitionIndex(partition.partition_index)),
                    parse_partition(partition),
                );
            }
        }
        let response = |key: SessionPartitionKey| {
            let Some(fetched) = sent.remove(&key) else {
                let unchanged = self.last_offsets.get(&key).filter(|_| !is_throttled);
                return unchanged.cloned().map_or(
                    PartitionFetchOutcome::Omitted,
                    PartitionFetchOutcome::Records,
                );
            };
            match &fetched {
                PartitionFetchOutcome::Records(records) => self.last_offsets.insert(
                    key,
                    SourceRecords {
                        batches: Bytes::new(),
                        aborted: Vec::new(),
                        ..*records
                    },
                ),
                _ => self.last_offsets.remove(&key),
            };
            fetched
        };
        Ok(positions
            .iter()
            .map(FetchPosition::key)
            .map(response)
            .collect())
    }
}

fn read_committed_request(positions: &[FetchPosition], limits: FetchLimits) -> FetchRequest {
    let mut request = FetchSessionState::default().next_request(positions, limits);
    (request.isolation_level, request.session_epoch) = (1, NO_SESSION);
    for topic in &mut request.topics {
        for partition in &mut topic.partitions {
            partition.partition_max_bytes = request.max_bytes;
        }
    }
    request
}

fn parse_partition(partition: PartitionData) -> PartitionFetchOutcome {
    let (start, end) = (partition.log_start_offset, partition.high_watermark);
    if let Err(error) = SourceErrorCode::check(partition.error_code) {
        PartitionFetchOutcome::Failed(error)
    } else if partition.diverging_epoch.end_offset >= 0 {
        PartitionFetchOutcome::Diverged
    } else if !(0..=end).contains(&start) {
        PartitionFetchOutcome::Failed(Error::Malformed(format!(
            "the log starts at offset {start} and ends at {end}"
        )))
    } else {
        let aborted = partition.aborted_transactions.iter().flatten();
        PartitionFetchOutcome::Records(SourceRecords {
            aborted: aborted
                .map(|one| (ProducerId(one.producer_id), Offset(one.first_offset)))
                .collect(),
            log_start_offset: Offset(start),
            high_watermark: Offset(end),
            last_stable_offset: Offset(partition.last_stable_offset),
            batches: partition
                .records
                .filter(|batches| !batches.is_empty())
                .unwrap_or_default(),
        })
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use kafka_wire::fetch_response::FetchableTopicResponse;

    use super::*;

    const LIMITS: FetchLimits = FetchLimits {
        max_bytes: 1000,
        max_wait: Duration::ZERO,
    };

    pub fn position(partition: i32, offset: i64) -> FetchPosition {
        FetchPosition {
            topic: "t".into(),
            topic_id: TopicId::default(),
            partition: PartitionIndex(partition),
            leader_epoch: LeaderEpoch(0),
            offset: Offset(offset),
            last_fetched_epoch: LeaderEpoch(-1),
        }
    }

    /// A response in a session, in which the first partitions end at offset 7.
    pub fn fetch_response(partition_count: i32) -> FetchResponse {
        let mut response = FetchResponse::default();
        response.session_id = 5;
        for index in 0..partition_count {
            let (mut topic, mut partition) =
                (FetchableTopicResponse::default(), PartitionData::default());
            (
                partition.partition_index,
                partition.log_start_offset,
                partition.high_watermark,
            ) = (index, 0, 7);
            topic.partitions.push(partition);
            response.responses.push(topic);
        }
        response
    }

    #[test]
    fn a_session_sends_only_changes_and_starts_again_when_the_source_drops_it() {
        let mut session = FetchSessionState::default();
        let mut round = |positions: &[FetchPosition], response| {
            let request = session.next_request(positions, LIMITS);
            let sent: usize = request
                .topics
                .iter()
                .map(|topic| topic.partitions.len())
                .sum();
            let fetched = session.handle_response(positions, response, false).unwrap();
            let known = fetched
                .iter()
                .filter(|one| matches!(one, PartitionFetchOutcome::Records(_)))
                .count();
            (
                request.session_epoch,
                sent,
                request.forgotten_topics_data.len(),
                known,
            )
        };
        assert_eq!(
            round(
                &[0, 1, 2].map(|index| position(index, 0)),
                fetch_response(3)
            ),
            (0, 3, 0, 3)
        );
        let two = [position(0, 7), position(1, 0)];
        assert_eq!(round(&two, fetch_response(0)), (1, 1, 1, 2));
        let (mut throttled, mut dropped) = (fetch_response(0), fetch_response(0));
        throttled.throttle_time_ms = 100;
        assert_eq!(round(&two, throttled), (2, 0, 0, 0));
        dropped.error_code = SourceErrorCode::FETCH_SESSION_ID_NOT_FOUND.0;
        assert_eq!(round(&two, dropped), (3, 0, 0, 0));
        assert_eq!(round(&two, fetch_response(2)), (0, 2, 0, 2));
    }
}
