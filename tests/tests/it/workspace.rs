//! The crates of the workspace as cargo describes them, and what must hold for each of them.

use std::process::Command;

use chronik_service::config::TelemetryConfig;
use chronik_tests::project_root;
use serde_json::Value;

fn cargo(arguments: &[&str]) -> String {
    let output = Command::new(std::env::var("CARGO").unwrap_or_else(|_| "cargo".to_owned()))
        .args(arguments)
        .current_dir(project_root())
        .output()
        .expect("cargo runs");
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8(output.stdout).expect("cargo prints text")
}

pub fn packages() -> Vec<Value> {
    let metadata = cargo(&["metadata", "--no-deps", "--format-version=1", "--offline"]);
    let metadata: Value = serde_json::from_str(&metadata).expect("cargo prints JSON");
    metadata["packages"]
        .as_array()
        .expect("a list of packages")
        .clone()
}

pub fn short(name: &str) -> Option<&str> {
    match name {
        "chronik" => Some(name),
        _ => name.strip_prefix("chronik-"),
    }
}

/// Dependencies of the product. Dev-dependencies are not restricted.
pub fn dependencies(package: &Value) -> impl Iterator<Item = &str> {
    let list = package["dependencies"].as_array().into_iter().flatten();
    list.filter(|dependency| dependency["kind"] != "dev")
        .filter_map(|dependency| dependency["name"].as_str())
}

#[test]
fn a_log_filter_can_name_each_crate_that_logs() {
    let mut logging = packages();
    logging.retain(|package| dependencies(package).any(|name| name == "tracing"));
    assert!(!logging.is_empty());
    for package in logging {
        let name = package["name"].as_str().expect("a name").replace('-', "_");
        let config = TelemetryConfig {
            log_filter: format!("{name}=debug"),
            ..TelemetryConfig::default()
        };
        config.parse_log_filter().unwrap();
    }
}

/// `make run` must not wait for these.
#[test]
fn the_program_needs_neither_arrow_nor_parquet() {
    let tree = |package| cargo(&["tree", "--offline", "--prefix=none", "--package", package]);
    let (program, service) = (tree("chronik"), tree("chronik-iceberg"));
    for name in ["arrow-array", "iceberg", "parquet"] {
        let entry = format!("\n{name} v");
        assert!(service.contains(&entry), "{name}");
        assert!(!program.contains(&entry), "chronik depends on {name}");
    }
}

/// The deliberately broken broker exists for one test. Nothing else may build or ship it.
#[test]
fn no_product_is_built_with_sabotage() {
    for package in packages() {
        let name = package["name"].as_str().expect("a package has a name");
        let features = package["features"].as_object().expect("a table");
        for (feature, enables) in features {
            let by_itself = name.starts_with("chronik-broker") && feature == "sabotage";
            assert!(
                by_itself || !enables.to_string().contains("sabotage"),
                "{name}: feature {feature} turns sabotage on"
            );
        }
        for dependency in package["dependencies"].as_array().into_iter().flatten() {
            let asked = dependency["features"].to_string();
            assert!(!asked.contains("sabotage"), "{name} asks for sabotage");
        }
        for target in package["targets"].as_array().into_iter().flatten() {
            let is_sabotaged = target["name"] == "chronik-broker-sabotaged";
            let requires = target["required-features"].to_string();
            assert!(
                !is_sabotaged || requires.contains("sabotage"),
                "{name} builds a sabotaged broker by default"
            );
        }
    }
    let path = chronik_tests::bin_dir().join("chronik");
    let mut grep = Command::new("grep");
    grep.args(["-qaF", "THIS BROKER IS SABOTAGED"]).arg(&path);
    let status = grep.env("LC_ALL", "C").status().expect("grep runs");
    let not_found = Some(1);
    assert_eq!(
        status.code(),
        not_found,
        "{} is sabotaged or unreadable",
        path.display()
    );
}
