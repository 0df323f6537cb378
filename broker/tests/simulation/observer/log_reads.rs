//! Reads the committed batches of a replica for the observer.
//!
//! Invariant: all of one call is read within one step, so it shows one state of the log.

use bytes::Bytes;
use chronik_broker_replication::replica::Replica;
use chronik_storage::StorageError;
use chronik_types::offset::Offset;

use crate::host::Host;
use crate::invariants::{
    Invariants, Stored, producer_state_follows_log, stored, times_find_first_record,
};

/// So little that many transactions end in a later read, and their markers are found by the index.
const READ_BYTES: usize = 32 << 10;

pub struct ReadEnd {
    /// The log is checked up to here.
    pub offset: Offset,
    pub has_met_damage: bool,
}

/// Checks the batches from `from` up to the high watermark, and passes the new ones to the invariants.
pub fn check_committed(
    host: &Host,
    replica: &Replica,
    from: Offset,
    invariants: &mut Invariants,
) -> Result<ReadEnd, String> {
    let (group, end) = (replica.group_id(), replica.high_watermark());
    let (mut next, mut batches, mut has_met_damage) = (from, Vec::new(), false);
    while next < end {
        match read(replica, next, invariants)? {
            Ok(read) => {
                // A repair may bring segments that a peer has compacted for records which this replica has yet to get.
                next = read.last().map_or(end, |last| last.next_offset);
                batches.extend(read);
            }
            // The process is about to die.
            Err(_) if host.is_dying => break,
            Err(error) if (host.cannot_read || host.has_flipped_bit) && error.is_damage() => {
                has_met_damage = true;
                break;
            }
            Err(error) => return Err(format!("the log cannot be read: {error}")),
        }
    }
    if next > from {
        for batch in invariants.replicas.committed(group, from..next, &batches)? {
            invariants.committed(group, batch)?;
        }
        producer_state_follows_log::check_epochs(replica, &batches)?;
        times_find_first_record::check_log(replica.log(), &batches)?;
    }
    Ok(ReadEnd {
        offset: next,
        has_met_damage,
    })
}

/// One read, whose aborted transactions are checked. The outer error is a violation.
fn read(
    replica: &Replica,
    from: Offset,
    invariants: &Invariants,
) -> Result<Result<Vec<Stored>, StorageError>, String> {
    let (log, limits) = (replica.log(), replica.read_limits());
    let with_transactions = |read: Vec<Bytes>| {
        let transactions = log.resolve_batch_transactions(&read, limits.high_watermark)?;
        Ok((read, transactions))
    };
    let read = log.read(from, limits.high_watermark, READ_BYTES);
    let (read, transactions) = match read.and_then(with_transactions) {
        Ok(found) => found,
        Err(error) => return Ok(Err(error)),
    };
    let mut batches = Vec::new();
    for bytes in &read {
        batches.append(&mut stored(bytes)?);
    }
    let stable = batches.partition_point(|batch| batch.next_offset <= limits.last_stable_offset);
    (invariants.transactions).read(&batches[..stable], &transactions.aborted)?;
    Ok(Ok(batches))
}
