//! Invariant: the batches of a transaction lie between two markers of their producer, and the second one matches its
//! coordinator's decision. Consumers with `read_committed` get the records of committed transactions, and no others.

use std::collections::{BTreeMap, BTreeSet};

use chronik_storage::AbortedTransaction;
use chronik_storage::producer_state::MarkerWriteRequest;
use chronik_types::epoch::ProducerEpoch;
use chronik_types::id::{ProducerId, RaftGroupId};
use chronik_types::record_batch::BatchHeader;

use super::Stored;

#[derive(Default)]
pub struct TransactionsAreWhole {
    /// The number of each batch's transaction. Producers count their own.
    batches: BTreeMap<BatchNumbers, u32>,
    commits: BTreeMap<(ProducerId, u32), bool>,
    logs: BTreeMap<ProducerId, InLog>,
}

/// What identifies a batch after compaction has changed it.
type BatchNumbers = (ProducerId, ProducerEpoch, i32);

fn numbers_of(header: &BatchHeader) -> BatchNumbers {
    (
        header.producer_id,
        header.producer_epoch,
        header.base_sequence,
    )
}

/// The transactions of one producer in the log.
#[derive(Default)]
struct InLog {
    group: Option<RaftGroupId>,
    open: Option<u32>,
    /// The first one that may still get batches.
    next: u32,
}

/// Checks the acknowledgement of a marker. `found` is the committed batch at the offset that it names.
pub fn check_acked_marker(marker: &MarkerWriteRequest, found: &Stored) -> Result<(), String> {
    let written = (
        found.header.producer_id,
        found.header.producer_epoch,
        found.commits,
    );
    match written
        == (
            marker.producer_id,
            marker.producer_epoch,
            Some(marker.is_commit),
        ) {
        true => Ok(()),
        false => Err(format!(
            "{marker:?} was acknowledged, but another batch was committed there: {found:?}"
        )),
    }
}

impl TransactionsAreWhole {
    pub fn sent(&mut self, batch: &BatchHeader, number: u32) {
        self.batches.insert(numbers_of(batch), number);
    }

    pub fn decided(&mut self, producer: ProducerId, number: u32, is_commit: bool) {
        self.commits.insert((producer, number), is_commit);
    }

    /// Checks a newly committed batch or marker.
    pub fn committed(&mut self, group: RaftGroupId, batch: &Stored) -> Result<(), String> {
        if !batch.header.is_transactional() {
            return Ok(());
        }
        let producer = batch.header.producer_id;
        let log = self.logs.entry(producer).or_default();
        log.group = Some(group);
        if let Some(is_commit) = batch.commits {
            let Some(number) = log.open.take() else {
                return Ok(());
            };
            log.next = number + 1;
            let decided = self.commits.get(&(producer, number)).copied();
            return match decided == Some(is_commit) {
                true => Ok(()),
                false => Err(format!(
                    "transaction {number} was ended by {batch:?}, decided was {decided:?}"
                )),
            };
        }
        let number = self.batches[&numbers_of(&batch.header)];
        if number < log.next || log.open.is_some_and(|open| open != number) {
            return Err(format!(
                "a late batch of transaction {number} was appended to {:?}: {batch:?}",
                log.open
            ));
        }
        log.open = Some(number);
        Ok(())
    }

    /// Checks what a consumer with `read_committed` has read. It skips the batches of a producer from the first offset
    /// of an aborted transaction to its marker.
    pub fn read(&self, batches: &[Stored], aborted: &[AbortedTransaction]) -> Result<(), String> {
        let mut next = aborted.iter().peekable();
        let mut skipped = BTreeSet::new();
        for batch in batches.iter().filter(|b| b.header.is_transactional()) {
            let producer = batch.header.producer_id;
            let last_offset = batch.header.last_offset();
            while let Some(one) = next.next_if(|one| one.first_offset <= last_offset) {
                skipped.insert(one.producer_id);
            }
            if batch.commits.is_some() {
                skipped.remove(&producer);
                continue;
            }
            let number = self.batches[&numbers_of(&batch.header)];
            let decided = self.commits.get(&(producer, number)).copied();
            if decided != Some(!skipped.contains(&producer)) {
                return Err(format!(
                    "decided was {decided:?}, but a consumer was told otherwise: {batch:?}, aborted: {aborted:?}"
                ));
            }
        }
        Ok(())
    }

    pub fn forget(&mut self, group: RaftGroupId) {
        self.logs.retain(|_, log| log.group != Some(group));
    }

    /// Checks at the end that no transaction is left open.
    pub fn finish(&self) -> Result<(), String> {
        let open = |(_, log): &(&ProducerId, &InLog)| log.open.is_some();
        match self.logs.iter().find(open) {
            Some((producer, _)) => Err(format!("a transaction of producer {producer} hangs")),
            None => Ok(()),
        }
    }
}
