//! Measured figures: prints them even if a test passes, and compares them with their goals.

use std::io::Write as _;
use std::time::Duration;

/// Prints a line even if the test runner captures the output.
pub fn report(line: &str) {
    let mut out = std::io::stdout().lock();
    // A closed standard output must not fail the test.
    let _ = writeln!(out, "figure: {line}");
    let _ = out.flush();
}

/// Compares a time, or another figure that depends on the machine, with its goal. Lower is better. A missed goal is
/// reported, and fails the test only with `CHRONIK_HOLD_GOALS=true`, which `make figures` sets.
#[track_caller]
pub fn watch(what: &str, is: f64, goal: f64) {
    if let Some(failure) = goal_failure(what, is, goal) {
        panic!("{failure}");
    }
}

/// Like `watch`, but returns the failure.
pub fn goal_failure(what: &str, is: f64, goal: f64) -> Option<String> {
    let holds_goals = match std::env::var("CHRONIK_HOLD_GOALS").as_deref() {
        Ok("true") => true,
        Ok(other) => panic!("CHRONIK_HOLD_GOALS is {other:?}; set it to true or not at all"),
        Err(_) => false,
    };
    compare(what, is, goal, holds_goals)
}

fn compare(what: &str, is: f64, goal: f64, holds_goals: bool) -> Option<String> {
    assert!(!is.is_nan(), "{what} was not measured");
    if is <= goal {
        return None;
    }
    let miss = format!("{what}: {is:.3}, the goal is {goal}");
    report(&format!("goal missed: {miss}"));
    holds_goals.then_some(miss)
}

/// Smallest, middle and largest of some durations.
#[derive(Debug, Clone, Copy)]
pub struct DurationSummary {
    pub min: Duration,
    pub median: Duration,
    pub max: Duration,
}

impl DurationSummary {
    pub fn of(mut durations: Vec<Duration>) -> Self {
        assert!(!durations.is_empty(), "nothing was measured");
        durations.sort_unstable();
        Self {
            min: durations[0],
            median: durations[durations.len() / 2],
            max: durations[durations.len() - 1],
        }
    }
}

impl std::fmt::Display for DurationSummary {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let ms = |duration: Duration| duration.as_secs_f64() * 1000.0;
        write!(
            f,
            "min {:.0} ms, median {:.0} ms, max {:.0} ms",
            ms(self.min),
            ms(self.median),
            ms(self.max)
        )
    }
}

/// CPU time that a process has used since it started, user and system.
pub fn cpu_time(pid: u32) -> Duration {
    let stat = read_proc(pid, "stat");
    // The name, in brackets, may contain spaces, so fields are counted after it.
    let (_, fields) = stat
        .rsplit_once(") ")
        .expect("the kernel writes the name in brackets");
    let fields = fields.split(' ').skip(11).take(2);
    let ticks: u64 = fields
        .map(|field| field.parse::<u64>().expect("the kernel writes numbers"))
        .sum();
    // SAFETY: sysconf has no preconditions.
    let ticks_per_second = unsafe { libc::sysconf(libc::_SC_CLK_TCK) };
    Duration::from_secs_f64(ticks as f64 / ticks_per_second as f64)
}

/// Resident memory of a process, in MiB.
pub fn memory_mib(pid: u32) -> f64 {
    mib_in(&read_proc(pid, "status"), "VmRSS:")
}

/// The most resident memory that a process has had, in MiB.
pub fn peak_memory_mib(pid: u32) -> f64 {
    mib_in(&read_proc(pid, "status"), "VmHWM:")
}

/// Like `memory_mib`, but pages that several processes share, such as those of the program, are divided among them.
pub fn proportional_memory_mib(pid: u32) -> f64 {
    mib_in(&read_proc(pid, "smaps_rollup"), "Pss:")
}

fn mib_in(file: &str, label: &str) -> f64 {
    let kib = file.lines().find_map(|line| line.strip_prefix(label));
    let kib = kib.and_then(|rest| rest.split_whitespace().next()?.parse::<f64>().ok());
    kib.expect("the kernel reports the resident set of a live process") / 1024.0
}

fn read_proc(pid: u32, file: &str) -> String {
    std::fs::read_to_string(format!("/proc/{pid}/{file}"))
        .unwrap_or_else(|error| panic!("process {pid} is gone: {error}"))
}

pub fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_figure_that_meets_its_goal_passes() {
        assert_eq!(compare("a figure", 1.0, 1.0, true), None);
    }

    #[test]
    fn a_run_that_holds_goals_fails_beyond_the_goal() {
        let failure = compare("a figure", 1.1, 1.0, true);
        assert_eq!(failure.unwrap(), "a figure: 1.100, the goal is 1");
    }

    #[test]
    fn other_runs_never_fail_on_a_figure() {
        assert_eq!(compare("a figure", 100.0, 1.0, false), None);
    }
}
