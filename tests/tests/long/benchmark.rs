//! The program behind `make bench`, with few records. Nothing here checks a speed.

use std::fs::read_to_string;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use chronik_tests::tools::{Finished, run, words};
use chronik_tests::{bin_dir, project_root};

const DEADLINE: Duration = Duration::from_secs(600);

fn compare(flags: &str, output: &Path) -> Finished {
    let mut command = Command::new("python3");
    command.arg(project_root().join("bench/compare.py"));
    command.env("CHRONIK_BIN_DIR", bin_dir());
    command.args(words(flags)).arg("--output").arg(output);
    run(&mut command, "", DEADLINE)
}

#[test]
fn a_run_on_cold_jvms_is_repeated_up_to_the_limit_and_gives_one_row_and_a_warning() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let flags = "--scenarios 32-producers --scale 0.1 --max-jit 0 --attempts 3";
    let finished = compare(flags, folder.path());
    let log = finished.stderr.clone();
    let report = finished.output_of_success("the benchmark");

    let (kafka, chronik) = log.split_once("chronik is up").expect("Kafka is first");
    assert_eq!(
        kafka.matches("32-producers is repeated").count(),
        2,
        "{log}"
    );
    assert!(kafka.contains("% JIT, after 3 attempts"), "{log}");
    assert!(!chronik.contains("is repeated"), "{log}");
    assert_eq!(report.matches("\n| 32-producers |").count(), 1, "{report}");
    let page = read_to_string(folder.path().join("report.html")).expect("the page is written");
    assert!(page.contains("<td>32-producers</td>"), "{page}");
}

#[test]
fn a_load_that_would_fill_the_disk_is_refused_before_a_cluster_starts() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let finished = compare("--scenarios lz4 --bulk-gb 1000000000", folder.path());

    let log = finished.stderr;
    assert!(!finished.success, "{log}");
    assert!(log.contains("these loads need 300000000"), "{log}");
    assert!(!log.contains("is up"), "{log}");
}
