//! What one client sees of the brokers. A node is what Metadata calls a broker: an id with an address. It is one
//! broker, or stands for several.
//!
//! Invariant: every leader, coordinator and address in a response passes through here.

use std::collections::BTreeSet;
use std::sync::OnceLock;

use chronik_types::cluster_image::{ClusterImage, GatewayEndpoint};
use chronik_types::id::BrokerId;

use super::AddressForm;
use crate::protocol::fetch::NodeEndpoint;

pub struct AddressView<'a> {
    image: &'a ClusterImage,
    form: &'a AddressForm,
    /// The advertised address of the client's listener.
    endpoint: &'a GatewayEndpoint,
    /// The id in the port or the host name that the client connected to.
    broker_id: &'a OnceLock<BrokerId>,
}

impl<'a> AddressView<'a> {
    pub fn new(
        image: &'a ClusterImage,
        form: &'a AddressForm,
        endpoint: &'a GatewayEndpoint,
        broker_id: &'a OnceLock<BrokerId>,
    ) -> Self {
        Self {
            image,
            form,
            endpoint,
            broker_id,
        }
    }

    /// The broker whose address the client has connected to. `None` at a bootstrap address, and in other forms.
    pub fn connected_broker(&self) -> Option<BrokerId> {
        let broker_id = self.broker_id.get().copied();
        broker_id.filter(|id| self.image.brokers.contains_key(id))
    }

    /// The brokers that the connection's address represents, including fenced ones. A bootstrap address represents all.
    pub fn represented_brokers(&self) -> Vec<BrokerId> {
        match self.connected_broker() {
            Some(broker_id) => vec![broker_id],
            None => self.image.brokers.keys().copied().collect(),
        }
    }

    /// Whether one node stands for all brokers. A change of the leader then leaves the client at its address.
    pub fn is_one_node(&self) -> bool {
        self.form.template().is_none()
    }

    /// The node that stands for a broker.
    pub fn node_id(&self, broker_id: BrokerId) -> BrokerId {
        match self.image.brokers.keys().next() {
            Some(&lowest) if self.is_one_node() => lowest,
            _ => broker_id,
        }
    }

    /// Like `node_id`, with the address. `None` if the broker is not registered, or has no address.
    pub fn node(&self, broker_id: BrokerId) -> Option<NodeEndpoint> {
        let node_id = self.node_id(broker_id);
        let rack = self.image.brokers.get(&node_id)?.rack.clone();
        let (host, port) = match self.form.template() {
            Some(template) => (template.host(node_id), template.port(node_id)?),
            None => (self.endpoint.host.clone(), self.endpoint.port),
        };
        Some(NodeEndpoint {
            broker_id: node_id.0,
            host,
            port,
            rack,
        })
    }

    /// The nodes that stand for these brokers, each once.
    pub fn nodes(&self, broker_ids: impl IntoIterator<Item = BrokerId>) -> Vec<NodeEndpoint> {
        let node_ids: BTreeSet<_> = broker_ids.into_iter().map(|id| self.node_id(id)).collect();
        node_ids
            .into_iter()
            .filter_map(|id| self.node(id))
            .collect()
    }

    /// The node to which admin clients send cluster-wide changes. Any live one will do.
    pub fn controller_id(&self) -> i32 {
        let live = self.image.brokers.values().filter(|broker| !broker.fenced);
        let mut nodes = live.filter_map(|broker| self.node(broker.broker_id));
        nodes.next().map_or(-1, |node| node.broker_id)
    }
}
