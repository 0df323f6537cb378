//! `chronik group` with real members of each type. Resets are compared with those of Apache Kafka's own tool.

use std::time::Duration;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::kafka_tools::{CONSUMER_GROUPS, KafkaTools};
use chronik_tests::kcat::Kcat;
use chronik_tests::operator::Operator;
use chronik_tests::process::InteractiveProcess;
use chronik_tests::share_group::{check_progress, consume};
use chronik_tests::tools::{franz_go, kafka_tool, words};
use chronik_tests::wait::{holds, wait_for, wait_quietly_for};
use reqwest::Method;
use serde_json::{Value, json};

use crate::shared_cluster::SharedCluster;

const DEADLINE: Duration = Duration::from_secs(90);

/// These fields of each item.
pub fn columns(list: &Value, names: &str) -> Value {
    let row = |item: &Value| Value::from_iter(names.split(' ').map(|name| item[name].clone()));
    list.as_array().into_iter().flatten().map(row).collect()
}

/// The two partitions of `work` have 10 and 20 records. With TLS, brokers check what controllers may call.
#[test]
fn groups_are_described_reset_and_deleted() {
    let options = Options::smallest()
        .with_service_tls()
        .with_setting(
            "CHRONIK_BROKER_CONSUMER_GROUPS__INITIAL_REBALANCE_DELAY_MS",
            0,
        )
        .with_setting(
            "CHRONIK_CONTROLLER_TOPIC_DEFAULTS__CONSUMER_OFFSETS_PARTITION_COUNT",
            3,
        );
    let cluster = Cluster::start_with("group-commands", options);
    cluster.rest().create_topic("work", 2, 1, json!({}));
    for partition in [0, 1, 1] {
        Kcat::of(&cluster, "work", DEADLINE).write(&format!("-p {partition}"), &"a\n".repeat(10));
    }
    SharedCluster::new(cluster)
        // First, because it needs a cluster without `__consumer_offsets`. It deletes its groups.
        .run(any_text_is_a_group_id)
        .run(groups_of_each_type_are_described_reset_and_deleted)
        .finish();
}

/// The end of a partition is unknown while its leader is fenced or changes its epoch.
fn progress(operator: &Operator, group: &str) -> Value {
    wait_for("the ends of the partitions", DEADLINE, || {
        let described = operator.chronik(&format!("group describe {group}"));
        let rows = &described["partitions"];
        let mut each = rows.as_array().into_iter().flatten();
        let is_known = each.all(|row| !row["end_offset"].is_null());
        holds(is_known, rows).map(|()| columns(rows, "offset end_offset lag"))
    })
}

fn wait_for_group(operator: &Operator, group: &str, expected: &Value) -> Value {
    wait_quietly_for("the group's state", DEADLINE, || {
        let group = operator.chronik(&format!("group describe {group}"));
        let seen = json!([group["group_type"], group["state"], group["lag"]]);
        holds(seen == *expected, &group).map(|()| group)
    })
}

fn groups_of_each_type_are_described_reset_and_deleted(cluster: &Cluster) {
    let operator = Operator::of(cluster);
    let tools = KafkaTools::start(cluster);
    classic_group(cluster, &operator);
    resets_equal_those_of_kafka(cluster, &operator, &tools);
    partitions_are_filtered(&operator);
    consumer_group(cluster, &operator);
    share_group(cluster, &operator, &tools);

    let listed = |flags: &str| {
        columns(
            &operator.chronik(&format!("group list {flags}"))["groups"],
            "group_id group_type lag",
        )
    };
    wait_for("the list", DEADLINE, || {
        let seen = listed("--topic work --sort lag");
        holds(
            seen == json!([["old", "classic", 3], ["new", "consumer", 2]]),
            seen,
        )
    });
    for group in ["old", "new", "g"] {
        operator.assert_fails(&format!("group delete {group}"), "--yes");
        operator.chronik(&format!("group delete {group} --yes"));
        operator.assert_fails(&format!("group delete {group} --yes"), "there is no group");
    }
    assert_eq!(listed("--sort name"), json!([]));
}

fn classic_group(cluster: &Cluster, operator: &Operator) {
    let mut command = franz_go(
        "hold",
        &cluster.bootstrap(),
        &words("-topic work -group old -offsets 0=4"),
    );
    let member = InteractiveProcess::spawn("member", &mut command, &cluster.file("classic.log"));
    member.wait_for_line("its partitions", DEADLINE, |line| {
        (line == "holding 2").then_some(())
    });
    let group = wait_for_group(operator, "old", &json!(["classic", "Stable", 26]));
    let expected = json!([["holder", "127.0.0.1", [{"topic": "work", "partitions": [0, 1]}]]]);
    assert_eq!(
        columns(&group["members"], "client_id host assignment"),
        expected
    );
    assert_eq!(
        group["partitions"][1]["member_ids"],
        json!([group["members"][0]["member_id"]])
    );
    assert!(
        operator
            .run("group describe old")
            .stdout
            .contains("work:0,1")
    );
    assert_eq!(
        operator.chronik("group reset old --topic work --to-latest --dry-run")["member_count"],
        1
    );
    assert_protected(operator, "old");
    assert_eq!(
        progress(operator, "old"),
        json!([[4, 10, 6], [null, 20, 20]])
    );
    wait_for("the sampled lag", DEADLINE, || {
        let list = operator.chronik("group list");
        holds(list["groups"][0]["lag"] == 26, list)
    });
    operator.chronik("group reset copy --all-topics --from-group old --create --execute --yes");
    assert_eq!(progress(operator, "copy"), json!([[4, 10, 6]]));
    operator.chronik("group delete copy --yes");
    member.finish(DEADLINE);
    wait_for_group(operator, "old", &json!(["classic", "Empty", 6]));
}

/// The cluster has an internal topic by now.
fn partitions_are_filtered(operator: &Operator) {
    let topics = |flags: &str| {
        columns(
            &operator.chronik(&format!("partition list {flags}"))["partitions"],
            "topic",
        )
    };
    let all = topics("--timeout-ms 1m");
    assert_eq!(
        (&all[1], &all[2]),
        (&json!(["work"]), &json!(["__consumer_offsets"]))
    );
    assert_eq!(topics("--no-internal"), json!([["work"], ["work"]]));
    assert_eq!(topics("--broker 9"), json!([]));
    assert_ne!(topics("--broker 1"), json!([]));
}

fn assert_protected(operator: &Operator, group: &str) {
    for command in [
        "reset --topic work --to-latest --execute",
        "reset --topic work --to-latest --execute --yes",
        "delete --yes",
        "delete-offsets --topic work --yes",
    ] {
        operator.assert_fails(&format!("group {command} {group}"), "stop them first");
    }
}

fn resets_equal_those_of_kafka(cluster: &Cluster, operator: &Operator, tools: &KafkaTools) {
    let file = cluster.file("input");
    let write = |text: &str| std::fs::write(&file, text).expect("the folder is writable");
    write(r#"{"version": 1, "partitions": [{"topic": "work", "partition": 0, "offset": 2}]}"#);
    tools.ok(
        "org.apache.kafka.tools.DeleteRecordsCommand",
        &["--offset-json-file", &file.to_string_lossy()],
    );
    write("work,0,0\nwork,1,7\n");
    let time = Kcat::of(cluster, "work", DEADLINE).read("-p 1 -o 10 -c 1 -f %T");
    let time = jiff::Timestamp::from_millisecond(time.parse().expect("a number")).expect("a time");
    let kafka = |flags: &str| {
        let line = format!("--reset-offsets --group old --dry-run --export {flags}");
        let output = tools.ok(
            CONSUMER_GROUPS,
            &words(&line.replace("--to-time", "--to-datetime")),
        );
        let mut lines = Vec::from_iter(output.lines().filter(|line| line.starts_with("work,")));
        lines.sort_unstable();
        lines.join("\n") + "\n"
    };
    for flags in [
        "--topic work --to-earliest",
        "--topic work:1 --to-latest",
        "--topic work --to-current",
        "--topic work --to-offset 15",
        "--all-topics --shift-by -3",
        "--all-topics --shift-by 3",
        &format!("--topic work --to-time {time:.3}"),
        &format!("--from-file {}", file.display()),
    ] {
        let ours = operator.run(&format!("group reset old --dry-run --export {flags}"));
        assert_eq!(ours.output_of_success(flags), kafka(flags), "{flags}");
    }
    let saved = "\u{feff}work,0,7\r\nwork,1,18\r\n";
    operator
        .run_with("group reset old --from-file - --execute --yes", saved)
        .output_of_success("the import");
    assert_eq!(kafka("--all-topics --to-current"), "work,0,7\nwork,1,18\n");
    operator.chronik("group delete-offsets old --topic work:1 --yes");
    assert_eq!(progress(operator, "old"), json!([[7, 10, 3]]));
    operator.assert_fails(
        "group reset old --all-topics --to-offset 9 --execute",
        "work   1          -    9",
    );

    // The manual's undo of a reset.
    let export = "group reset old --all-topics --to-current --dry-run --export";
    let before = operator.run(export).output_of_success(export);
    assert_eq!(before, "work,0,7\nwork,1,-0\n");
    write(&before);
    let from_file = format!("--from-file {}", file.display());
    assert_eq!(kafka(&from_file), "work,0,7\nwork,1,0\n");
    operator.chronik("group reset old --all-topics --to-latest --execute --yes");
    assert_eq!(progress(operator, "old"), json!([[10, 10, 0], [20, 20, 0]]));
    operator.chronik(&format!("group reset old {from_file} --execute --yes"));
    assert_eq!(progress(operator, "old"), json!([[7, 10, 3]]));
}

fn consumer_group(cluster: &Cluster, operator: &Operator) {
    operator.chronik("group reset new --topic work --to-offset 19 --create --execute --yes");
    let flags =
        words("--topic work --group-id new --group-protocol consumer --verbose --bootstrap-server");
    let mut command = kafka_tool("org.apache.kafka.tools.VerifiableConsumer", &flags);
    let member = InteractiveProcess::spawn(
        "member",
        command.arg(cluster.bootstrap()),
        &cluster.file("consumer.log"),
    );
    let first = member.wait_for_line("a record", DEADLINE, |line| {
        serde_json::from_str::<Value>(line).ok()?["offset"].as_i64()
    });
    assert_eq!(first, 19);
    let group = wait_for_group(operator, "new", &json!(["consumer", "Stable", 0]));
    assert_eq!(
        group["members"][0]["assignment"],
        json!([{"topic": "work", "partitions": [0, 1]}])
    );
    assert_protected(operator, "new");
    member.child().terminate();
    wait_for_group(operator, "new", &json!(["consumer", "Empty", 0]));
    operator.chronik("group reset new --all-topics --shift-by -1 --execute --yes");
    assert_eq!(progress(operator, "new"), json!([[9, 10, 1], [19, 20, 1]]));
}

fn share_group(cluster: &Cluster, operator: &Operator, tools: &KafkaTools) {
    cluster.rest().create_topic("jobs", 1, 1, json!({}));
    Kcat::of(cluster, "jobs", DEADLINE).write("", "a\nb\nc\n");
    operator.assert_fails(
        "group reset old --topic jobs --to-offset 1 --create=share --execute --yes",
        "another type",
    );
    operator.chronik("group reset g --topic jobs --to-offset 1 --create=share --execute --yes");
    assert_eq!(consume(tools, 1, &[]), ["1:b"]);
    wait_for_group(operator, "g", &json!(["share", "Empty", 1]));
    operator.chronik("group reset g --all-topics --shift-by -2 --execute --yes");
    check_progress(tools, "0", "3");
    operator.assert_fails(
        "group delete-offsets g --topic jobs:0 --yes",
        "whole topics",
    );
    operator.chronik("group delete-offsets g --topic jobs --yes");
    assert_eq!(progress(operator, "g"), json!([]));
}

fn any_text_is_a_group_id(cluster: &Cluster) {
    let operator = Operator::of(cluster);
    let long = "g".repeat(32_767);
    let ids = [
        "",
        ".",
        "..",
        "-",
        "a/reset",
        "%2e%2F?id=x#&+",
        "zürich\n\u{1b}[2J",
        &long,
    ];
    operator.assert_fails(
        "group reset typo --topic work --to-latest --execute --yes",
        "there is no group 'typo'",
    );
    // No client has made a gateway create `__consumer_offsets` yet.
    for (offset, id) in ids.iter().enumerate() {
        operator.chronik(&format!(
            "group reset {id} --topic work:0 --to-offset {offset} --create --execute --yes"
        ));
    }
    assert!(
        !operator
            .run("group list")
            .output_of_success("the list")
            .contains('\u{1b}')
    );
    for (offset, id) in ids.iter().enumerate() {
        let group = operator.chronik(&format!("group describe {id}"));
        assert_eq!(
            (&group["group_id"], &group["partitions"][0]["offset"]),
            (&json!(id), &json!(offset))
        );
        operator.chronik(&format!("group delete {id} --yes"));
    }
    operator.assert_fails(&format!("group describe {long}g"), "at most 32767 bytes");
    let ambiguous = cluster
        .rest()
        .ask(Method::DELETE, "/v1/groups/a?id=b", None)
        .unwrap();
    assert_eq!(ambiguous.status, 400);
}

#[test]
fn the_first_group_gets_the_offsets_topic_of_the_gateways() {
    let options = Options::smallest().with_setting("CHRONIK_GATEWAY_OFFSETS_TOPIC__PARTITIONS", 3);
    let mut cluster = Cluster::start_with("first-group", options);
    let rest = cluster.rest();
    rest.create_topic("work", 1, 1, json!({}));
    rest.wait_for_leader("work", 0);
    Operator::of(&cluster)
        .chronik("group reset new --topic work --to-offset 0 --create --execute --yes");
    assert_eq!(rest.partitions("__consumer_offsets").unwrap().len(), 3);
    cluster.stop();
}
