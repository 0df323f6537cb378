//! Plan files for moves, their way back, and `--wait`.

use chronik_tests::cluster::Options;
use chronik_tests::operator::Operator;
use chronik_tests::terminal::Terminal;
use serde_json::json;

use super::{create, start, text, wait_for_words};

#[test]
fn a_plan_is_saved_checked_carried_out_and_undone() {
    let mut cluster = start("cli-plans", Options::one_controller());
    let (operator, rest) = (Operator::of(&cluster), cluster.rest());
    create(
        &cluster,
        &json!({"name": "orders", "assignments": [[1, 2], [2, 1]]}),
    );
    let assert_settled_on = |wanted: [[i64; 2]; 2]| {
        assert_eq!(
            operator.chronik("partition reassignments")["reassignments"],
            json!([])
        );
        let partitions = rest.partitions("orders").expect("REST answers");
        assert_eq!(
            Vec::from_iter(partitions.into_iter().map(|one| one.replicas)),
            wanted
        );
    };
    let [plan, undo, even] =
        ["plan", "undo(1)", "even"].map(|name| cluster.file(name).display().to_string());

    text(
        &operator,
        &format!("topic reassign orders --brokers 2,3 --dry-run --save-plan {plan}"),
    );
    wait_for_words(
        &operator,
        &format!("partition reassign --plan {plan} --dry-run"),
        "orders 1 2,1 3,2 ok",
    );
    operator.assert_fails(
        &format!("partition reassign --plan {plan} --save-undo {plan}"),
        "already exists",
    );
    let saved = std::fs::read_to_string(&plan).expect("the plan was saved");
    for (replicas, cause) in [
        ("[3,9]", "rejected 1 partition"),
        ("[3]", "confirm with --yes"),
    ] {
        let refused = operator.run_with(
            "partition reassign --plan -",
            &saved.replace("[3,2]", replicas),
        );
        assert!(
            !refused.success && refused.stderr.contains(cause),
            "{refused:?}"
        );
    }
    assert_settled_on([[1, 2], [2, 1]]);

    let line = format!("partition reassign --plan {plan} --save-undo {undo} --wait");
    let mut terminal = Terminal::run(operator.command(&line));
    assert!(terminal.succeeds(), "{}", terminal.shown());
    terminal.wait_for(&format!(
        "to move back: chronik partition reassign --plan '{undo}'"
    ));
    terminal.wait_for("moved 2 partitions");
    assert_settled_on([[2, 3], [3, 2]]);
    let undone = operator.run(&format!("partition reassign --plan {undo} --wait"));
    assert!(
        undone.success
            && undone
                .stderr
                .ends_with(&format!("{saved}moved 2 partitions\n")),
        "{undone:?}"
    );
    assert_settled_on([[1, 2], [2, 1]]);

    text(
        &operator,
        &format!("cluster rebalance --include-excluded --dry-run --save-plan {even}"),
    );
    assert!(
        text(
            &operator,
            &format!("partition reassign --plan {even} --dry-run")
        )
        .contains("orders")
    );
    let drained = operator.chronik("broker drain 1 --decommission --wait");
    assert_eq!(drained["replica_count"], 0, "{drained}");

    // A move to a broker that is down cannot end, so its bar stays.
    create(&cluster, &json!({"name": "single", "assignments": [[2]]}));
    cluster.kill_9("broker-3");
    let mut terminal = Terminal::run(operator.command("partition reassign single:0=3 --wait"));
    terminal.wait_for("0 of 1 partition moved");
    text(&operator, "partition cancel single");
    wait_for_words(
        &operator,
        "doctor",
        "unknown sample broker 3: has reported no figures",
    );
    wait_for_words(&operator, "doctor", "To do: Start the broker.");
    wait_for_words(
        &operator,
        "doctor",
        "warning replicas cluster: 1 topic with only one replica: single",
    );
    operator.assert_fails("doctor", "there are problems");
    assert!(!terminal.succeeds());
    terminal.wait_for("the move of single-0 was cancelled");
    cluster.assert_no_panic();
    cluster.stop();
}
