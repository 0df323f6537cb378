//! Settings of transactions. Names and defaults are those of Apache Kafka's broker settings (`transaction.*`,
//! `transactional.*`), so its documentation applies.

use std::time::Duration;

use chronik_service::settings;

settings! {
    /// The `transactions` table of the broker's configuration.
    pub struct TransactionConfig {
        /// Largest transaction timeout that a producer may ask for (`transaction.max.timeout.ms`).
        timeout_max_ms: i32 = 15 * 60 * 1_000, at_least 1;
        /// How long a transactional id is kept after its last transaction (`transactional.id.expiration.ms`).
        id_expiration_ms: i64 = 7 * 24 * 60 * 60 * 1_000, at_least 1;
        /// How long a write to the log may take before its outcome is reported as unknown.
        write_timeout_ms: u64 = 5_000, at_least 1;
        /// Maximum size of the changes that wait for the log, in bytes per partition. Above it, requests wait.
        write_queue_max_bytes: usize = 16 * 1024 * 1024, at_least 1;
    }
}

impl TransactionConfig {
    pub fn write_timeout(&self) -> Duration {
        Duration::from_millis(self.write_timeout_ms)
    }
}
