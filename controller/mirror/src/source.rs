//! A mirror's source, as the leading controller reads it.
//!
//! Invariant: nothing is taken from a cluster with another id than the one that the mirror was created for.

use std::collections::BTreeMap;

use chronik_kafka_client::{
    Credentials, Error, LogBoundary, SourceClient, SourceGroup, SourceMetadata, TopicMetadata,
};
use chronik_service::config::truncate_middle;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::id::{PartitionIndex, TopicId};
use chronik_types::mirror::{MirrorDefinition, MirrorState};
use chronik_types::topic_name::{CONSUMER_OFFSETS, TRANSACTION_STATE};
use futures::{StreamExt, stream};
use tonic::Status;

use crate::controller::MirrorController;
use crate::find_mirrored_topic;
use crate::findings::{MirrorFindings, MirrorSeverity};
use crate::patterns::NameFilter;

/// Requests to a source at one time.
pub const PARALLEL_MAX: usize = 8;
const CLUSTER_ID_BYTES_MAX: usize = 256;
/// Apache Kafka does not mark the last one as internal.
const INTERNAL_TOPICS: [&str; 3] = [CONSUMER_OFFSETS, TRANSACTION_STATE, "__remote_log_metadata"];
const GROUPS_HIDDEN: &str = "the source may hide groups, whose offsets would be lost: give the mirror's user DESCRIBE \
                             on the source's cluster, or name each of the mirror's groups";

/// High watermarks, by the source's topic ids.
pub type SourceEndOffsets = BTreeMap<(TopicId, PartitionIndex), i64>;

pub struct SourceCluster {
    pub mirror: MirrorDefinition,
    pub client: SourceClient,
}

impl SourceCluster {
    /// For a source that a request names. Only the configuration decides which hosts may get a password or token.
    pub fn new(controller: &MirrorController, mirror: MirrorDefinition) -> Result<Self, Status> {
        let known = &controller.config().mirror_credentials;
        if let Some(name) = &mirror.credentials
            && known.get(name).is_some_and(Credentials::lacks_sources)
        {
            return Err(Status::invalid_argument(format!(
                "mirror-credentials.{name}.sources is missing; list the hosts that may get this login, on all \
                 controllers and brokers"
            )));
        }
        Self::for_accepted_source(controller, mirror)
    }

    /// For the source of a stored mirror, which was checked when it was named.
    pub fn for_accepted_source(
        controller: &MirrorController,
        mirror: MirrorDefinition,
    ) -> Result<Self, Status> {
        let known = &controller.config().mirror_credentials;
        let client = SourceClient::new(&mirror.source, mirror.credentials.as_deref(), known);
        let client = client.map_err(|error| Status::invalid_argument(error.to_string()))?;
        Ok(Self { mirror, client })
    }

    /// For a stored mirror. It also tries the brokers that the sync has found, since the given ones may be down.
    pub fn for_stored_mirror(
        controller: &MirrorController,
        mirror: MirrorDefinition,
    ) -> Result<Self, Status> {
        let last = controller.syncs().all().remove(&mirror.name);
        let source = Self::for_accepted_source(controller, mirror)?;
        source
            .client
            .set_learned_brokers(last.unwrap_or_default().learned);
        Ok(source)
    }

    /// Without `topics`, this describes all topics. A mirror that is not stored yet accepts any cluster.
    pub async fn fetch_metadata(&self, topics: Option<&[&str]>) -> Result<SourceMetadata, Status> {
        let metadata = self
            .client
            .fetch_metadata(topics)
            .await
            .map_err(source_unreadable_error)?;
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

    /// The metadata of only the topics that the mirror copies, or should begin to copy.
    pub async fn fetch_mirrored_metadata(
        &self,
        image: &ClusterImage,
    ) -> Result<SourceMetadata, Status> {
        let mut metadata = self.fetch_metadata(None).await?;
        let filter = NameFilter::new(&self.mirror.topics, &self.mirror.exclude_topics);
        metadata.topics.retain(|topic| {
            match find_mirrored_topic(image, &self.mirror.name, &topic.name) {
                Some((_, record)) => record.state == MirrorState::Copying,
                None => !is_internal(topic) && filter.includes_topic(&topic.name),
            }
        });
        metadata
            .topics
            .sort_unstable_by(|one, other| one.name.cmp(&other.name));
        metadata
            .topics
            .dedup_by(|one, other| one.name == other.name);
        Ok(metadata)
    }

    /// Leaves out the partitions whose leaders do not respond.
    pub async fn fetch_end_offsets(&self, metadata: &SourceMetadata) -> SourceEndOffsets {
        let responses = self.client.list_offsets(metadata, LogBoundary::End).await;
        responses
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
            .fetch_metadata(Some(&[CONSUMER_OFFSETS]))
            .await
            .unwrap_or_default();
        metadata
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .any(|partition| partition.leader.is_none())
    }

    /// The groups that the mirror includes, by id. If the source may hide some, that is a finding of `hidden_severity`.
    pub async fn list_groups(
        &self,
        metadata: &SourceMetadata,
        hidden_severity: MirrorSeverity,
        findings: &mut MirrorFindings,
    ) -> Vec<SourceGroup> {
        if self.mirror.groups.is_empty() {
            return Vec::new();
        }
        let filter = NameFilter::new(&self.mirror.groups, &self.mirror.exclude_groups);
        let calls = Vec::from_iter(
            metadata
                .brokers
                .values()
                .map(|address| self.client.list_groups_on_broker(address)),
        );
        let (mut responses, mut groups) = (
            stream::iter(calls).buffer_unordered(PARALLEL_MAX),
            BTreeMap::new(),
        );
        while let Some(response) = responses.next().await {
            match response {
                Ok(listed) => {
                    groups.extend(
                        listed
                            .into_iter()
                            .filter(|one| filter.includes(&one.id))
                            .map(|one| (one.id.clone(), one)),
                    );
                }
                Err(error) => add_unlisted_groups(&error, findings),
            }
        }
        if !filter.includes_only(|name| groups.contains_key(name)) {
            match self.client.may_list_all_groups().await {
                Ok(true) => {}
                Ok(false) => findings.add(hidden_severity, "groups-hidden", GROUPS_HIDDEN, ""),
                Err(error) => add_unlisted_groups(&error, findings),
            }
        }
        groups.into_values().collect()
    }
}

fn add_unlisted_groups(error: &Error, findings: &mut MirrorFindings) {
    let message = format!("cannot list all groups of the source: {error}");
    findings.add(MirrorSeverity::Delay, "groups-unreadable", message, "");
}

pub fn source_unreadable_error(error: Error) -> Status {
    Status::failed_precondition(truncate_middle(
        &format!("cannot read the source: {error}"),
        1000,
    ))
}

pub fn is_internal(topic: &TopicMetadata) -> bool {
    topic.is_internal || INTERNAL_TOPICS.contains(&topic.name.as_str())
}
