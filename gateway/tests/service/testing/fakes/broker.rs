//! A fake broker: the behaviour that a test sets, and the requests that it has received.

mod data;
mod groups;
pub mod transactions;

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use bytes::Bytes;
use chronik_proto::settings::SettingsService;
use chronik_proto::v1::{self, PartitionError};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use self::transactions::Coordinator;
use super::{Process, serve, setting};

pub const HIGH_WATERMARK: i64 = 10;

/// What a fake broker does with produce requests.
#[derive(Debug, Clone, Default, PartialEq)]
pub enum ProduceMode {
    #[default]
    Respond,
    /// Responds once this many requests have arrived, the last one first.
    Reverse(usize),
    Silent,
    /// Responds when `BrokerState::released` is cancelled.
    Hold,
    /// Like `Hold` for this Raft group; responds to requests for others at once.
    HoldOnly(u64),
    /// Ends the stream at the first request.
    Break,
    Refuse(PartitionError, Option<v1::Leader>),
    /// Refuses batches until one has a confirmation.
    Unconfirmed,
}

#[derive(Default)]
pub struct BrokerState {
    pub mode: Mutex<ProduceMode>,
    /// The errors of the next joins.
    pub join_errors: Mutex<Vec<v1::GroupError>>,
    pub produced: Mutex<Vec<v1::ProduceRequest>>,
    /// For each of them, the shard that its stream has asked for.
    pub produced_on: Mutex<Vec<Option<usize>>>,
    /// The number of shards that new streams announce. `None`: one shard, and fetch responses are not cut.
    pub shards: Mutex<Option<usize>>,
    /// Records that fetches return, by Raft group.
    pub records: Mutex<HashMap<u64, Bytes>>,
    /// By Raft group. Others have `HIGH_WATERMARK`. The last stable offset is one less.
    pub high_watermarks: Mutex<HashMap<u64, i64>>,
    /// The earliest offset of all logs. `None`: they are empty.
    pub log_start: Mutex<Option<i64>>,
    /// The high watermarks that the fetch session has last reported.
    reported: Mutex<HashMap<u64, i64>>,
    pub fetches: Mutex<Vec<v1::FetchStart>>,
    /// The partitions of one fetch session; empty if there is none. `None`: the broker declines sessions.
    pub session: Mutex<Option<Vec<v1::PartitionFetch>>>,
    /// As in reads from the bucket.
    pub ignores_first_batch_max: Mutex<bool>,
    /// The partitions of all share requests.
    pub shared: Mutex<Vec<v1::PartitionShare>>,
    /// Aborted transactions that fetches return, by Raft group.
    pub aborted: Mutex<HashMap<u64, Vec<v1::AbortedTransaction>>>,
    pub markers: Mutex<Vec<v1::PartitionMarker>>,
    pub coordinator: Mutex<Coordinator>,
    /// Whether committed offsets may be replaced by an open transaction.
    pub has_unstable_offsets: AtomicBool,
    pub offset_fetches: Mutex<Vec<v1::GroupOffsetsRequest>>,
    pub streamed_commits: Mutex<usize>,
    /// Fetches get their response when `released` is cancelled.
    pub holds_fetches: Mutex<bool>,
    pub not_leader_of: Mutex<HashMap<u64, v1::Leader>>,
    pub finished: Mutex<usize>,
    pub changed: Notify,
    pub released: CancellationToken,
}

impl BrokerState {
    /// Waits until this many produce requests have arrived.
    pub async fn wait_for_produced(&self, count: usize) {
        let arrived = async {
            loop {
                let changed = self.changed.notified();
                if self.produced.lock().len() >= count {
                    return;
                }
                changed.await;
            }
        };
        tokio::time::timeout(Duration::from_secs(40), arrived)
            .await
            .unwrap();
    }
}

/// A running fake broker; stops when dropped.
pub struct FakeBroker {
    pub broker_id: i32,
    pub address: SocketAddr,
    pub state: Arc<BrokerState>,
    pub process: Process,
}

impl FakeBroker {
    pub fn start(broker_id: i32) -> Self {
        let state = Arc::new(BrokerState::default());
        let service = BrokerService {
            broker_id,
            state: state.clone(),
        };
        let (address, process) = serve(move |server| {
            server
                .add_service(
                    v1::data_server::DataServer::new(service.clone())
                        .max_decoding_message_size(chronik_proto::MESSAGE_SIZE_MAX),
                )
                .add_service(v1::groups_server::GroupsServer::new(service.clone()))
                .add_service(v1::transactions_server::TransactionsServer::new(service))
                .add_service(v1::settings_server::SettingsServer::new(SettingsService(
                    vec![
                        setting("log.dirs", &format!("/data/{broker_id}"), "/data"),
                        setting("offsets.retention.minutes", "10080", "10080"),
                        setting("of.a.later.version", "1", "1"),
                    ],
                )))
        });
        Self {
            broker_id,
            address,
            state,
            process,
        }
    }

    pub fn set_mode(&self, mode: ProduceMode) {
        *self.state.mode.lock() = mode;
    }

    /// Sets the records that fetches of this Raft group return from now on.
    pub fn set_records(&self, raft_group_id: u64, records: Bytes) {
        let mut all = self.state.records.lock();
        all.insert(raft_group_id, records);
    }

    /// Returns NOT_LEADER for this Raft group from now on, except to produce requests.
    pub fn set_not_leader(&self, raft_group_id: u64, hint: v1::Leader) {
        let mut all = self.state.not_leader_of.lock();
        all.insert(raft_group_id, hint);
    }
}

#[derive(Clone)]
struct BrokerService {
    broker_id: i32,
    state: Arc<BrokerState>,
}
