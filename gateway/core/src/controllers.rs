//! The gateway's session with the controllers, and the cluster images that it gets from them. The modules below
//! have what it reports to them, and the producer ids that they hand out.
//!
//! Invariant: while no controller is reachable, the gateway continues with the last image.

pub mod address_report;
pub mod producer_ids;
pub mod sample;
pub mod security_report;

use std::sync::Arc;

use chronik_client::{
    ClusterView, SecurityReporter, SessionGrant, SessionMember, SessionRpcClient,
};
use chronik_oauth::OauthVerifier;
use chronik_proto::v1;
use chronik_rest::bearer;
use chronik_service::memory::MemoryMeter;
use chronik_types::cluster_image::Gateway;
use chronik_types::cluster_level::ClusterLevel;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tracing::{info, warn};

use self::address_report::AddressReporter;
use self::sample::GatewaySampler;
use crate::metadata_cache::MetadataCache;
use crate::metrics::Metrics;

pub use chronik_client::ControllerClient;

/// Registered while the process runs, and removed from the image when the gateway stops.
pub struct GatewayMember {
    pub own: Gateway,
    /// Empty without a REST port.
    pub rest_url: String,
    pub offsets_topic: v1::OffsetsTopic,
    pub security: SecurityReporter,
    pub provider: Option<OauthVerifier>,
    pub addresses: AddressReporter,
    pub cache: Arc<MetadataCache>,
    pub sampler: GatewaySampler,
    pub memory: MemoryMeter,
}

impl GatewayMember {
    fn security_report(&self) -> v1::SecurityReport {
        v1::SecurityReport {
            oauth_keys: self.provider.as_ref().map(bearer::provider_key_status),
            ..self.security.report(self.cache.load().image.revision)
        }
    }

    /// The error sends all calls of this gateway on to the next controller.
    fn reject_if_before_restore<T>(&self, response: &tonic::Response<T>) -> Result<(), Status> {
        let revision = chronik_client::rpc::response_revision(response);
        if revision
            .is_some_and(|revision| revision < self.cache.load().image.last_restore_revision())
        {
            return Err(Status::unavailable(
                "the controller is from before the last restore",
            ));
        }
        Ok(())
    }
}

impl SessionMember for GatewayMember {
    /// Gateway id and incarnation identify the session.
    type Session = ();

    const CHECKS_PASSWORDS: bool = true;

    async fn register(
        &self,
        mut controller: SessionRpcClient,
        _cluster_id: String,
    ) -> Result<SessionGrant<()>, Status> {
        let own = &self.own;
        let v1::Gateway {
            endpoints,
            named_endpoints,
            ..
        } = own.into();
        let request = v1::RegisterGatewayRequest {
            gateway_id: own.gateway_id.clone(),
            incarnation_id: chronik_proto::uuid_bytes(own.incarnation_id),
            rack: own.rack.clone(),
            rest_url: self.rest_url.clone(),
            offsets_topic: Some(self.offsets_topic),
            endpoints,
            named_endpoints,
            addresses: Some(self.addresses.report(&self.cache.load().image)),
            transaction_version: own.transaction_version,
            level_max: ClusterLevel::TOP.0,
            build: Some(chronik_client::own_build()),
        };
        let response = controller.register_gateway(request).await?;
        self.reject_if_before_restore(&response)?;
        let response = response.into_inner();
        let (gateway_id, registered_as) = (&own.gateway_id, &response.registered_as);
        if registered_as.is_empty() || registered_as == gateway_id {
            info!(gateway_id, "gateway registered");
        } else {
            warn!(
                gateway_id,
                registered_as,
                "another gateway with this gateway-id is registered; give each gateway an id of its own"
            );
        }
        Ok(SessionGrant {
            session: (),
            cluster_id: response.cluster_id,
            heartbeat_interval_ms: response.heartbeat_interval_ms,
        })
    }

    async fn heartbeat(
        &self,
        mut controller: SessionRpcClient,
        _session: (),
        leaves: bool,
    ) -> Result<bool, Status> {
        let sample = self.sampler.take_sample();
        let request = v1::GatewayHeartbeatRequest {
            gateway_id: self.own.gateway_id.clone(),
            incarnation_id: chronik_proto::uuid_bytes(self.own.incarnation_id),
            sample: Some(sample),
            memory: Some(chronik_client::memory_health(&self.memory)),
            addresses: Some(self.addresses.report(&self.cache.load().image)),
            leaving: leaves,
            rest_url: self.rest_url.clone(),
            offsets_topic: Some(self.offsets_topic),
            security: Some(self.security_report()),
            has_named_endpoints: self.own.named_listeners().next().is_some(),
            transaction_version: self.own.transaction_version,
            level_max: ClusterLevel::TOP.0,
            build: Some(chronik_client::own_build()),
        };
        let response = controller.gateway_heartbeat(request).await?;
        self.reject_if_before_restore(&response)?;
        self.sampler.record_round_trip(&sample);
        Ok(!response.get_ref().expired)
    }
}

/// Makes every new image from the controllers the current one, until `stop`.
pub async fn keep_cached_image_current(
    mut view: watch::Receiver<ClusterView>,
    cache: Arc<MetadataCache>,
    metrics: Arc<Metrics>,
    stop: CancellationToken,
) {
    loop {
        tokio::select! {
            _ = view.changed() => {}
            () = stop.cancelled() => return,
        }
        let now = view.borrow_and_update().clone();
        store_image(&now, &cache, &metrics);
    }
}

/// Makes the image of `view` the current one. Does nothing if it already is.
pub fn store_image(view: &ClusterView, cache: &MetadataCache, metrics: &Metrics) {
    metrics.controller_connected.set(view.connected.into());
    let (image, current) = (&view.image, cache.load());
    if current.image.cluster_id != image.cluster_id || current.image.revision != image.revision {
        let revision = i64::try_from(image.revision).unwrap_or(i64::MAX);
        metrics.image_revision.set(revision);
        cache.store(image.clone());
    }
}
