//! Sorts more items than fit into memory, by merging sorted runs from the disk. Of each group of items that belong
//! together, only the first in the order stays.
//!
//! Invariant: the buffer for items, and later the blocks of the runs that are merged, stay within the sorter's memory.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::Range;

use super::job::{Halt, Job};
use super::scratch::{Cursor, Scratch};

/// Blocks are this part of the memory, within `BLOCK_BYTES`. So about as many runs are merged at a time.
const BLOCKS: usize = 128;
const BLOCK_BYTES: Range<usize> = 64..64 << 10;
/// The buffer begins with this size, which is enough for any number of items from few groups.
const FIRST_BUFFER_ITEMS: usize = 4096;
const BUFFER_ITEMS_MIN: usize = 4;

pub trait Item: Copy + Ord {
    const ENCODED_BYTES_MAX: usize;
    fn is_same_group(&self, other: &Self) -> bool;
    /// `previous` is the item before it in its run.
    fn encode(&self, previous: Option<Self>, out: &mut Vec<u8>);
    fn decode(previous: Option<Self>, bytes: &mut &[u8]) -> Option<Self>;
}

pub struct Sorter<'a, T> {
    job: &'a Job<'a>,
    memory_bytes: usize,
    buffer: Vec<T>,
    /// The buffer is sorted when it has so many items.
    sort_at: usize,
    scratch: Option<Scratch<'a>>,
}

/// The items in order.
pub enum Sorted<'a, T> {
    InMemory(std::vec::IntoIter<T>),
    OnDisk(Scratch<'a>, Merge<T>),
}

/// Reads several runs as one.
pub struct Merge<T> {
    cursors: Vec<Cursor<T>>,
    /// The next item of each run that has one, with the number of its cursor.
    heads: BinaryHeap<Reverse<(T, usize)>>,
    previous: Option<T>,
}

impl<'a, T: Item> Sorter<'a, T> {
    pub fn new(job: &'a Job<'a>, memory_bytes: usize) -> Self {
        let mut sorter = Sorter {
            job,
            memory_bytes,
            buffer: Vec::new(),
            sort_at: 0,
            scratch: None,
        };
        sorter.sort_at = sorter.items_max().min(FIRST_BUFFER_ITEMS);
        sorter.buffer.reserve_exact(sorter.sort_at);
        sorter
    }

    pub fn push(&mut self, item: T) -> Result<(), Halt> {
        if self.buffer.len() == self.sort_at {
            self.make_room()?;
        }
        self.buffer.push(item);
        Ok(())
    }

    pub fn is_in_memory(&self) -> bool {
        self.scratch.is_none()
    }

    pub fn finish(mut self) -> Result<Sorted<'a, T>, Halt> {
        self.sort();
        let Some(mut scratch) = self.scratch.take() else {
            return Ok(Sorted::InMemory(self.buffer.into_iter()));
        };
        let mut items = std::mem::take(&mut self.buffer).into_iter();
        scratch.add_run(|| Ok(items.next()))?;
        drop(items);
        // One block is being written, and one is being replaced by the next of its run.
        let runs_max = (self.memory_bytes / self.block_bytes())
            .saturating_sub(2)
            .max(2);
        while scratch.runs.len() > runs_max {
            let mut merged = Scratch::new(self.job, self.block_bytes())?;
            for runs in scratch.runs.chunks(runs_max) {
                let mut merge = Merge::<T>::new(&scratch, runs)?;
                merged.add_run(|| merge.next(&scratch))?;
            }
            scratch = merged;
        }
        let merge = Merge::new(&scratch, &scratch.runs)?;
        Ok(Sorted::OnDisk(scratch, merge))
    }

    fn make_room(&mut self) -> Result<(), Halt> {
        self.sort();
        if self.buffer.len() <= self.sort_at / 4 * 3 {
            return Ok(());
        }
        let items_max = self.items_max();
        if self.sort_at < items_max {
            // All at once, because growing copies the buffer. Pages that stay unused take no memory.
            self.buffer.reserve_exact(items_max - self.buffer.len());
            self.sort_at = (self.sort_at * 4).min(items_max);
            return Ok(());
        }
        let block_bytes = self.block_bytes();
        let scratch = match &mut self.scratch {
            Some(scratch) => scratch,
            none => none.insert(Scratch::new(self.job, block_bytes)?),
        };
        let mut items = self.buffer.iter().copied();
        scratch.add_run(|| Ok(items.next()))?;
        self.buffer.clear();
        Ok(())
    }

    fn sort(&mut self) {
        self.buffer.sort_unstable();
        self.buffer
            .dedup_by(|item, first| item.is_same_group(first));
    }

    fn items_max(&self) -> usize {
        (self.memory_bytes.saturating_sub(self.block_bytes()) / size_of::<T>())
            .max(BUFFER_ITEMS_MIN)
    }

    fn block_bytes(&self) -> usize {
        (self.memory_bytes / BLOCKS).clamp(BLOCK_BYTES.start, BLOCK_BYTES.end)
    }
}

impl<T: Item> Sorted<'_, T> {
    pub fn next(&mut self) -> Result<Option<T>, Halt> {
        match self {
            Sorted::InMemory(items) => Ok(items.next()),
            Sorted::OnDisk(scratch, merge) => merge.next(scratch),
        }
    }
}

impl<T: Item> Merge<T> {
    fn new(scratch: &Scratch<'_>, runs: &[Range<u64>]) -> Result<Self, Halt> {
        let mut cursors: Vec<Cursor<T>> = runs.iter().map(Cursor::new).collect();
        let mut heads = BinaryHeap::with_capacity(runs.len());
        for (number, cursor) in cursors.iter_mut().enumerate() {
            heads.extend(scratch.next(cursor)?.map(|item| Reverse((item, number))));
        }
        Ok(Merge {
            cursors,
            heads,
            previous: None,
        })
    }

    fn next(&mut self, scratch: &Scratch<'_>) -> Result<Option<T>, Halt> {
        while let Some(Reverse((item, number))) = self.heads.pop() {
            let next = scratch.next(&mut self.cursors[number])?;
            self.heads.extend(next.map(|next| Reverse((next, number))));
            let previous = self.previous.replace(item);
            if !previous.is_some_and(|previous| item.is_same_group(&previous)) {
                return Ok(Some(item));
            }
        }
        Ok(None)
    }
}
