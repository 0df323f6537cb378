//! The resources that this process uses, for the leading controller's sample.
//!
//! Invariant: the operating system is asked at most once in `AGE_MAX`, because counting many open files takes long.

use std::sync::Arc;
use std::time::{Duration, Instant};

use chronik_proto::v1;
use chronik_service::memory::Budget;
use parking_lot::Mutex;

const AGE_MAX: Duration = Duration::from_secs(5);

/// Cheap to clone; all clones share the last reading.
#[derive(Clone)]
pub struct ProcessSampler(Arc<Mutex<Reading>>);

#[derive(Default)]
struct Reading {
    begun: Option<Instant>,
    cpu: Option<(Instant, Duration)>,
    sample: v1::ProcessSample,
}

impl ProcessSampler {
    pub fn new(budget: Budget) -> Self {
        let mut reading = Reading::default();
        reading.sample.memory_budget_bytes = Some(budget.bytes() as u64);
        Self(Arc::new(Mutex::new(reading)))
    }

    /// Blocks while it reads.
    pub fn current(&self) -> v1::ProcessSample {
        if self.begin() {
            self.read();
        }
        self.0.lock().sample
    }

    /// Returns the last reading at once, and renews it in the background.
    pub fn last(&self) -> v1::ProcessSample {
        if self.begin() {
            let own = self.clone();
            tokio::task::spawn_blocking(move || own.read());
        }
        self.0.lock().sample
    }

    /// Whether the caller has to read.
    fn begin(&self) -> bool {
        let mut reading = self.0.lock();
        let is_due = reading.begun.is_none_or(|at| at.elapsed() >= AGE_MAX);
        if is_due {
            reading.begun = Some(Instant::now());
        }
        is_due
    }

    fn read(&self) {
        let (now, stats) = (Instant::now(), chronik_os::process_stats());
        let mut reading = self.0.lock();
        let cores = |((at, before), cpu): ((Instant, Duration), Duration)| {
            cpu.saturating_sub(before).div_duration_f64(now - at)
        };
        reading.sample = v1::ProcessSample {
            cpu_cores: reading.cpu.zip(stats.cpu).map(cores),
            memory_bytes: stats.resident_bytes,
            open_files: stats.open_files,
            open_files_max: Some(stats.open_files_max),
            ..reading.sample
        };
        reading.cpu = stats.cpu.map(|cpu| (now, cpu));
    }
}
