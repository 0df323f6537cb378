//! Other projects' crates have the same features in each kind of build, so that they are compiled once
//! (docs/design/builds.md).

use std::collections::BTreeSet;
use std::process::Command;

use chronik_tests::project_root;

const PRODUCT: &[&str] = &["-p", "chronik", "--edges", "no-dev"];
const TESTS: &[&str] = &["--workspace"];
const ONE_CRATE: &[&str] = &["-p", "chronik-workspace-features"];

/// Each crate of other projects that a selection of packages needs, and its features. This leaves out the crates that
/// only build scripts and macros use, because `cargo tree` does not list them reliably.
fn features(selection: &[&str]) -> BTreeSet<(String, String)> {
    let output = Command::new(std::env::var("CARGO").unwrap_or_else(|_| "cargo".to_owned()))
        .args(["tree", "--locked", "--offline", "--prefix", "none"])
        .args(["--edges", "no-build,no-proc-macro", "--format", "{p}|{f}|"])
        .args(selection)
        .current_dir(project_root())
        .output()
        .expect("cargo runs");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
    let tree = String::from_utf8_lossy(&output.stdout);
    let lines = tree.lines().filter(|line| !line.starts_with("chronik"));
    let crates = lines.filter_map(|line| {
        let mut parts = line.split('|').map(str::to_owned);
        parts.next().zip(parts.next())
    });
    crates.collect()
}

#[track_caller]
fn assert_same_features_as_the_tests(selection: &[&str]) {
    let (selected, tests) = (features(selection), features(TESTS));
    assert!(!selected.is_empty());
    let different = Vec::from_iter(selected.difference(&tests));
    assert!(
        different.is_empty(),
        "the tests have more features than {different:?}; ask for them in crates/workspace-features/Cargo.toml"
    );
}

#[test]
fn the_product_and_the_tests_share_their_dependencies() {
    assert_same_features_as_the_tests(PRODUCT);
}

#[test]
fn the_tests_of_one_crate_share_their_dependencies_with_all_tests() {
    assert_same_features_as_the_tests(ONE_CRATE);
}

/// Cargo compiles what only build scripts need without the profile's `lto`. So with that key, it would depend on the
/// selected packages how a crate is compiled that both a build script and the program use.
#[test]
fn build_scripts_and_the_program_compile_their_dependencies_alike() {
    let manifest = std::fs::read_to_string(project_root().join("Cargo.toml"));
    let manifest = manifest.expect("the workspace has a manifest");
    let manifest: toml::Table = manifest.parse().expect("it is TOML");
    let profile = &manifest["profile"]["dev"];
    assert_eq!(profile.get("lto"), None);
    for key in ["debug", "codegen-units"] {
        assert_eq!(profile["build-override"][key], profile[key], "{key}");
    }
}
