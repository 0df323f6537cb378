//! Copies a leader's log to a replica that is behind its purge point, in place of `upkeep/catch_up` and its gRPC calls.
//! The description, the checks of the files and their installation are the real ones.
//!
//! Invariant: each process touches only its own replicas and disk, and a copy takes time, in which anything may happen.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_broker_raft::LogId;
use chronik_broker_replication::peers::LogCopyRequest;
use chronik_broker_replication::replica::Replica;
use chronik_broker_replication::replica::copy::{CopyError, DescribedCopy, FetchedCopy};
use chronik_broker_replication::replica::recovery::vote_term;
use chronik_broker_replication::replicas::Replicas;
use chronik_storage::{LogManifest, SegmentFile, Storage};
use chronik_types::id::{BrokerId, RaftGroupId};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};

use crate::trace::event;

const ANSWER_LIMIT: Duration = Duration::from_secs(2);
const TRANSFER_TIME: Duration = Duration::from_millis(150);
const CHUNK_BYTES: usize = 64 << 10;

type Asked = (RaftGroupId, oneshot::Sender<Files>);

/// Where the process of each broker takes requests for copies. Clones share everything.
#[derive(Clone, Default)]
pub struct Sources(Arc<Mutex<Shared>>);

#[derive(Default)]
struct Shared {
    by_broker: BTreeMap<BrokerId, mpsc::UnboundedSender<Asked>>,
    installed_count: usize,
}

struct Files {
    last_log_id: LogId,
    term: u64,
    manifest: LogManifest,
    state: Bytes,
    /// With the segment, the file and the position of each.
    chunks: Vec<(usize, SegmentFile, u64, Bytes)>,
}

impl Sources {
    pub fn installed_count(&self) -> usize {
        self.0.lock().installed_count
    }

    /// Provides copies for the life of the process.
    pub async fn serve(self, broker: BrokerId, replicas: Replicas) {
        let (sender, mut requests) = mpsc::unbounded_channel();
        self.0.lock().by_broker.insert(broker, sender);
        while let Some((group, reply)) = requests.recv().await {
            let Some(replica) = replicas.get(group) else {
                continue;
            };
            match read_files(&replica).await {
                Ok(files) => drop(reply.send(files)),
                Err(error) => event!("no copy of group {group} is provided: {error}"),
            }
        }
    }

    /// Fetches the copies that leaders ask for, one at a time. They ask again after a failure.
    pub async fn catch_up(
        self,
        storage: Storage,
        replicas: Replicas,
        mut requests: mpsc::Receiver<LogCopyRequest>,
    ) {
        while let Some(behind) = requests.recv().await {
            let Some(files) = self.fetch(&behind).await else {
                continue;
            };
            let (group, last, term) = (behind.group, files.last_log_id, files.term);
            let Some(replica) = replicas.get(group).filter(|own| own.needs_copy(&last)) else {
                continue;
            };
            let installed = match write_files(&storage, group, files) {
                Ok(fetched) => replica.install_copy(term, fetched).await,
                Err(error) => Err(error),
            };
            event!("a copy of group {group} up to {last} ends with {installed:?}");
            self.0.lock().installed_count += usize::from(matches!(installed, Ok(true)));
        }
    }

    async fn fetch(&self, behind: &LogCopyRequest) -> Option<Files> {
        let (reply, answer) = oneshot::channel();
        let source = self.0.lock().by_broker[&behind.leader.broker_id].clone();
        source.send((behind.group, reply)).ok()?;
        let files = timeout(ANSWER_LIMIT, answer).await.ok()?.ok()?;
        sleep(TRANSFER_TIME).await;
        Some(files)
    }
}

/// Purges all that each replica with new records has applied, so that a follower that misses entries needs a copy.
pub async fn purge_every(interval: Duration, replicas: Replicas) {
    let mut purged_at = BTreeMap::new();
    loop {
        sleep(interval).await;
        for (group, replica) in replicas.all() {
            let end = replica.high_watermark();
            if purged_at.insert(group, end) != Some(end)
                && let Err(error) = replica.purge(u64::MAX).await
            {
                event!("group {group} is not purged: {error}");
            }
        }
    }
}

async fn read_files(replica: &Replica) -> Result<Files, CopyError> {
    let DescribedCopy { manifest, state } = replica.describe_copy(Vec::new()).await?;
    let mut chunks = Vec::new();
    for (segment, described) in manifest.segments.iter().enumerate() {
        let source = replica.log().segment_source(&described.into())?;
        for file in SegmentFile::BOTH {
            for position in (0..described.file_bytes(file)).step_by(CHUNK_BYTES) {
                let bytes = source.read_chunk(file, position, CHUNK_BYTES)?;
                chunks.push((segment, file, position, bytes));
            }
        }
    }
    Ok(Files {
        last_log_id: LogId::new(manifest.last_term, manifest.last_index),
        term: vote_term(replica.log()),
        manifest,
        state,
        chunks,
    })
}

fn write_files(
    storage: &Storage,
    group: RaftGroupId,
    files: Files,
) -> Result<FetchedCopy, CopyError> {
    let segment_count = files.manifest.segments.len();
    let installer = storage.install(group, files.manifest)?;
    for (segment, file, position, bytes) in &files.chunks {
        installer.write(*segment, *file, *position, bytes)?;
    }
    (0..segment_count).try_for_each(|segment| installer.check_segment(segment))?;
    FetchedCopy::new(installer, &files.state, files.last_log_id.index)
}
