//! The runbooks explain each kind of health problem.

use super::{project_root, read};

#[test]
fn kinds_of_health_problems_have_a_runbook() {
    let description = chronik_controller::openapi_document();
    let kinds = description["components"]["schemas"]["ProblemKind"]["enum"].as_array();
    let kinds = kinds.expect("a list of kinds").iter();
    let mut missing = Vec::from_iter(kinds.map(|kind| kind.as_str().expect("a name")));
    let runbooks = read(&project_root().join("docs/runbooks.md"));
    missing.retain(|kind| !runbooks.contains(&format!("`{kind}`")));
    assert!(missing.is_empty(), "not in docs/runbooks.md: {missing:?}");
}
