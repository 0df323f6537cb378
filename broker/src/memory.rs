//! Shares out the broker's memory budget.
//!
//! Invariant: a setting overrides its share. No share grows beyond the size from which more does not help: the page
//! cache makes better use of the rest.

pub mod fetch;
pub mod instances;
pub mod produce;
pub mod producers;

use std::sync::Arc;
use std::time::Duration;

use chronik_service::memory::{Budget, Held, MIB, Meter, Pool, Usage, Waits};
use chronik_service::process::ServiceConfig;
use chronik_storage::Storage;
use chronik_tier::reader::Reader;
use prometheus_client::registry::Registry;

use crate::config::Config;
use crate::disk::readers::DiskReaders;
use crate::memory::instances::{INSTANCE_BYTES, Instances};
use crate::memory::produce::ProduceMemory;
use crate::memory::producers::ProducerMemory;

/// The most that one upload to the bucket holds.
const UPLOAD_BYTES: usize = 40 * MIB;

/// The sizes and pools of one broker. Clones share the pools.
#[derive(Clone)]
pub struct Memory {
    pub budget: Budget,
    /// The newest entries of all logs. Decompressors may reserve half as much again.
    pub log_bytes: usize,
    pub log_waits: Waits,
    pub produce: ProduceMemory,
    /// Unanswered appends to each peer.
    pub link_bytes: usize,
    /// Reads from the disk for consumers.
    pub fetch: Pool,
    /// The threads of those reads.
    pub readers: DiskReaders,
    /// The partitions that fetch sessions watch.
    pub sessions: Pool,
    /// Reads from the disk for Raft instances that open or apply entries.
    pub replay: Pool,
    /// Reads of coordinators that load their state.
    pub loads: Pool,
    pub mirror: Pool,
    pub producers: ProducerMemory,
    pub compaction_bytes: usize,
    pub tier_cache_bytes: usize,
    pub uploads_max: usize,
    /// Open Raft instances.
    pub instances: Instances,
}

impl Memory {
    pub fn new(config: &Config) -> Memory {
        let budget = config.memory_budget();
        let share = |parts, max_mib: usize| budget.part(parts).min(max_mib * MIB);
        let log_bytes = config.storage.memory_max_bytes;
        let open_max = config.replication.open_max(budget.part(4) / INSTANCE_BYTES);
        Memory {
            budget,
            log_bytes: log_bytes.unwrap_or(share(4, 256)),
            log_waits: Waits::default(),
            produce: ProduceMemory::new(log_bytes.map_or(share(16, 128), |bytes| bytes / 2)),
            link_bytes: share(16, 64),
            fetch: Pool::new(share(8, 512)),
            readers: DiskReaders::default(),
            sessions: Pool::new(share(32, 256)),
            replay: Pool::new(share(32, 64)),
            loads: Pool::new(share(32, 16)),
            mirror: Pool::new(share(16, 256)),
            // Large, because a full one refuses producers until others expire, and an empty one costs nothing.
            producers: ProducerMemory::new(budget.part(2)),
            compaction_bytes: config
                .log
                .compaction_map_max_bytes
                .unwrap_or(share(16, 128)),
            tier_cache_bytes: config.tier.cache_bytes.unwrap_or(share(8, 256)),
            uploads_max: config
                .tier
                .uploads_max
                .unwrap_or((budget.part(16) / UPLOAD_BYTES).clamp(1, 4)),
            instances: Instances::new(open_max),
        }
    }

    pub fn register(
        self,
        registry: &mut Registry,
        storage: Storage,
        tier: Option<Arc<Reader>>,
    ) -> Meter {
        self.readers.register(registry);
        self.budget.register(registry, move || {
            let mut pools = vec![
                Usage {
                    pool: "log",
                    size_bytes: self.log_bytes,
                    used_bytes: storage.memory_bytes(),
                    stalled_for: self.log_waits.stalled_for(),
                },
                self.produce.usage(),
                self.fetch.usage("fetch"),
                self.sessions.usage("sessions"),
                self.replay.usage("replay"),
                self.loads.usage("loads"),
                self.mirror.usage("mirror"),
                self.producers.usage(),
                self.instances.usage(),
            ];
            pools.extend(tier.as_ref().map(|tier| Usage {
                pool: "tier",
                size_bytes: self.tier_cache_bytes,
                used_bytes: tier.cached_bytes(),
                // A cache evicts, so nothing waits for it.
                stalled_for: Duration::ZERO,
            }));
            pools
        })
    }
}

/// Like `Pool::take`, for a future that is not polled while its connection is congested. It would hold up all that
/// wait behind it.
pub async fn take_in_task(pool: &Pool, bytes: usize) -> Held {
    if let Some(held) = pool.try_take(bytes) {
        return held;
    }
    let own = pool.clone();
    let taken = tokio::spawn(async move { own.take(bytes).await }).await;
    // The task is lost only when the runtime shuts down.
    taken.unwrap_or_else(|_| pool.count(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mebibytes(budget_mib: usize, change: fn(&mut Config)) -> [usize; 5] {
        let mut config = Config {
            memory_budget_bytes: Some(budget_mib * MIB),
            ..Config::default()
        };
        change(&mut config);
        let memory = Memory::new(&config);
        let (produce, uploads) = (
            memory.produce.usage().size_bytes,
            memory.uploads_max * UPLOAD_BYTES,
        );
        [
            memory.log_bytes,
            produce,
            memory.compaction_bytes,
            memory.tier_cache_bytes,
            uploads,
        ]
        .map(|bytes| bytes / MIB)
    }

    #[test]
    fn shares_follow_the_budget_up_to_a_limit_and_settings_override_them() {
        assert_eq!(mebibytes(192, |_| {}), [32, 8, 8, 16, 40]);
        assert_eq!(mebibytes(1 << 20, |_| {}), [256, 128, 128, 256, 160]);
        let set = mebibytes(192, |config| {
            config.storage.memory_max_bytes = Some(1000 * MIB);
            config.log.compaction_map_max_bytes = Some(MIB);
            config.tier.cache_bytes = Some(300 * MIB);
            config.tier.uploads_max = Some(8);
        });
        assert_eq!(set, [1000, 500, 1, 300, 320]);
    }
}
