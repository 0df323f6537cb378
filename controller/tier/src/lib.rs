//! The controllers' part of the S3 tier: backups, removing deleted topics from the bucket, mounting and restoring
//! topics, and status for operators. Brokers upload and read the records.
//!
//! Invariant: only the leader writes to the bucket. Nothing else that a controller does waits for the bucket.

mod adopt;
mod backup;
mod bucket_change;
mod contents;
mod controller;
mod convert;
mod defaults;
mod end_offsets;
mod feature;
mod groups;
mod health;
mod heartbeat;
mod leader;
mod metrics;
mod mount;
mod offset_restore;
mod purge;
mod recovery;
mod restore;
mod rewind;
mod rights;
mod routes;
mod service;
mod source;
mod status;
mod strays;
mod trial;

#[cfg(test)]
mod formats_test;

use chronik_controller_core::admin::tier_configs::NO_BUCKET;
use chronik_controller_metadata::admin_refusal::AdminRefusal;
use chronik_proto::v1::{self, AdminError};
use chronik_rest::preview::check_fingerprint;
use chronik_tier::Bucket;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::id::TopicId;

pub use controller::TierController;
#[cfg(feature = "testing")]
pub use metrics::register_metric_examples;
pub use routes::table as route_table;

fn require_bucket(controller: &TierController) -> Result<&Bucket, AdminRefusal> {
    controller
        .bucket()
        .ok_or_else(|| invalid_request(NO_BUCKET))
}

fn invalid_request(why: impl Into<String>) -> AdminRefusal {
    AdminRefusal::new(AdminError::InvalidRequest, why)
}

fn is_topic_being_deleted(image: &ClusterImage, topic_id: TopicId) -> bool {
    image.facts.deleted_topics.contains_key(&topic_id)
}

/// The leader calls this with the plan that it is about to carry out, so no other plan can come in between.
fn check_same_as_preview(
    what: &str,
    previewed: Option<&str>,
    present: Option<&str>,
) -> Result<(), AdminRefusal> {
    check_fingerprint(what, previewed, present)
        .map_err(|refusal| AdminRefusal::new(AdminError::Changed, refusal.0.detail))
}

/// Whether the planned changes are to be made.
fn should_apply_changes(
    request: &v1::RepairBucketRequest,
    planned: &v1::BucketRepair,
) -> Result<bool, AdminRefusal> {
    check_same_as_preview(
        "what would be changed or lost",
        request.fingerprint.as_deref(),
        planned.fingerprint.as_deref(),
    )?;
    match planned.losses.first() {
        Some(loss) if !request.dry_run && !request.force => Err(invalid_request(format!(
            "nothing was changed, as a loss needs --force: {loss}"
        ))),
        _ => Ok(!request.dry_run),
    }
}
