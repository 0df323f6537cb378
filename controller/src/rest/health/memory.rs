//! Turns what brokers and gateways report of their memory into findings.
//!
//! Invariant: a full pool is a problem only if the work that waits for it has made no progress for long. A process that
//! reports nothing, as those before 0.3, has no finding.

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_proto::v1;
use chronik_service::memory::peak_max_bytes;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::survey::Survey;
use super::{ANSWER_TIMEOUT, problem};
use crate::controller::Controller;
use crate::rest::dto::{HealthProblem, ProblemKind};
use crate::sample::{self, Query};

/// Well below the 30 s after which clients' requests time out and make room. The alert has the same limit.
const STALLED_FROM: Duration = Duration::from_secs(10);

/// What is wrong with the memory of some processes. Controllers of different releases exchange this as JSON.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Findings {
    /// Such as "`log` of broker 1 (31 of 32 MiB used, for 25 s)".
    stalled: Vec<String>,
    /// What to check for those pools.
    causes: BTreeSet<String>,
    over_budget: Vec<String>,
}

impl Findings {
    /// Only the leading controller gets the gateways' heartbeats. Without its answer there are no findings.
    pub async fn of_gateways(controller: &Controller) -> Findings {
        let answer = timeout(
            ANSWER_TIMEOUT,
            sample::ask(controller, Query::GatewayMemory),
        )
        .await;
        let json = answer.ok().and_then(Result::ok);
        json.and_then(|json| serde_json::from_str(&json).ok())
            .unwrap_or_default()
    }

    pub fn with_brokers(mut self, survey: &Survey) -> Findings {
        for (broker, report) in &survey.reports {
            if let Some(memory) = &report.memory {
                self.add(&format!("broker {broker}"), memory);
            }
        }
        self
    }

    /// `process` is a role and an id.
    pub fn add(&mut self, process: &str, memory: &v1::MemoryHealth) {
        for pool in &memory.pools {
            let stalled_for = Duration::from_millis(pool.stalled_ms);
            if stalled_for >= STALLED_FROM && pool.name == "producers" {
                // It stays full for hours, and a rolling restart with more memory is a remedy.
                self.over_budget.push(format!(
                    "{process} (`producers` is full, so new producers are refused: see producer.id.expiration.ms)"
                ));
            } else if stalled_for >= STALLED_FROM {
                let (name, used, size) = (&pool.name, pool.used_bytes >> 20, pool.size_bytes >> 20);
                let seconds = stalled_for.as_secs();
                self.stalled.push(format!(
                    "`{name}` of {process} ({used} of {size} MiB used, for {seconds} s)"
                ));
                self.causes.extend(cause(name).map(str::to_owned));
            }
        }
        let is_over = |bytes: &u64| *bytes > peak_max_bytes(memory.budget_bytes);
        if let Some(resident_bytes) = memory.resident_bytes.filter(is_over) {
            let (used, budget) = (resident_bytes >> 20, memory.budget_bytes >> 20);
            self.over_budget
                .push(format!("{process} ({used} MiB, budget {budget} MiB)"));
        }
    }

    pub fn problem(&self) -> Option<HealthProblem> {
        let what = "full memory pools in which waiting work makes no progress";
        let mut found = problem(ProblemKind::MemoryPoolsStalled, what, &self.stalled)?;
        for cause in &self.causes {
            found.detail += &format!("; check {cause}");
        }
        found.detail += "; if nothing else is wrong, raise memory-budget-bytes";
        Some(found)
    }

    /// It is no problem, because the process still works, and a rolling restart with more memory must be possible.
    pub fn warning(&self) -> Option<HealthProblem> {
        let what = "processes that need more than their memory budget";
        let mut found = problem(ProblemKind::MemoryOverBudget, what, &self.over_budget)?;
        found.detail += "; raise their memory limit and memory-budget-bytes";
        Some(found)
    }
}

/// What keeps the memory of a pool from being freed. A later release may have pools that are not listed here.
fn cause(pool: &str) -> Option<&'static str> {
    match pool {
        "produce" | "queued" | "mirror" => Some(
            "the brokers' disks and the links between brokers, since records wait for their commit",
        ),
        "requests" => {
            Some("for clients that send large requests slowly, and brokers that take none")
        }
        "fetch" => Some("for consumers or gateways that have stopped reading"),
        "log" | "replay" => Some("that broker's disk, on which replicas keep their entries"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// The details for a process with a budget of 200 MiB, whose pools are full and stalled for so many milliseconds.
    fn details(resident_mib: Option<u64>, pools: &[(&str, u64)]) -> [Option<String>; 2] {
        let pool = |(name, stalled_ms): &(&str, u64)| v1::PoolHealth {
            name: (*name).to_owned(),
            size_bytes: 32 * MIB,
            used_bytes: 40 * MIB,
            stalled_ms: *stalled_ms,
        };
        let memory = v1::MemoryHealth {
            budget_bytes: 200 * MIB,
            resident_bytes: resident_mib.map(|mib| mib * MIB),
            pools: pools.iter().map(pool).collect(),
        };
        let mut findings = Findings::default();
        findings.add("broker 2", &memory);
        [findings.problem(), findings.warning()].map(|found| found.map(|found| found.detail))
    }

    #[test]
    fn full_pools_that_make_progress_and_expected_peaks_are_no_findings() {
        let pools = [("log", 9_999), ("tier", 0)];
        assert_eq!(details(Some(250), &pools), [None, None]);
        assert_eq!(details(None, &pools), [None, None]);
    }

    #[test]
    fn a_stalled_pool_is_named_with_its_process_and_what_to_check() {
        let pools = [("log", 0), ("fetch", 10_000), ("later", 61_000)];
        let expected = "full memory pools in which waiting work makes no progress: `fetch` of broker 2 (40 of 32 MiB \
                        used, for 10 s), `later` of broker 2 (40 of 32 MiB used, for 61 s); check for consumers or \
                        gateways that have stopped reading; if nothing else is wrong, raise memory-budget-bytes";
        assert_eq!(details(None, &pools), [Some(expected.to_owned()), None]);
    }

    #[test]
    fn a_process_above_its_highest_expected_peak_is_a_warning() {
        let expected = "processes that need more than their memory budget: broker 2 (251 MiB, budget 200 MiB); raise \
                        their memory limit and memory-budget-bytes";
        assert_eq!(details(Some(251), &[]), [None, Some(expected.to_owned())]);
    }

    #[test]
    fn refused_producers_are_a_warning_that_holds_up_no_restart() {
        let [problem, warning] = details(None, &[("producers", 10_000)]);
        assert_eq!(problem, None);
        assert!(warning.unwrap().contains("broker 2 (`producers` is full"));
    }
}
