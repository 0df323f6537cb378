//! What a partition's leader does for transaction coordinators and for operators: it ends transactions, and lists the
//! partition's producers.
//!
//! Invariant: each marker gets one result, in request order. A marker is reported as written only once it is committed.

use chronik_proto::v1;
use chronik_storage::producer_state::{Marker, ProducerDescription};
use chronik_types::epoch::ProducerEpoch;
use chronik_types::id::{ProducerId, RaftGroupId};
use chronik_types::offset::Offset;
use futures::future::join_all;

use crate::replica::AppendError;
use crate::replicas::Replicas;
use crate::rpc::error::WireError;

pub async fn write_markers(
    replicas: &Replicas,
    markers: Vec<v1::PartitionMarker>,
) -> Vec<v1::PartitionMarkerResult> {
    join_all(markers.iter().map(|marker| write_marker(replicas, marker))).await
}

async fn write_marker(
    replicas: &Replicas,
    asked: &v1::PartitionMarker,
) -> v1::PartitionMarkerResult {
    match append_marker(replicas, asked).await {
        Ok(_) => v1::PartitionMarkerResult::default(),
        Err(failed) => v1::PartitionMarkerResult {
            error: failed.error.into(),
            error_message: failed.message,
            leader: failed.leader,
            last_marker: failed.last_marker.0,
        },
    }
}

async fn append_marker(
    replicas: &Replicas,
    asked: &v1::PartitionMarker,
) -> Result<Offset, WireError> {
    let marker = marker(asked).ok_or_else(|| {
        let message = format!("producer epoch {} is invalid", asked.producer_epoch);
        WireError::invalid_request(message)
    })?;
    let replica = replicas.get(RaftGroupId(asked.raft_group_id));
    let replica = replica.ok_or_else(WireError::unknown_partition)?;
    replica.append_marker(None, marker).await.map_err(|error| {
        if matches!(error, AppendError::NotLeader { .. }) {
            replicas.miss_leader(replica.group_id());
        }
        WireError::of(&replica, &error)
    })
}

/// None: the producer epoch is not valid.
fn marker(asked: &v1::PartitionMarker) -> Option<Marker> {
    let epoch = i16::try_from(asked.producer_epoch).ok();
    Some(Marker {
        producer_id: ProducerId(asked.producer_id),
        producer_epoch: ProducerEpoch(epoch.filter(|epoch| *epoch >= 0)?),
        coordinator_epoch: asked.coordinator_epoch,
        is_commit: asked.commit,
        transaction_version: asked.transaction_version,
        after: asked.last_marker.map(Offset),
    })
}

pub async fn describe_producers(replicas: &Replicas, raft_group_id: u64) -> v1::PartitionProducers {
    let described = match replicas.get(RaftGroupId(raft_group_id)) {
        None => Err(WireError::unknown_partition()),
        Some(replica) => {
            let described = replica.describe_producers().await;
            described.map_err(|error| WireError::of(&replica, &error))
        }
    };
    match described {
        Ok(producers) => v1::PartitionProducers {
            raft_group_id,
            producers: producers.iter().map(active_producer).collect(),
            ..Default::default()
        },
        Err(failed) => v1::PartitionProducers {
            raft_group_id,
            error: failed.error.into(),
            error_message: failed.message,
            producers: Vec::new(),
            leader: failed.leader,
        },
    }
}

fn active_producer(producer: &ProducerDescription) -> v1::ActiveProducer {
    v1::ActiveProducer {
        producer_id: producer.producer_id.0,
        producer_epoch: producer.epoch.0.into(),
        last_sequence: producer.last_sequence.unwrap_or(-1),
        last_timestamp_ms: producer.last_seen_ms,
        coordinator_epoch: producer.coordinator_epoch,
        transaction_start_offset: producer.transaction_start.map_or(-1, |start| start.0),
    }
}
