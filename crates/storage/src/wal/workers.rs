//! Threads that run the parts of a group of prewrites at the same time. They start when they are first needed, with
//! the priority of the caller, and end with their owner.
//!
//! Invariant: all jobs have ended when `run` returns.

use std::io;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;

const ALIVE: &str = "a worker ends only with its owner, or by a panic";

#[derive(Default)]
pub struct Workers<R> {
    threads: Vec<Worker<R>>,
}

type Job<R> = Box<dyn FnOnce() -> R + Send>;

struct Worker<R> {
    jobs: SyncSender<Job<R>>,
    results: Receiver<R>,
}

impl<R: Send + 'static> Workers<R> {
    /// Returns the results in any order. The caller runs a lone job, and those for which no thread can start.
    pub fn run(
        &mut self,
        mut jobs: impl ExactSizeIterator<Item = impl FnOnce() -> R + Send + 'static>,
    ) -> Vec<R> {
        let others = if jobs.len() > 1 { jobs.len() } else { 0 };
        while self.threads.len() < others
            && let Ok(worker) = Worker::start()
        {
            self.threads.push(worker);
        }
        let busy = &self.threads[..others.min(self.threads.len())];
        for (worker, job) in busy.iter().zip(&mut jobs) {
            worker.jobs.send(Box::new(job)).expect(ALIVE);
        }
        let theirs = busy
            .iter()
            .map(|worker| worker.results.recv().expect(ALIVE));
        jobs.map(|job| job()).chain(theirs).collect()
    }
}

impl<R: Send + 'static> Worker<R> {
    fn start() -> io::Result<Self> {
        let (jobs, queued) = sync_channel::<Job<R>>(1);
        let (answer, results) = sync_channel(1);
        thread::Builder::new()
            .name("prewrite-worker".to_owned())
            .spawn(move || {
                for job in queued {
                    let _ = answer.send(job());
                }
            })?;
        Ok(Worker { jobs, results })
    }
}
