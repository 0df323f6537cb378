//! Reads the offsets of all groups from their coordinators for a backup, and commits them in a restored cluster.
//! Recoveries and mirrors use the same calls.
//!
//! Invariant: a group whose coordinator does not answer, or has yet to get its offsets from the bucket, keeps those
//! that it has in the last backup. They are lowered only where a recovery has given up the records since.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_client::rpc::{self, Channel};
use chronik_proto::v1::{self, GroupError};
use chronik_proto::{COPIED_LEADER_EPOCH, uuid, uuid_bytes};
use chronik_tier::inventory::PARALLEL_MAX;
use chronik_tier::layout::Place;
use chronik_types::cluster_image::{ClusterImage, Partition};
use chronik_types::id::TopicId;
use futures::{StreamExt, stream};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use super::status::{ask_all, within};
use crate::controller::Controller;

/// How long the coordinators of a new cluster may take to accept a group's offsets.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, serde(deny_unknown_fields))]
pub struct Offsets {
    pub is_share_group: bool,
    pub offsets: Vec<SavedOffset>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, serde(deny_unknown_fields))]
pub struct SavedOffset {
    pub topic_id: TopicId,
    pub partition: i32,
    pub offset: i64,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub metadata: String,
}

/// How `write_once` commits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Commit {
    Plain,
    /// With a mirror's mark, which the offsets of a share group cannot have.
    Marked,
    /// Only for the partitions in which the group has no offset.
    Missing,
}

impl SavedOffset {
    /// `None`: its topic was deleted.
    pub fn partition_in<'a>(&self, image: &'a ClusterImage) -> Option<&'a Partition> {
        image.topic(self.topic_id)?.partition(self.partition.into())
    }

    pub fn place(&self) -> Place {
        Place {
            topic_id: self.topic_id,
            partition: self.partition.into(),
        }
    }
}

impl Offsets {
    /// Lowers the offsets of a backup at `revision` to the ends of later recoveries. From there on, the offsets belong
    /// to other records, which the group has not read.
    pub fn within_recoveries(mut self, image: &ClusterImage, revision: u64) -> Self {
        for one in &mut self.offsets {
            let end = one
                .partition_in(image)
                .and_then(|partition| image.recovery(partition.raft_group_id))
                // The incarnation is the revision of the recovery.
                .filter(|recovery| recovery.first_voter.incarnation > revision)
                .and_then(|recovery| recovery.end_offset);
            one.offset = one.offset.min(end.unwrap_or(i64::MAX));
        }
        self
    }
}

/// `last` has the groups of the last backup, which is of `last_revision`.
pub async fn read(
    controller: &Controller,
    last: &BTreeMap<String, Offsets>,
    last_revision: u64,
) -> BTreeMap<String, Offsets> {
    let image = controller.image();
    let list = |channel| async {
        rpc::groups(channel)
            .list_groups(v1::ListGroupsRequest {})
            .await
    };
    let listed = ask_all(controller, &image, list)
        .await
        .into_iter()
        .flat_map(|answer| answer.groups);
    let mut kinds: BTreeMap<String, bool> = last
        .iter()
        .map(|(id, group)| (id.clone(), group.is_share_group))
        .collect();
    kinds.extend(listed.map(|group| (group.consumer_group, group.group_type == "share")));
    let image = &image;
    let one = |(id, is_share_group): (String, bool)| async move {
        let offsets = read_one(controller, image, &id, is_share_group).await;
        let group = offsets
            .map(|offsets| Offsets {
                is_share_group,
                offsets,
            })
            .or_else(|| {
                Some(
                    last.get(&id)?
                        .clone()
                        .within_recoveries(image, last_revision),
                )
            });
        group
            .filter(|group| !group.offsets.is_empty())
            .map(|group| (id, group))
    };
    stream::iter(kinds)
        .map(one)
        .buffer_unordered(PARALLEL_MAX)
        .filter_map(std::future::ready)
        .collect()
        .await
}

pub async fn read_one(
    controller: &Controller,
    image: &ClusterImage,
    id: &str,
    is_share_group: bool,
) -> Option<Vec<SavedOffset>> {
    let offsets = read_marked(controller, image, id, is_share_group).await?;
    Some(offsets.into_iter().map(|(one, _)| one).collect())
}

/// Each with whether it has a mirror's mark.
pub async fn read_marked(
    controller: &Controller,
    image: &ClusterImage,
    id: &str,
    is_share_group: bool,
) -> Option<Vec<(SavedOffset, bool)>> {
    if image.is_restoring_offsets(id) {
        return None;
    }
    read_present(controller, image, id, is_share_group).await
}

/// Like `read_marked`, but also while the group may lack offsets. Only their restore may use it.
pub(super) async fn read_present(
    controller: &Controller,
    image: &ClusterImage,
    id: &str,
    is_share_group: bool,
) -> Option<Vec<(SavedOffset, bool)>> {
    let (channel, group) = coordinator(controller, image, id)?;
    if is_share_group {
        let answer = within(rpc::assigned_groups(channel).describe_share_offsets(group)).await?;
        let saved = answer
            .offsets
            .iter()
            .filter(|one| one.start_offset >= 0)
            .filter_map(|one| {
                let topic_id = TopicId(uuid("topic_id", &one.topic_id).ok()?);
                Some(SavedOffset {
                    topic_id,
                    partition: one.partition,
                    offset: one.start_offset,
                    metadata: String::new(),
                })
            });
        return (answer.error() == GroupError::None)
            .then(|| saved.map(|one| (one, false)).collect());
    }
    let asked = v1::GroupOffsetsRequest {
        raft_group_id: group.raft_group_id,
        consumer_group: group.consumer_group,
        member_epoch: -1,
        all_topics: true,
        ..Default::default()
    };
    let request = v1::FetchOffsetsRequest {
        groups: vec![asked],
        ..Default::default()
    };
    let answer = within(rpc::groups(channel).fetch_offsets(request))
        .await?
        .groups
        .pop();
    let saved = answer
        .filter(|answer| answer.error() == GroupError::None)?
        .offsets
        .into_iter()
        .filter_map(|one| {
            let topic_id = *image.topic_ids.get(one.topic.as_str())?;
            let saved = SavedOffset {
                topic_id,
                partition: one.partition,
                offset: one.offset,
                metadata: one.metadata,
            };
            Some((saved, one.leader_epoch == COPIED_LEADER_EPOCH))
        });
    Some(saved.collect())
}

/// The offsets come with the names of their topics, which need not exist yet.
pub async fn write(
    controller: &Controller,
    id: &str,
    is_share_group: bool,
    offsets: &[(&str, SavedOffset)],
) -> Result<(), String> {
    let attempts = async {
        loop {
            match write_once(controller, id, is_share_group, offsets, Commit::Plain).await {
                Some(GroupError::None) => return Ok(()),
                None
                | Some(GroupError::NotCoordinator | GroupError::Loading | GroupError::TimedOut) => {
                    sleep(RETRY_INTERVAL).await
                }
                Some(_) => {
                    return Err(format!("group '{id}' has running members"));
                }
            }
        }
    };
    timeout(RESTORE_TIMEOUT, attempts)
        .await
        .unwrap_or_else(|_| Err(format!("the coordinator of group '{id}' does not answer")))
}

/// `None`: the coordinator does not answer.
pub async fn write_once(
    controller: &Controller,
    id: &str,
    is_share_group: bool,
    offsets: &[(&str, SavedOffset)],
    commit: Commit,
) -> Option<GroupError> {
    let (image, keeps_present) = (controller.image(), commit == Commit::Missing);
    if image.is_restoring_offsets(id) && !keeps_present {
        return None;
    }
    let (channel, group) = coordinator(controller, &image, id)?;
    if is_share_group {
        let offsets = offsets.iter().map(|(_, one)| v1::ShareOffset {
            topic_id: uuid_bytes(one.topic_id.0),
            partition: one.partition,
            start_offset: one.offset,
            ..Default::default()
        });
        let request = v1::AlterShareOffsetsRequest {
            group: Some(group),
            offsets: offsets.collect(),
            keeps_present,
        };
        return Some(
            within(rpc::assigned_groups(channel).alter_share_offsets(request))
                .await?
                .error(),
        );
    }
    let offsets = offsets.iter().map(|(topic, one)| v1::OffsetToCommit {
        topic_id: uuid_bytes(one.topic_id.0),
        topic: (*topic).to_owned(),
        partition: one.partition,
        offset: one.offset,
        // Those of the old cluster mean nothing here.
        leader_epoch: if commit == Commit::Marked {
            COPIED_LEADER_EPOCH
        } else {
            -1
        },
        metadata: one.metadata.clone(),
    });
    let request = v1::CommitOffsetsRequest {
        raft_group_id: group.raft_group_id,
        consumer_group: group.consumer_group,
        generation: -1,
        offsets: offsets.collect(),
        retention_ms: -1,
        keeps_present,
        ..Default::default()
    };
    let results = within(rpc::groups(channel).commit_offsets(request))
        .await?
        .results;
    Some(
        results
            .iter()
            .map(|result| result.error())
            .find(|error| *error != GroupError::None)
            .unwrap_or(GroupError::None),
    )
}

fn coordinator(
    controller: &Controller,
    image: &ClusterImage,
    id: &str,
) -> Option<(Channel, v1::GroupRef)> {
    let partition = image.partition_of_group(id)?;
    let leader = image
        .brokers
        .get(&partition.leader?)
        .filter(|leader| !leader.fenced)?;
    let group = v1::GroupRef {
        raft_group_id: partition.raft_group_id.0,
        consumer_group: id.to_owned(),
    };
    Some((controller.brokers().get(&leader.rpc_address)?, group))
}
