//! Checks which modules of a crate may import which.

use std::path::{Path, PathBuf};

use chronik_tests::project_root;

use super::imports;
use crate::workspace::{packages, short};

const REPLICATION: &str = "broker/replication/src";

/// Modules of the broker's replication, lowest first. None imports a later one, not even in its tests.
const BROKER_LAYERS: &[&str] = &["replica", "peers", "leadership"];

/// Those of its modules that import no other.
const BROKER_BOTTOM: &[&str] = &["metrics", "timing"];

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
