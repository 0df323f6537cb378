//! Turns what brokers and gateways report of their memory into findings.
//!
//! Invariant: a process that reports nothing has no finding.

use chronik_controller_core::controller::ControllerHandle;
use chronik_controller_core::health::problem_if_any;
use chronik_controller_core::sample::memory::MemoryFindings;
use chronik_controller_core::sampler::{self, SampleQuery};
use chronik_rest_types::{HealthProblem, ProblemKind};
use tokio::time::timeout;

use super::HEALTH_RESPONSE_TIMEOUT;
use crate::broker_reports::BrokerReports;

/// Only the leading controller gets the gateways' heartbeats. Without its response there are no findings.
pub async fn fetch_gateway_findings(controller: &ControllerHandle) -> MemoryFindings {
    let response = timeout(
        HEALTH_RESPONSE_TIMEOUT,
        sampler::query_sample(controller, SampleQuery::GatewayMemory),
    )
    .await;
    let json = response.ok().and_then(Result::ok);
    json.and_then(|json| serde_json::from_str(&json).ok())
        .unwrap_or_default()
}

pub fn with_broker_findings(
    mut findings: MemoryFindings,
    broker_reports: &BrokerReports,
) -> MemoryFindings {
    for (broker, report) in &broker_reports.reports {
        if let Some(memory) = &report.memory {
            findings.add(&format!("broker {broker}"), memory);
        }
    }
    findings
}

pub fn stalled_pools_problem(findings: &MemoryFindings) -> Option<HealthProblem> {
    let what = "full memory pools in which waiting work makes no progress";
    let mut found = problem_if_any(ProblemKind::MemoryPoolsStalled, what, &findings.stalled)?;
    for cause in &findings.causes {
        found.detail += &format!("; check {cause}");
    }
    found.detail += "; if nothing else is wrong, raise memory-budget-bytes";
    Some(found)
}

/// It is no problem, because the process still works, and a rolling restart with more memory must be possible.
pub fn over_budget_warning(findings: &MemoryFindings) -> Option<HealthProblem> {
    let what = "processes that need more than their memory budget";
    let mut found = problem_if_any(ProblemKind::MemoryOverBudget, what, &findings.over_budget)?;
    found.detail += "; raise their memory limit and memory-budget-bytes";
    Some(found)
}

#[cfg(test)]
mod tests {
    use chronik_proto::v1;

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
        let mut findings = MemoryFindings::default();
        findings.add("broker 2", &memory);
        [
            stalled_pools_problem(&findings),
            over_budget_warning(&findings),
        ]
        .map(|found| found.map(|found| found.detail))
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
