//! The program behind `make bench`, with few records. Nothing here checks a speed.

use std::fs::read_to_string;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use chronik_tests::tools::{Finished, run, words};
use chronik_tests::{bin_dir, project_root};

const DEADLINE: Duration = Duration::from_secs(600);

fn bench(flags: &str, output: &Path) -> Finished {
    let mut command = Command::new("python3");
    command.arg(project_root().join("bench/run.py"));
    command.env("CHRONIK_BIN_DIR", bin_dir());
    command.args(words(flags)).arg("--output").arg(output);
    run(&mut command, "", DEADLINE)
}

#[test]
fn a_run_on_cold_jvms_is_repeated_up_to_the_limit_and_its_row_is_not_published() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let flags = "--smoke --rows 32-producers --max-jit 0 --attempts 3";
    let finished = bench(flags, folder.path());
    let log = finished.stderr.clone();
    let report = finished.output_of_success("the benchmark");

    let runs = |side: &str| log.matches(&format!("round 1, {side},")).count();
    assert_eq!((runs("Kafka"), runs("Chronik")), (3, 1), "{log}");
    let (published, rest) = report
        .split_once("## Not to be published")
        .expect("a row is withheld");
    assert!(!published.contains("32 producers"), "{report}");
    assert_eq!(rest.matches("\n| 32 producers").count(), 1, "{report}");
    assert!(rest.contains("| cold JVM, "), "{report}");
    let plot = read_to_string(folder.path().join("report.svg")).expect("the plot is written");
    assert!(!plot.contains("32 producers"), "{plot}");
}

#[test]
fn the_default_clients_get_all_their_records_back_with_and_without_tls() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let rows =
        "java-steady,java-share,java-commits-tls,librdkafka-share,librdkafka-commits,*-lz4-tls";
    let flags = format!("--smoke --systems chronik --partitions 5 --producers 2 --rows {rows}");
    let report = bench(&flags, folder.path()).output_of_success("the benchmark");

    assert_eq!(report.matches(": CPU µs |").count(), 7, "{report}");
}

#[test]
fn a_load_that_would_fill_the_disk_is_refused_before_a_cluster_starts() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let finished = bench("--rows bulk --scale 1000000000", folder.path());

    let log = finished.stderr;
    assert!(!finished.success, "{log}");
    assert!(log.contains("these loads need 15000000000.0 GB"), "{log}");
    assert!(!log.contains("is up"), "{log}");
}
