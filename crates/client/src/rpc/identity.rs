//! The cluster that a process belongs to, and the headers that name it in each call.
//!
//! Invariant: once a process has learned its cluster from an image, that never changes.

use std::fmt;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use chronik_proto::{HTTP2_FRAME_SIZE, HTTP2_RECORDS_WINDOW, HTTP2_STREAM_WINDOW};
use chronik_service::memory::MemoryBudget;
use chronik_service::tls::ProcessTls;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::members::MemberId;
use http::{HeaderMap, HeaderName, HeaderValue};
use tokio::sync::watch;

use super::member::OwnMember;
use crate::names::NameResolver;

const CLUSTER_HEADER: HeaderName = HeaderName::from_static("chronik-cluster");
const FOUNDING_HEADER: HeaderName = HeaderName::from_static("chronik-founding");
/// Stands for the founding id of a cluster that was founded before 0.2. It differs from every founding id.
pub(super) const NO_FOUNDING_ID: &str = "none";

/// Distinguishes clusters, also two that were founded with the same cluster id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ClusterIdentity {
    cluster_id: HeaderValue,
    /// `None` in a controller that has only its configured cluster id so far.
    founding_id: Option<HeaderValue>,
}

impl ClusterIdentity {
    /// `None` if `cluster_id` is empty.
    pub(crate) fn new(cluster_id: &str, founding_id: Option<&str>) -> Option<Self> {
        (!cluster_id.is_empty()).then(|| Self {
            cluster_id: header_value(cluster_id),
            founding_id: founding_id.map(header_value),
        })
    }

    /// `None` for the image of no cluster.
    pub(crate) fn from_image(image: &ClusterImage) -> Option<Self> {
        Self::new(&image.cluster_id, Some(&founding_id(image)))
    }

    /// `None` if the caller has not joined a cluster yet.
    pub(super) fn from_headers(headers: &HeaderMap) -> Option<Self> {
        Some(Self {
            cluster_id: headers.get(CLUSTER_HEADER)?.clone(),
            founding_id: headers.get(FOUNDING_HEADER).cloned(),
        })
    }

    pub(super) fn write_headers(self, headers: &mut HeaderMap) {
        headers.insert(CLUSTER_HEADER, self.cluster_id);
        if let Some(founding_id) = self.founding_id {
            headers.insert(FOUNDING_HEADER, founding_id);
        }
    }

    pub(super) fn has_founding_id(&self) -> bool {
        self.founding_id.is_some()
    }

    /// How the cluster of this service differs from that of `caller`, and what to do. `None` if it does not.
    pub(crate) fn describe_mismatch(&self, caller: &Self) -> Option<String> {
        let advice = if self.cluster_id != caller.cluster_id {
            "check what the address resolves to, and the settings controllers and data-dir"
        } else if self.founding_id.as_ref()? != caller.founding_id.as_ref()? {
            "two clusters were founded with this cluster-id. If the controllers started on empty data folders, stop \
             them, and put their folders back or restore a backup. Otherwise check what the address resolves to"
        } else {
            return None;
        };
        Some(format!(
            "the service belongs to cluster {self}, the caller to {caller}: {advice}"
        ))
    }
}

impl fmt::Display for ClusterIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The values may come from outside, so their length is limited.
        write!(f, "'{:.200}'", self.cluster_id.to_str().unwrap_or("?"))?;
        match &self.founding_id {
            Some(id) => write!(f, " (founding id {:.40})", id.to_str().unwrap_or("?")),
            None => Ok(()),
        }
    }
}

/// The cluster of this process, as far as it is known, and the certificates that prove it. All clones share it.
#[derive(Debug, Clone, Default)]
pub struct OwnCluster {
    identity: watch::Sender<Option<ClusterIdentity>>,
    tls: Arc<ProcessTls>,
    budget: Arc<OnceLock<MemoryBudget>>,
    name_resolver: NameResolver,
    member: Option<Arc<OwnMember>>,
}

impl OwnCluster {
    /// For connections to the addresses in `image`, with the same certificates.
    pub fn with_image_identity(&self, image: &ClusterImage) -> Self {
        self.with_identity(ClusterIdentity::from_image(image))
    }

    pub(crate) fn with_identity(&self, identity: Option<ClusterIdentity>) -> Self {
        Self {
            identity: watch::Sender::new(identity),
            ..self.clone()
        }
    }

    pub fn with_tls(self, tls: ProcessTls) -> Self {
        Self {
            tls: Arc::new(tls),
            ..self
        }
    }

    /// Fits the HTTP/2 windows of later connections into the memory budget.
    pub fn limit_http2_windows(&self, budget: MemoryBudget) {
        self.budget.get_or_init(|| budget);
    }

    /// How many bytes of a stream may wait in this process while they are not read.
    pub(super) fn stream_window_bytes(&self) -> u32 {
        self.window_from_budget(64, HTTP2_STREAM_WINDOW)
    }

    /// The same for a stream of records. The pools bound what its sender has in flight.
    pub(super) fn records_window_bytes(&self) -> u32 {
        self.window_from_budget(16, HTTP2_RECORDS_WINDOW)
    }

    fn window_from_budget(&self, parts: usize, bytes_max: u32) -> u32 {
        let share = self
            .budget
            .get()
            .map_or(usize::MAX, |budget| budget.share_bytes(parts));
        u32::try_from(share)
            .unwrap_or(u32::MAX)
            .clamp(2 * HTTP2_FRAME_SIZE, bytes_max)
    }

    pub fn with_name_resolver(self, names: NameResolver) -> Self {
        Self {
            name_resolver: names,
            ..self
        }
    }

    /// For a process that refuses calls for other members, and announces `ip` for its `address` in its own calls.
    pub fn with_member(&self, id: MemberId, address: &str, ip: Option<IpAddr>) -> Self {
        Self {
            member: Some(Arc::new(OwnMember::new(id, address, ip))),
            ..self.clone()
        }
    }

    pub fn name_resolver(&self) -> &NameResolver {
        &self.name_resolver
    }

    pub(super) fn member(&self) -> Option<&OwnMember> {
        self.member.as_deref()
    }

    pub fn tls(&self) -> &ProcessTls {
        &self.tls
    }

    /// For a controller that has no image yet. `cluster_id` may be empty.
    pub fn from_cluster_id(cluster_id: &str) -> Self {
        Self::new(ClusterIdentity::new(cluster_id, None))
    }

    /// Adopts the cluster of `image`, unless one was adopted before. Returns whether the cluster is known now.
    pub fn adopt_identity(&self, image: &ClusterImage) -> bool {
        if let Some(identity) = ClusterIdentity::from_image(image)
            && !self.is_identity_known()
        {
            self.identity.send_replace(Some(identity));
        }
        self.is_identity_known()
    }

    pub(crate) fn new(identity: Option<ClusterIdentity>) -> Self {
        Self {
            identity: watch::Sender::new(identity),
            ..Self::default()
        }
    }

    pub(crate) fn identity(&self) -> Option<ClusterIdentity> {
        self.identity.borrow().clone()
    }

    pub fn is_identity_known(&self) -> bool {
        self.identity
            .borrow()
            .as_ref()
            .is_some_and(ClusterIdentity::has_founding_id)
    }

    pub(super) async fn wait_until_known(&self) {
        let mut identity = self.identity.subscribe();
        let known =
            identity.wait_for(|own| own.as_ref().is_some_and(ClusterIdentity::has_founding_id));
        drop(known.await);
    }
}

/// The founding id of an image, as it is sent and saved.
pub(crate) fn founding_id(image: &ClusterImage) -> String {
    let id = image.founding_id();
    id.map_or_else(|| NO_FOUNDING_ID.to_owned(), |id| id.to_string())
}

pub(super) fn header_value(text: &str) -> HeaderValue {
    HeaderValue::try_from(text.escape_default().to_string())
        .expect("escaped text is printable ASCII")
}
