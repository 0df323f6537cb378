//! `chronik topic produce` imports every line once and in order, although leaders are killed meanwhile.

use std::time::Duration;

use chronik_tests::cluster::Cluster;
use chronik_tests::kcat::Kcat;
use chronik_tests::operator::Operator;
use chronik_tests::process::InteractiveProcess;
use chronik_tests::wait::{holds, wait_for};
use serde_json::json;

const DEADLINE: Duration = Duration::from_secs(120);
const ROUNDS: usize = 4;
/// Many times what a pipe holds, so that a request is under way when the last of them is taken.
const LINES: usize = 50_000;

#[test]
fn an_import_survives_killed_leaders_without_a_duplicate_or_a_gap() {
    let mut cluster = Cluster::start("import-kills");
    let rest = cluster.rest();
    rest.create_topic("orders", 1, 3, json!({}));
    let line = "topic produce orders --timeout-ms 60000";
    let mut command = Operator::of(&cluster).command(line);
    let mut import = InteractiveProcess::spawn(line, &mut command, &cluster.file("import.log"));
    let mut input = String::new();
    let mut feed = || {
        let first = input.lines().count();
        let lines =
            String::from_iter((first..first + LINES).map(|number| format!("order {number:020}\n")));
        import.write_input(&lines);
        input += &lines;
    };
    for _ in 0..ROUNDS {
        let leader = wait_for("all replicas to be in sync", DEADLINE, || {
            let partition = rest.partition("orders", 0)?;
            holds(partition.is_healthy(), format!("{partition:?}"))?;
            partition.leader.ok_or_else(|| "no leader".to_owned())
        });
        let name = format!("broker-{leader}");
        feed();
        cluster.kill_9(&name);
        feed();
        cluster.start_service(&name);
        cluster.wait_until_ready(&name, DEADLINE);
    }
    assert_eq!(
        import.finish(DEADLINE),
        [format!("wrote {} records", 2 * ROUNDS * LINES)]
    );
    let found = Kcat::of(&cluster, "orders", DEADLINE).read("-o beginning");
    assert!(
        found == input,
        "the topic has {} lines",
        found.lines().count()
    );
    cluster.stop();
}
