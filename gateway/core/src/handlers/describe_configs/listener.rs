//! The configs of a broker that describe a listener.
//!
//! Invariant: a client sees only its own listener. The addresses of others may be internal.

use chronik_proto::v1;
use chronik_types::cluster_image::Broker;

use super::Type;
use super::broker::setting;
use crate::metadata_cache::Snapshot;
use crate::services::RequestContext;

/// Name, type and documentation of the configs that only named listeners have.
pub(super) const KNOWN: &[(&str, Type, &str)] = &[
    (
        "connections.max.reauth.ms",
        Type::Long,
        "Time within which SASL clients must log in again; 0: no limit",
    ),
    (
        "listener.security.protocol.map",
        Type::String,
        "Name and protocol of the listener that the client uses",
    ),
    (
        "sasl.enabled.mechanisms",
        Type::List,
        "SASL mechanisms of the listener that the client uses",
    ),
    (
        "ssl.client.auth",
        Type::String,
        "Whether the listener that the client uses asks for a certificate",
    ),
];

pub fn settings(
    context: &RequestContext,
    snapshot: &Snapshot,
    broker: &Broker,
) -> Vec<v1::Setting> {
    let Some(node) = context.origin.view(snapshot).node(broker.broker_id) else {
        return Vec::new();
    };
    let (config, endpoint) = (&context.services.config, &context.origin.endpoint);
    let named = config.listener.get_key_value(endpoint.listener_name());
    let name = named.map_or("plaintext", |(name, _)| name).to_uppercase();
    let address = format!("{name}://{}:{}", node.host, node.port);
    let mut settings = vec![setting("advertised.listeners", &address, "")];
    if let Some((_, listener)) = named {
        let lifetime = config.security.connections_max_reauth_ms.to_string();
        let protocol = format!("{name}:{}", endpoint.protocol());
        let mechanisms: Vec<_> = listener
            .mechanisms()
            .iter()
            .flatten()
            .map(|one| one.name())
            .collect();
        let client_auth = format!("{:?}", listener.client_auth).to_lowercase();
        settings.extend([
            setting("connections.max.reauth.ms", &lifetime, "0"),
            setting("listener.security.protocol.map", &protocol, ""),
            setting("sasl.enabled.mechanisms", &mechanisms.join(","), ""),
            setting("ssl.client.auth", &client_auth, "none"),
        ]);
    }
    settings
}
