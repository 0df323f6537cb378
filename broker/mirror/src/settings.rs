//! The broker's settings for mirrors.

use chronik_service::settings;

settings! {
    /// Copies of other clusters' topics.
    pub struct MirrorSettings {
        /// Largest response to one fetch from a broker of the source. With the round trip, it limits the throughput.
        /// The memory budget may allow less.
        fetch_max_bytes: usize = 8 * 1024 * 1024, at_least 1024;
        /// A partition fails once its source has shown a fault for this long, such as a missing topic or a broken
        /// batch. An unreachable source never fails one.
        fail_after_ms: u64 = 10_000;
    }
}
