//! The metrics of how clients and their requests are spread over shards and streams.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ClientLabels {
    shard: usize,
    role: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct StreamLabels {
    stream: &'static str,
    size: &'static str,
}

#[derive(Debug, Default)]
pub struct StreamMetrics {
    clients: Family<ClientLabels, Gauge>,
    requests: Family<StreamLabels, Counter>,
    pub open: Gauge,
    pub pieces: Counter,
}

impl StreamMetrics {
    pub fn new(registry: &mut Registry) -> Self {
        let this = Self::default();
        registry.register(
            "chronik_gateway_shard_clients",
            "Client connections that carry records, by shard and role: producer or consumer",
            this.clients.clone(),
        );
        registry.register(
            "chronik_gateway_broker_requests",
            "Requests sent to brokers, by stream (produce, fetch, commit) and the size that it is for (small, bulk)",
            this.requests.clone(),
        );
        registry.register(
            "chronik_gateway_fetch_pieces",
            "Pieces of large fetch answers received from brokers",
            this.pieces.clone(),
        );
        registry.register(
            "chronik_gateway_broker_streams",
            "Open streams to brokers, with those for further shards and for bulk",
            this.open.clone(),
        );
        this
    }

    pub fn clients(&self, shard: usize, role: &'static str) -> Gauge {
        self.clients
            .get_or_create_owned(&ClientLabels { shard, role })
    }

    pub fn requests(&self, stream: &'static str, is_bulk: bool) -> Counter {
        let size = if is_bulk { "bulk" } else { "small" };
        self.requests
            .get_or_create_owned(&StreamLabels { stream, size })
    }
}
