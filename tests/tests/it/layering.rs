//! Checks which crates may depend on which. A new edge needs a change of a table.

mod imports;
mod modules;

use std::collections::BTreeSet;

use crate::workspace::{dependencies, packages, short};

/// Each crate, without its prefix, and the crates of Chronik that it may use. `tests` may use anything.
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
    (
        "demo",
        &["kafka-client", "records", "rest-types", "security", "types"],
    ),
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
        "commands",
        &[
            "client",
            "oauth",
            "os",
            "rest-types",
            "security",
            "service",
            "telemetry",
            "tls",
            "types",
        ],
    ),
    (
        "chronik",
        &[
            "client",
            "commands",
            "controller",
            "broker",
            "demo",
            "gateway",
            "os",
            "rest",
            "rest-types",
            "security",
            "service",
            "telemetry",
            "tls",
            "workspace-features",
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
    (
        "iceberg-catalog-login",
        &[
            "kafka-client",
            "oauth",
            "security",
            "service",
            "tls",
            "types",
        ],
    ),
    ("iceberg-columns", &["records", "schemas"]),
    (
        "iceberg-reader",
        &["compression", "kafka-client", "records", "service", "types"],
    ),
    (
        "iceberg",
        &[
            "iceberg-catalog-login",
            "iceberg-columns",
            "iceberg-reader",
            "kafka-client",
            "records",
            "schemas",
            "security",
            "service",
            "telemetry",
            "tier",
            "tls",
            "types",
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

const MAY_USE_ANYTHING: &[&str] = &["tests", "text-tests"];

/// Dependencies that only some crates may use.
const RESERVED: &[(&str, &[&str])] = &[
    ("rustix", &["os", "workspace-features"]),
    ("sqlx", &["controller-metadata"]),
    ("openraft", &["controller-metadata"]),
    ("aws-sdk-s3", &["tier"]),
    ("object_store", &["tier"]),
    ("rustls", &["tls"]),
    ("jsonwebtoken", &["oauth"]),
    ("iceberg", &["iceberg", "iceberg-columns"]),
    ("parquet", &["iceberg"]),
    ("kafka-wire", &["demo", "gateway-core", "kafka-client"]),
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
            "iceberg",
            "rest",
            "service",
        ],
    ),
];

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
