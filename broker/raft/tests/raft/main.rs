//! The proofs of the Raft core: a model check, and examples.
//!
//! `make test-raft` runs them with larger bounds, and shows that the model check finds planted faults.

mod disk;
mod examples;
mod model;

use std::collections::BTreeSet;

use chronik_types::id::ReplicaId;

/// Whether to use the larger bounds.
fn is_long() -> bool {
    std::env::var_os("CHRONIK_RAFT_LONG").is_some()
}

/// The tests number their replicas from 0.
fn id(number: usize) -> ReplicaId {
    ReplicaId::from(number as u64)
}

fn ids(numbers: &[usize]) -> BTreeSet<ReplicaId> {
    numbers.iter().copied().map(id).collect()
}

fn number(id: ReplicaId) -> usize {
    id.incarnation as usize
}
