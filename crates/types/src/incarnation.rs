//! The incarnation id of a broker's process, which also names the lock of its data folder.
//!
//! Invariant: two processes never hold one lock at a time. So a process that names the same lock as an earlier one
//! proves that this has ended, and a process on a copy of the folder cannot (docs/design/restores.md).

use crc_fast::{CrcAlgorithm, checksum};
use uuid::Uuid;

/// The version of UUIDs with a layout of their own. Ids that releases before 0.3 stored are of version 4.
const VERSION: u64 = 8;
const VERSION_SHIFT: u32 = 12;

/// A new id. Its first half follows from `lock`, and its second half is random.
pub fn new_id_for_lock(lock: &str) -> Uuid {
    let hash = checksum(CrcAlgorithm::Crc64Nvme, lock.as_bytes());
    let first = (hash & !(0xf << VERSION_SHIFT)) | (VERSION << VERSION_SHIFT);
    Uuid::from_u64_pair(first, Uuid::new_v4().as_u64_pair().1)
}

/// Whether two processes name the same lock; `None` if one of them names none.
pub fn have_same_lock(one: Uuid, other: Uuid) -> Option<bool> {
    let lock = |id: Uuid| {
        let (first, _) = id.as_u64_pair();
        ((first >> VERSION_SHIFT) & 0xf == VERSION).then_some(first)
    };
    Some(lock(one)? == lock(other)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_has_the_same_lock_and_a_clone_has_another() {
        let [first, restarted, clone] = ["a", "a", "b"].map(new_id_for_lock);
        assert_ne!(first, restarted);
        assert_eq!(have_same_lock(first, restarted), Some(true));
        assert_eq!(have_same_lock(first, clone), Some(false));
        assert_eq!(have_same_lock(first, Uuid::new_v4()), None);
    }
}
