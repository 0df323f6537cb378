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

/// How far figures may exceed their goals. Goals are absolute, but the same machine varies by a factor of two from day
/// to day: `make test-all` fails beyond three times a goal and reports every missed goal, `make figures` allows no more
/// than the goals.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Allowance(f64);

impl Allowance {
    /// For figures that do not depend on the machine.
    pub const NONE: Allowance = Allowance(1.0);
    const DAILY: Allowance = Allowance(3.0);

    /// No allowance with `CHRONIK_HOLD_GOALS=true`, otherwise the one of `make test-all`.
    pub fn of_this_run() -> Allowance {
        match std::env::var("CHRONIK_HOLD_GOALS").as_deref() {
            Ok("true") => Allowance::NONE,
            Ok(other) => panic!("CHRONIK_HOLD_GOALS is {other:?}; set it to true or not at all"),
            Err(_) => Allowance::DAILY,
        }
    }

    /// Checks a figure against its goal. Lower is better.
    pub fn hold(self, what: &str, is: f64, goal: f64) {
        if let Some(excess) = self.excess(what, is, goal) {
            panic!("{excess}");
        }
    }

    /// Like `hold`, but returns the failure.
    pub fn excess(self, what: &str, is: f64, goal: f64) -> Option<String> {
        if is > goal {
            report(&format!("goal missed: {what}: {is:.3}, the goal is {goal}"));
        }
        if is <= goal * self.0 {
            return None;
        }
        Some(format!(
            "{what}: {is:.3}, the goal is {goal}, and {} times that is allowed",
            self.0
        ))
    }
}

/// Compares a figure with its goal. A missed goal fails only `make figures`: other work may share the machine with
/// `make test`.
pub fn watch(what: &str, is: f64, goal: f64) {
    let allowance = match Allowance::of_this_run() {
        Allowance::NONE => Allowance::NONE,
        _ => Allowance(f64::INFINITY),
    };
    allowance.hold(what, is, goal);
}

/// Smallest, middle and largest of some durations.
#[derive(Debug, Clone, Copy)]
pub struct Spread {
    pub min: Duration,
    pub median: Duration,
    pub max: Duration,
}

impl Spread {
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

impl std::fmt::Display for Spread {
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
    fn figures_within_their_allowance_pass() {
        Allowance::DAILY.hold("a figure", 3.0, 1.0);
        Allowance::NONE.hold("a figure", 1.0, 1.0);
    }

    #[test]
    #[should_panic(expected = "a figure: 1.100, the goal is 1")]
    fn without_an_allowance_the_goal_is_the_limit() {
        Allowance::NONE.hold("a figure", 1.1, 1.0);
    }

    #[test]
    #[should_panic(expected = "3 times that is allowed")]
    fn a_daily_run_fails_beyond_its_allowance() {
        Allowance::DAILY.hold("a figure", 3.1, 1.0);
    }
}
