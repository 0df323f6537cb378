//! Thread priorities, and throttling of background work.
//!
//! Invariant: a thread of the storage sleeps only here, and never while it holds a lock that
//! appends or reads need.

use std::time::{Duration, Instant};

/// Priority of a thread, relative to the threads of all processes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Priority {
    First,
    Last,
}

/// Sets the priority of the calling thread. Returns false, and changes nothing, if the system refuses.
pub fn set_priority(priority: Priority) -> bool {
    let nice = match priority {
        Priority::First => -10,
        Priority::Last => 10,
    };
    chronik_os::set_thread_priority(nice)
}

pub fn rest(time: Duration) {
    std::thread::sleep(time);
}

/// Limits work to half of the time of one core, on any machine.
pub struct HalfOfTheTime {
    began: Instant,
}

impl HalfOfTheTime {
    pub fn begin() -> HalfOfTheTime {
        HalfOfTheTime {
            began: Instant::now(),
        }
    }

    /// Sleeps for as long as the work took since the last rest.
    pub fn rest(&mut self) {
        rest(self.began.elapsed());
        self.began = Instant::now();
    }
}
