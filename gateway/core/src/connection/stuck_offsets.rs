//! Frees a librdkafka producer that hangs in `send_offsets_to_transaction`.
//!
//! The library drops its brokers when they leave Metadata, or when all its connections break, as at the restart of a
//! gateway. But it keeps its group's coordinator in a cache, and after AddOffsetsToTxn waits for that dropped broker.
//! It looks the coordinator up again only if some connection changes its state, at least a second later. So the gateway
//! closes the connection to the transaction's coordinator if it stays silent.
//!
//! Invariant: nothing is in flight at that moment, so a producer that was only slow just connects again.

use std::time::Duration;

use crate::protocol::Api;
use crate::services::ClientConnection;

const SILENCE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Default, PartialEq, Eq)]
pub enum StuckProducerDetector {
    #[default]
    Impossible,
    /// The transaction has got offsets, and has not ended.
    Possible,
    /// It was silent for a while, though perhaps only just after its last response.
    Likely,
}

impl StuckProducerDetector {
    pub fn record_request(&mut self, api: Api, origin: &ClientConnection) {
        match api {
            Api::AddOffsetsToTxn if origin.drops_unlisted_brokers() => {
                *self = Self::Possible;
            }
            Api::EndTxn | Api::InitProducerId => *self = Self::Impossible,
            _ if *self == Self::Likely => *self = Self::Possible,
            _ => {}
        }
    }

    /// How long to wait for the next request, instead of the usual time.
    pub fn read_timeout(&self) -> Option<Duration> {
        (*self != Self::Impossible).then_some(SILENCE_TIMEOUT)
    }

    /// Whether the connection stays open after a silence.
    pub fn record_read_timeout(&mut self) -> bool {
        let is_first = *self == Self::Possible;
        if is_first {
            *self = Self::Likely;
        }
        is_first
    }
}
