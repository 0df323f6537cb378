//! The logs of a cluster's processes, and assertions about them.
//!
//! Invariant: a log that cannot be read counts as one with an error.

use super::Cluster;
use crate::service::{UNREADABLE, read_log};

impl Cluster {
    /// The log of one service so far.
    pub fn log(&self, service: &str) -> String {
        read_log(&self.service(service).log)
    }

    /// The last error in a service's log, or else its last line. It says why the service has ended.
    pub(super) fn last_logged(&self, service: &str) -> String {
        let log = self.log(service);
        let from = ["panicked", "ERROR"]
            .iter()
            .find_map(|word| log.rfind(word));
        let last = from.map(|from| &log[from..]).or(log.lines().last());
        Vec::from_iter(last.unwrap_or_default().lines().take(2)).join("\n")
    }

    /// Asserts that all processes run, and that none has logged an error.
    pub fn assert_sound(&self) {
        for service in self.services.values() {
            assert!(
                service.process.is_alive(),
                "{} has ended, see {}",
                service.name,
                service.log.display()
            );
            let log = read_log(&service.log);
            let errors: Vec<&str> = log
                .lines()
                .filter(|line| line.contains("ERROR") || line.contains("panicked"))
                .collect();
            assert!(
                errors.is_empty(),
                "{} logged errors: {errors:#?}",
                service.name
            );
        }
    }

    /// Asserts that no process of the cluster has panicked.
    pub fn assert_no_panic(&self) {
        for service in self.services.values() {
            let log = read_log(&service.log);
            let is_bad = |line: &&str| line.contains("panicked") || line.starts_with(UNREADABLE);
            let line = log.lines().find(is_bad);
            assert!(line.is_none(), "{}: {line:?}", service.name);
        }
    }

    pub(super) fn show_logs(&self) {
        eprintln!(
            "{}: data and logs are kept in {}",
            self.name,
            self.folder.display()
        );
        for service in self.services.values() {
            let log = read_log(&service.log);
            let telling: Vec<&str> = log
                .lines()
                .filter(|line| {
                    ["ERROR", "WARN", "panicked"]
                        .iter()
                        .any(|word| line.contains(word))
                })
                .collect();
            let state = if service.process.is_alive() {
                "runs"
            } else {
                "does not run"
            };
            eprintln!(
                "  {} ({state}), {} lines of WARN and ERROR",
                service.name,
                telling.len()
            );
            for line in &telling[telling.len().saturating_sub(5)..] {
                eprintln!("    {line}");
            }
        }
    }
}
