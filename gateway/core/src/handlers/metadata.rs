//! Metadata, versions 0 to 13: the nodes that the client sees, and topics as the image has them.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Instant;

use chronik_security::acl::{CLUSTER, ResourceType};
use chronik_types::cluster_image::{ClusterImage, Partition, Topic};
use chronik_types::id::{BrokerId, TopicId};
use chronik_types::topic_name;
use chronik_types::topic_name::CONSUMER_OFFSETS;

use super::resolve;
use crate::addresses::AddressView;
use crate::authorization::needs::metadata::{
    CREATE_CLUSTER, CREATE_TOPIC, DESCRIBE_CLUSTER, DESCRIBE_TOPIC,
};
use crate::error::ErrorCode;
use crate::metadata_cache::CachedMetadata;
use crate::protocol::messages::metadata_request::MetadataRequestTopic;
use crate::protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use crate::protocol::messages::{self as m, StrBytes};
use crate::protocol::produce::TopicKey;
use crate::services::{CREATION_WAIT, GatewayServices, RequestContext};

/// First version that may name topics by id. The two before it have the field, but no way to report an unknown id.
const TOPIC_IDS_FROM: i16 = 12;

pub async fn handle(context: RequestContext, request: m::MetadataRequest) -> m::MetadataResponse {
    let services = &context.services;
    let version = context.version;
    if version < TOPIC_IDS_FROM && request.topics.iter().flatten().any(is_requested_by_id) {
        return invalid_request_response(request);
    }
    // A gateway that has just started may not have received the brokers yet (see `broker_nodes`).
    services
        .wait_for_image(|snapshot| !snapshot.image.brokers.is_empty())
        .await;
    let mut requested = requested_topics(&request, version);
    let mut denied = Vec::new();
    if let Some(keys) = &mut requested {
        let snapshot = services.cache.load();
        let is_denied = |key: &mut TopicKey| {
            resolve::authorize_topic(&context, DESCRIBE_TOPIC, &snapshot, key).is_err()
        };
        denied.extend(keys.extract_if(.., is_denied));
    }
    let may_create = request.allow_auto_topic_creation || version < 4;
    let mut failed = HashMap::new();
    if may_create && let Some(keys) = &requested {
        create_missing_topics(&context, keys, &mut failed).await;
    }
    await_leaders(services, requested.as_deref()).await;
    let snapshot = services.cache.load();
    let alive = live_brokers(services, &snapshot.image);
    let awaits_creation = may_create && requested.is_some();
    let mut topics = describe_topics(&context, &snapshot, &alive, requested, &failed);
    if awaits_creation {
        topics.iter_mut().for_each(fail_if_never_led);
    }
    let denial = ErrorCode::TopicAuthorizationFailed;
    topics.extend(denied.iter().map(|key| failed_topic(key, denial)));
    if request.include_topic_authorized_operations {
        for topic in &mut topics {
            if let Some(name) = &topic.name
                && topic.error_code != denial.code()
            {
                topic.topic_authorized_operations =
                    context.authorized_operations(ResourceType::Topic, name);
            }
        }
    }
    let mut response = message!(m::MetadataResponse {
        brokers: broker_nodes(&context, &snapshot, &alive),
        cluster_id: snapshot
            .has_image()
            .then(|| snapshot.image.cluster_id.as_str().into()),
        controller_id: context.origin.address_view(&snapshot).controller_id(),
        topics: topics,
    });
    if request.include_cluster_authorized_operations && (8..=10).contains(&version) {
        response.cluster_authorized_operations =
            context.authorized_cluster_operations(DESCRIBE_CLUSTER);
    }
    response
}

/// `failed` has the errors of the topics that could not be created.
fn describe_topics(
    context: &RequestContext,
    snapshot: &CachedMetadata,
    alive: &BTreeSet<BrokerId>,
    requested: Option<Vec<TopicKey>>,
    failed: &HashMap<TopicKey, ErrorCode>,
) -> Vec<MetadataResponseTopic> {
    let (services, view) = (&context.services, context.origin.address_view(snapshot));
    let describe_one =
        |topic: &Arc<Topic>| describe_topic(services, &view, alive, topic, context.version);
    let is_shown = |topic: &&Arc<Topic>| context.is_allowed(DESCRIBE_TOPIC, &topic.name);
    let Some(keys) = requested else {
        let all = all_topics(snapshot).into_iter();
        return all.filter(is_shown).map(describe_one).collect();
    };
    let one = |key| match resolve::topic(snapshot, key) {
        Ok(topic) if is_shown(&topic) => describe_one(topic),
        // Its id was still unknown when the request was authorized.
        Ok(_) => failed_topic(key, ErrorCode::TopicAuthorizationFailed),
        Err(missing) => {
            let code = failed.get(key).copied();
            failed_topic(
                key,
                code.or_else(|| invalid_name_error(key)).unwrap_or(missing),
            )
        }
    };
    keys.iter().map(one).collect()
}

/// Brokers that can serve. While the controllers are unavailable, a broker that has come back stays fenced, but may
/// lead.
pub fn live_brokers(services: &GatewayServices, image: &ClusterImage) -> BTreeSet<BrokerId> {
    let is_back = |id| {
        services.controller_availability.is_unavailable() && services.router.has_leader_hint(id)
    };
    let brokers = image
        .brokers
        .values()
        .filter(|broker| !broker.fenced || is_back(broker.broker_id));
    brokers.map(|broker| broker.broker_id).collect()
}

/// Java's admin client sends an empty name beside an id, so the id counts if there is one.
fn is_requested_by_id(topic: &MetadataRequestTopic) -> bool {
    topic.name.is_none() || !m::uuid(topic.topic_id).is_nil()
}

fn invalid_request_response(request: m::MetadataRequest) -> m::MetadataResponse {
    let topics = request.topics.into_iter().flatten().map(|topic| {
        message!(MetadataResponseTopic {
            error_code: ErrorCode::InvalidRequest.code(),
            name: Some(topic.name.unwrap_or_default()),
            topic_id: topic.topic_id,
        })
    });
    message!(m::MetadataResponse {
        topics: topics.collect()
    })
}

/// The requested topics, each once; `None` for all topics.
fn requested_topics(request: &m::MetadataRequest, version: i16) -> Option<Vec<TopicKey>> {
    let topics = request.topics.as_ref()?;
    if version == 0 && topics.is_empty() {
        return None;
    }
    let key = |topic: &MetadataRequestTopic| match &topic.name {
        Some(name) if !is_requested_by_id(topic) => TopicKey::Name(name.clone()),
        _ => TopicKey::Id(m::uuid(topic.topic_id)),
    };
    let mut seen = HashSet::new();
    let keys = topics.iter().map(key);
    Some(keys.filter(|key| seen.insert(key.clone())).collect())
}

/// Waits, within bounds, until existing topics have leaders. `keys` is `None` for all topics.
async fn await_leaders(services: &GatewayServices, keys: Option<&[TopicKey]>) {
    let select_topics = |image: &ClusterImage| match keys {
        None => image.topics.keys().copied().collect(),
        Some(keys) => keys
            .iter()
            .filter_map(|key| resolve_topic_id(image, key))
            .collect(),
    };
    let led = services.first_leaders.wait(&services.cache, select_topics);
    services
        .controller_availability
        .run_while_available(led)
        .await;
}

/// The waits for a new topic's leaders are limited, and are skipped while the controllers are unavailable. A client
/// that awaits the topic's creation then has to ask again, as in Kafka.
fn fail_if_never_led(topic: &mut MetadataResponseTopic) {
    let was_led = |p: &MetadataResponsePartition| p.leader_id >= 0 || p.leader_epoch > 0;
    if topic.error_code == 0 && !topic.partitions.iter().any(was_led) {
        topic.error_code = ErrorCode::LeaderNotAvailable.code();
        topic.partitions.clear();
    }
}

fn resolve_topic_id(image: &ClusterImage, key: &TopicKey) -> Option<TopicId> {
    match key {
        TopicKey::Name(name) => image.topic_by_name(name).map(|topic| topic.topic_id),
        TopicKey::Id(id) => Some(TopicId(*id)),
    }
}

/// The error for a topic name that can never exist. Clients do not retry it.
fn invalid_name_error(key: &TopicKey) -> Option<ErrorCode> {
    let TopicKey::Name(name) = key else {
        return None;
    };
    topic_name::check(name)
        .is_err()
        .then_some(ErrorCode::InvalidTopic)
}

async fn create_missing_topics(
    context: &RequestContext,
    keys: &[TopicKey],
    failed: &mut HashMap<TopicKey, ErrorCode>,
) {
    let services = &context.services;
    let began = Instant::now();
    for key in keys {
        let TopicKey::Name(name) = key else { continue };

        if services.cache.load().image.topic_by_name(name).is_some() {
            continue;
        }
        // The topics of coordinators do not depend on the setting. Without it, a missing right is no error.
        let is_internal =
            [CONSUMER_OFFSETS, topic_name::TRANSACTION_STATE].contains(&name.as_str());
        let has_right = || {
            context.is_allowed(CREATE_CLUSTER, CLUSTER) || context.is_allowed(CREATE_TOPIC, name)
        };
        if !(services.config.auto_create_topics_enable || is_internal && has_right()) {
            continue;
        }
        let allowed = context.authorize_cluster_or_resource(CREATE_CLUSTER, CREATE_TOPIC, name);
        let created = if let Some(code) = allowed.err().or(invalid_name_error(key)) {
            Err(code)
        } else if &**name == CONSUMER_OFFSETS {
            services.ensure_offsets_topic().await
        } else if &**name == topic_name::TRANSACTION_STATE {
            services.ensure_transactions_topic().await
        } else if began.elapsed() < CREATION_WAIT && context.throttle.try_charge_mutation(1) {
            let created = services.auto_create_topic(name).await;
            let topic = created.iter().filter_map(|s| s.image.topic_by_name(name));
            context
                .throttle
                .reconcile_mutations(topic.map(|topic| topic.partitions.len() as i32));
            created
        } else {
            // The client's next request creates the rest.
            Err(ErrorCode::LeaderNotAvailable)
        };
        if let Err(code) = created {
            failed.insert(key.clone(), code);
        }
    }
}

fn all_topics(snapshot: &CachedMetadata) -> Vec<&Arc<Topic>> {
    let mut topics: Vec<&Arc<Topic>> = snapshot.image.topics.values().collect();
    topics.sort_by_cached_key(|&topic| &*topic.name);
    topics
}

/// The live brokers or, if there are none, all brokers. Their addresses are those of gateways, so they still work.
/// After a response that names topics but no broker, librdkafka may have no address left, and never asks again.
fn broker_nodes(
    context: &RequestContext,
    snapshot: &CachedMetadata,
    alive: &BTreeSet<BrokerId>,
) -> Vec<MetadataResponseBroker> {
    let listed = snapshot.image.brokers.keys().copied();
    let listed = listed.filter(|id| alive.is_empty() || alive.contains(id));
    let view = context.origin.address_view(snapshot);
    let nodes = view.nodes(listed).into_iter().map(|node| {
        message!(MetadataResponseBroker {
            node_id: node.broker_id,
            host: node.host.into(),
            port: i32::from(node.port),
            rack: node.rack.map(StrBytes::from),
        })
    });
    nodes.collect()
}

fn failed_topic(key: &TopicKey, code: ErrorCode) -> MetadataResponseTopic {
    let mut topic = message!(MetadataResponseTopic {
        error_code: code.code()
    });
    match key {
        TopicKey::Name(name) => topic.name = Some(name.clone()),
        TopicKey::Id(id) => {
            // From version 12 on, a topic that was requested by an unknown id has no name.
            topic.name = None;
            topic.topic_id = m::wire_uuid(*id);
        }
    }
    topic
}

fn describe_topic(
    services: &GatewayServices,
    view: &AddressView<'_>,
    alive: &BTreeSet<BrokerId>,
    topic: &Topic,
    version: i16,
) -> MetadataResponseTopic {
    let partitions = topic
        .partitions
        .iter()
        .map(|partition| {
            let mut response = describe_partition(services, view, alive, partition);
            if version < 5 {
                response.offline_replicas.clear();
            }
            response
        })
        .collect();
    message!(MetadataResponseTopic {
        name: Some((&*topic.name).into()),
        topic_id: m::wire_uuid(topic.topic_id.0),
        is_internal: topic.is_internal(),
        partitions: partitions,
    })
}

/// A partition, with the node of the leader that the gateway would send requests to.
pub fn describe_partition(
    services: &GatewayServices,
    view: &AddressView<'_>,
    alive: &BTreeSet<BrokerId>,
    partition: &Partition,
) -> MetadataResponsePartition {
    let leader = services
        .router
        .leader(partition)
        .filter(|l| alive.contains(&l.broker_id));
    let replicas = partition.replicas.iter().map(|replica| replica.broker_id);
    let mut response = message!(MetadataResponsePartition {
        partition_index: partition.partition.0,
        leader_id: leader.map_or(-1, |leader| view.node_id(leader.broker_id).0),
        leader_epoch: leader.map_or(partition.leader_epoch.0, |leader| leader.leader_epoch),
        replica_nodes: replicas.clone().map(|id| id.0).collect(),
        isr_nodes: partition.isr.iter().map(|id| id.0).collect(),
        offline_replicas: replicas
            .filter(|id| !alive.contains(id))
            .map(|id| id.0)
            .collect(),
    });
    if leader.is_none() {
        // The image may also name a leader that is fenced, and that is back by now.
        services.router.start_leader_search(partition);
        response.error_code = ErrorCode::LeaderNotAvailable.code();
    }
    response
}
