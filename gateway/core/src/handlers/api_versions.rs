//! ApiVersions, versions 0 to 5: returns the versions in the table of `protocol::apis`, and the levels of features.
//!
//! Invariants: a client gets an error instead of the table if it does not name its software, or if the request is meant
//! for another cluster. Gateways with the same image return the same features, and a newer image has a higher epoch.

use chronik_types::cluster_image::{ClusterImage, TRANSACTION_VERSION};
use chronik_types::cluster_level::ClusterLevel;

use crate::error::ErrorCode;
use crate::metadata_cache::Snapshot;
use crate::protocol::apis::advertised;
use crate::protocol::messages as m;
use crate::protocol::messages::api_versions_response::{
    ApiVersion, FinalizedFeatureKey, SupportedFeatureKey,
};
use crate::services::RequestContext;

/// One of Kafka's features. Its level rises by itself when the whole cluster supports it.
pub struct Feature {
    pub name: &'static str,
    pub lowest: i16,
    pub supported: i16,
    pub present: i16,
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
const LEVEL_0_FROM: i16 = 4;

pub async fn handle(
    context: RequestContext,
    request: m::ApiVersionsRequest,
) -> m::ApiVersionsResponse {
    let is_named =
        is_name(&request.client_software_name) && is_name(&request.client_software_version);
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
    } else if context.version >= 5 && is_misrouted(&snapshot, &request) {
        Some(ErrorCode::RebootstrapRequired)
    } else {
        None
    };
    match refused {
        Some(error) => answer(error, Vec::new()),
        None => with_features(answer(ErrorCode::None, advertised()), &context, &snapshot),
    }
}

/// Ordered by name.
pub fn features(image: &ClusterImage) -> [Feature; 4] {
    let level = |version: u32| i16::try_from(version).unwrap_or(i16::MAX);
    let feature = |name, supported, present| Feature {
        name,
        lowest: 0,
        supported,
        present,
    };
    let groups = i16::from(image.level() >= ClusterLevel::V0_1);
    let dead_letters = i16::from(image.level() >= ClusterLevel::V0_4);
    [
        feature("group.version", 1, groups),
        Feature {
            lowest: METADATA_VERSION,
            ..feature(
                "metadata.version",
                METADATA_VERSION,
                groups * METADATA_VERSION,
            )
        },
        feature("share.version", 2, groups + dead_letters),
        feature(
            "transaction.version",
            level(TRANSACTION_VERSION),
            level(image.transaction_version()),
        ),
    ]
}

/// Adds the levels of features. Clients follow the answer with the highest epoch.
fn with_features(
    mut answer: m::ApiVersionsResponse,
    context: &RequestContext,
    snapshot: &Snapshot,
) -> m::ApiVersionsResponse {
    if context.version < FEATURES_FROM {
        return answer;
    }
    if snapshot.is_known() {
        let epoch = snapshot.image.revision;
        answer.finalized_features_epoch = i64::try_from(epoch).unwrap_or(i64::MAX);
    }
    for feature in features(&snapshot.image) {
        if feature.lowest > 0 || context.version >= LEVEL_0_FROM {
            answer
                .supported_features
                .push(message!(SupportedFeatureKey {
                    name: feature.name.into(),
                    min_version: feature.lowest,
                    max_version: feature.supported,
                }));
        }
        if feature.present > 0 {
            answer
                .finalized_features
                .push(message!(FinalizedFeatureKey {
                    name: feature.name.into(),
                    max_version_level: feature.present,
                    min_version_level: feature.present,
                }));
        }
    }
    answer
}

fn answer(error: ErrorCode, api_keys: Vec<ApiVersion>) -> m::ApiVersionsResponse {
    message!(m::ApiVersionsResponse {
        error_code: error.code(),
        api_keys: api_keys,
        finalized_features_epoch: -1,
    })
}

/// Whether a client's name or version has the format of KIP-511: letters and digits, with `-` and `.` between them.
fn is_name(text: &str) -> bool {
    let is_inner = |b: u8| b.is_ascii_alphanumeric() || b == b'-' || b == b'.';
    let ends = [text.bytes().next(), text.bytes().next_back()];
    ends.iter()
        .all(|end| end.is_some_and(|b| b.is_ascii_alphanumeric()))
        && text.bytes().all(is_inner)
}

/// Whether the request is meant for another cluster (KIP-1242). The broker id in the request does not matter, because
/// every endpoint serves all partitions.
fn is_misrouted(snapshot: &Snapshot, request: &m::ApiVersionsRequest) -> bool {
    let meant = request.cluster_id.as_ref();
    snapshot.is_known() && meant.is_some_and(|id| id.as_str() != snapshot.image.cluster_id.as_str())
}

/// The answer to a future version, in version 0.
pub fn unsupported() -> m::ApiVersionsResponse {
    answer(ErrorCode::UnsupportedVersion, advertised())
}
