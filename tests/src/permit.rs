//! Shares the machine between tests: they run in parallel, but a test that measures runs alone. The permits are locks
//! on files, because each test may have a process of its own.

use std::fs::File;
use std::io;

/// Held by a test while its cluster runs.
#[must_use]
pub struct ClusterPermit {
    _machine: File,
}

impl ClusterPermit {
    pub fn shared() -> Self {
        Self::take(File::lock_shared)
    }

    pub fn alone() -> Self {
        Self::take(File::lock)
    }

    fn take(lock: fn(&File) -> io::Result<()>) -> Self {
        let program = std::env::current_exe().expect("the test program has a path");
        // Neither file is written. While a test waits to run alone, it holds the first lock, so no other overtakes it.
        let [queue, machine] = [program.parent().expect("a folder"), &program]
            .map(|path| File::open(path).expect("the test program and its folder are readable"));
        queue.lock().expect("a folder can be locked");
        lock(&machine).expect("a file can be locked");
        Self { _machine: machine }
    }
}
