//! Converts the image, gRPC messages and the bucket's contents to the answers of the REST API.

use chronik_proto::v1;
use chronik_types::connection_limits::ConnectionLimits;
use chronik_types::{cluster_image as image, topic_config};

use super::dto;
use crate::sample::convert::is_tiered;
use crate::tier::contents::{Contents, Report};

pub fn topic_summary(image: &image::ClusterImage, topic: &image::Topic) -> dto::TopicSummary {
    dto::TopicSummary {
        name: topic.name.to_string(),
        topic_id: topic.topic_id.to_string(),
        partition_count: topic.partitions.len(),
        replication_factor: replication_factor(topic),
        internal: topic.is_internal(),
        tiered: is_tiered(image, topic),
        mirror: image.mirrored_by(topic.topic_id).map(str::to_owned),
    }
}

pub fn topic(image: &image::ClusterImage, topic: &image::Topic) -> dto::Topic {
    let has_no_effect = |name: &&String| topic_config::key(name).is_some_and(|key| !key.has_effect);
    dto::Topic {
        name: topic.name.to_string(),
        topic_id: topic.topic_id.to_string(),
        partition_count: topic.partitions.len(),
        replication_factor: replication_factor(topic),
        internal: topic.is_internal(),
        tiered: is_tiered(image, topic),
        mirror: image.mirrored_by(topic.topic_id).map(str::to_owned),
        configs: topic.configs.clone(),
        configs_without_effect: topic
            .configs
            .keys()
            .filter(has_no_effect)
            .cloned()
            .collect(),
        warnings: Vec::from_iter(
            (topic.partitions.iter())
                .any(image::Partition::has_two_replicas)
                .then(|| image::TWO_REPLICAS.to_owned()),
        ),
        partitions: topic.partitions.iter().map(partition).collect(),
    }
}

pub fn partition(partition: &image::Partition) -> dto::Partition {
    dto::Partition {
        partition: partition.partition.0,
        raft_group_id: Some(partition.raft_group_id.0),
        leader: partition.leader.map(|id| id.0),
        leader_epoch: partition.leader_epoch.0,
        partition_epoch: partition.partition_epoch.0,
        replicas: partition
            .replicas
            .iter()
            .map(|replica| replica.broker_id.0)
            .collect(),
        isr: partition.isr.iter().map(|id| id.0).collect(),
        adding: partition.adding().iter().map(|id| id.0).collect(),
        removing: partition.removing().iter().map(|id| id.0).collect(),
    }
}

pub fn gateway(gateway: &image::Gateway, urls: &v1::RestUrls) -> dto::Gateway {
    let endpoint = |e: &image::Endpoint| dto::Endpoint {
        host: e.host.clone(),
        port: e.port,
        listener: e.listener.as_ref().map(|one| one.name.clone()),
        protocol: e.listener.as_ref().map(|one| one.protocol.to_string()),
    };
    let addresses = |one: &v1::ListenerAddresses| dto::BrokerAddresses {
        listener: one.listener.clone(),
        form: one.form.clone(),
        value: (!one.value.is_empty()).then(|| one.value.clone()),
    };
    let report = urls.addresses.get(&gateway.gateway_id);
    let listeners = report.into_iter().flat_map(|report| &report.listeners);
    dto::Gateway {
        broker_addresses: listeners.map(addresses).collect(),
        gateway_id: gateway.gateway_id.clone(),
        incarnation_id: gateway.incarnation_id.to_string(),
        rack: gateway.rack.clone(),
        endpoints: gateway.endpoints.iter().map(endpoint).collect(),
        rest_url: urls.by_gateway.get(&gateway.gateway_id).cloned(),
    }
}

fn replication_factor(topic: &image::Topic) -> usize {
    topic
        .partitions
        .first()
        .map_or(0, |partition| partition.target_replicas().len())
}

pub fn reassignment(state: v1::ReassignmentState) -> dto::Reassignment {
    use v1::reassignment::Cause;
    let moving = state.reassignment.unwrap_or_default();
    let cause = match moving.cause() {
        Cause::Request => "request",
        Cause::Drain => "drain",
        Cause::Balance => "balance",
        Cause::Heal => "heal",
        Cause::Racks => "racks",
        Cause::Disk => "disk",
        Cause::Spread => "spread",
    };
    let replica = |replica: v1::move_progress::Replica| dto::ReplicaProgress {
        broker_id: replica.broker_id,
        lag_entries: replica.lag_entries,
        copy: replica.copy.map(|copy| dto::CopyProgress {
            copied_bytes: copy.copied_bytes,
            total_bytes: copy.total_bytes,
        }),
    };
    let progress = state.progress.map(|progress| dto::MoveProgress {
        log_entries: progress.log_entries,
        replicas: progress.replicas.into_iter().map(replica).collect(),
    });
    dto::Reassignment {
        topic: state.topic,
        partition: state.partition,
        adding: state.adding,
        removing: state.removing,
        active: moving.active,
        cause: cause.to_owned(),
        target: moving.target,
        original: moving.original,
        progress,
    }
}

pub fn drain_kind(drain: image::Drain) -> dto::DrainKind {
    match drain {
        image::Drain::None => dto::DrainKind::None,
        image::Drain::Leaders => dto::DrainKind::Leaders,
        image::Drain::Replicas => dto::DrainKind::Replicas,
    }
}

pub fn cluster_settings(
    settings: v1::ClusterSettings,
    image: &image::ClusterImage,
) -> dto::ClusterSettings {
    dto::ClusterSettings {
        reassignment_parallel_max: settings.reassignment_parallel_max,
        reassignment_bytes_per_second: settings.reassignment_bytes_per_second,
        leader_balance_enable: settings.leader_balance_enable,
        connection_limits: ConnectionLimits::of(&image.resource_configs).configs(),
    }
}

/// `known` is None if no leader has answered.
pub fn tier_partition(partition: i32, known: Option<&v1::TierPartition>) -> dto::TierPartition {
    let unknown = v1::TierPartition {
        log_start_offset: -1,
        local_start_offset: -1,
        bucket_end_offset: -1,
        high_watermark: -1,
        failure: "no leader answers".to_owned(),
        ..Default::default()
    };
    let known = known.unwrap_or(&unknown);
    dto::TierPartition {
        partition,
        log_start_offset: known.log_start_offset,
        local_start_offset: known.local_start_offset,
        bucket_end_offset: known.bucket_end_offset,
        high_watermark: known.high_watermark,
        local_bytes: known.local_bytes,
        bucket_bytes: known.bucket_bytes,
        waiting_bytes: known.waiting_bytes,
        waiting_ms: known.waiting_ms,
        failure: Some(known.failure.clone()).filter(|failure| !failure.is_empty()),
    }
}

pub fn bucket_contents(contents: Contents) -> dto::BucketContents {
    let backups = contents.backups.into_iter().map(|one| dto::BucketBackup {
        name: one.name,
        cluster_id: one.cluster_id,
        created_ms: one.created_ms,
        topic_count: one.topic_count,
        group_count: one.group_count,
    });
    let topics = contents.topics.into_iter().map(|one| dto::BucketTopic {
        topic_id: one.topic_id.0,
        name: one.name,
        cluster_id: one.cluster_id,
        partition_count: one.partition_count,
        size_bytes: one.size_bytes,
    });
    let damaged = contents.damaged.iter().map(ToString::to_string).collect();
    dto::BucketContents {
        backups: backups.collect(),
        topics: topics.collect(),
        damaged,
    }
}

pub fn tier_check(report: Report) -> dto::TierCheck {
    let problems = report
        .problems
        .into_iter()
        .map(|(topic, partition, detail)| dto::TierProblem {
            topic,
            partition,
            detail,
        });
    dto::TierCheck {
        partition_count: report.partition_count,
        object_count: report.object_count,
        problems: problems.collect(),
        orphan_count: report.orphans.len(),
        orphan_bytes: report.orphans.iter().map(|orphan| orphan.size_bytes).sum(),
    }
}

pub fn mounted_topic(topic: v1::TopicFromBucket) -> dto::MountedTopic {
    dto::MountedTopic {
        name: topic.name,
        partition_count: topic.partition_count,
        outcome: topic.outcome,
        warnings: None,
        size_bytes: topic.size_bytes,
    }
}

pub fn left_out_topic(topic: v1::LeftOutTopic) -> dto::LeftOutTopic {
    dto::LeftOutTopic {
        topic_id: topic.topic_id,
        name: topic.name,
        reason: topic.reason,
        damaged: topic.is_damaged,
    }
}
