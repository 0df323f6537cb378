//! Counts the memory that a parsed schema holds, so that caches can charge it. Its text says little about that.
//!
//! Invariant: a count is never far below what is held. `heap_size_test` compares it with the allocator's.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;

/// Allocators round a block up to this.
const BLOCK_ALIGNMENT: usize = 16;
/// The room in a node of a B-tree, and what each node but the root has at least.
const NODE_ENTRIES_MAX: usize = 11;
const NODE_ENTRIES_MIN: usize = 5;

pub trait HeapSize {
    /// The memory that the value owns, without the value itself.
    fn heap_bytes(&self) -> usize;
}

/// Implements `HeapSize` for a struct. The fields after the semicolon own no memory. All must be named, so that a new
/// field does not compile until it is counted.
macro_rules! heap_size_of_fields {
    ($type:ty { $($owner:ident),+ ; $($plain:ident),* }) => {
        impl $crate::heap_size::HeapSize for $type {
            fn heap_bytes(&self) -> usize {
                let Self { $($owner,)+ $($plain: _,)* } = self;
                [$($crate::heap_size::HeapSize::heap_bytes($owner)),+].iter().sum()
            }
        }
    };
}
pub(crate) use heap_size_of_fields;

macro_rules! owns_no_memory {
    ($($type:ty),+) => {
        $(impl HeapSize for $type {
            fn heap_bytes(&self) -> usize {
                0
            }
        })+
    };
}
owns_no_memory!(u8, u32, i32, usize, char, Range<u32>);

impl HeapSize for String {
    fn heap_bytes(&self) -> usize {
        block_bytes::<u8>(self.capacity())
    }
}

impl<T: HeapSize> HeapSize for Option<T> {
    fn heap_bytes(&self) -> usize {
        self.as_ref().map_or(0, T::heap_bytes)
    }
}

impl<T: HeapSize> HeapSize for Box<T> {
    fn heap_bytes(&self) -> usize {
        block_bytes::<T>(1) + T::heap_bytes(self)
    }
}

impl<A: HeapSize, B: HeapSize> HeapSize for (A, B) {
    fn heap_bytes(&self) -> usize {
        self.0.heap_bytes() + self.1.heap_bytes()
    }
}

impl<T: HeapSize> HeapSize for Vec<T> {
    fn heap_bytes(&self) -> usize {
        block_bytes::<T>(self.capacity()) + sum(self.iter())
    }
}

impl<K: HeapSize, V: HeapSize> HeapSize for HashMap<K, V> {
    fn heap_bytes(&self) -> usize {
        // An eighth of a table stays empty, and each place has a byte of control.
        let place_count = self.capacity() + self.capacity().div_ceil(7);
        block_bytes::<(K, V, u8)>(place_count) + sum(self.keys()) + sum(self.values())
    }
}

impl<K: HeapSize, V: HeapSize> HeapSize for BTreeMap<K, V> {
    fn heap_bytes(&self) -> usize {
        tree_bytes::<(K, V)>(self.len()) + sum(self.keys()) + sum(self.values())
    }
}

impl<T: HeapSize> HeapSize for BTreeSet<T> {
    fn heap_bytes(&self) -> usize {
        tree_bytes::<T>(self.len()) + sum(self.iter())
    }
}

/// For one allocation with room for this many values.
pub fn block_bytes<T>(count: usize) -> usize {
    (count * size_of::<T>()).next_multiple_of(BLOCK_ALIGNMENT)
}

fn tree_bytes<T>(count: usize) -> usize {
    count.div_ceil(NODE_ENTRIES_MIN) * block_bytes::<T>(NODE_ENTRIES_MAX + 1)
}

fn sum<'a, T: HeapSize + 'a>(values: impl Iterator<Item = &'a T>) -> usize {
    values.map(T::heap_bytes).sum()
}
