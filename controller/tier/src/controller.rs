//! What a controller keeps for the S3 tier.

use chronik_proto::v1;
use parking_lot::{Mutex, MutexGuard};

/// What the leader's tasks and the operators' requests share. One per controller.
#[derive(Default)]
pub struct TierWork {
    /// Held while topics change their owner or lose their objects, so that none is purged while it is mounted.
    pub(crate) turn: tokio::sync::Mutex<()>,
    health: Mutex<v1::BucketHealth>,
}

impl TierWork {
    /// What the leader's tasks found last.
    pub fn health(&self) -> MutexGuard<'_, v1::BucketHealth> {
        self.health.lock()
    }
}
