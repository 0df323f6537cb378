//! Tests of `process`, with shell scripts instead of services.

use std::os::unix::fs::PermissionsExt as _;

use super::*;

const DEADLINE: Duration = Duration::from_secs(20);
/// Time between two checks of a log.
const CHECK_INTERVAL: Duration = Duration::from_millis(5);

/// The future's output. Panics at the deadline, and names what it waited for.
async fn within<T>(what: &str, future: impl Future<Output = T>) -> T {
    let outcome = tokio::time::timeout(DEADLINE, future).await;
    outcome.unwrap_or_else(|_| panic!("not within {DEADLINE:?}: {what}"))
}

/// A shell script that is started like a service, with `--config <path>`, so `$2` is the path of its config.
fn script(folder: &Path, name: &str, role: ProcessRole, body: &str) -> ProcessSpec {
    let binary = folder.join(format!("{name}.sh"));
    std::fs::write(&binary, format!("#!/bin/sh\n{body}\n")).unwrap();
    std::fs::set_permissions(&binary, std::fs::Permissions::from_mode(0o755)).unwrap();
    ProcessSpec {
        name: name.to_owned(),
        role,
        program: ServiceProgram {
            binary,
            subcommand: None,
        },
        config: folder.join(format!("{name}.toml")),
        log: folder.join(format!("{name}.log")),
    }
}

/// Waits until the script has printed `line`. A signal that comes before its `trap` would just kill it.
async fn until_logged(spec: &ProcessSpec, line: &str) {
    let logged = async {
        while !read_last_lines(&spec.log, 10).iter().any(|l| l == line) {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    };
    let what = format!("{} to log {line:?}", spec.name);
    within(&what, logged).await;
}

#[tokio::test]
async fn an_exit_is_reported_with_its_code_and_log() {
    let folder = tempfile::tempdir().unwrap();
    let mut processes = ProcessSupervisor::new();
    let spec = script(
        folder.path(),
        "broker-1",
        ProcessRole::Broker,
        "echo \"got $2\"; echo oops >&2; exit 64",
    );
    processes.start(spec.clone()).unwrap();
    let (ended, status) = within("an exit", processes.next_exit()).await;
    assert_eq!(
        (ended.name.as_str(), describe_exit(status).as_str()),
        ("broker-1", "exit code 64")
    );
    let expected = [format!("got {}", spec.config.display()), "oops".to_owned()];
    assert_eq!(read_last_lines(&spec.log, 5), expected);
    assert!(!processes.any_running());
}

#[tokio::test]
async fn services_may_keep_their_data_on_any_file_system() {
    let folder = tempfile::tempdir().unwrap();
    let mut processes = ProcessSupervisor::new();
    let body = format!("printenv {ALLOW_VOLATILE_DATA}");
    let spec = script(folder.path(), "broker-1", ProcessRole::Broker, &body);
    processes.start(spec.clone()).unwrap();
    within("an exit", processes.next_exit()).await;
    assert_eq!(read_last_lines(&spec.log, 5), ["true"]);
}

#[tokio::test]
async fn stopping_a_role_leaves_the_others_running() {
    let folder = tempfile::tempdir().unwrap();
    let mut processes = ProcessSupervisor::new();
    let wait = "trap 'echo stopped; exit 0' TERM; echo ready; while :; do sleep 0.05; done";
    let broker = script(folder.path(), "broker-1", ProcessRole::Broker, wait);
    let gateway = script(folder.path(), "gateway-1", ProcessRole::Gateway, wait);
    for spec in [&broker, &gateway] {
        processes.start(spec.clone()).unwrap();
        until_logged(spec, "ready").await;
    }
    let killed = processes.stop_role(ProcessRole::Gateway).await;
    assert!(killed.is_empty(), "{killed:?}");
    assert!(read_last_lines(&gateway.log, 1) == ["stopped"]);
    assert!(read_last_lines(&broker.log, 1) == ["ready"]);
    assert!(processes.any_running());
    within("the end of all", processes.kill_all()).await;
    assert!(!processes.any_running());
}

#[tokio::test]
async fn a_process_that_ignores_the_signal_is_killed_at_the_deadline() {
    let folder = tempfile::tempdir().unwrap();
    let mut processes = ProcessSupervisor::new();
    let body = "trap '' TERM; echo ready; while :; do sleep 0.05; done";
    let spec = script(folder.path(), "controller-1", ProcessRole::Controller, body);
    processes.start(spec.clone()).unwrap();
    until_logged(&spec, "ready").await;
    let stopped = processes.stop_role(ProcessRole::Controller);
    let killed = within("the end of the controllers", stopped).await;
    assert_eq!(killed, ["controller-1"]);
    assert!(!processes.any_running());
}

#[test]
fn the_log_of_the_previous_run_is_kept() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("broker-1.log");
    std::fs::write(&path, "first run\n").unwrap();
    drop(rotate_and_open_log(&path).unwrap());
    assert!(read_last_lines(&path, 5).is_empty());
    assert_eq!(
        read_last_lines(&folder.path().join("broker-1.log.1"), 5),
        ["first run"]
    );
}
