//! Checks a retention hold: the slow group reads without a gap, and each read back has the acknowledged records that
//! the group has not committed. A commit counts once it is sent, because it may take effect without a response.

use super::index::{Index, Outcome};
use super::{DELETED_BEHIND_HOLD, Kind, Verdict};
use crate::checker::history::{Event, PartitionNumber, RetentionRule, TimedEvent};

pub fn check(history: &[TimedEvent], index: &Index, verdict: &mut Verdict) {
    if let Some(held) = index
        .keeps
        .iter()
        .position(|keeps| *keeps == RetentionRule::Held)
    {
        let committed = follow_group(history, index, held, verdict);
        check_read_backs(index, held, committed, verdict);
    }
}

/// Returns the group's highest commit.
fn follow_group(
    history: &[TimedEvent],
    index: &Index,
    held: PartitionNumber,
    verdict: &mut Verdict,
) -> u64 {
    let (mut next, mut committed) = (0, 0);
    for TimedEvent { micros, event } in history {
        match *event {
            Event::Poll {
                reader,
                partition,
                offset,
                ref values,
            } if partition == held
                && index.kinds.get(&reader).is_some_and(|kind| kind == "slow") =>
            {
                if offset > next {
                    let (name, last) = (index.name(held), offset - 1);
                    let what = format!(
                        "offsets {next} to {last} of {name} were held for a group that never got them"
                    );
                    verdict.add(Kind::Skipped, *micros, what);
                }
                next = next.max(offset + values.len() as u64);
            }
            Event::Commit {
                partition, offset, ..
            } if partition == held => committed = committed.max(offset),
            _ => {}
        }
    }
    committed
}

fn check_read_backs(index: &Index, held: PartitionNumber, committed: u64, verdict: &mut Verdict) {
    for (value, send) in &index.sends[held] {
        let Outcome::Acked { offset, .. } = send.outcome else {
            continue;
        };
        let mut read_backs = index.read_backs.iter();
        let Some(read_back) = read_backs.find(|one| !one.values[held].contains_key(value)) else {
            continue;
        };
        // A client may get no offset for a record that an earlier attempt had written.
        let was_read = || {
            index.log[held]
                .range(..committed)
                .any(|(_, seen)| seen.value == *value)
        };
        if offset.map_or_else(was_read, |offset| offset < committed) {
            verdict.note(DELETED_BEHIND_HOLD);
            continue;
        }
        let what = format!(
            "{} at offset {offset:?} is missing when read back ({}), though its group has committed only {committed}",
            index.describe(held, *value),
            read_back.what,
        );
        verdict.add(Kind::Lost, read_back.micros, what);
    }
}
