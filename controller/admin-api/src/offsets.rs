//! `GET /v1/topics/{name}/offsets`, for which the brokers are asked at each request.

use std::collections::HashMap;

use axum::Json;
use axum::extract::State;
use chronik_controller_core::page::paginate;
use chronik_controller_core::sample::offset_distance;
use chronik_controller_core::sampler::describe_replicas;
use chronik_proto::v1::DescribedReplica;
use chronik_rest::error::{ApiError, ApiPath, ApiQuery};
use chronik_rest_types as dto;
use chronik_rest_types::PageQuery;
use chronik_types::cluster_image::Partition;
use chronik_types::id::{BrokerId, RaftGroupId};

use crate::api::AdminApiState;
use crate::catch_up::PartitionCatchUps;

/// Offsets and sizes of a topic's partitions, with each replica's lag and Raft positions.
#[utoipa::path(get, path = "/v1/topics/{name}/offsets", tag = "topics",
    params(("name" = String, Path, description = "Topic name"), PageQuery),
    responses((status = 200, body = dto::TopicOffsets)))]
pub async fn list_offsets(
    State(api): State<AdminApiState>,
    ApiPath(name): ApiPath<String>,
    ApiQuery(query): ApiQuery<PageQuery>,
) -> Result<Json<dto::TopicOffsets>, ApiError> {
    let image = api.controller.image();
    let topic = image
        .topic_by_name(&name)
        .ok_or_else(|| ApiError::unknown_topic(&name))?;
    let page = paginate(&query, topic.partitions.iter().collect(), |one| {
        (String::new(), one.partition.0.into())
    })?;
    let groups = Vec::from_iter(page.items.iter().map(|one| one.raft_group_id));
    let (replicas, catch_ups) = tokio::join!(
        describe_replicas(&api.controller, &image, &page.items),
        PartitionCatchUps::fetch(&api.controller, groups)
    );
    let offline = api.controller.metrics().offline_partitions();
    Ok(Json(dto::TopicOffsets {
        topic: name,
        topic_id: Some(topic.topic_id.0),
        partitions: page
            .items
            .iter()
            .map(|one| {
                partition_offsets(
                    one,
                    offline.contains(&image, topic, one),
                    &replicas,
                    &catch_ups,
                )
            })
            .collect(),
        next_page_token: page.next_page_token,
    }))
}

fn partition_offsets(
    partition: &Partition,
    offline: bool,
    described: &HashMap<(BrokerId, RaftGroupId), DescribedReplica>,
    catch_ups: &PartitionCatchUps,
) -> dto::PartitionOffsets {
    let on = |broker_id| described.get(&(broker_id, partition.raft_group_id));
    // The image learns of an election later than the brokers do.
    let claims = partition
        .brokers()
        .filter_map(|id| Some((on(id)?.log?.leader_epoch?, id)));
    let leader_id = claims
        .max()
        .filter(|(epoch, _)| *epoch >= partition.leader_epoch.0)
        .map(|(_, id)| id);
    let leader = leader_id.and_then(on);
    let log = leader.and_then(|leader| leader.log);
    let replicas = partition.brokers().map(|broker_id| {
        let replica = on(broker_id);
        dto::ReplicaOffsets {
            broker_id: broker_id.0,
            in_sync: partition.isr.contains(&broker_id),
            log_end_offset: replica.map(|one| one.log_end_offset),
            lag: replica
                .zip(log)
                .map(|(one, log)| offset_distance(one.log_end_offset, log.high_watermark)),
            size_bytes: replica.and_then(|one| Some(one.log?.size_bytes)),
            term: replica.map(|one| one.term),
            last_log_index: replica.and_then(|one| one.last_log_index),
            commit_index: replica.and_then(|one| one.commit_index),
            applied_index: replica.and_then(|one| one.applied_index),
            resting: replica.map(|one| one.is_resting),
            catch_up: catch_ups.replica_catch_up(partition.raft_group_id, broker_id.0),
        }
    });
    dto::PartitionOffsets {
        partition: partition.partition.0,
        leader: leader_id.or(partition.leader).map(|id| id.0),
        offline,
        start_offset: log.map(|log| log.start_offset),
        end_offset: log.map(|log| log.high_watermark),
        last_stable_offset: leader.map(|one| one.last_stable_offset),
        size_bytes: log.map(|log| log.size_bytes),
        replicas: replicas.collect(),
        target: crate::convert::move_target(partition),
    }
}

#[cfg(test)]
mod tests {
    use chronik_controller_fixtures::{image, partition_mut};
    use chronik_proto::v1::SampledLog;

    use super::*;

    #[test]
    fn lag_is_measured_against_the_newest_leader() {
        let replica = |broker, epoch, end| {
            let log = Some(SampledLog {
                leader_epoch: Some(epoch),
                high_watermark: end,
                ..Default::default()
            });
            (
                (BrokerId(broker), RaftGroupId(0)),
                DescribedReplica {
                    log,
                    log_end_offset: end + 1,
                    ..Default::default()
                },
            )
        };
        let described = [replica(1, 1, 4), replica(2, 2, 9)].into();
        let shown = partition_offsets(
            partition_mut(&mut image(3, &[&[1, 2, 3]]), 0),
            false,
            &described,
            &PartitionCatchUps::default(),
        );
        assert_eq!((shown.leader, shown.end_offset), (Some(2), Some(9)));
        let lags: Vec<_> = shown.replicas.iter().map(|one| one.lag).collect();
        assert_eq!(lags, [Some(4), Some(0), None]);
    }
}
