//! Invariant: no replica calls a committed offset "out of range" that retention has kept, or names a log start above
//! it. A consumer would reset its position, and skip records or read them again.

use chronik_broker_replication::replica::{ReadIsolation, ReadResult, Replica, ReplicaReadError};
use chronik_types::offset::Offset;
use futures::FutureExt;

use crate::reached;
use crate::requests::read_request;

/// Checks the error of a read at a committed offset.
pub fn check(error: &ReplicaReadError, log_start: Offset) -> Result<(), String> {
    match error {
        ReplicaReadError::OffsetOutOfRange {
            offset,
            log_start_offset,
            ..
        } if *offset >= log_start || *log_start_offset > log_start => Err(format!(
            "a kept offset is out of range: the log starts at {log_start}, but: {error}"
        )),
        _ => Ok(()),
    }
}

/// Asks a replica for a kept record that is neither on its disk nor among its uploads, as a consumer would if that
/// replica were elected now. Consumers rarely meet the few milliseconds in which a new leader is in that state.
pub fn probe(replica: &Replica, log_start: Offset) -> Result<(), String> {
    let last_dropped = replica.local_start_offset().plus(-1);
    if last_dropped < log_start || replica.is_cold_offset(last_dropped) {
        return Ok(());
    }
    reached::note("log start unknown");
    let limits = replica.read_limits();
    let begun = ReadResult {
        high_watermark: limits.high_watermark,
        last_stable_offset: limits.last_stable_offset,
        log_start_offset: replica.log_start_offset(),
        records: Vec::new(),
        aborted: Vec::new(),
        diverging: None,
        is_cold: false,
    };
    let request = read_request(last_dropped, ReadIsolation::ReadUncommitted);
    // A read below the local start needs no disk, so it ends at once.
    let read = replica.finish_read(&request, false, begun, None);
    match read.now_or_never() {
        Some(Err(error)) => check(&error, log_start),
        other => Err(format!(
            "a read of the dropped offset {last_dropped} gives {other:?}"
        )),
    }
}
