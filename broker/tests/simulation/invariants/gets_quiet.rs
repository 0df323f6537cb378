//! Invariant: a healed cluster whose producers have stopped sends nothing but pings, within a bounded time.

/// Longer than the usual delay between two attempts of a campaign, a heartbeat or a session.
const QUIET_MS: u64 = 1_500;

/// What is missing for a quiet cluster, whose brokers last sent each other a message of Raft at `last_sent_ms`.
pub fn missing(now_ms: u64, last_sent_ms: u64) -> Vec<String> {
    let is_quiet = now_ms - last_sent_ms >= QUIET_MS;
    let noise = format!("the brokers still exchange Raft's messages, last at {last_sent_ms} ms");
    Vec::from_iter((!is_quiet).then_some(noise))
}
