//! Hash tables for keys that the cluster assigns, such as the ids of Raft groups and of requests between services.
//!
//! Their hash is much cheaper than the standard library's, but resists chosen keys less well. Use the standard tables
//! for anything that a client names.

use std::collections::{HashMap, HashSet};

use foldhash::fast::RandomState;

pub type IdMap<K, V> = HashMap<K, V, RandomState>;
pub type IdSet<K> = HashSet<K, RandomState>;
