//! The console's tools for records, in Chromium. The steps and their assertions are in `console/test/records.ts`.

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::console::{node, run_steps};

#[test]
fn records_are_filtered_formatted_deleted_and_read_without_a_controller() {
    let command = node("test/run.js");
    let mut cluster = Cluster::start_with("console-records", Options::secure());
    run_steps("records", command, &mut cluster);
}
