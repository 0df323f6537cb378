//! Sessions of gateways. A gateway keeps no state, so its id is only a name: two gateways
//! with the same id both serve, each registered under a name of its own.
//!
//! Invariant: a new process gets the id that it asks for at once, as a restarted gateway must. If the gateway that lost
//! the id still runs, it is renamed and does not take the id back, so the registrations come to an end.

use std::collections::HashMap;

use chronik_controller_metadata::command::{Command, GatewaySession};
use chronik_controller_metadata::error;
use chronik_proto::{parse_uuid, v1};
use chronik_types::clock::now_ms;
use chronik_types::cluster_image::{ClusterImage, Gateway};
use chronik_types::listener::NamedListener;
use tonic::Status;

use super::{MEMBERS_MAX, SessionsRpc, check_length};
use crate::controller::member_reports::MemberReport;
use crate::controller::now;

const ENDPOINTS_MAX: usize = 1000;

impl SessionsRpc {
    pub(super) async fn register_gateway_as_leader(
        &self,
        request: v1::RegisterGatewayRequest,
    ) -> Result<v1::RegisterGatewayResponse, Status> {
        let _registrations = self.controller.registration_lock().read().await;
        let image = self.controller.image();
        let member_report = MemberReport::from_reported(request.level_max, request.build.clone())
            .with_offsets_topic(request.offsets_topic)
            .with_addresses(request.addresses.clone())
            .with_rest_url(validate_rest_url(&request.rest_url)?);
        let mut gateway = validate_gateway(request, &image)?;
        self.controller
            .member_reports()
            .admit(&image, gateway.incarnation_id, member_report)?;
        let requested = GatewaySession {
            gateway_id: gateway.gateway_id.clone(),
            incarnation_id: gateway.incarnation_id,
        };
        let renamed = with_fallback_id(&requested);
        let takes_id = self.claim_gateway_id(&requested, &image);
        let session = if takes_id { &requested } else { &renamed };
        gateway.gateway_id.clone_from(&session.gateway_id);
        self.propose(Command::RegisterGateway { gateway }).await?;
        self.controller
            .lock_session_tracker()
            .renew_gateway(session, now());
        let (gateway_id, registered_as) = (&requested.gateway_id, &session.gateway_id);
        if takes_id {
            tracing::info!(gateway_id, "gateway registered");
        } else {
            tracing::warn!(
                gateway_id,
                registered_as,
                "two gateways have the same gateway-id"
            );
        }
        let registered_as = registered_as.clone();
        if takes_id && is_gateway_registered(&image, &renamed) {
            self.remove_gateway(renamed).await?;
        }
        let config = self.controller.config();
        Ok(v1::RegisterGatewayResponse {
            session_timeout_ms: config.session_timeout_ms,
            heartbeat_interval_ms: config.session_heartbeat_interval_ms,
            cluster_id: self.controller.image().cluster_id.clone(),
            registered_as,
        })
    }

    pub(super) async fn gateway_heartbeat_as_leader(
        &self,
        request: v1::GatewayHeartbeatRequest,
    ) -> Result<v1::GatewayHeartbeatResponse, Status> {
        self.controller.metrics().record_gateway_heartbeat();
        let session = GatewaySession {
            incarnation_id: parse_uuid("incarnation_id", &request.incarnation_id)
                .map_err(error::invalid_argument)?,
            gateway_id: request.gateway_id,
        };
        let image = self.controller.image();
        let is_free = !image.gateways.contains_key(&session.gateway_id);
        let names = [session.clone(), with_fallback_id(&session)];
        let Some(session) = names
            .into_iter()
            .find(|name| is_gateway_registered(&image, name))
        else {
            return Ok(v1::GatewayHeartbeatResponse { expired: true });
        };
        if request.leaving {
            let gateway_id = session.gateway_id.clone();
            self.remove_gateway(session).await?;
            tracing::info!(gateway_id, "gateway removed: it is shutting down");
            return Ok(v1::GatewayHeartbeatResponse { expired: true });
        }
        self.controller.member_reports().admit(
            &image,
            session.incarnation_id,
            MemberReport::from_reported(request.level_max, request.build.clone())
                .with_offsets_topic(request.offsets_topic)
                .with_rest_url(validate_rest_url(&request.rest_url)?)
                .with_addresses(request.addresses)
                .with_security(request.security),
        )?;
        self.controller
            .lock_session_tracker()
            .renew_gateway(&session, now());
        if let Some(sample) = request.sample {
            let gateways = &self.controller.samples().gateways;
            gateways.record_report(session.incarnation_id, sample, request.memory, now_ms());
        }
        let registered = image.gateways.get(&session.gateway_id);
        let (version, has_named) = (request.transaction_version, request.has_named_endpoints);
        let is_as_registered = registered.is_some_and(|g| {
            g.transaction_version == version && g.named_listeners().next().is_some() == has_named
        });
        // Makes a renamed gateway register again as soon as its id is free.
        Ok(v1::GatewayHeartbeatResponse {
            expired: is_free || !is_as_registered,
        })
    }

    /// Whether the gateway gets the id that it asks for. If another gateway has the id, that one loses it.
    fn claim_gateway_id(&self, requested: &GatewaySession, image: &ClusterImage) -> bool {
        let Some(holder) = other_gateway_with_same_id(image, requested) else {
            return true;
        };
        let mut liveness = self.controller.lock_session_tracker();
        let takes_id = !liveness.has_lost_id(requested, now());
        if takes_id {
            liveness.record_lost_id(holder, now());
        }
        takes_id
    }

    async fn remove_gateway(&self, session: GatewaySession) -> Result<(), Status> {
        let gateways = vec![session.clone()];
        self.propose(Command::RemoveGateways { gateways }).await?;
        self.controller.lock_session_tracker().end_gateway(&session);
        Ok(())
    }
}

fn validate_gateway(
    request: v1::RegisterGatewayRequest,
    image: &ClusterImage,
) -> Result<Gateway, Status> {
    check_length("gateway_id", &request.gateway_id)?;
    check_length("rack", request.rack.as_deref().unwrap_or("none"))?;
    if request.endpoints.len() + request.named_endpoints.len() > ENDPOINTS_MAX {
        return Err(error::invalid_argument("too many endpoints"));
    }
    let is_known = image.gateways.contains_key(&request.gateway_id);
    if !is_known && image.gateways.len() >= MEMBERS_MAX {
        return Err(Status::resource_exhausted("too many gateways"));
    }
    let mut gateway = Gateway::try_from(v1::Gateway {
        gateway_id: request.gateway_id,
        incarnation_id: request.incarnation_id,
        rack: request.rack,
        endpoints: request.endpoints,
        named_endpoints: request.named_endpoints,
        transaction_version: request.transaction_version,
    })
    .map_err(error::invalid_argument)?;
    gateway.rack = gateway.rack.filter(|rack| !rack.is_empty());
    for endpoint in &gateway.endpoints {
        check_length("endpoint host", &endpoint.host)?;
        check_length("listener name", endpoint.listener_name())?;
    }
    check_protocols(&gateway, image)?;
    Ok(gateway)
}

/// The console links to it, so no other scheme may pass.
fn validate_rest_url(url: &str) -> Result<String, Status> {
    if !url.is_empty() {
        check_length("rest_url", url)?;
        if !matches!(url.split_once("://"), Some(("http" | "https", _))) {
            return Err(error::invalid_argument("rest_url is not an HTTP address"));
        }
    }
    Ok(url.to_owned())
}

/// Reports a mistake in the settings. Nothing depends on it: gateways keep endpoints apart by name and protocol.
fn check_protocols(gateway: &Gateway, image: &ClusterImage) -> Result<(), Status> {
    let own: HashMap<_, _> = gateway
        .named_listeners()
        .map(|one| (&one.name, one.protocol))
        .collect();
    for other in image
        .gateways
        .values()
        .filter(|other| other.gateway_id != gateway.gateway_id)
    {
        for NamedListener { name, protocol } in other.named_listeners() {
            if let Some(own) = own.get(name).filter(|own| *own != protocol) {
                return Err(error::invalid_argument(format!(
                    "listener {name} is {own} here, but {protocol} on gateway {}; give each protocol its own name",
                    other.gateway_id
                )));
            }
        }
    }
    Ok(())
}

/// The gateway under the name that it has while another gateway has its id.
fn with_fallback_id(session: &GatewaySession) -> GatewaySession {
    let incarnation = session.incarnation_id.simple().to_string();
    GatewaySession {
        gateway_id: format!("{}-{incarnation:.8}", session.gateway_id),
        ..*session
    }
}

fn is_gateway_registered(image: &ClusterImage, session: &GatewaySession) -> bool {
    let present = image.gateways.get(&session.gateway_id);
    present.is_some_and(|present| present.incarnation_id == session.incarnation_id)
}

/// The other gateway that has the id, if there is one.
fn other_gateway_with_same_id(
    image: &ClusterImage,
    session: &GatewaySession,
) -> Option<GatewaySession> {
    let present = image.gateways.get(&session.gateway_id)?;
    (present.incarnation_id != session.incarnation_id).then(|| GatewaySession {
        gateway_id: present.gateway_id.clone(),
        incarnation_id: present.incarnation_id,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(gateway_id: &str, has_tls: bool) -> v1::RegisterGatewayRequest {
        let listener = Some(v1::NamedListener {
            name: "outside".to_owned(),
            has_tls,
            has_sasl: true,
        });
        v1::RegisterGatewayRequest {
            gateway_id: gateway_id.to_owned(),
            incarnation_id: vec![1; 16].into(),
            named_endpoints: vec![v1::Endpoint {
                host: "h".to_owned(),
                port: 9093,
                listener,
            }],
            ..Default::default()
        }
    }

    #[test]
    fn a_named_listener_has_one_protocol() {
        let mut image = ClusterImage::default();
        let first = validate_gateway(request("a", true), &image).unwrap();
        image.gateways.insert("a".to_owned(), first);
        assert!(validate_gateway(request("b", true), &image).is_ok());
        assert!(
            validate_gateway(request("a", false), &image).is_ok(),
            "a restart"
        );
        let refused = validate_gateway(request("b", false), &image).unwrap_err();
        assert!(
            refused.message().contains("SASL_SSL on gateway a"),
            "{refused}"
        );
    }
}
