//! A fake controller's `Admin` service. It creates, deletes and configures topics in its
//! image. All other responses depend only on the request.

use std::sync::Arc;

use chronik_proto::v1;
use chronik_types::cluster_image::ImageChange;
use chronik_types::id::ProducerId;
use chronik_types::resource_configs::{ResourceEntry, ResourceKind};
use chronik_types::{client_metrics, group_config, topic_config};
use tonic::{Request, Response, Status};

use super::{ControllerService, add_topic, change_image};
use crate::testing::fakes::RpcResult;

#[tonic::async_trait]
impl v1::admin_server::Admin for ControllerService {
    async fn create_topics(
        &self,
        request: Request<v1::CreateTopicsRequest>,
    ) -> RpcResult<v1::CreateTopicsResponse> {
        let request = request.into_inner();
        let mut topics = Vec::new();
        for topic in request.topics {
            let mut created = v1::CreatedTopic {
                name: topic.name.clone(),
                partition_count: 2,
                replication_factor: 1,
                configs: topic.configs,
                ..Default::default()
            };
            if self.image.borrow().topic_by_name(&topic.name).is_some() {
                created.error = v1::AdminError::TopicAlreadyExists.into();
            } else if topic.name.contains(' ') {
                created.error = v1::AdminError::InvalidTopicName.into();
            } else if !request.validate_only {
                let (revision, leader) = {
                    let image = self.image.borrow();
                    (image.revision, image.brokers.keys().next().map(|id| id.0))
                };
                let leaders = [leader, leader];
                let id = add_topic(&self.image, &topic.name, 1000 * revision, &leaders);
                created.topic_id = chronik_proto::uuid_bytes(id);
            }
            topics.push(created);
        }
        Ok(Response::new(v1::CreateTopicsResponse { topics }))
    }

    async fn delete_topics(
        &self,
        request: Request<v1::DeleteTopicsRequest>,
    ) -> RpcResult<v1::TopicResults> {
        let mut topics = Vec::new();
        for topic in request.into_inner().topics {
            let known = self
                .image
                .borrow()
                .topic_by_name(&topic.name)
                .map(|t| t.topic_id);
            let error = match known {
                Some(id) => {
                    change_image(&self.image, |image| image.remove_topic(id));
                    v1::AdminError::None
                }
                None => v1::AdminError::UnknownTopic,
            };
            topics.push(v1::TopicResult {
                name: topic.name,
                topic_id: topic.topic_id,
                error: error.into(),
                ..Default::default()
            });
        }
        Ok(Response::new(v1::TopicResults { topics }))
    }

    async fn create_partitions(
        &self,
        request: Request<v1::CreatePartitionsRequest>,
    ) -> RpcResult<v1::TopicResults> {
        let topics = request
            .into_inner()
            .topics
            .into_iter()
            .map(|topic| v1::TopicResult {
                name: topic.name,
                error: v1::AdminError::InvalidPartitions.into(),
                error_message: "too few".to_owned(),
                ..Default::default()
            });
        Ok(Response::new(v1::TopicResults {
            topics: topics.collect(),
        }))
    }

    async fn alter_topic_configs(
        &self,
        request: Request<v1::AlterTopicConfigsRequest>,
    ) -> RpcResult<v1::TopicResults> {
        let mut topics = Vec::new();
        for topic in request.into_inner().topics {
            let known = self.image.borrow().topic_by_name(&topic.name).cloned();
            let mut result = v1::TopicResult {
                name: topic.name,
                ..Default::default()
            };
            let Some(known) = known else {
                result.error = v1::AdminError::UnknownTopic.into();
                topics.push(result);
                continue;
            };
            let mut changed = known.as_ref().clone();
            for change in &topic.changes {
                match change.operation() {
                    v1::config_change::Operation::Delete => {
                        changed.configs.remove(&change.name);
                        continue;
                    }
                    v1::config_change::Operation::ResetOthers => {
                        let is_named = |name: &str| topic.changes.iter().any(|c| c.name == name);
                        changed.configs.retain(|name, _| is_named(name));
                        continue;
                    }
                    _ => {}
                }
                match topic_config::canonical_value(&change.name, &change.value) {
                    Ok(value) => drop(changed.configs.insert(change.name.clone(), value)),
                    Err(error) => {
                        result.error = v1::AdminError::InvalidConfig.into();
                        result.error_message = error.to_string();
                    }
                }
            }
            if result.error() == v1::AdminError::None {
                change_image(&self.image, |image| image.put_topic(Arc::new(changed)));
            }
            topics.push(result);
        }
        Ok(Response::new(v1::TopicResults { topics }))
    }

    async fn alter_resource_configs(
        &self,
        request: Request<v1::AlterResourceConfigsRequest>,
    ) -> RpcResult<v1::AlterResourceConfigsResponse> {
        use v1::config_change::Operation;
        let request = request.into_inner();
        let name = request.name;
        let kind = chronik_proto::resource_kind(request.kind).unwrap();
        let mut configs = self
            .image
            .borrow()
            .resource_configs
            .get(kind, &name)
            .clone();
        let canonical = |name: &str, value: &str| match kind {
            ResourceKind::Broker => chronik_types::broker_config::canonical_value(name, value)
                .map_err(|error| error.to_string()),
            ResourceKind::Group => {
                group_config::canonical_value(name, value, group_config::GroupConfigRanges::Kafka)
                    .map_err(|error| error.to_string())
            }
            _ => client_metrics::canonical_value(name, value).map_err(|error| error.to_string()),
        };
        for change in request.changes {
            match change.operation() {
                Operation::Delete => drop(configs.remove(&change.name)),
                Operation::ResetOthers => configs.clear(),
                Operation::Expect => {
                    if group_config::effective_value(&configs, &change.name) != change.value {
                        return Ok(Response::new(v1::AlterResourceConfigsResponse {
                            error: v1::AdminError::InvalidConfig.into(),
                            error_message: format!("{} has another value", change.name),
                        }));
                    }
                }
                _ => match canonical(&change.name, &change.value) {
                    Ok(value) => drop(configs.insert(change.name, value)),
                    Err(error_message) => {
                        return Ok(Response::new(v1::AlterResourceConfigsResponse {
                            error: match kind {
                                ResourceKind::Broker => v1::AdminError::InvalidRequest.into(),
                                _ => v1::AdminError::InvalidConfig.into(),
                            },
                            error_message,
                        }));
                    }
                },
            }
        }
        self.image.send_modify(|image| {
            image.apply(ImageChange {
                revision: image.revision + 1,
                resources: vec![ResourceEntry {
                    kind,
                    name,
                    configs,
                }],
                ..Default::default()
            });
        });
        Ok(Response::new(v1::AlterResourceConfigsResponse::default()))
    }

    async fn report_record_deletion(
        &self,
        _: Request<v1::ReportRecordDeletionRequest>,
    ) -> RpcResult<v1::ReportRecordDeletionResponse> {
        Ok(Response::new(v1::ReportRecordDeletionResponse {}))
    }

    async fn allocate_producer_ids(
        &self,
        request: Request<v1::AllocateProducerIdsRequest>,
    ) -> RpcResult<v1::AllocateProducerIdsResponse> {
        let count = request.into_inner().count;
        Ok(Response::new(v1::AllocateProducerIdsResponse {
            first: ProducerId::LOWEST_UNIQUE.0,
            count,
        }))
    }

    async fn alter_reassignments(
        &self,
        request: Request<v1::AlterReassignmentsRequest>,
    ) -> RpcResult<v1::PartitionResults> {
        let request = request.into_inner();
        let results = request.changes.into_iter().map(|change| {
            let error = match &change.target {
                None => v1::AdminError::NoReassignmentInProgress,
                Some(target) if request.keep_replication_factor && target.broker_ids.len() != 3 => {
                    v1::AdminError::InvalidReplicationFactor
                }
                Some(_) => v1::AdminError::None,
            };
            v1::PartitionResult {
                topic: change.topic,
                partition: change.partition,
                error: error.into(),
                error_message: "because".to_owned(),
            }
        });
        let partitions = results.collect();
        Ok(Response::new(v1::PartitionResults { partitions }))
    }

    async fn list_reassignments(
        &self,
        request: Request<v1::ListReassignmentsRequest>,
    ) -> RpcResult<v1::ListReassignmentsResponse> {
        let mut named = request.into_inner().partitions;
        if named.is_empty() {
            named = (0..2)
                .map(|partition| v1::PartitionRef {
                    topic: "t".to_owned(),
                    partition,
                })
                .collect();
        }
        let states = named.into_iter().map(|named| v1::ReassignmentState {
            topic: named.topic,
            partition: named.partition,
            replicas: vec![1, 2, 3],
            adding: vec![1],
            removing: vec![3],
            ..Default::default()
        });
        Ok(Response::new(v1::ListReassignmentsResponse {
            reassignments: states.collect(),
        }))
    }

    async fn elect_leaders(
        &self,
        request: Request<v1::ElectLeadersRequest>,
    ) -> RpcResult<v1::PartitionResults> {
        let request = request.into_inner();
        let results = request.partitions.into_iter().map(|named| {
            let error = match (request.unclean, named.partition) {
                (true, _) => v1::AdminError::UncleanElectionUnsupported,
                (false, 0) => v1::AdminError::None,
                (false, _) => v1::AdminError::ElectionNotNeeded,
            };
            v1::PartitionResult {
                topic: named.topic,
                partition: named.partition,
                error: error.into(),
                error_message: "because".to_owned(),
            }
        });
        let partitions = results.collect();
        Ok(Response::new(v1::PartitionResults { partitions }))
    }

    async fn set_broker_drain(
        &self,
        _: Request<v1::SetBrokerDrainRequest>,
    ) -> RpcResult<v1::BrokerResult> {
        Err(Status::unimplemented("gateways do not call this"))
    }

    async fn unregister_broker(
        &self,
        request: Request<v1::UnregisterBrokerRequest>,
    ) -> RpcResult<v1::BrokerResult> {
        let error = match request.into_inner().broker_id {
            9 => v1::AdminError::UnknownBroker,
            _ => v1::AdminError::BrokerNeeded,
        };
        Ok(Response::new(v1::BrokerResult {
            error: error.into(),
            error_message: "because".to_owned(),
        }))
    }

    async fn describe_quorum(
        &self,
        _: Request<v1::DescribeQuorumRequest>,
    ) -> RpcResult<v1::DescribeQuorumResponse> {
        let member = |controller_id, is_voter, log_end_index| v1::QuorumMember {
            controller_id,
            disk_id: vec![controller_id as u8; 16].into(),
            is_voter,
            log_end_index,
            last_contact_unix_ms: log_end_index.map(|_| 2000),
            caught_up_unix_ms: log_end_index.map(|_| 1000),
        };
        Ok(Response::new(v1::DescribeQuorumResponse {
            leader_id: 1,
            term: 7,
            committed_end_index: Some(40),
            behind: String::new(),
            members: vec![
                member(1, true, Some(42)),
                member(2, true, None),
                member(3, false, Some(5)),
            ],
        }))
    }

    async fn alter_cluster_settings(
        &self,
        _: Request<v1::AlterClusterSettingsRequest>,
    ) -> RpcResult<v1::ClusterSettings> {
        Err(Status::unimplemented("gateways do not call this"))
    }
}
