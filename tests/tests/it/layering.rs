//! Checks which crates, and which modules of a crate, may depend on which. A new edge needs a change of a table.

mod imports;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use chronik_service::config::TelemetryConfig;
use chronik_tests::project_root;
use serde_json::Value;

/// Each crate, without its prefix, and the crates of this workspace that it may use. `tests` may use anything.
const EDGES: &[(&str, &[&str])] = &[
    ("os", &[]),
    ("types", &[]),
    ("compression", &["types"]),
    ("records", &["compression", "types"]),
    ("schemas", &["security", "service", "tls", "types"]),
    ("storage", &["os", "records", "types"]),
    ("proto", &["types"]),
    ("rest-types", &[]),
    ("oauth", &["security", "service", "telemetry", "tls"]),
    (
        "rest",
        &[
            "oauth",
            "proto",
            "rest-types",
            "security",
            "service",
            "telemetry",
            "types",
        ],
    ),
    ("security", &["types"]),
    ("tls", &[]),
    ("telemetry", &["os", "tls"]),
    ("service", &["os", "security", "telemetry", "tls"]),
    (
        "client",
        &["os", "proto", "tls", "types", "service", "telemetry"],
    ),
    ("kafka-client", &["security", "service", "tls", "types"]),
    ("tier", &["tls", "types", "service"]),
    (
        "coordinator",
        &[
            "client",
            "proto",
            "records",
            "security",
            "storage",
            "types",
            "service",
            "telemetry",
        ],
    ),
    (
        "chronik",
        &[
            "client",
            "controller",
            "broker",
            "gateway",
            "oauth",
            "os",
            "rest",
            "rest-types",
            "security",
            "service",
            "telemetry",
            "tls",
            "types",
        ],
    ),
    (
        "controller-metadata",
        &[
            "client",
            "kafka-client",
            "oauth",
            "proto",
            "rest",
            "rest-types",
            "security",
            "service",
            "telemetry",
            "tier",
            "types",
        ],
    ),
    (
        "controller-core",
        &[
            "client",
            "controller-metadata",
            "oauth",
            "os",
            "proto",
            "rest",
            "rest-types",
            "security",
            "service",
            "telemetry",
            "types",
        ],
    ),
    (
        "controller-admin-api",
        &[
            "client",
            "controller-core",
            "controller-metadata",
            "oauth",
            "proto",
            "rest",
            "rest-types",
            "security",
            "service",
            "types",
        ],
    ),
    (
        "controller-mirror",
        &[
            "client",
            "controller-core",
            "controller-metadata",
            "kafka-client",
            "proto",
            "rest",
            "rest-types",
            "security",
            "service",
            "telemetry",
            "types",
        ],
    ),
    (
        "controller-tier",
        &[
            "client",
            "controller-core",
            "controller-metadata",
            "proto",
            "rest",
            "rest-types",
            "security",
            "telemetry",
            "tier",
            "types",
        ],
    ),
    (
        "controller",
        &[
            "client",
            "controller-admin-api",
            "controller-core",
            "controller-metadata",
            "controller-mirror",
            "controller-tier",
            "oauth",
            "rest",
            "service",
            "types",
        ],
    ),
    ("controller-fixtures", &["types"]),
    ("broker-raft", &["types"]),
    (
        "broker-replication",
        &[
            "broker-raft",
            "client",
            "os",
            "proto",
            "records",
            "service",
            "storage",
            "telemetry",
            "types",
        ],
    ),
    (
        "broker-core",
        &[
            "broker-raft",
            "broker-replication",
            "client",
            "coordinator",
            "proto",
            "records",
            "service",
            "storage",
            "telemetry",
            "types",
        ],
    ),
    (
        "broker-dead-letters",
        &[
            "broker-core",
            "broker-replication",
            "client",
            "proto",
            "records",
            "types",
        ],
    ),
    (
        "broker-mirror",
        &[
            "broker-replication",
            "client",
            "kafka-client",
            "proto",
            "records",
            "service",
            "storage",
            "telemetry",
            "types",
        ],
    ),
    (
        "broker-retention-hold",
        &[
            "broker-core",
            "broker-replication",
            "client",
            "proto",
            "telemetry",
            "types",
        ],
    ),
    (
        "broker-tier",
        &[
            "broker-core",
            "broker-replication",
            "client",
            "proto",
            "records",
            "service",
            "storage",
            "telemetry",
            "tier",
            "types",
        ],
    ),
    (
        "broker",
        &[
            "broker-core",
            "broker-dead-letters",
            "broker-mirror",
            "broker-replication",
            "broker-retention-hold",
            "broker-tier",
            "client",
            "coordinator",
            "kafka-client",
            "os",
            "proto",
            "service",
            "storage",
            "telemetry",
            "tier",
            "types",
        ],
    ),
    (
        "broker-testing",
        &[
            "broker-raft",
            "broker-replication",
            "faulty-disk",
            "proto",
            "service",
            "storage",
            "types",
        ],
    ),
    (
        "gateway-core",
        &[
            "client",
            "compression",
            "oauth",
            "os",
            "proto",
            "records",
            "rest",
            "rest-types",
            "security",
            "service",
            "telemetry",
            "tls",
            "types",
        ],
    ),
    (
        "gateway-record-api",
        &[
            "client",
            "gateway-core",
            "proto",
            "records",
            "rest",
            "rest-types",
            "schemas",
            "security",
            "service",
            "types",
        ],
    ),
    (
        "gateway-registry",
        &[
            "gateway-core",
            "proto",
            "records",
            "rest",
            "schemas",
            "service",
            "types",
        ],
    ),
    (
        "gateway",
        &[
            "gateway-core",
            "gateway-record-api",
            "gateway-registry",
            "rest",
        ],
    ),
    ("workspace-features", &[]),
    ("fuzz", &[]),
    ("faulty-disk", &["os"]),
];

/// The crates of a service that only the service's own crate may import.
const FEATURES: &[&str] = &[
    "broker-dead-letters",
    "broker-mirror",
    "broker-retention-hold",
    "broker-tier",
    "controller-mirror",
    "controller-tier",
    "gateway-record-api",
    "gateway-registry",
];

const MAY_USE_ANYTHING: &[&str] = &["tests"];

/// Dependencies that only some crates may use.
const RESERVED: &[(&str, &[&str])] = &[
    ("rustix", &["os"]),
    ("sqlx", &["controller-metadata"]),
    ("openraft", &["controller-metadata"]),
    ("aws-sdk-s3", &["tier"]),
    ("object_store", &["tier"]),
    ("rustls", &["tls"]),
    ("jsonwebtoken", &["oauth"]),
    ("kafka-wire", &["gateway-core", "kafka-client"]),
    (
        "axum",
        &[
            "controller",
            "controller-admin-api",
            "controller-core",
            "controller-mirror",
            "controller-tier",
            "gateway-core",
            "gateway-record-api",
            "gateway-registry",
            "rest",
            "service",
        ],
    ),
];

const REPLICATION: &str = "broker/replication/src";

/// Modules of the broker's replication, lowest first. None imports a later one, not even in its tests.
const BROKER_LAYERS: &[&str] = &["replica", "peers", "leadership"];

/// Those of its modules that import no other.
const BROKER_BOTTOM: &[&str] = &["metrics", "timing"];

fn packages() -> Vec<Value> {
    let output = Command::new(std::env::var("CARGO").unwrap_or_else(|_| "cargo".to_owned()))
        .args([
            "metadata",
            "--no-deps",
            "--format-version",
            "1",
            "--offline",
        ])
        .current_dir(project_root())
        .output()
        .expect("cargo runs");
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let metadata: Value = serde_json::from_slice(&output.stdout).expect("cargo prints JSON");
    metadata["packages"]
        .as_array()
        .expect("a list of packages")
        .clone()
}

fn short(name: &str) -> Option<&str> {
    match name {
        "chronik" => Some(name),
        _ => name.strip_prefix("chronik-"),
    }
}

/// Dependencies of the product. Dev-dependencies are not restricted.
fn dependencies(package: &Value) -> impl Iterator<Item = &str> {
    let list = package["dependencies"].as_array().into_iter().flatten();
    list.filter(|dependency| dependency["kind"] != "dev")
        .filter_map(|dependency| dependency["name"].as_str())
}

#[test]
fn crates_import_only_what_the_table_allows() {
    let mut seen = BTreeSet::new();
    for package in packages() {
        let name = package["name"].as_str().expect("a package has a name");
        let name = short(name).unwrap_or_else(|| panic!("{name} is not named as the project"));
        seen.insert(name.to_owned());
        if MAY_USE_ANYTHING.contains(&name) {
            continue;
        }
        let (_, allowed) = EDGES
            .iter()
            .find(|(from, _)| *from == name)
            .unwrap_or_else(|| panic!("{name} is not in the table of edges"));
        for dependency in dependencies(&package) {
            if let Some(to) = short(dependency) {
                assert!(allowed.contains(&to), "{name} must not import {to}");
            }
        }
    }
    for (name, _) in EDGES {
        assert!(
            seen.contains(*name),
            "the table of edges names {name}, which does not exist"
        );
    }
}

#[test]
fn no_core_imports_a_feature_even_in_its_tests() {
    let mut importers = Vec::new();
    for package in packages() {
        let name = package["name"].as_str().and_then(short).expect("a name");
        let all = package["dependencies"].as_array().into_iter().flatten();
        let imported = all.filter_map(|dependency| short(dependency["name"].as_str()?));
        let features = imported.filter(|other| FEATURES.contains(other));
        importers.extend(features.map(|feature| (feature.to_owned(), name.to_owned())));
    }
    importers.sort();
    importers.dedup();
    let with_service = |feature: &&str| {
        let (service, _) = feature
            .split_once('-')
            .expect("a feature is named after its service");
        ((*feature).to_owned(), service.to_owned())
    };
    assert_eq!(importers, Vec::from_iter(FEATURES.iter().map(with_service)));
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

#[test]
fn coordinators_and_their_tests_build_without_raft() {
    let packages = packages();
    let mut reached = BTreeSet::new();
    let mut next = vec!["chronik-coordinator"];
    while let Some(name) = next.pop() {
        assert!(
            !name.contains("openraft") && !name.starts_with("chronik-broker"),
            "the coordinators depend on {name}"
        );
        if reached.insert(name)
            && let Some(package) = packages.iter().find(|package| package["name"] == name)
        {
            let all = package["dependencies"].as_array().into_iter().flatten();
            next.extend(all.filter_map(|dependency| dependency["name"].as_str()));
        }
    }
    assert!(reached.contains("chronik-fuzz"), "only {reached:?}");
}

/// The files of a module, without comments.
fn code_of(module: &Path) -> Vec<(PathBuf, String)> {
    let mut files = Vec::new();
    let mut next = vec![module.to_owned(), module.with_extension("rs")];
    while let Some(path) = next.pop() {
        if let Ok(entries) = path.read_dir() {
            next.extend(entries.map(|entry| entry.expect("an entry").path()));
        } else if let Ok(text) = std::fs::read_to_string(&path) {
            let code = text.lines().filter(|line| !line.trim().starts_with("//"));
            files.push((path, code.collect()));
        }
    }
    assert!(!files.is_empty(), "{} has no files", module.display());
    files
}

#[test]
fn no_layer_of_the_broker_imports_a_higher_one() {
    for (index, layer) in BROKER_LAYERS.iter().enumerate() {
        for (path, code) in code_of(&project_root().join(REPLICATION).join(layer)) {
            // Inline tests are a level deeper than their file, so any path through `super` counts.
            let imported = imports::names_in_root(&code, 1);
            for higher in &BROKER_LAYERS[index + 1..] {
                assert!(
                    !imported.contains(*higher),
                    "{} must not import {higher}",
                    path.display()
                );
            }
        }
    }
}

#[test]
fn timing_and_metrics_of_the_broker_import_nothing_above_them() {
    let graph = imports::graph(&project_root().join(REPLICATION));
    assert!(graph["peers"].contains("replica"), "{graph:?}");
    for module in BROKER_BOTTOM {
        let imported = &graph[*module];
        assert!(imported.is_empty(), "{module} imports {imported:?}");
    }
}

#[test]
fn top_level_modules_import_each_other_in_no_circle() {
    let mut circles = Vec::new();
    for package in packages() {
        let name = package["name"].as_str().and_then(short).expect("a name");
        let manifest = Path::new(package["manifest_path"].as_str().expect("a path"));
        let graph = imports::graph(&manifest.with_file_name("src"));
        let found = imports::in_circles(&graph);
        if !found.is_empty() {
            circles.push(format!("{name}: {found:?} are in a circle: {graph:?}"));
        }
    }
    assert!(circles.is_empty(), "{}", circles.join("\n"));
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

#[test]
fn reserved_crates_are_used_only_where_allowed() {
    for package in packages() {
        let name = package["name"]
            .as_str()
            .and_then(short)
            .expect("checked by the other test");
        for dependency in dependencies(&package) {
            if let Some((_, allowed)) = RESERVED
                .iter()
                .find(|(reserved, _)| *reserved == dependency)
            {
                assert!(allowed.contains(&name), "{name} must not use {dependency}");
            }
        }
    }
}
