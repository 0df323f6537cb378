//! A model of one transactional id with KIP-890: the real table of a coordinator and the real producer state of
//! partitions. Requests, batches and markers arrive late or twice, partitions are unreachable, transactions time out,
//! and the coordinator fails over with a log that is cut off and compacted. A seed decides all of it.

mod coordinator;
mod partitions;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use chronik_storage::producer_state::{
    CoordinatorConfirmation, MarkerWriteRequest, ProducerBatchSequence, ProducerError,
    ProducerTable, SequenceDecision,
};
use chronik_types::epoch::{LeaderEpoch, ProducerEpoch};
use chronik_types::id::ProducerId;
use chronik_types::offset::Offset;
use chronik_types::record_batch::{BatchHeader, stamp_offset_and_epoch};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::oneshot::{self, error::TryRecvError};

use super::add_partitions::AddPartitionsCommand;
use super::end::EndTransactionCommand;
use super::error::TransactionError;
use super::init_producer::InitProducerCommand;
use super::record::{parse_value, transaction_record};
use super::replay_test::{compacted, replayed};
use super::table::TransactionTable;
use super::transaction::{
    LAST_EPOCH, ProducerIdAndEpoch, TransactionMetadata, TransactionOutcome, TransactionPartitions,
    TransactionStatus,
};
use crate::runtime::batch::{CoordinatorRecord, encode_with_producer};
use crate::runtime::{ClockReading, CoordinatorStateMachine};

const ID: &str = "a";
const TOPIC: &str = "t";
const PARTITION_COUNT: i32 = 3;
const TIMEOUT_MS: i32 = 60_000;
const STEP_COUNT: usize = 600;
const SEED_COUNT: u64 = 300;

/// What went wrong, if anything.
type Checked = Result<(), String>;

/// A mistake that the model makes on purpose, to show that its checks would find it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Planted {
    ConfirmsBeforeMarkers,
    MarkersOvertake,
    LoadForgetsPrevious,
}

#[derive(Debug, Clone, Copy)]
enum Message {
    Init(Option<ProducerIdAndEpoch>),
    Add(ProducerIdAndEpoch, i32),
    End(ProducerIdAndEpoch, bool),
    Batch(ProducerIdAndEpoch, i32),
    Marker(MarkerWriteRequest, i32),
    /// A replaced coordinator has written this marker of the previous transaction, and confirms a covered partition.
    Replaced(MarkerWriteRequest, i32),
}

/// A successful response, which waits for the log.
enum Reply {
    Initialized(ProducerIdAndEpoch),
    Added(Message, Option<oneshot::Receiver<()>>),
    Ended(ProducerIdAndEpoch, bool, ProducerIdAndEpoch),
}

#[derive(Default)]
struct Partition {
    producers: ProducerTable,
    end: i64,
    /// The batches that no marker has ended.
    open: Vec<ProducerIdAndEpoch>,
}

/// The markers of one ending that are left, by partition. The next one is the last of its list.
struct Marking {
    decided_at: Offset,
    left: BTreeMap<i32, Vec<TransactionOutcome>>,
}

struct Model {
    random: StdRng,
    planted: Option<Planted>,
    now: ClockReading,
    table: TransactionTable,
    coordinator_epoch: i32,
    log: Vec<CoordinatorRecord>,
    committed: usize,
    /// Each with the length of the log that has to be committed first.
    replies: Vec<(usize, Reply)>,
    markings: Vec<Marking>,
    endings_from: Offset,
    partitions: [Partition; PARTITION_COUNT as usize],
    unreachable: Option<i32>,
    network: Vec<Message>,
    producer: Option<ProducerIdAndEpoch>,
    next_producer_id: i64,
    /// Whether each transaction commits, by the committed log.
    decided: BTreeMap<(ProducerId, ProducerEpoch), bool>,
    reached: BTreeSet<&'static str>,
}

impl Model {
    fn new(seed: u64, planted: Option<Planted>) -> Model {
        let mut model = Model {
            random: StdRng::seed_from_u64(seed),
            planted,
            now: ClockReading::default(),
            table: replayed(&[], ClockReading::default()),
            coordinator_epoch: 0,
            log: Vec::new(),
            committed: 1,
            replies: Vec::new(),
            markings: Vec::new(),
            endings_from: Offset::ZERO,
            partitions: Default::default(),
            unreachable: None,
            network: Vec::new(),
            producer: None,
            next_producer_id: 1,
            decided: BTreeMap::new(),
            reached: BTreeSet::new(),
        };
        let mut first = TransactionMetadata::new(ProducerId(0), TIMEOUT_MS, 0);
        first.producer.epoch.0 = LAST_EPOCH.0 - model.random.random_range(0..12);
        model.write(vec![transaction_record(ID, Some(&first))]);
        model
    }

    fn run(&mut self) -> Checked {
        for _ in 0..STEP_COUNT {
            match self.random.random_range(0..100) {
                0..20 => self.send(),
                20..55 => self.deliver()?,
                55..80 => self.commit()?,
                80..95 => self.mark()?,
                95..97 => self.fail_over(),
                97..98 => self.time_out(),
                _ => {
                    let partition = self.random.random_range(0..3 * PARTITION_COUNT);
                    self.unreachable = Some(partition).filter(|at| *at < PARTITION_COUNT);
                }
            }
            self.check_known()?;
        }
        // Once the faults have ended, every transaction ends.
        self.unreachable = None;
        for _ in 0..STEP_COUNT {
            self.deliver()?;
            self.time_out();
            self.commit()?;
            self.mark()?;
        }
        match self.partitions.iter().all(|one| one.open.is_empty()) {
            true => Ok(()),
            false => Err("a transaction hangs".to_owned()),
        }
    }

    fn has_previous(&self) -> bool {
        self.table.get(ID).is_some_and(|one| one.previous.is_some())
    }

    /// Notes an event that has changed the log while a previous transaction lacked markers.
    fn write_noting(&mut self, event: &'static str, records: Vec<CoordinatorRecord>) {
        if self.has_previous() && !records.is_empty() {
            self.reached.insert(event);
        }
        self.write(records);
    }

    fn write(&mut self, records: Vec<CoordinatorRecord>) {
        self.table.set_time(self.now);
        for record in records {
            self.table.replay(&record, Offset(self.log.len() as i64));
            self.log.push(record);
        }
    }

    fn send(&mut self) {
        let partition = self.random.random_range(0..PARTITION_COUNT);
        let message = match (self.producer, self.random.random_range(0..40)) {
            (None, _) | (_, 0) => Message::Init(None),
            (current, 1) => Message::Init(current),
            (Some(producer), 2..10) => Message::End(producer, self.random.random_bool(0.6)),
            (Some(producer), _) => Message::Add(producer, partition),
        };
        self.network.push(message);
    }

    /// Delivers any message, which may arrive again later.
    fn deliver(&mut self) -> Checked {
        if self.network.is_empty() {
            return Ok(());
        }
        let at = self.random.random_range(0..self.network.len());
        let message = self.network[at];
        if self.random.random_bool(0.8) {
            self.network.swap_remove(at);
        }
        match message {
            Message::Batch(producer, partition) => return self.append(producer, partition),
            Message::Marker(marker, partition) => return self.end_in(marker, partition),
            Message::Replaced(marker, partition) => return self.confirm_late(marker, partition),
            Message::Init(current) => self.init(current),
            Message::Add(producer, partition) => self.add(producer, partition),
            Message::End(producer, is_commit) => self.end(producer, is_commit),
        }
        Ok(())
    }
}

/// Runs all seeds, and returns the events that they have reached.
fn run_seeds() -> Result<BTreeSet<&'static str>, String> {
    let mut reached = BTreeSet::new();
    for seed in 0..SEED_COUNT {
        let mut model = Model::new(seed, None);
        model
            .run()
            .map_err(|error| format!("seed {seed}: {error}"))?;
        reached.append(&mut model.reached);
    }
    Ok(reached)
}

#[test]
fn overlapping_transactions_stay_whole() {
    let expected = [
        "aborted",
        "committed",
        "confirmed after markers",
        "confirmed by a replaced coordinator",
        "ended in the last epoch",
        "extended",
        "failed over with a covered partition",
        "fenced",
        "loaded markers that were written",
        "loaded two outcomes",
        "loaded without the decision",
        "lost the beginning",
        "marker met the next transaction",
        "replaced ending finished",
        "timed out",
    ];
    assert_eq!(run_seeds(), Ok(expected.into()));
}

#[test]
fn planted_mistakes_are_found() {
    for (planted, expected) in [
        (
            Planted::ConfirmsBeforeMarkers,
            "a confirmed batch was refused",
        ),
        (Planted::MarkersOvertake, "was ended by"),
        (Planted::LoadForgetsPrevious, "the coordinator lacks"),
    ] {
        let finds = |seed| {
            let checked = Model::new(seed, Some(planted)).run();
            checked.is_err_and(|error| error.contains(expected))
        };
        assert!((0..SEED_COUNT).any(finds), "{planted:?} was not found");
    }
}
