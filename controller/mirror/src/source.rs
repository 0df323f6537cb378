//! A mirror's source, as the leading controller reads it.
//!
//! Invariant: nothing is taken from a cluster with another id than the one that the mirror was created for.

use std::collections::BTreeMap;

use chronik_kafka_client::{Client, Error, Group, Metadata, Position, TopicMetadata};
use chronik_service::config::shortened;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::id::{PartitionIndex, TopicId};
use chronik_types::mirror::{Mirror, MirrorState};
use chronik_types::topic_name::{CONSUMER_OFFSETS, TRANSACTION_STATE};
use futures::{StreamExt, stream};
use tonic::Status;

use crate::controller::MirrorController;
use crate::findings::{Findings, Severity};
use crate::member;
use crate::patterns::Filter;

/// Requests to a source at one time.
pub const PARALLEL_MAX: usize = 8;
const CLUSTER_ID_BYTES_MAX: usize = 256;
/// Apache Kafka does not mark the last one as internal.
const INTERNAL: [&str; 3] = [CONSUMER_OFFSETS, TRANSACTION_STATE, "__remote_log_metadata"];

/// High watermarks, by the source's topic ids.
pub type Ends = BTreeMap<(TopicId, PartitionIndex), i64>;

pub struct SourceCluster {
    pub mirror: Mirror,
    pub client: Client,
}

impl SourceCluster {
    pub fn new(controller: &MirrorController, mirror: Mirror) -> Result<Self, Status> {
        let known = &controller.config().mirror_credentials;
        let client = Client::new(&mirror.source, mirror.credentials.as_deref(), known);
        let client = client.map_err(|error| Status::invalid_argument(error.to_string()))?;
        Ok(Self { mirror, client })
    }

    /// For a stored mirror. It also tries the brokers that the sync has found, since the given ones may be down.
    pub fn of_running(controller: &MirrorController, mirror: Mirror) -> Result<Self, Status> {
        let last = controller.syncs().all().remove(&mirror.name);
        let source = Self::new(controller, mirror)?;
        source.client.inherit(last.unwrap_or_default().learned);
        Ok(source)
    }

    /// Without `topics`: of all topics. A mirror that is not stored yet accepts any cluster.
    pub async fn metadata(&self, topics: Option<&[&str]>) -> Result<Metadata, Status> {
        let metadata = self.client.metadata(topics).await.map_err(unreadable)?;
        let (found, expected) = (&metadata.cluster_id, &self.mirror.source_cluster_id);
        if found.is_empty() || found.len() > CLUSTER_ID_BYTES_MAX {
            return Err(Status::failed_precondition(
                "the source has no usable cluster id",
            ));
        }
        if !expected.is_empty() && found != expected {
            return Err(Status::failed_precondition(format!(
                "the source is cluster '{found}', but the mirror is for cluster '{expected}'"
            )));
        }
        Ok(metadata)
    }

    /// With only the topics that the mirror copies, or should begin to copy.
    pub async fn followed(&self, image: &ClusterImage) -> Result<Metadata, Status> {
        let mut metadata = self.metadata(None).await?;
        let filter = Filter::new(&self.mirror.topics, &self.mirror.exclude_topics);
        metadata.topics.retain(
            |topic| match member(image, &self.mirror.name, &topic.name) {
                Some((_, record)) => record.state == MirrorState::Copying,
                None => !is_internal(topic) && filter.takes_topic(&topic.name),
            },
        );
        metadata
            .topics
            .sort_unstable_by(|one, other| one.name.cmp(&other.name));
        metadata
            .topics
            .dedup_by(|one, other| one.name == other.name);
        Ok(metadata)
    }

    /// Leaves out the partitions whose leaders do not answer.
    pub async fn ends(&self, metadata: &Metadata) -> Ends {
        let answers = self.client.list_offsets(metadata, Position::End).await;
        answers
            .into_iter()
            .filter_map(|(key, end)| Some((key, end.ok()?.0)))
            .collect()
    }

    /// No broker lists the groups of a partition without a leader. False if the credentials may not describe that.
    pub async fn lacks_coordinator(&self) -> bool {
        if self.mirror.groups.is_empty() {
            return false;
        }
        let metadata = self
            .metadata(Some(&[CONSUMER_OFFSETS]))
            .await
            .unwrap_or_default();
        metadata
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .any(|partition| partition.leader.is_none())
    }

    /// The groups that the mirror takes, by id.
    pub async fn groups(&self, metadata: &Metadata, findings: &mut Findings) -> Vec<Group> {
        if self.mirror.groups.is_empty() {
            return Vec::new();
        }
        let filter = Filter::new(&self.mirror.groups, &self.mirror.exclude_groups);
        let calls = Vec::from_iter(
            metadata
                .brokers
                .values()
                .map(|address| self.client.groups_at(address)),
        );
        let (mut answers, mut groups) = (
            stream::iter(calls).buffer_unordered(PARALLEL_MAX),
            BTreeMap::new(),
        );
        while let Some(answer) = answers.next().await {
            match answer {
                Ok(listed) => {
                    groups.extend(
                        listed
                            .into_iter()
                            .filter(|one| filter.takes(&one.id))
                            .map(|one| (one.id.clone(), one)),
                    );
                }
                Err(error) => {
                    let message = format!("cannot list all groups of the source: {error}");
                    findings.add(Severity::Delay, "groups-unreadable", message, "");
                }
            }
        }
        groups.into_values().collect()
    }
}

pub fn unreadable(error: Error) -> Status {
    Status::failed_precondition(shortened(&format!("cannot read the source: {error}"), 1000))
}

pub fn is_internal(topic: &TopicMetadata) -> bool {
    topic.is_internal || INTERNAL.contains(&topic.name.as_str())
}
