//! ApiVersions, versions 0 to 5: returns the versions in the table of `protocol::apis`, and the levels of features.
//!
//! Invariants: a client gets an error instead of the table if it does not name its software, or if the request is meant
//! for another cluster. Gateways with the same image return the same features, and a newer image has a higher epoch.

use chronik_types::cluster_image::{ClusterImage, TRANSACTION_VERSION};

use crate::error::ErrorCode;
use crate::metadata_cache::CachedMetadata;
use crate::protocol::apis::advertised_versions;
use crate::protocol::messages as m;
use crate::protocol::messages::api_versions_response::{
    ApiVersion, FinalizedFeatureKey, SupportedFeatureKey,
};
use crate::services::RequestContext;

/// One of Kafka's features. Its level rises by itself when the whole cluster supports it.
pub struct KafkaFeatureLevels {
    pub name: &'static str,
    pub min_level: i16,
    pub max_level: i16,
    pub finalized_level: i16,
}

/// The release that consoles may assume. They read it to decide which APIs to use. All tools from Kafka 4.0 on have a
/// name for it, which is not true of later ones.
pub const KAFKA_RELEASE: &str = "4.0-IV3";
/// The level of `metadata.version` that stands for `KAFKA_RELEASE`.
const METADATA_VERSION: i16 = 25;
/// First version with features.
const FEATURES_FROM: i16 = 3;
/// Longest name and version of a client's software that a connection keeps.
const SOFTWARE_BYTES_MAX: usize = 256;
/// First version whose clients can read a feature with the lowest level 0 (KAFKA-17492).
const DISABLED_FEATURES_FROM: i16 = 4;

pub async fn handle(
    context: RequestContext,
    request: m::ApiVersionsRequest,
) -> m::ApiVersionsResponse {
    let is_named = is_valid_software_name(&request.client_software_name)
        && is_valid_software_name(&request.client_software_version);
    let software = [
        &request.client_software_name,
        &request.client_software_version,
    ];
    if is_named && software.iter().all(|text| text.len() <= SOFTWARE_BYTES_MAX) {
        let [name, version] = software.map(|text| text.to_string());
        // Connections keep the first one. Clients ask again only in another version.
        let _ = context.origin.software.set((name, version));
    }
    // The request contains a broker id, but not the id of the broker's cluster.
    let is_vague = request.node_id >= 0 && request.cluster_id.is_none();
    let snapshot = context.services.cache.load();
    let refused = if context.version >= 3 && !is_named || context.version >= 5 && is_vague {
        Some(ErrorCode::InvalidRequest)
    } else if context.version >= 5 && is_for_another_cluster(&snapshot, &request) {
        Some(ErrorCode::RebootstrapRequired)
    } else {
        None
    };
    match refused {
        Some(error) => build_response(error, Vec::new()),
        None => with_features(
            build_response(ErrorCode::None, advertised_versions()),
            &context,
            &snapshot,
        ),
    }
}

/// Ordered by name.
pub fn feature_levels(image: &ClusterImage) -> [KafkaFeatureLevels; 4] {
    let level = |version: u32| i16::try_from(version).unwrap_or(i16::MAX);
    let feature = |name, supported, present| KafkaFeatureLevels {
        name,
        min_level: 0,
        max_level: supported,
        finalized_level: present,
    };
    [
        feature("group.version", 1, 1),
        KafkaFeatureLevels {
            min_level: METADATA_VERSION,
            ..feature("metadata.version", METADATA_VERSION, METADATA_VERSION)
        },
        feature("share.version", 2, 2),
        feature(
            "transaction.version",
            level(TRANSACTION_VERSION),
            level(image.transaction_version()),
        ),
    ]
}

/// Adds the levels of features. Clients follow the response with the highest epoch.
fn with_features(
    mut response: m::ApiVersionsResponse,
    context: &RequestContext,
    snapshot: &CachedMetadata,
) -> m::ApiVersionsResponse {
    if context.version < FEATURES_FROM {
        return response;
    }
    if snapshot.has_image() {
        let epoch = snapshot.image.revision;
        response.finalized_features_epoch = i64::try_from(epoch).unwrap_or(i64::MAX);
    }
    for feature in feature_levels(&snapshot.image) {
        if feature.min_level > 0 || context.version >= DISABLED_FEATURES_FROM {
            response
                .supported_features
                .push(message!(SupportedFeatureKey {
                    name: feature.name.into(),
                    min_version: feature.min_level,
                    max_version: feature.max_level,
                }));
        }
        if snapshot.has_image() && feature.finalized_level > 0 {
            response
                .finalized_features
                .push(message!(FinalizedFeatureKey {
                    name: feature.name.into(),
                    max_version_level: feature.finalized_level,
                    min_version_level: feature.finalized_level,
                }));
        }
    }
    response
}

fn build_response(error: ErrorCode, api_keys: Vec<ApiVersion>) -> m::ApiVersionsResponse {
    message!(m::ApiVersionsResponse {
        error_code: error.code(),
        api_keys: api_keys,
        finalized_features_epoch: -1,
    })
}

/// Whether a client's name or version has the format of KIP-511: letters and digits, with `-` and `.` between them.
fn is_valid_software_name(text: &str) -> bool {
    let is_inner = |b: u8| b.is_ascii_alphanumeric() || b == b'-' || b == b'.';
    let ends = [text.bytes().next(), text.bytes().next_back()];
    ends.iter()
        .all(|end| end.is_some_and(|b| b.is_ascii_alphanumeric()))
        && text.bytes().all(is_inner)
}

/// Whether the request is meant for another cluster (KIP-1242). The broker id in the request does not matter, because
/// every endpoint serves all partitions.
fn is_for_another_cluster(snapshot: &CachedMetadata, request: &m::ApiVersionsRequest) -> bool {
    let meant = request.cluster_id.as_ref();
    snapshot.has_image()
        && meant.is_some_and(|id| id.as_str() != snapshot.image.cluster_id.as_str())
}

/// The response to a future version, in version 0.
pub fn unsupported_version_response() -> m::ApiVersionsResponse {
    build_response(ErrorCode::UnsupportedVersion, advertised_versions())
}
