//! Reads the groups of a source, and their offsets.
//!
//! Invariant: a response with an error is never taken for an empty one.

use chronik_security::acl::Operation;
use kafka_wire::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use kafka_wire::{DescribeShareGroupOffsetsRequest, ListGroupsRequest, OffsetFetchRequest};

use crate::metadata::metadata_request;
use crate::{Error, SourceClient, SourceErrorCode};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceGroup {
    pub id: String,
    /// `classic`, `consumer`, `share` or `streams`. Empty before Apache Kafka 3.8.
    pub group_type: String,
    pub has_members: bool,
    /// `host:port`.
    pub coordinator: String,
}

/// It has no leader epoch: that of the source means nothing in another cluster.
#[derive(Debug, Clone)]
pub struct SourceGroupOffset {
    pub topic: String,
    pub partition: i32,
    /// Negative if the group has none.
    pub offset: i64,
    pub metadata: String,
    pub error: Option<SourceErrorCode>,
}

impl SourceGroup {
    pub fn is_share_group(&self) -> bool {
        self.group_type == "share"
    }
}

impl SourceClient {
    /// Without DESCRIBE on the cluster, a list silently lacks the groups that the user may not describe.
    pub async fn may_list_all_groups(&self) -> Result<bool, Error> {
        let mut request = metadata_request(Some(&[]));
        request.include_cluster_authorized_operations = true;
        // Later versions lack that field.
        let response = self.call_any(10..=10, &request).await?;
        Ok(response.cluster_authorized_operations & (1 << Operation::Describe.code()) != 0)
    }

    /// The groups that one broker coordinates.
    pub async fn list_groups_on_broker(&self, address: &str) -> Result<Vec<SourceGroup>, Error> {
        let response = self
            .call(address, 4..=5, &ListGroupsRequest::default())
            .await?;
        SourceErrorCode::check(response.error_code)?;
        let groups = response.groups.iter().map(|group| SourceGroup {
            id: group.group_id.to_string(),
            group_type: group.group_type.to_ascii_lowercase(),
            has_members: !["empty", "dead"]
                .contains(&group.group_state.to_ascii_lowercase().as_str()),
            coordinator: address.to_owned(),
        });
        Ok(groups.collect())
    }

    /// With `requires_stable`, an offset that an open transaction may still change has an error.
    pub async fn fetch_group_offsets(
        &self,
        group: &SourceGroup,
        requires_stable: bool,
    ) -> Result<Vec<SourceGroupOffset>, Error> {
        if group.is_share_group() {
            return self.fetch_share_offsets(group).await;
        }
        let request = message!(OffsetFetchRequest {
            group_id: group.id.clone().into(),
            topics: None,
            require_stable: requires_stable
        });
        let response = self.call(&group.coordinator, 7..=7, &request).await?;
        SourceErrorCode::check(response.error_code)?;
        let mut offsets = Vec::new();
        for topic in response
            .topics
            .iter()
            .filter(|topic| is_topic_name(&topic.name))
        {
            offsets.extend(topic.partitions.iter().map(|one| SourceGroupOffset {
                topic: topic.name.to_string(),
                partition: one.partition_index,
                offset: one.committed_offset,
                metadata: one.metadata.as_deref().unwrap_or_default().to_owned(),
                error: SourceErrorCode::from_code(one.error_code),
            }));
        }
        Ok(offsets)
    }

    async fn fetch_share_offsets(
        &self,
        group: &SourceGroup,
    ) -> Result<Vec<SourceGroupOffset>, Error> {
        let requested = message!(DescribeShareGroupOffsetsRequestGroup {
            group_id: group.id.clone().into(),
            topics: None
        });
        let request = message!(DescribeShareGroupOffsetsRequest {
            groups: vec![requested]
        });
        let response = self
            .call(&group.coordinator, 0..=1, &request)
            .await?
            .groups
            .pop();
        let response = response
            .ok_or_else(|| Error::Malformed("the answer lacks the share group".to_owned()))?;
        SourceErrorCode::check(response.error_code)?;
        let mut offsets = Vec::new();
        for topic in response
            .topics
            .iter()
            .filter(|topic| is_topic_name(&topic.topic_name))
        {
            offsets.extend(topic.partitions.iter().map(|one| SourceGroupOffset {
                topic: topic.topic_name.to_string(),
                partition: one.partition_index,
                offset: one.start_offset,
                metadata: String::new(),
                error: SourceErrorCode::from_code(one.error_code),
            }));
        }
        Ok(offsets)
    }
}

/// The name is copied for each partition, so its length has to be bounded.
fn is_topic_name(name: &str) -> bool {
    chronik_types::topic_name::check(name).is_ok()
}
