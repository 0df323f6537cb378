//! Converts the image and gRPC messages to the responses of the REST API.

use chronik_controller_core::offline::OfflinePartitions;
use chronik_controller_core::sample::convert::{is_tiered, topic_retention};
use chronik_controller_core::visible::VisibleResources;
use chronik_proto::v1;
use chronik_rest_types as dto;
use chronik_types::connection_limits::ConnectionLimits;
use chronik_types::id::RaftGroupId;
use chronik_types::resource_configs::split_list;
use chronik_types::{cluster_image as image, topic_config};

use crate::catch_up::PartitionCatchUps;

pub fn topic_summary(
    image: &image::ClusterImage,
    topic: &image::Topic,
    offline: &OfflinePartitions,
    visible: &VisibleResources,
) -> dto::TopicSummary {
    let shows_configs = visible.includes_topic_configs(&topic.name);
    dto::TopicSummary {
        name: topic.name.to_string(),
        topic_id: topic.topic_id.to_string(),
        partition_count: topic.partitions.len(),
        replication_factor: replication_factor(topic),
        offline_count: Some(offline.count_in_topic(image, topic)),
        internal: topic.is_internal(),
        tiered: shows_configs && is_tiered(image, topic),
        mirror: image
            .write_blocking_mirror(topic.topic_id)
            .filter(|_| shows_configs)
            .map(str::to_owned),
        retention: shows_configs.then(|| topic_retention(image, topic)),
        holds_schemas: topic_config::is_registry_store(&topic.configs),
    }
}

pub fn topic_to_dto(
    image: &image::ClusterImage,
    topic: &image::Topic,
    offline: &OfflinePartitions,
) -> dto::Topic {
    let has_no_effect =
        |name: &&String| topic_config::find_key(name).is_some_and(|key| !key.has_effect);
    dto::Topic {
        name: topic.name.to_string(),
        topic_id: topic.topic_id.to_string(),
        partition_count: topic.partitions.len(),
        replication_factor: replication_factor(topic),
        internal: topic.is_internal(),
        tiered: is_tiered(image, topic),
        mirror: image
            .write_blocking_mirror(topic.topic_id)
            .map(str::to_owned),
        configs: topic.configs.clone(),
        configs_without_effect: topic
            .configs
            .keys()
            .filter(has_no_effect)
            .cloned()
            .collect(),
        warnings: topic_warnings(image, topic),
        partitions: (topic.partitions.iter())
            .map(|one| partition_to_dto(one, offline.contains(image, topic, one)))
            .collect(),
    }
}

fn topic_warnings(image: &image::ClusterImage, topic: &image::Topic) -> Vec<String> {
    let mut warnings = Vec::from_iter(
        (topic.partitions.iter())
            .any(image::Partition::has_two_replicas)
            .then(|| image::TWO_REPLICAS_WARNING.to_owned()),
    );
    let in_force = image.configs_with_defaults(topic, None);
    for name in topic.configs.keys().filter(|_| !topic.is_internal()) {
        if let Some(policy) = topic_config::missing_cleanup_policy(&in_force, name) {
            warnings.push(format!(
                "{name} has no effect while cleanup.policy does not include {policy}"
            ));
        }
    }
    let racks = topic_config::effective_value(&topic.configs, topic_config::LEADER_RACKS);
    for rack in split_list(racks) {
        let mut brokers = image.brokers.values();
        if !brokers.any(|broker| broker.rack.as_deref() == Some(rack)) {
            warnings.push(format!(
                "leader.racks names '{rack}', but no broker is in that rack"
            ));
        }
    }
    warnings
}

pub fn partition_to_dto(partition: &image::Partition, offline: bool) -> dto::Partition {
    dto::Partition {
        partition: partition.partition.0,
        raft_group_id: partition.raft_group_id.0,
        leader: partition.leader.map(|id| id.0),
        leader_epoch: partition.leader_epoch.0,
        partition_epoch: partition.partition_epoch.0,
        replicas: partition
            .replicas
            .iter()
            .map(|replica| replica.broker_id.0)
            .collect(),
        isr: partition.isr.iter().map(|id| id.0).collect(),
        offline,
        adding: partition.adding_brokers().iter().map(|id| id.0).collect(),
        removing: partition.removing_brokers().iter().map(|id| id.0).collect(),
        target: move_target(partition),
    }
}

pub fn move_target(partition: &image::Partition) -> Option<Vec<i32>> {
    let moving = partition.reassignment.as_ref()?;
    Some(moving.target.iter().map(|id| id.0).collect())
}

pub fn gateway_to_dto(gateway: &image::Gateway, urls: &v1::RestUrls) -> dto::Gateway {
    let endpoint = |e: &image::GatewayEndpoint| dto::Endpoint {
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

pub fn reassignment_to_dto(
    state: v1::ReassignmentState,
    catch_ups: &PartitionCatchUps,
) -> dto::Reassignment {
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
    let replica = |group, replica: &v1::move_progress::Replica| dto::ReplicaProgress {
        broker_id: replica.broker_id,
        lag_entries: replica.lag_entries,
        copy: replica.copy.map(|copy| dto::CopyProgress {
            copied_bytes: copy.copied_bytes,
            total_bytes: copy.total_bytes,
        }),
        catch_up: catch_ups.replica_catch_up(RaftGroupId(group), replica.broker_id),
    };
    let progress = state.progress.map(|progress| dto::MoveProgress {
        log_entries: progress.log_entries,
        replicas: (progress.replicas.iter())
            .map(|one| replica(progress.raft_group_id, one))
            .collect(),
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

pub fn drain_kind(drain: image::DrainMode) -> dto::DrainKind {
    match drain {
        image::DrainMode::None => dto::DrainKind::None,
        image::DrainMode::Leaders => dto::DrainKind::Leaders,
        image::DrainMode::Replicas => dto::DrainKind::Replicas,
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
        connection_limits: ConnectionLimits::from_configs(&image.resource_configs).configs(),
    }
}
