//! Creates, changes and deletes mirrors.
//!
//! Invariant: a mirror is stored with an address only after its source cluster has responded there.

use chronik_controller_core::admin::tier_configs;
use chronik_controller_metadata::command::mirror::{MirrorAction, MirrorTopicTransition};
use chronik_controller_metadata::error::invalid_argument;
use chronik_controller_metadata::mirror_configs::COPIED_CONFIGS;
use chronik_proto::v1::MirrorPhase;
use chronik_rest_types as dto;
use chronik_service::config::address::SettingAddress;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::mirror::{MirrorDefinition, MirrorState};
use chronik_types::resource_configs::ConfigValues;
use chronik_types::{topic_config, topic_name};
use tonic::Status;

use crate::controller::MirrorController;
use crate::propose::propose;
use crate::reports::MirrorReports;
use crate::source::SourceCluster;
use crate::{find_mirror, mirrored_topics, patterns};

/// Each mirror has its own series of metrics.
const MIRRORS_MAX: usize = 100;
const NAME_BYTES_MAX: usize = 64;
const ADDRESSES_MAX: usize = 32;
const ADDRESS_BYTES_MAX: usize = 300;

pub async fn create(controller: &MirrorController, request: dto::NewMirror) -> Result<(), Status> {
    let mut mirror = definition_from_request(controller, request)?;
    let image = controller.image();
    if image.mirror(&mirror.name).is_some() {
        return Err(Status::already_exists(format!(
            "mirror '{}' exists",
            mirror.name
        )));
    }
    mirror.source_cluster_id = fetch_source_cluster_id(controller, &mirror).await?;
    check_storable(&controller.image(), &mirror)?;
    propose(
        controller,
        &image,
        &mirror.name,
        MirrorAction::store(&mirror, Vec::new()),
    )
    .await?;
    controller
        .syncs()
        .wait_for_revision(&mirror.name, image.revision + 1)
        .await;
    Ok(())
}

pub async fn alter(
    controller: &MirrorController,
    name: &str,
    change: dto::MirrorChange,
) -> Result<(), Status> {
    let image = controller.image();
    let (before, retries) = (find_mirror(&image, name)?, change.retry);
    if before.is_stopped {
        return Err(Status::failed_precondition(format!(
            "mirror '{name}' has stopped: to copy more topics, create another"
        )));
    }
    let mirror = validate_mirror(controller, apply_change(before.clone(), change))?;
    if (&mirror.source, &mirror.credentials) != (&before.source, &before.credentials) {
        fetch_source_cluster_id(controller, &mirror).await?;
    }
    let mut steps = Vec::new();
    if retries {
        let (reports, mut failed) = (
            MirrorReports::fetch(controller, image.clone()).await,
            mirrored_topics(&image, name),
        );
        failed.retain(|one| {
            one.1.state == MirrorState::Copying
                && reports.count_in_phase(one, MirrorPhase::Failed) > 0
        });
        steps.extend(
            failed.iter().map(|member| {
                MirrorTopicTransition::with_target_state(MirrorState::Copying, member)
            }),
        );
    }
    propose(
        controller,
        &image,
        name,
        MirrorAction::store(&mirror, steps),
    )
    .await
}

pub async fn delete(controller: &MirrorController, name: &str) -> Result<(), Status> {
    let image = controller.image();
    find_mirror(&image, name)?;
    if let Some((topic, record)) = mirrored_topics(&image, name)
        .iter()
        .find(|(_, record)| record.state != MirrorState::Stopped)
    {
        return Err(Status::failed_precondition(format!(
            "topic '{}' is still {}: run `chronik mirror promote` or `chronik mirror failover` first",
            topic.name,
            record.state.name()
        )));
    }
    propose(controller, &image, name, MirrorAction::Delete).await
}

/// The mirror that a request describes, without the id of the source.
pub fn definition_from_request(
    controller: &MirrorController,
    request: dto::NewMirror,
) -> Result<MirrorDefinition, Status> {
    if request.name.len() > NAME_BYTES_MAX || topic_name::check(&request.name).is_err() {
        return Err(invalid_argument(format!(
            "the name of a mirror has 1 to {NAME_BYTES_MAX} ASCII letters, digits, '.', '_' and '-'"
        )));
    }
    let mirror = MirrorDefinition {
        name: request.name,
        source: request.source,
        credentials: request.credentials,
        topics: request.topics,
        exclude_topics: request.exclude_topics,
        groups: request.groups.unwrap_or_else(patterns::match_all_patterns),
        exclude_groups: request.exclude_groups,
        copies_acls: request.acls,
        bytes_per_second: request.bytes_per_second,
        replication_factor: request.replication_factor,
        topic_configs: request.topic_configs,
        ..MirrorDefinition::default()
    };
    validate_mirror(controller, mirror)
}

/// Whether the cluster can store this mirror under its name.
pub fn check_storable(image: &ClusterImage, mirror: &MirrorDefinition) -> Result<(), Status> {
    let why = match image.mirror(&mirror.name) {
        _ if mirror.source_cluster_id == image.cluster_id => {
            format!(
                "the source has this cluster's own id '{}'",
                image.cluster_id
            )
        }
        Some(present) if present.source_cluster_id != mirror.source_cluster_id => {
            format!("mirror '{}' exists, with another source", mirror.name)
        }
        None if image.facts.mirrors.size() >= MIRRORS_MAX => {
            format!("a cluster has at most {MIRRORS_MAX} mirrors")
        }
        _ => return Ok(()),
    };
    Err(Status::failed_precondition(why))
}

/// Returns the mirror in the form that is stored.
pub fn validate_mirror(
    controller: &MirrorController,
    mut mirror: MirrorDefinition,
) -> Result<MirrorDefinition, Status> {
    if !(1..=ADDRESSES_MAX).contains(&mirror.source.len()) {
        return Err(invalid_argument(format!(
            "source needs 1 to {ADDRESSES_MAX} addresses"
        )));
    }
    for address in &mirror.source {
        // The error does not quote the address: it could be a URL with a password.
        if address.len() > ADDRESS_BYTES_MAX
            || address.contains(|one: char| one == '@' || one.is_control())
        {
            return Err(invalid_argument("source takes only host:port"));
        }
        SettingAddress::parse_connect("source", address).map_err(invalid_argument)?;
    }
    if mirror.topics.is_empty() {
        return Err(invalid_argument(
            "topics needs a pattern; '*' matches all topics",
        ));
    }
    patterns::check_topic_patterns("topics", &mirror.topics)?;
    patterns::check_topic_patterns("exclude_topics", &mirror.exclude_topics)?;
    patterns::check_patterns("groups", &mirror.groups)?;
    patterns::check_patterns("exclude_groups", &mirror.exclude_groups)?;
    mirror.credentials.take_if(|name| name.is_empty());
    mirror.bytes_per_second.take_if(|limit| *limit == 0);
    mirror.replication_factor.take_if(|factor| *factor == -1);
    if mirror.replication_factor.is_some_and(|factor| factor < 1) {
        return Err(invalid_argument(
            "replication_factor must be 1 or more, or -1 for the default",
        ));
    }
    for (name, value) in &mut mirror.topic_configs {
        if COPIED_CONFIGS.contains(&name.as_str()) {
            return Err(invalid_argument(format!(
                "topic_configs cannot have {name}, which is copied from the source"
            )));
        }
        *value = topic_config::canonical_value(name, value).map_err(invalid_argument)?;
    }
    tier_configs::check_configs(
        controller.config(),
        "",
        &ConfigValues::new(),
        &mirror.topic_configs,
    )
    .map_err(|refused| invalid_argument(refused.message))?;
    Ok(mirror)
}

fn apply_change(mirror: MirrorDefinition, change: dto::MirrorChange) -> MirrorDefinition {
    MirrorDefinition {
        source: change.source.unwrap_or(mirror.source),
        credentials: change.credentials.or(mirror.credentials),
        topics: change.topics.unwrap_or(mirror.topics),
        exclude_topics: change.exclude_topics.unwrap_or(mirror.exclude_topics),
        groups: change.groups.unwrap_or(mirror.groups),
        exclude_groups: change.exclude_groups.unwrap_or(mirror.exclude_groups),
        copies_acls: change.acls.unwrap_or(mirror.copies_acls),
        bytes_per_second: change.bytes_per_second.or(mirror.bytes_per_second),
        replication_factor: change.replication_factor.or(mirror.replication_factor),
        topic_configs: change.topic_configs.unwrap_or(mirror.topic_configs),
        ..mirror
    }
}

/// Returns the source's cluster id.
async fn fetch_source_cluster_id(
    controller: &MirrorController,
    mirror: &MirrorDefinition,
) -> Result<String, Status> {
    let source = SourceCluster::new(controller, mirror.clone())?;
    Ok(source.fetch_metadata(Some(&[])).await?.cluster_id)
}
