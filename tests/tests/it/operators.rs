//! What operators' scripts and tools rely on: exit codes, the OpenAPI document, metrics.

use std::fs::File;
use std::process::{Command, Output};
use std::time::Duration;

use chronik_tests::bin_dir;
use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::operator::Operator;
use chronik_tests::tools::{python, run_ok};
use chronik_tests::wait::{holds, wait_for};
use serde_json::{Value, json};

const DEADLINE: Duration = Duration::from_secs(60);

fn chronik(cluster: &Cluster, line: &str) -> Command {
    let mut command = Command::new(bin_dir().join("chronik"));
    let urls = cluster.rest_addresses().join(",");
    command.args(line.split(' ')).env("CHRONIK_REST_URL", urls);
    command
}

fn health(cluster: &Cluster) -> Output {
    let mut command = chronik(cluster, "cluster health --output json");
    command.output().expect("the binary runs")
}

/// Waits until the cluster has exactly these problems.
fn wait_for_problems(cluster: &Cluster, expected: &[&str]) {
    wait_for(&format!("problems {expected:?}"), DEADLINE, || {
        let output = health(cluster);
        let health: Value = serde_json::from_slice(&output.stdout)
            .map_err(|error| format!("{error}: {output:?}"))?;
        let problems = health["problems"].as_array().into_iter().flatten();
        let kinds: Vec<&str> = problems.filter_map(|one| one["kind"].as_str()).collect();
        holds(kinds == expected, &health)?;
        assert_eq!(health["healthy"], expected.is_empty(), "{health}");
        let exit_code = i32::from(!expected.is_empty());
        holds(
            output.status.code() == Some(exit_code),
            format!("{output:?}"),
        )
    });
}

#[test]
fn cluster_health_has_an_exit_code_and_reasons() {
    let mut cluster = Cluster::start("health");
    let rest = cluster.rest();
    rest.create_topic("orders", 3, 3, json!({"min.insync.replicas": "2"}));
    wait_for_problems(&cluster, &[]);
    // Each call asks the services again, and a slow one counts as a problem.
    wait_for("the verdict as text", DEADLINE, || {
        let output = chronik(&cluster, "cluster health").output();
        let output = output.expect("the binary runs");
        holds(output.stdout == b"healthy\n", format!("{output:?}"))
    });

    cluster.kill_9("broker-2");
    wait_for_problems(&cluster, &["brokers-down", "partitions-under-replicated"]);
    wait_for("the problems as text", DEADLINE, || {
        let output = chronik(&cluster, "cluster health").output();
        let output = output.expect("the binary runs");
        let said = String::from_utf8_lossy(&output.stdout);
        let down = "registered brokers that send no heartbeats: broker 2\n";
        holds(said.contains(down) && said.contains("orders-0"), &said)
    });
    cluster.kill_9("broker-3");
    let all = [
        "brokers-down",
        "partitions-offline",
        "partitions-under-min-isr",
        "partitions-under-replicated",
    ];
    wait_for_problems(&cluster, &all);
    cluster.start_service("broker-2");
    cluster.start_service("broker-3");
    wait_for_problems(&cluster, &[]);

    cluster.kill_9("controller-3");
    wait_for_problems(&cluster, &["controllers-down"]);
    wait_for("the states of the controllers", DEADLINE, || {
        let listed = Operator::of(&cluster).run("controller list").stdout;
        let states = listed.lines().filter_map(|row| row.split(' ').next_back());
        let states: Vec<&str> = states.collect();
        holds(states == ["STATE", "up", "up", "down"], &listed)
    });
    cluster.kill_9("controller-2");
    wait_for_problems(&cluster, &["no-controller-leader", "controllers-down"]);
    cluster.kill_9("controller-1");
    let output = health(&cluster);
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    for name in ["controller-1", "controller-2", "controller-3"] {
        cluster.start_service(name);
    }
    wait_for_problems(&cluster, &[]);
    cluster.assert_no_panic();
    cluster.stop();
}

#[test]
fn programs_read_the_metrics_the_api_and_exit_codes() {
    let mut cluster = Cluster::start_with("programs", Options::smallest());
    metrics_are_read_in_both_text_formats(&cluster);
    // It expects no other topics.
    a_generated_client_works_with_the_openapi_document(&cluster);
    a_result_that_cannot_be_written_fails_the_command(&cluster);
    cluster.assert_sound();
    cluster.stop();
}

fn a_result_that_cannot_be_written_fails_the_command(cluster: &Cluster) {
    for line in [
        "topic list --output json",
        "topic create written --replication-factor 1",
        "topic describe written",
        "topic delete written --output json --yes",
        "cluster describe",
        "cluster health --output json",
        "cluster settings",
        "controller list",
        "broker list --output json",
        "gateway list",
        "partition list",
        "--help",
        "--version",
    ] {
        let full = File::options().write(true).open("/dev/full");
        let mut command = chronik(cluster, line);
        command.stdout(full.expect("every Linux has it"));
        let output = command.output().expect("the binary runs");
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{line}: {said}");
        assert!(said.contains("cannot write the result"), "{line}: {said}");
    }
}

fn a_generated_client_works_with_the_openapi_document(cluster: &Cluster) {
    let url = format!("http://{}", cluster.rest_addresses()[0]);
    // The validator and the generator compute for over 10 s, on cores that other tests use too.
    run_ok(&mut python("openapi.py", &[&url]), "", 5 * DEADLINE);
}

fn metrics_are_read_in_both_text_formats(cluster: &Cluster) {
    let addresses: Vec<&str> = cluster.services().map(|s| s.http.as_str()).collect();
    assert_eq!(addresses.len(), 3, "{addresses:?}");
    run_ok(&mut python("metrics.py", &addresses), "", DEADLINE);
}
