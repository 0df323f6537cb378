//! The site of the manual, in Chromium. The queries and their results are in `tests/site/search.mjs`.

use std::process::Command;
use std::time::Duration;

use chronik_tests::console::node;
use chronik_tests::tools::run_ok;
use chronik_tests::{bin_dir, project_root};

const DEADLINE: Duration = Duration::from_secs(600);

#[test]
fn the_search_finds_the_remedy_for_a_pasted_line() {
    let target = tempfile::tempdir().expect("the temporary folder is writable");
    let mut make = Command::new("make");
    make.current_dir(project_root())
        .arg("site")
        .env("CHRONIK_BIN_DIR", bin_dir())
        .env("CARGO_TARGET_DIR", target.path());
    run_ok(&mut make, "", DEADLINE);
    let mut search = node("../tests/site/search.mjs");
    run_ok(search.arg(target.path().join("site")), "", DEADLINE);
}
