//! Spreads a long list of flushes or fsyncs over threads that last as long as the list.
//!
//! It does not use the workers of the WAL, whose threads stay and so cannot run jobs that borrow, as these do.

use std::panic::resume_unwind;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use crate::error::StorageError;

const ITEMS_PER_THREAD: usize = 4;

/// Starts the items in order. The caller is one of the threads. A lack of room, which is only retried, never hides
/// another error.
pub fn in_parallel<T: Sync>(
    threads_max: usize,
    items: &[T],
    run: &(dyn Fn(&T) -> Result<(), StorageError> + Sync),
) -> Result<(), StorageError> {
    let threads = items.len().div_ceil(ITEMS_PER_THREAD).min(threads_max);
    let next = AtomicUsize::new(0);
    let work = || -> Result<(), StorageError> {
        while let Some(item) = items.get(next.fetch_add(1, Ordering::Relaxed)) {
            run(item)?;
        }
        Ok(())
    };
    thread::scope(|scope| {
        // If a thread cannot start, the others take its share.
        let start = |_| thread::Builder::new().spawn_scoped(scope, work).ok();
        let others: Vec<_> = (1..threads).filter_map(start).collect();
        let own = work();
        let results = others
            .into_iter()
            .map(|other| other.join().unwrap_or_else(|panic| resume_unwind(panic)));
        let errors = results.chain([own]).filter_map(Result::err);
        errors
            .min_by_key(StorageError::is_out_of_room)
            .map_or(Ok(()), Err)
    })
}
