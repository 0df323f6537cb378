//! Consumer groups as Apache Kafka's own kafka-consumer-groups shows them. All figures are known in advance: the
//! committed offsets, the log ends, and the one member, which consumes nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::kafka_tools::{CONSUMER_GROUPS, KafkaTools};
use chronik_tests::kcat::Kcat;
use chronik_tests::process::InteractiveProcess;
use chronik_tests::tools::franz_go;
use serde_json::json;

const DEADLINE: Duration = Duration::from_secs(60);
const GROUP: &str = "readers";
const TOPIC: &str = "work";

type Row = BTreeMap<String, String>;

/// Parses a table into rows by the names in its header line.
fn table(output: &str) -> Vec<Row> {
    let mut lines = output
        .lines()
        .skip_while(|line| !line.starts_with("GROUP "));
    let words = |line: &str| -> Vec<String> { line.split_whitespace().map(String::from).collect() };
    let names = words(lines.next().unwrap_or_else(|| panic!("no table: {output}")));
    let row = |line: &str| -> Row {
        let values = words(line);
        assert_eq!(values.len(), names.len(), "{output}");
        names.iter().cloned().zip(values).collect()
    };
    lines.filter(|line| !line.is_empty()).map(row).collect()
}

fn columns<'a>(row: &'a Row, names: &[&str]) -> Vec<&'a str> {
    let value = |name: &&str| match row.get(*name) {
        Some(value) => value.as_str(),
        None => panic!("no column {name}: {row:?}"),
    };
    names.iter().map(value).collect()
}

/// `--describe` of the group, sorted by partition.
fn described(tools: &KafkaTools) -> Vec<Row> {
    let output = tools.ok(CONSUMER_GROUPS, &["--describe", "--group", GROUP]);
    let mut rows = table(&output);
    rows.sort_by_key(|row| row.get("PARTITION").cloned());
    rows
}

/// Asserts partition, committed offset, log end offset and lag of each row.
fn assert_figures(rows: &[Row], expected: &[[&str; 4]]) {
    let names = [
        "GROUP",
        "TOPIC",
        "PARTITION",
        "CURRENT-OFFSET",
        "LOG-END-OFFSET",
        "LAG",
    ];
    let seen: Vec<Vec<&str>> = rows.iter().map(|row| columns(row, &names)).collect();
    let expected: Vec<Vec<&str>> = expected
        .iter()
        .map(|figures| [[GROUP, TOPIC].as_slice(), figures.as_slice()].concat())
        .collect();
    assert_eq!(seen, expected);
}

fn write(cluster: &Cluster, partition: u32, records: usize) {
    let options = format!("-p {partition} -X acks=all");
    Kcat::of(cluster, TOPIC, DEADLINE).write(&options, &"a record\n".repeat(records));
}

#[test]
fn kafka_consumer_groups_shows_the_right_figures() {
    let mut cluster = Cluster::start_with("group-tools", Options::one_controller());
    let tools = KafkaTools::start(&cluster);
    let groups = |arguments: &[&str]| tools.ok(CONSUMER_GROUPS, arguments);
    cluster.rest().create_topic(TOPIC, 3, 3, json!({}));
    for (partition, records) in [(0, 10), (1, 20), (2, 30)] {
        write(&cluster, partition, records);
    }
    // Nothing is committed for the last partition.
    let offsets = "0=4,1=20";
    let arguments = ["-topic", TOPIC, "-group", GROUP, "-offsets", offsets];
    let mut command = franz_go("hold", &cluster.bootstrap(), &arguments);
    let member = InteractiveProcess::spawn("member", &mut command, &cluster.file("member.log"));
    member.wait_for_line("all partitions", DEADLINE, |line| {
        (line == "holding 3").then_some(())
    });

    assert_eq!(groups(&["--list"]).trim(), GROUP);
    let rows = described(&tools);
    assert_figures(
        &rows,
        &[
            ["0", "4", "10", "6"],
            ["1", "20", "20", "0"],
            ["2", "-", "30", "-"],
        ],
    );

    let list_members = ["--describe", "--group", GROUP, "--members"];
    let members = table(&groups(&list_members));
    let who = ["GROUP", "HOST", "CLIENT-ID", "#PARTITIONS"];
    let seen: Vec<Vec<&str>> = members.iter().map(|row| columns(row, &who)).collect();
    assert_eq!(seen, [[GROUP, "/127.0.0.1", "holder", "3"]]);
    // The one member owns every partition.
    let same = ["CONSUMER-ID", "HOST", "CLIENT-ID"];
    let member_columns = columns(&members[0], &same);
    assert!(member_columns[0].starts_with("holder-"), "{members:?}");
    for row in &rows {
        assert_eq!(columns(row, &same), member_columns);
    }

    // A group in use cannot be deleted.
    let refused = tools.run(CONSUMER_GROUPS, &["--delete", "--group", GROUP]);
    let told = format!("{}{}", refused.stdout, refused.stderr);
    assert!(told.contains("GroupNotEmptyException"), "{told}");

    // New records show up as lag.
    write(&cluster, 1, 5);
    let behind = [
        ["0", "4", "10", "6"],
        ["1", "20", "25", "5"],
        ["2", "-", "30", "-"],
    ];
    assert_figures(&described(&tools), &behind);

    // Without members, committed offsets stay, and partitions without one are not listed.
    member.finish(DEADLINE);
    let rows = described(&tools);
    assert_figures(&rows, &behind[..2]);
    for row in &rows {
        assert_eq!(columns(row, &same), ["-", "-", "-"]);
    }
    assert!(table(&groups(&list_members)).is_empty());
    assert_eq!(groups(&["--list"]).trim(), GROUP);

    let first = format!("{TOPIC}:0");
    let delete = ["--delete-offsets", "--group", GROUP, "--topic", &first];
    let told = groups(&delete);
    assert!(told.contains("Successful"), "{told}");
    assert_figures(&described(&tools), &behind[1..2]);
    groups(&["--delete", "--group", GROUP]);
    assert_eq!(groups(&["--list"]).trim(), "");
    cluster.assert_sound();
    cluster.stop();
}
