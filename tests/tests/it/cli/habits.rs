//! What users of rpk and kubectl expect: their flags, current lists, and commands that stay in their cluster.

use std::process::Command;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::kcat::Kcat;
use chronik_tests::operator::Operator;
use chronik_tests::program;
use chronik_tests::tools::run_ok;
use chronik_tests::wait::{holds, wait_for};
use serde_json::{Value, json};

use super::{DEADLINE, create, text};
use crate::shared_cluster::SharedCluster;

#[test]
fn flags_and_lists_are_as_users_expect() {
    SharedCluster::new(Cluster::start_with("cli-habits", Options::smallest()))
        .run(the_flags_of_rpk_and_kubectl_work)
        .run(lists_show_what_was_done_just_before)
        .finish();
}

fn the_flags_of_rpk_and_kubectl_work(cluster: &Cluster) {
    let chronik = |line: &str| {
        let mut command: Command = program("chronik");
        command.args(["--rest-url", &cluster.rest_addresses()[0]]);
        run_ok(
            command.args(line.split(' ')),
            "[topics.applied]\n",
            DEADLINE,
        )
    };
    chronik("topic create orders -p 3 -r 1 -c retention.ms=1h");
    chronik("apply -f - -y");
    let described: Value = serde_json::from_str(&chronik("-o json topic describe orders")).unwrap();
    assert_eq!(described["partitions"].as_array().unwrap().len(), 3);
    assert_eq!(described["configs"]["retention.ms"], "3600000");
    let listed = chronik("topic ls");
    assert!(
        listed.contains("applied") && listed == chronik("topic list"),
        "{listed}"
    );
    let version = |line: &str| run_ok(program("chronik").args(line.split(' ')), "", DEADLINE);
    let printed: Value = serde_json::from_str(&version("version -o json")).unwrap();
    assert_eq!(printed["version"], env!("CARGO_PKG_VERSION"));
    assert_eq!(version("version"), version("--version"));
}

fn lists_show_what_was_done_just_before(cluster: &Cluster) {
    create(cluster, &json!({"name": "notes"}));
    Kcat::of(cluster, "notes", DEADLINE).write("", "one\n");
    let operator = Operator::of(cluster);
    // Each list leaves a sample behind that is too young to be replaced for its age.
    for group in ["first", "second", "third"] {
        assert!(!text(&operator, "group list").contains(group));
        assert!(text(&operator, &format!("topic consume notes -g {group}")).contains("one"));
        let listed = text(&operator, "group list");
        assert!(listed.contains(group), "{listed}");
    }
    for count in 2..5 {
        text(&operator, "topic produce notes --value more");
        assert_eq!(
            operator.chronik("topic stats notes")["topics"][0]["offset_count"],
            count
        );
    }
}

#[test]
fn records_go_only_to_the_cluster_that_the_command_names() {
    let mut aimed = Cluster::start_with("cli-aimed", Options::smallest());
    let other = aimed.start_another("cli-other", Options::smallest());
    for cluster in [&aimed, &other] {
        create(cluster, &json!({"name": "orders"}));
    }
    let (operator, own_url) = (Operator::of(&aimed), aimed.console_url());
    let mut advertise = |url: &str| {
        aimed.restart_with_config("gateway-1", |config| {
            let kept = config
                .lines()
                .filter(|line| !line.starts_with("advertised-rest"));
            format!(
                "advertised-rest = '{url}'\n{}",
                Vec::from_iter(kept).join("\n")
            )
        });
        wait_for("the new address to be listed", DEADLINE, || {
            let listed = aimed.rest().get("/v1/gateways")?;
            holds(listed["gateways"][0]["rest_url"] == url, listed)
        });
    };

    // A variable of the shell must not redirect a command that names its profile.
    let profile = other.file("profile.toml");
    std::fs::write(&profile, format!("rest = {:?}", other.rest_addresses())).unwrap();
    let line = format!("--profile {} topic delete orders -y", profile.display());
    operator.assert_fails(&line, "CHRONIK_REST_URL");

    advertise(&other.console_url());
    for line in [
        "topic produce orders --value lost",
        "topic delete-records orders --all -y",
        "schema list",
    ] {
        operator.assert_fails(line, "leads to the cluster");
    }
    // As in a container, from which the host's name does not lead back to the gateway.
    advertise(&own_url.replace("127.0.0.1", "host.invalid"));
    text(&operator, "topic produce orders --value kept");
    assert_eq!(Kcat::of(&aimed, "orders", DEADLINE).read(""), "kept\n");
    assert_eq!(Kcat::of(&other, "orders", DEADLINE).read(""), "");
}
