//! Hash tables for keys that the cluster assigns, such as the ids of Raft groups and of requests between services.
//!
//! Their hash is much cheaper than the standard library's, but resists chosen keys less well. Use the standard tables
//! for anything that a client names.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};

use foldhash::fast::{FixedState, FoldHasher};

pub type IdMap<K, V> = HashMap<K, V, IdHashState>;
pub type IdSet<K> = HashSet<K, IdHashState>;

/// Takes its seed from the standard library, whose randomness the simulation controls. The seeds of `foldhash` come
/// from addresses, so the order of a table would differ between two runs of one simulation.
#[derive(Debug, Clone)]
pub struct IdHashState(FixedState);

impl Default for IdHashState {
    fn default() -> Self {
        Self(FixedState::with_seed(RandomState::new().hash_one(())))
    }
}

impl BuildHasher for IdHashState {
    type Hasher = FoldHasher<'static>;

    #[inline]
    fn build_hasher(&self) -> Self::Hasher {
        self.0.build_hasher()
    }
}
