//! The metrics of the record routes. Their requests are counted with those of all REST routes.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;

#[derive(Debug, Default)]
pub struct RecordMetrics {
    pub scanned_bytes: Counter,
    pub produced: Counter,
    pub unknown_outcomes: Counter,
    pub deleted_offsets: Counter,
    pub resent_letters: Counter,
    pub skipped_letters: Counter,
    pub decoded: Counter,
    pub undecoded: Counter,
}

impl RecordMetrics {
    pub fn register(&self, registry: &mut Registry) {
        registry.register(
            "chronik_gateway_record_scanned_bytes",
            "Size of the records that searches have checked, without compression",
            self.scanned_bytes.clone(),
        );
        registry.register(
            "chronik_gateway_record_writes",
            "Records written through REST",
            self.produced.clone(),
        );
        registry.register(
            "chronik_gateway_record_unknown_outcomes",
            "Records sent through REST that may or may not have been written",
            self.unknown_outcomes.clone(),
        );
        registry.register(
            "chronik_gateway_record_deleted_offsets",
            "Offsets whose records were deleted through REST",
            self.deleted_offsets.clone(),
        );
        registry.register(
            "chronik_gateway_dead_letters_resent",
            "Dead letters whose records were sent back to their topics",
            self.resent_letters.clone(),
        );
        registry.register(
            "chronik_gateway_dead_letters_skipped",
            "Dead letters that could not be sent back, and were passed over",
            self.skipped_letters.clone(),
        );
        registry.register(
            "chronik_gateway_schema_decodes",
            "Keys and values decoded with a schema of the registry",
            self.decoded.clone(),
        );
        registry.register(
            "chronik_gateway_schema_decode_errors",
            "Keys and values with a schema id that could not be decoded",
            self.undecoded.clone(),
        );
    }
}
