//! Subscriptions by regular expression, which a broker matches within the ACLs of the member's user.

use std::time::Duration;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::process::InteractiveProcess;
use chronik_tests::tools::python;
use serde_json::json;

const DEADLINE: Duration = Duration::from_secs(90);

/// While a denied topic is assigned, the client gets an error in place of the group's description.
#[test]
fn a_pattern_matches_only_what_its_user_may_describe() {
    let cluster = Cluster::start_with("acl-pattern", Options::secure());
    for topic in ["invoices", "orders", "salaries"] {
        cluster.rest().create_topic(topic, 1, 1, json!({}));
    }
    let reader = cluster.create_user("reader", None);
    for topic in ["invoices", "orders"] {
        cluster.add_acl(&format!(
            "--user reader --consumer --topic {topic} --group g"
        ));
    }
    let mut command = python("pattern.py", &[&cluster.bootstrap(), "g", "^.*"]);
    command.envs(reader.environment());
    let consumer =
        InteractiveProcess::spawn("consumer", &mut command, &cluster.file("consumer.log"));
    let wait_for = |topics: &str| {
        consumer.wait_for_line(topics, DEADLINE, |line| {
            assert!(!line.contains("salaries"), "{line}");
            (line == topics).then_some(())
        });
    };
    wait_for("invoices orders");
    cluster.add_acl("--user reader --deny --operation all --topic invoices");
    wait_for("orders");
    consumer.finish(DEADLINE);
    cluster.assert_no_panic();
}
