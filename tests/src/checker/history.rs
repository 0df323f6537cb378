//! The history of a run: every operation of the clients and its outcome, in the order of recording.
//!
//! A send is recorded before it is issued and an outcome after it is known, all by one clock. So an outcome that
//! precedes the start of another operation was known when that operation began. An unknown event is an error, because
//! it could hide an anomaly.

mod parse;

pub use parse::read;

/// How a producer writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Sequence numbers; retries without limit (KIP-98).
    Idempotent,
    /// No sequence numbers; retries without limit, and a retry may cause a duplicate.
    Retry,
    /// No sequence numbers; each request is sent once, whatever the response.
    Once,
    /// Like `Once`, but on one connection that does not wait for responses.
    Pipelined,
    /// Sequence numbers, and all values in transactions. A value has the outcome of its transaction.
    Transactional,
}

/// Which records a partition must keep.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RetentionRule {
    All,
    /// At least this many of the newest. Older ones may be deleted, the oldest first.
    Newest(u64),
    /// The last record of each key. Values of a client share a key if their sequences differ by a multiple of `KEYS`.
    LastOfKey,
    /// All records of committed transactions, which readers get without those of other transactions.
    Committed,
    /// The values of another partition, copied in transactions that also commit how far the copying has got.
    CopyOf(PartitionNumber),
    /// The records from the slow group's committed offset on.
    Held,
    /// The dead letters of the share group, which delivers a record at most so many times.
    Letters {
        delivery_limit: u32,
    },
}

/// What a member of the share group does with a delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Acknowledgement {
    Accept,
    Release,
    Reject,
}

/// A dead letter. `partition` and `offset` name its record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Letter {
    pub partition: PartitionNumber,
    pub offset: u64,
    pub copy: WrittenValue,
    pub delivery_count: u32,
    /// Otherwise it says that the record has used up its deliveries.
    pub is_rejected: bool,
    /// Its place in the dead-letter topic, and the leader epoch that it was written in.
    pub own_offset: u64,
    pub epoch: i64,
}

/// Number of keys per client in a compacted partition.
pub const KEYS: u32 = 8;

/// A value, identified by its client and its sequence among that client's sends to the partition. `CORRUPT` stands for
/// bytes that are no value of this workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WrittenValue {
    pub client: u32,
    pub sequence: u32,
}

/// Client numbers start at 1.
pub const CORRUPT: WrittenValue = WrittenValue {
    client: 0,
    sequence: 0,
};

/// Numbers the partitions of all topics consecutively.
pub type PartitionNumber = usize;

/// An event. `client`, `reader` and `key` are numbers that are unique within a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    Partition {
        partition: PartitionNumber,
        name: String,
        /// Readers follow the partition to its end during the run. Others are only read back.
        followed: bool,
        keeps: RetentionRule,
    },
    Client {
        client: u32,
        mode: Mode,
        /// Name of its workload.
        kind: String,
    },
    /// No fault was active and no leader changed while this client wrote.
    Undisturbed {
        client: u32,
    },
    Send {
        partition: PartitionNumber,
        value: WrittenValue,
        /// The number of its transaction, if it is part of one.
        transaction: Option<u64>,
    },
    /// The client is about to ask for the end of the transaction.
    Ending {
        transaction: u64,
        commits: bool,
    },
    /// The client may have sent the value again on another connection, behind later ones. Its `Ok` follows.
    Resent {
        partition: PartitionNumber,
        value: WrittenValue,
    },
    /// Acknowledged at `offset`; `None` if the client got no offset.
    Ok {
        partition: PartitionNumber,
        value: WrittenValue,
        offset: Option<u64>,
    },
    /// Certainly not written, or the transaction was certainly aborted.
    Fail {
        partition: PartitionNumber,
        value: WrittenValue,
        why: String,
    },
    /// Unknown: written once, not at all, or (retries without sequence numbers) several times; now or later.
    Unknown {
        partition: PartitionNumber,
        value: WrittenValue,
        why: String,
    },
    Reader {
        reader: u32,
        kind: String,
    },
    /// The reader chose to continue at `offset`.
    Seek {
        reader: u32,
        partition: PartitionNumber,
        offset: u64,
    },
    /// The reader got these values at consecutive offsets from `offset` on.
    Poll {
        reader: u32,
        partition: PartitionNumber,
        offset: u64,
        values: Vec<WrittenValue>,
    },
    Corrupt {
        reader: u32,
        partition: PartitionNumber,
        offset: u64,
        why: String,
    },
    /// A client reported an error that it does not retry.
    Error {
        reader: u32,
        why: String,
    },
    /// The group assigned the partition to this member, or revoked it.
    Assign {
        reader: u32,
        partition: PartitionNumber,
    },
    Revoke {
        reader: u32,
        partition: PartitionNumber,
    },
    /// The member stopped, with or without leaving the group.
    Gone {
        reader: u32,
    },
    Commit {
        key: u64,
        reader: u32,
        partition: PartitionNumber,
        offset: u64,
    },
    Committed {
        key: u64,
    },
    Uncommitted {
        key: u64,
        why: String,
    },
    /// The share group reads this partition.
    Shared {
        partition: PartitionNumber,
    },
    /// A member of the share group got these values at consecutive offsets, and is about to acknowledge them.
    Delivered {
        key: u64,
        reader: u32,
        partition: PartitionNumber,
        offset: u64,
        values: Vec<WrittenValue>,
        delivery_count: u32,
        acknowledgement: Acknowledgement,
    },
    /// All acknowledgements for the deliveries with this key succeeded in this partition.
    Accepted {
        key: u64,
        partition: PartitionNumber,
    },
    /// A read back found a dead letter.
    Letter {
        reader: u32,
        letter: Letter,
    },
    /// An observer sent a request. The response has the same key.
    Ask {
        key: u64,
    },
    /// The leader of `epoch` reported `offset` as its high watermark.
    Watermark {
        key: u64,
        partition: PartitionNumber,
        epoch: i64,
        offset: u64,
    },
    /// The group coordinator reported `offset` as the group's committed offset.
    Position {
        key: u64,
        partition: PartitionNumber,
        offset: u64,
    },
    /// A read back of all partitions begins. It must reach the `End` offsets that follow, and ends with `Complete`.
    ReadBack {
        reader: u32,
        what: String,
    },
    End {
        reader: u32,
        partition: PartitionNumber,
        offset: u64,
    },
    Complete {
        reader: u32,
    },
    /// No progress within the time limit after all faults ended.
    Stuck {
        who: String,
        why: String,
    },
    Healed,
    Finish,
    Note {
        what: String,
    },
}

/// An event with its time since the start of the run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TimedEvent {
    pub micros: u64,
    pub event: Event,
}

pub type History = Vec<TimedEvent>;
