//! The nodes of a listener without `broker-addresses`, if its gateways advertise different addresses. The gateway that
//! has run longest is the one node that leads everything. The others are standbys: they lead nothing, and are listed so
//! that clients can still get metadata when the leading one is lost. Pure.
//!
//! Invariants: a node's id follows from its address, because clients keep a connection for each id. Gateways with the
//! same image choose the same leading node; with `advertise-own-rack`, those of one rack do. A gateway that starts does
//! not take the lead from a running one.

use std::collections::BTreeMap;

use chronik_types::cluster_image::{ClusterImage, Gateway, GatewayEndpoint};
use chronik_types::id::BrokerId;
use chronik_types::listener::NamedListener;
use uuid::{Builder, Uuid};

/// Java's consumers use `i32::MAX - id` for their connection to a coordinator, which is outside these ids.
const FIRST_NODE_ID: i32 = 1_000_000_000;
const NODE_ID_COUNT: u32 = 10_000_000;
/// An incarnation id has the start time from this byte on. Its first bytes stay random, because the controllers make a
/// second gateway id of them.
const START_TIME_AT: usize = 10;
/// The version of a UUID with a layout of its own. Gateways of release 0.5 have random ones, of version 4.
const CUSTOM_VERSION: usize = 8;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GatewayNode {
    pub id: BrokerId,
    pub endpoint: GatewayEndpoint,
}

/// The nodes of each listener that has any, computed for every image.
#[derive(Debug, Default)]
pub struct GatewayNodes(BTreeMap<Option<NamedListener>, Vec<GatewayNode>>);

impl GatewayNodes {
    /// The nodes for the next image. With a `rack`, only the gateways of that rack count.
    pub fn updated(&self, image: &ClusterImage, rack: Option<&str>) -> Self {
        let is_counted = |gateway: &&Gateway| rack.is_none() || gateway.rack.as_deref() == rack;
        let mut gateways = Vec::from_iter(image.gateways.values().filter(is_counted));
        gateways.sort_by_key(|gateway| start_order(gateway.incarnation_id));
        let mut by_listener: BTreeMap<_, Vec<&GatewayEndpoint>> = BTreeMap::new();
        for endpoint in gateways.into_iter().flat_map(|gateway| &gateway.endpoints) {
            let endpoints = by_listener.entry(endpoint.listener.clone()).or_default();
            endpoints.push(endpoint);
        }
        let mut next = Self::default();
        for (listener, endpoints) in by_listener {
            let nodes = distinct_nodes(&endpoints);
            // The last gateway keeps its id, so that its clients need not move when another one comes back.
            let is_last = endpoints.len() == 1 && self.0.contains_key(&listener);
            if nodes.len() > 1 || is_last {
                next.0.insert(listener, nodes);
            }
        }
        next
    }

    /// The leading node, and then the standbys. Empty if the listener has only one address.
    pub fn of_listener(&self, endpoint: &GatewayEndpoint) -> &[GatewayNode] {
        self.0.get(&endpoint.listener).map_or(&[], Vec::as_slice)
    }
}

/// A random id that ends with the time, so that the image shows which gateway has run longest. A wrong clock changes
/// only which one leads.
pub fn new_incarnation_id(now_ms: i64) -> Uuid {
    let mut bytes = Uuid::new_v4().into_bytes();
    bytes[START_TIME_AT..].copy_from_slice(&now_ms.to_be_bytes()[2..]);
    Builder::from_custom_bytes(bytes).into_uuid()
}

/// Gateways without a start time come last: they are restarted next in an upgrade.
fn start_order(incarnation_id: Uuid) -> (bool, Vec<u8>) {
    let lacks_time = incarnation_id.get_version_num() != CUSTOM_VERSION;
    let time = &incarnation_id.as_bytes()[START_TIME_AT..];
    (lacks_time, time.to_vec())
}

/// If two addresses give the same id, only the first is listed.
fn distinct_nodes(endpoints: &[&GatewayEndpoint]) -> Vec<GatewayNode> {
    let mut nodes: Vec<GatewayNode> = Vec::new();
    for &endpoint in endpoints {
        let id = node_id(endpoint);
        if nodes.iter().all(|node| node.id != id) {
            let endpoint = endpoint.clone();
            nodes.push(GatewayNode { id, endpoint });
        }
    }
    nodes
}

/// From the FNV-1a hash of the address. It must never change, because all gateways have to agree.
fn node_id(endpoint: &GatewayEndpoint) -> BrokerId {
    let bytes = endpoint.host.bytes().chain(endpoint.port.to_be_bytes());
    let hash = bytes.fold(0x811c_9dc5_u32, |hash, byte| {
        (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)
    });
    BrokerId(FIRST_NODE_ID + (hash % NODE_ID_COUNT).cast_signed())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn endpoint(host: &str) -> GatewayEndpoint {
        GatewayEndpoint {
            host: host.to_owned(),
            port: 9092,
            listener: None,
        }
    }

    /// Each gateway has a host and a start time, which is 0 for release 0.5. Its rack is the host's first letter.
    fn image(gateways: &[(&str, i64)]) -> ClusterImage {
        let mut image = ClusterImage::default();
        for (number, &(host, started_ms)) in gateways.iter().enumerate() {
            let gateway = Gateway {
                gateway_id: number.to_string(),
                incarnation_id: match started_ms {
                    0 => Uuid::nil(),
                    _ => new_incarnation_id(started_ms),
                },
                rack: Some(host[..1].to_owned()),
                endpoints: vec![endpoint(host)],
                transaction_version: 0,
            };
            image.gateways.insert(number.to_string(), gateway);
        }
        image
    }

    fn hosts(nodes: &GatewayNodes) -> Vec<&str> {
        let nodes = nodes.of_listener(&endpoint("any")).iter();
        nodes.map(|node| node.endpoint.host.as_str()).collect()
    }

    #[test]
    fn the_gateway_that_has_run_longest_leads() {
        let mut nodes = GatewayNodes::default();
        for (gateways, expected) in [
            (vec![("a", 1)], ""),
            (vec![("a", 1), ("b", 255)], "a b"),
            (vec![("b", 255)], "b"),
            (vec![("a", 256), ("b", 255)], "b a"),
            (vec![("c", 0), ("a", 256), ("b", 255)], "b a c"),
            (vec![("balancer", 300), ("b", 255)], "b balancer"),
            (vec![("balancer", 300), ("balancer", 301)], ""),
            (vec![("balancer", 301)], ""),
        ] {
            nodes = nodes.updated(&image(gateways.as_slice()), None);
            assert_eq!(hosts(&nodes).join(" "), expected, "{gateways:?}");
        }
    }

    #[test]
    fn a_gateway_can_keep_its_clients_in_its_rack() {
        let image = image(&[("a1", 1), ("b1", 3), ("b2", 2)]);
        let nodes = |rack| GatewayNodes::default().updated(&image, Some(rack));
        assert!(hosts(&nodes("a")).is_empty());
        assert_eq!(hosts(&nodes("b")), ["b2", "b1"]);
    }

    #[test]
    fn the_id_of_an_address_is_the_same_in_every_release() {
        assert_eq!(node_id(&endpoint("10.0.0.11")), BrokerId(1_007_816_675));
    }
}
