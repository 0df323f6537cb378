//! Listeners without `broker-addresses`, and all the workarounds that they need. Brokers are spread over the endpoints
//! of the gateways that run, so an endpoint can have several brokers, and they change.
//!
//! Invariant: only Java's clients see two nodes at one address.

mod endpoints;
mod misdirected;

use chronik_types::cluster_image::Endpoint;
use chronik_types::id::BrokerId;

use crate::protocol::client_library::ClientLibrary;
use endpoints::EndpointMap;

pub use endpoints::EndpointPools;
pub use misdirected::{MeantFor, Misdirected};

/// The endpoints that one client may be sent to.
pub struct Pool<'a> {
    endpoints: &'a EndpointMap,
    here: &'a Endpoint,
    /// Most libraries take an address for one broker: they merge nodes, drop records, or queue all fetches on one
    /// connection. So the brokers at an endpoint appear as one node. Java keeps a connection for each id, and its tools
    /// have to address each broker.
    merges: bool,
}

impl<'a> Pool<'a> {
    pub fn new(pools: &'a EndpointPools, here: &'a Endpoint, library: ClientLibrary) -> Self {
        Self {
            endpoints: pools.of_listener(here),
            here,
            merges: library != ClientLibrary::Java,
        }
    }

    pub(super) fn endpoint_of(&self, broker_id: BrokerId) -> Option<&'a Endpoint> {
        self.endpoints.of(broker_id)
    }

    pub(super) fn node_id(&self, broker_id: BrokerId) -> BrokerId {
        match self.merges {
            true => self.endpoints.first_beside(broker_id),
            false => broker_id,
        }
    }

    pub(super) fn brokers_here(&self) -> Vec<BrokerId> {
        self.endpoints.brokers_at(self.here).to_vec()
    }

    pub(super) fn is_shared(&self) -> bool {
        self.endpoints.brokers_at(self.here).len() > 1
    }
}
