//! Converts gRPC messages and the bucket's contents to the responses of the REST API.

use chronik_proto::v1;
use chronik_rest_types as dto;

use crate::contents::{BucketInventory, TierCheckReport};

/// `known` is None if no leader has responded.
pub fn tier_partition(partition: i32, known: Option<&v1::TierPartition>) -> dto::TierPartition {
    let Some(known) = known else {
        return dto::TierPartition {
            partition,
            failure: Some("no leader responds".to_owned()),
            ..Default::default()
        };
    };
    dto::TierPartition {
        partition,
        log_start_offset: Some(known.log_start_offset),
        local_start_offset: Some(known.local_start_offset),
        bucket_end_offset: Some(known.bucket_end_offset),
        high_watermark: Some(known.high_watermark),
        local_bytes: Some(known.local_bytes),
        bucket_bytes: Some(known.bucket_bytes),
        waiting_bytes: Some(known.waiting_bytes),
        waiting_ms: Some(known.waiting_ms),
        failure: Some(known.failure.clone()).filter(|failure| !failure.is_empty()),
    }
}

pub fn bucket_contents(contents: BucketInventory) -> dto::BucketContents {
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

pub fn tier_check(report: TierCheckReport) -> dto::TierCheck {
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
