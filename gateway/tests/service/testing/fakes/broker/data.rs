//! A fake broker's `Data` service: responds to produce requests according to its mode, and
//! fetches from the records it was given.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_proto::pieces::{FetchResponseSplitter, PIECE_BYTES};
use chronik_proto::v1::{self, PartitionError};
use futures::StreamExt;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

use super::{BrokerService, HIGH_WATERMARK, ProduceMode};
use crate::testing::fakes::{Outgoing, RpcResult};

impl BrokerService {
    fn opened<T: Send + 'static>(
        &self,
        responses: mpsc::Receiver<Result<T, Status>>,
    ) -> Response<Outgoing<T>> {
        let mut response = Response::new(ReceiverStream::new(responses).boxed());
        if let Some(count) = *self.state.shards.lock() {
            response
                .metadata_mut()
                .insert("chronik-shards", count.into());
        }
        response
    }

    fn messages(&self, response: v1::FetchResponse) -> Vec<v1::FetchResponse> {
        if response.record_bytes() <= PIECE_BYTES || self.state.shards.lock().is_none() {
            return vec![response];
        }
        let mut cut = FetchResponseSplitter::new(response);
        std::iter::successors(Some(cut.next_message()), |last| {
            (!last.piece.is_empty()).then(|| cut.next_message())
        })
        .collect()
    }

    fn produced(&self, request: &v1::ProduceRequest) -> v1::ProduceResponse {
        let mut mode = self.state.mode.lock();
        let is_confirmed = request.partitions.iter().any(|p| p.confirmation.is_some());
        if is_confirmed && *mode == ProduceMode::Unconfirmed {
            *mode = ProduceMode::Respond;
        }
        let mut epochs = request.partitions.iter().filter_map(|p| p.leader_epoch);
        let (error, leader) = match &*mode {
            _ if epochs.any(|epoch| epoch < 0) => (PartitionError::NotLeader, None),
            ProduceMode::Refuse(error, leader) => (*error, *leader),
            ProduceMode::Unconfirmed => (PartitionError::TransactionUnconfirmed, None),
            _ => (PartitionError::None, None),
        };
        let partitions = request
            .partitions
            .iter()
            .map(|p| v1::PartitionProduceResult {
                raft_group_id: p.raft_group_id,
                error: error.into(),
                base_offset: request.request_id as i64,
                log_append_time_ms: -1,
                last_marker: 42,
                leader,
                ..Default::default()
            });
        v1::ProduceResponse {
            request_id: request.request_id,
            partitions: partitions.collect(),
        }
    }

    fn fetched(&self, request_id: u64, start: &v1::FetchStart) -> v1::FetchResponse {
        let records = self.state.records.lock();
        let aborted = self.state.aborted.lock();
        let ends = self.state.high_watermarks.lock();
        let partitions = start.partitions.iter().map(|p| {
            let (error, leader) = self.leadership(p.raft_group_id);
            let high_watermark = *ends.get(&p.raft_group_id).unwrap_or(&HIGH_WATERMARK);
            let batch = records.get(&p.raft_group_id).filter(|_| leader.is_none());
            let size = batch.map_or(0, |batch| batch.len() as u32);
            let fits = *self.state.ignores_first_batch_max.lock()
                || size <= start.max_bytes
                || start.first_batch_max_bytes.is_none_or(|max| size <= max);
            v1::PartitionFetchResult {
                withheld_bytes: if fits { 0 } else { size },
                raft_group_id: p.raft_group_id,
                error: error.into(),
                high_watermark,
                last_stable_offset: high_watermark - 1,
                records: batch.filter(|_| fits).cloned().into_iter().collect(),
                aborted_transactions: match start.read_committed {
                    true => aborted.get(&p.raft_group_id).cloned().unwrap_or_default(),
                    false => Vec::new(),
                },
                leader,
                ..Default::default()
            }
        });
        v1::FetchResponse {
            request_id,
            partitions: partitions.collect(),
            ..Default::default()
        }
    }

    /// Gives `start` all partitions of its session, and returns those that it has named itself. `None`: no session.
    fn in_session(&self, start: &mut v1::FetchStart) -> Option<Vec<v1::PartitionFetch>> {
        let mut session = self.state.session.lock();
        let kept = session.as_mut()?;
        if start.begins_session {
            kept.clone_from(&start.partitions);
            return Some(kept.clone());
        }
        let change = start.session.take().filter(|_| !kept.is_empty())?;
        kept.retain(|one| !change.forgotten.contains(&one.raft_group_id));
        for ask in &change.partitions {
            let group = ask.raft_group_id;
            match kept.iter().position(|one| one.raft_group_id == group) {
                Some(position) => kept[position] = *ask,
                None => kept.push(*ask),
            }
        }
        start.partitions.clone_from(kept);
        Some(change.partitions)
    }

    fn shared(&self, request_id: u64, request: v1::ShareRequest) -> v1::FetchResponse {
        let records = self.state.records.lock();
        let partitions = request.partitions.iter().map(|p| {
            let mut result = v1::PartitionShareResult::default();
            if let Some(batch) = records.get(&p.raft_group_id).filter(|_| p.is_fetched) {
                let size = batch.len() as u32;
                if request.first_batch_max_bytes.is_some_and(|max| size > max) {
                    result.withheld_bytes = size;
                } else {
                    (result.records, result.acquired) =
                        (vec![batch.clone()], vec![Default::default()]);
                }
            }
            result
        });
        let share = v1::ShareResponse {
            lock_duration_ms: 0,
            partitions: partitions.collect(),
        };
        self.state.shared.lock().extend(request.partitions);
        v1::FetchResponse {
            request_id,
            share: Some(share),
            ..Default::default()
        }
    }

    /// The error of a partition that another broker leads, with that leader.
    fn leadership(&self, raft_group_id: u64) -> (PartitionError, Option<v1::Leader>) {
        match self.state.not_leader_of.lock().get(&raft_group_id) {
            Some(leader) => (PartitionError::NotLeader, Some(*leader)),
            None => (PartitionError::None, None),
        }
    }
}

#[tonic::async_trait]
impl v1::data_server::Data for BrokerService {
    type ProduceStream = Outgoing<v1::ProduceResponse>;
    type FetchStream = Outgoing<v1::FetchResponse>;

    async fn produce(
        &self,
        request: Request<Streaming<v1::ProduceRequest>>,
    ) -> RpcResult<Self::ProduceStream> {
        let shard = request
            .metadata()
            .get("chronik-shard")
            .and_then(|index| index.to_str().ok()?.parse().ok());
        let mut incoming = request.into_inner();
        let (sender, receiver) = mpsc::channel(16);
        let service = self.clone();
        tokio::spawn(async move {
            let mut held = Vec::new();
            while let Some(Ok(request)) = incoming.next().await {
                let mode = service.state.mode.lock().clone();
                service.state.produced_on.lock().push(shard);
                service.state.produced.lock().push(request.clone());
                service.state.changed.notify_waiters();
                match mode {
                    _ if request.acks == 0 => {}
                    ProduceMode::Respond | ProduceMode::Refuse(..) | ProduceMode::Unconfirmed => {
                        let _ = sender.send(Ok(service.produced(&request))).await;
                    }
                    ProduceMode::HoldOnly(group)
                        if request.partitions[0].raft_group_id != group =>
                    {
                        let _ = sender.send(Ok(service.produced(&request))).await;
                    }
                    ProduceMode::Reverse(count) => {
                        held.push(request);
                        if held.len() == count {
                            for request in held.drain(..).rev() {
                                let _ = sender.send(Ok(service.produced(&request))).await;
                            }
                        }
                    }
                    ProduceMode::Silent => {}
                    ProduceMode::Hold | ProduceMode::HoldOnly(_) => {
                        let (service, sender) = (service.clone(), sender.clone());
                        tokio::spawn(async move {
                            service.state.released.cancelled().await;
                            let _ = sender.send(Ok(service.produced(&request))).await;
                        });
                    }
                    ProduceMode::Break => return,
                }
            }
        });
        Ok(self.opened(receiver))
    }

    async fn fetch(
        &self,
        request: Request<Streaming<v1::FetchRequest>>,
    ) -> RpcResult<Self::FetchStream> {
        let mut incoming = request.into_inner();
        let (sender, receiver) = mpsc::channel(16);
        let service = self.clone();
        tokio::spawn(async move {
            let mut polls: BTreeMap<u64, CancellationToken> = BTreeMap::new();
            while let Some(Ok(request)) = incoming.next().await {
                let id = request.request_id;
                match request.kind.unwrap() {
                    v1::fetch_request::Kind::Finish(_) => {
                        *service.state.finished.lock() += 1;
                        if let Some(poll) = polls.remove(&id) {
                            poll.cancel();
                        }
                    }
                    v1::fetch_request::Kind::Share(share) => {
                        let _ = sender.send(Ok(service.shared(id, share))).await;
                    }
                    v1::fetch_request::Kind::Start(mut start) => {
                        let is_held = *service.state.holds_fetches.lock();
                        service.state.fetches.lock().push(start.clone());
                        let changed = service.in_session(&mut start);
                        let finish = CancellationToken::new();
                        polls.insert(id, finish.clone());
                        let (service, sender) = (service.clone(), sender.clone());
                        tokio::spawn(async move {
                            if is_held {
                                service.state.released.cancelled().await;
                            }
                            let mut response = service.fetched(id, &start);
                            let is_new = |p: &v1::PartitionFetchResult| {
                                p.error() != PartitionError::None
                                    || !p.records.is_empty()
                                    || p.withheld_bytes > 0
                            };
                            if let Some(changed) = changed {
                                response.session_id = "id".into();
                                let mut reported = service.state.reported.lock();
                                response.partitions.retain(|p| {
                                    let (group, end) = (p.raft_group_id, p.high_watermark);
                                    reported.insert(group, end) != Some(end)
                                        || is_new(p)
                                        || changed.iter().any(|c| c.raft_group_id == group)
                                });
                            }
                            if !start.partitions.is_empty()
                                && !response.partitions.iter().any(is_new)
                            {
                                let wait = Duration::from_millis(u64::from(start.max_wait_ms));
                                let _ = tokio::time::timeout(wait, finish.cancelled()).await;
                            }
                            for message in service.messages(response) {
                                let _ = sender.send(Ok(message)).await;
                            }
                        });
                    }
                }
            }
        });
        Ok(self.opened(receiver))
    }

    async fn list_offsets(
        &self,
        request: Request<v1::ListOffsetsRequest>,
    ) -> RpcResult<v1::ListOffsetsResponse> {
        let partitions = request.into_inner().partitions.into_iter().map(|p| {
            let (error, leader) = self.leadership(p.raft_group_id);
            let start = self.state.log_start.lock().filter(|_| p.timestamp == -2);
            v1::PartitionListOffsetsResult {
                raft_group_id: p.raft_group_id,
                error: error.into(),
                offset: start.unwrap_or(100 + i64::from(self.broker_id)),
                timestamp: -1,
                leader_epoch: 3,
                leader,
                ..Default::default()
            }
        });
        Ok(Response::new(v1::ListOffsetsResponse {
            partitions: partitions.collect(),
        }))
    }

    async fn offset_for_leader_epoch(
        &self,
        request: Request<v1::OffsetForLeaderEpochRequest>,
    ) -> RpcResult<v1::OffsetForLeaderEpochResponse> {
        let partitions =
            request
                .into_inner()
                .partitions
                .into_iter()
                .map(|p| v1::PartitionEpochEndOffset {
                    raft_group_id: p.raft_group_id,
                    end: Some(v1::EpochEndOffset {
                        leader_epoch: p.leader_epoch,
                        end_offset: 9,
                    }),
                    ..Default::default()
                });
        Ok(Response::new(v1::OffsetForLeaderEpochResponse {
            partitions: partitions.collect(),
        }))
    }

    async fn write_markers(
        &self,
        request: Request<v1::WriteMarkersRequest>,
    ) -> RpcResult<v1::WriteMarkersResponse> {
        let markers = request.into_inner().markers;
        let results = markers.iter().map(|marker| {
            let (error, leader) = self.leadership(marker.raft_group_id);
            v1::PartitionMarkerResult {
                error: error.into(),
                leader,
                ..Default::default()
            }
        });
        let results = results.collect();
        self.state.markers.lock().extend(markers);
        Ok(Response::new(v1::WriteMarkersResponse { results }))
    }

    async fn describe_producers(
        &self,
        request: Request<v1::DescribeProducersRequest>,
    ) -> RpcResult<v1::DescribeProducersResponse> {
        let groups = request.into_inner().raft_group_ids.into_iter();
        let partitions = groups.map(|raft_group_id| v1::PartitionProducers {
            raft_group_id,
            error: self.leadership(raft_group_id).0.into(),
            producers: vec![v1::ActiveProducer {
                producer_id: 7,
                producer_epoch: 3,
                last_sequence: 11,
                last_timestamp_ms: 1234,
                coordinator_epoch: -1,
                transaction_start_offset: 5,
            }],
            ..Default::default()
        });
        Ok(Response::new(v1::DescribeProducersResponse {
            partitions: partitions.collect(),
        }))
    }

    async fn describe_logs(
        &self,
        _request: Request<v1::DescribeLogsRequest>,
    ) -> RpcResult<v1::DescribeLogsResponse> {
        Ok(Response::new(v1::DescribeLogsResponse {
            folder: "/data".to_owned(),
            total_bytes: 1000,
            available_bytes: 400,
            // The second log belongs to no topic in the gateway's image.
            logs: [11, 999]
                .map(|raft_group_id| v1::LogDescription {
                    raft_group_id,
                    size_bytes: 70,
                    offset_lag: 2,
                })
                .to_vec(),
        }))
    }

    /// Every log ends at offset 50.
    async fn delete_records(
        &self,
        request: Request<v1::DeleteRecordsRequest>,
    ) -> RpcResult<v1::DeleteRecordsResponse> {
        const END: i64 = 50;
        let request = request.into_inner();
        let partitions = request.partitions.into_iter().map(|p| {
            let error = if request.timeout_ms == 0 {
                // A commit takes a moment.
                PartitionError::TimedOut
            } else if p.before_offset > END {
                PartitionError::OffsetOutOfRange
            } else {
                PartitionError::None
            };
            v1::PartitionDeleteRecordsResult {
                raft_group_id: p.raft_group_id,
                error: error.into(),
                log_start_offset: if p.before_offset == -1 {
                    END
                } else {
                    p.before_offset
                },
                ..Default::default()
            }
        });
        Ok(Response::new(v1::DeleteRecordsResponse {
            partitions: partitions.collect(),
        }))
    }
}
