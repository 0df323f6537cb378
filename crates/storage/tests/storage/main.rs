//! The storage's tests through its public interface: one program, with one module for each behaviour.

#![allow(clippy::unwrap_used, reason = "tests may panic")]

mod common;

mod bad_disk;
mod compaction;
mod damage;
mod deletion;
mod driven;
mod fsyncs;
mod life;
mod log;
mod model;
mod no_room;
mod page_cache;
mod prewrite;
mod removals;
mod repair;
mod scrub;
mod sizes;
mod start;
mod transfer;
mod wal_folder;

/// It counts for each thread, so tests that measure their memory do not see each other.
#[global_allocator]
static ALLOCATOR: chronik_fuzz::Counted = chronik_fuzz::Counted;
