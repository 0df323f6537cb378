//! Switches that must leave nothing behind: `wait`, `reverse` and `failback`.

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::kcat::Kcat;
use chronik_tests::mirror::sync::{commit, expect_copied_offset, send};
use chronik_tests::mirror::{Application, DEADLINE, UNCOMMITTED, quick, read};
use chronik_tests::numbered;
use chronik_tests::operator::Operator;
use chronik_tests::wait::{holds, wait_for};
use serde_json::{Value, json};

use super::{
    assert_catches_up, assert_read_only, create_mirror, create_topic, orders, reverse, run,
    start_pair,
};

#[test]
fn a_blocker_or_a_lag_stops_a_reversal_before_the_source_is_sealed() {
    let (east, west) = start_pair("behind", Options::smallest());
    for cluster in [&east, &west] {
        create_topic(cluster, "taken", 1);
    }
    create_topic(&east, "t", 1);
    numbered::write(&east, "t", 0, 10);
    create_mirror(&east, &west, "--topics *");
    let operator = Operator::with_deadline(&west, DEADLINE);
    let reversal = reverse(&east, &west);
    let assert_refused = |flags: &str, cause: &str| {
        for mode in ["--dry-run", "--yes"] {
            operator.assert_fails(&format!("{reversal} {mode}{flags}"), cause);
        }
        assert!(!run(&east, "mirror list").contains("standby"));
    };
    operator.assert_fails("mirror wait standby", "taken");
    assert_refused("", "taken");
    // The mirror would stop with these copies.
    assert_refused(" --topics t,orders", "taken");
    operator.assert_fails("mirror promote standby --topics t,orders --yes", "taken");
    run(&west, "mirror alter standby --exclude-topics taken");

    commit(&east, 9);
    expect_copied_offset(&west, 9);
    commit(&east, 1);
    operator.assert_fails("mirror promote standby --yes", "skip records");
    assert_refused("", "skip records");
    assert!(run(&west, "mirror failover standby --dry-run").contains("skip records"));

    run(
        &west,
        "mirror alter standby --exclude-groups g --bytes-per-second 1000",
    );
    let lines = format!("{}\n", "x".repeat(1000)).repeat(10_000);
    orders(&east).write("-X batch.size=20000", &lines);
    assert_refused(" --timeout-ms 5000", "has not caught up");
    run(&west, "mirror alter standby --bytes-per-second 0");

    let mut holder = Application::start(&east, &["hold", &east.bootstrap(), "t"]);
    holder.wait_for_total(1);
    run(&west, "mirror wait standby");
    assert_refused(" --timeout-ms 5000", "a transaction is still open");
    holder.stop_after(1);

    create_topic(&east, "new", 1);
    numbered::write(&east, "new", 0, 3);
    run(&west, &format!("{reversal} --yes --timeout-ms 150000"));
    numbered::write(&west, "new", 3, 1);
    assert_eq!(numbered::read(&west, "new"), [0, 1, 2, 3]);
}

#[test]
fn a_drill_with_one_topic_keeps_the_settings_of_the_mirror() {
    let (east, west) = start_pair("drill", Options::smallest());
    create_topic(&east, "drill", 1);
    create_mirror(
        &east,
        &west,
        "--topics * --replication-factor 1 --config segment.bytes=2000000",
    );
    let settings = || {
        let mirror = Operator::of(&west).chronik("mirror describe standby");
        ["topics", "replication_factor", "topic_configs"].map(|field| mirror[field].clone())
    };
    let before = settings();
    for (source, copy) in [(&east, &west), (&west, &east)] {
        let line = reverse(source, copy);
        run(copy, &format!("{line} --topics drill --yes"));
    }
    assert_eq!(settings(), before);
    create_topic(&east, "later", 1);
    numbered::write(&east, "later", 0, 3);
    run(&west, "mirror wait standby");
    west.wait_until_spread();
    assert_eq!(numbered::read(&west, "later"), [0, 1, 2]);
}

#[test]
fn the_patterns_and_the_acls_follow_the_last_topic_that_is_reversed() {
    let (east, west) = start_pair("stages", Options::smallest());
    create_topic(&east, "first", 1);
    create_mirror(&east, &west, "--topics * --acls");
    let reverse_one = |source, copy, topic: &str| {
        let line = reverse(source, copy);
        run(copy, &format!("{line} --topics {topic} --yes"));
        let mirror = Operator::of(source).chronik("mirror describe standby");
        json!([mirror["topics"], mirror["acls"]])
    };
    let part = json!([["first"], false]);
    assert_eq!(reverse_one(&east, &west, "first"), part);
    assert_eq!(
        reverse_one(&east, &west, "orders"),
        json!([["first", "*"], true])
    );

    // A drill in the new direction. The topic that only west has written must not block the way back.
    create_topic(&west, "later", 1);
    run(&east, "mirror wait standby");
    assert_eq!(reverse_one(&west, &east, "first"), part);
    assert_eq!(
        reverse_one(&east, &west, "first"),
        json!([["first", "*"], true])
    );
}

#[test]
fn all_patterns_return_although_a_topic_was_failed_over() {
    let (east, west) = start_pair("patterns", Options::smallest());
    create_topic(&east, "gone", 1);
    create_mirror(&east, &west, "--topics *,__app* --acls");
    run(&west, "mirror wait standby");
    run(&west, &format!("{} --yes", reverse(&east, &west)));
    run(&west, "topic delete gone --yes");
    run(&east, "mirror failover standby --topics gone --yes");
    run(
        &east,
        &format!("{} --topics orders --yes", reverse(&west, &east)),
    );
    let mirror = Operator::of(&west).chronik("mirror describe standby");
    assert_eq!(
        json!([mirror["topics"], mirror["acls"]]),
        json!([["*", "__app*"], true])
    );
    for topic in ["later", "__app1"] {
        create_topic(&east, topic, 1);
        numbered::write(&east, topic, 0, 3);
        run(&west, "mirror wait standby");
        west.wait_until_spread();
        assert_eq!(numbered::read(&west, topic), [0, 1, 2]);
    }
}

#[test]
fn a_repeated_promotion_looks_at_the_source_again() {
    let (mut east, west) = start_pair("late", Options::smallest());
    numbered::write(&east, "orders", 0, 5);
    create_mirror(&east, &west, "--topics *");
    let promote = "mirror promote standby --yes";
    for _ in 0..2 {
        let output = run(&west, promote);
        assert!(!output.contains("the switch"), "{output}");
    }
    numbered::write(&east, "orders", 5, 1);
    Operator::with_deadline(&west, DEADLINE).assert_fails(promote, "records that were not copied");
    numbered::write(&west, "orders", 5, 2);
    Operator::with_deadline(&west, DEADLINE).assert_fails(promote, "records that were not copied");
    east.kill_9("gateway-1");
    let unknown = Operator::with_deadline(&west, DEADLINE).run(promote);
    let has_cause = unknown.stdout.contains("cannot read the source");
    assert!(!unknown.success && has_cause, "{unknown:?}");
}

#[test]
fn a_repeated_promotion_compares_the_partitions_that_the_source_has() {
    let (east, west) = start_pair("shapes", Options::smallest());
    for topic in ["deleted", "wider-here", "wider-there"] {
        numbered::write(&east, topic, 0, 1);
    }
    create_mirror(&east, &west, "--topics *");
    let promote = "mirror promote standby --yes";
    run(&west, promote);
    run(&east, "topic delete deleted --yes");
    run(&west, "topic add-partitions wider-here --total 2");
    run(&east, "topic add-partitions wider-there --total 2");
    run(&west, promote);

    Kcat::of(&east, "wider-there", DEADLINE).write("-p 1", "late\n");
    numbered::write(&east, "new", 0, 1);
    for command in [promote, "mirror promote standby --dry-run"] {
        let late = Operator::with_deadline(&west, DEADLINE).run(command);
        let is_named = ["wider-there-1", "new-0"].map(|name| late.stdout.contains(name));
        assert!(!late.success && is_named == [true; 2], "{late:?}");
    }
    let stage = "mirror promote standby --topics wider-here --yes";
    let late = Operator::with_deadline(&west, DEADLINE).run(stage);
    assert!(!late.success && late.stdout.contains("new-0"), "{late:?}");
    // A client that has moved creates the topic here too.
    numbered::write(&west, "new", 0, 1);
    run(&east, "topic delete wider-there --yes");
    let late = Operator::with_deadline(&west, DEADLINE).run(stage);
    assert!(!late.success && late.stdout.contains("new-0"), "{late:?}");
}

#[test]
fn a_repeated_stage_fails_for_a_chosen_topic_without_a_copy() {
    let (east, west) = start_pair("uncopied", Options::smallest());
    create_topic(&east, "first-1", 1);
    create_mirror(&east, &west, "--topics *");
    run(&west, "mirror wait standby");
    run(&west, "mirror promote standby --topics first* --yes");
    create_topic(&west, "first-2", 1);
    numbered::write(&east, "first-2", 0, 1);
    for mode in ["--dry-run", "--yes"] {
        let command = format!("mirror promote standby --topics first* {mode}");
        let late = Operator::with_deadline(&west, DEADLINE).run(&command);
        let is_named = late.stdout.contains("first-2-0");
        assert!(!late.success && is_named, "{late:?}");
    }
    run(&west, "mirror promote standby --topics first-1 --yes");
}

#[test]
fn a_repeated_promotion_still_answers_for_a_topic_that_was_excluded_while_it_was_copied() {
    let (east, west) = start_pair("excluded", Options::smallest());
    create_topic(&east, "excluded", 1);
    create_mirror(&east, &west, "--topics *");
    run(&west, "mirror wait standby");
    run(&west, "mirror alter standby --exclude-topics excluded");
    run(&west, "mirror promote standby --yes");
    numbered::write(&east, "excluded", 0, 1);
    for flags in ["--yes", "--dry-run", "--topics ex* --yes"] {
        let command = format!("mirror promote standby {flags}");
        let late = Operator::with_deadline(&west, DEADLINE).run(&command);
        let is_named = late.stdout.contains("excluded-0");
        assert!(!late.success && is_named, "{late:?}");
    }
}

#[test]
fn a_reversal_after_a_partial_failback_can_be_repeated() {
    let (mut east, west) = start_pair("partly-back", Options::smallest());
    for topic in ["failed-over", "excluded", "reversed"] {
        numbered::write(&east, topic, 0, 5);
    }
    create_mirror(&east, &west, "--topics *");
    run(&west, "mirror wait standby");
    let topics = "--topics failed-over,excluded";
    run(&west, &format!("mirror failover standby {topics} --yes"));
    let reverse = format!("{} --yes", reverse(&east, &west));
    let failback = reverse.replace("mirror reverse", "mirror failback");
    let folder = west.file("saved");
    run(&west, "mirror alter standby --exclude-topics excluded");
    let flags = format!("{topics} --save-to {}", folder.display());
    // One protected topic stops the failback before it deletes any.
    run(
        &east,
        "topic alter-config failed-over --set delete.protection.enable=true",
    );
    let west_operator = Operator::with_deadline(&west, DEADLINE);
    west_operator.assert_fails(&format!("{failback} {flags}"), "delete.protection.enable");
    numbered::write(&east, "excluded", 5, 1);
    run(
        &east,
        "topic alter-config failed-over --delete delete.protection.enable",
    );
    run(&west, &format!("{failback} {flags}"));
    run(&east, "mirror wait standby");
    for _ in 0..2 {
        let output = run(&west, &reverse);
        assert!(!output.contains("stop its producers"), "{output}");
    }
    numbered::write(&east, "new", 0, 1);
    let late = Operator::with_deadline(&west, DEADLINE).run(&reverse);
    assert!(!late.success && late.stdout.contains("new-0"), "{late:?}");
    // No switched topic is left to compare, but only the source knows of its new one.
    east.kill_9("gateway-1");
    let unknown = Operator::with_deadline(&west, DEADLINE).run(&reverse);
    let has_cause = unknown.stdout.contains("it is unknown whether");
    assert!(!unknown.success && has_cause, "{unknown:?}");
}

/// The first step of `failback`, which only holds the topic, or of `reverse`.
fn begin_at_old_source(east: &Cluster, west: &Cluster, topic: &str, hold_only: bool) {
    let get = |cluster: &Cluster, path: &str| cluster.rest().get(path).expect("the cluster runs");
    let reversal = json!({
        "mirror": {"name": "standby", "source": west.kafka(), "topics": [topic]},
        "source_cluster_id": get(west, "/v1/cluster")["cluster_id"],
        "topic_ids": [get(east, &format!("/v1/topics/{topic}"))["topic_id"]],
        "hold_only": hold_only,
    });
    send(east, "POST /v1/mirror-reversals", reversal, 200, "done");
}

#[test]
fn a_reversal_is_refused_while_an_interrupted_failback_has_not_saved_its_records() {
    let (east, west) = start_pair("unsaved", Options::smallest());
    create_topic(&east, "failed-over", 1);
    create_mirror(&east, &west, "--topics *");
    run(&west, "mirror wait standby");
    run(&west, "mirror failover standby --topics failed-over --yes");
    numbered::write(&east, "failed-over", 0, 3);
    numbered::write(&west, "failed-over", 100, 10);
    begin_at_old_source(&east, &west, "failed-over", true);
    let reverse = format!("{} --yes", reverse(&east, &west));
    Operator::with_deadline(&west, DEADLINE).assert_fails(&reverse, "nothing was reversed");
    assert_eq!(numbered::read(&east, "failed-over"), [0, 1, 2]);
    numbered::write(&east, "orders", 0, 1);
}

#[test]
fn a_failback_that_was_given_up_does_not_report_records_as_lost() {
    let (east, west) = start_pair("given-up", Options::smallest());
    numbered::write(&east, "orders", 0, 1);
    create_mirror(&east, &west, "--topics *");
    run(&west, "mirror wait standby");
    run(&west, "mirror failover standby --yes");
    numbered::write(&east, "orders", 1, 3);
    begin_at_old_source(&east, &west, "orders", true);
    run(&east, "mirror failover standby --yes");
    let output = Operator::with_deadline(&east, DEADLINE).run("mirror promote standby --dry-run");
    let is_shown = output.stdout.contains("orders");
    assert!(
        is_shown && !output.stdout.contains("has lost"),
        "{output:?}"
    );
}

#[test]
fn an_interrupted_reversal_is_completed_before_it_fails_for_an_earlier_stage() {
    let (east, west) = start_pair("interrupted", Options::smallest());
    create_topic(&east, "promoted", 1);
    create_mirror(&east, &west, "--topics *");
    run(&west, "mirror wait standby");
    run(&west, "mirror promote standby --topics promoted --yes");
    begin_at_old_source(&east, &west, "orders", false);
    numbered::write(&east, "promoted", 0, 3);
    let (operator, line) = (
        Operator::with_deadline(&west, DEADLINE),
        reverse(&east, &west),
    );
    operator.assert_fails(&format!("{line} --dry-run"), "the reversal has begun");
    let late = operator.run(&format!("{line} --yes"));
    let is_named = late.stdout.contains("promoted-0");
    assert!(!late.success && is_named, "{late:?}");
    numbered::write(&west, "orders", 0, 1);
    run(&east, "mirror alter standby --exclude-topics promoted");
    assert_catches_up(&west, &east);
}

#[test]
fn a_finished_reversal_does_not_spare_the_last_one_its_check_of_earlier_stages() {
    let (east, west) = start_pair("finished", Options::smallest());
    for topic in ["promoted", "reversed"] {
        create_topic(&east, topic, 1);
    }
    create_mirror(&east, &west, "--topics *");
    run(&west, "mirror wait standby");
    run(&west, "mirror promote standby --topics promoted --yes");
    let line = reverse(&east, &west);
    run(&west, &format!("{line} --topics reversed --yes"));
    numbered::write(&east, "promoted", 0, 1);
    for mode in ["--dry-run", "--yes"] {
        Operator::with_deadline(&west, DEADLINE)
            .assert_fails(&format!("{line} {mode}"), "nothing was reversed");
    }
    numbered::write(&east, "orders", 0, 1);
}

#[test]
fn a_mirror_of_a_third_cluster_does_not_count_as_a_reversal() {
    let (north, east) = start_pair("chain", Options::smallest());
    let west = north.start_another("chain-end", quick(Options::smallest()));
    for (source, copy) in [(&north, &east), (&east, &west)] {
        create_mirror(source, copy, "--topics *");
        run(copy, "mirror wait standby");
    }
    run(&west, "mirror failover standby --yes");
    let line = format!("{} --yes", reverse(&east, &west));
    Operator::with_deadline(&west, DEADLINE).assert_fails(&line, "none of these topics");
}

#[test]
fn the_last_stage_fails_if_the_source_of_an_earlier_one_has_grown() {
    let (east, west) = start_pair("earlier", Options::smallest());
    for topic in ["promoted", "given-up", "second"] {
        create_topic(&east, topic, 1);
    }
    create_mirror(&east, &west, "--topics *");
    run(&west, "mirror wait standby");
    run(&west, "mirror promote standby --topics promoted --yes");
    run(&west, "mirror failover standby --topics given-up --yes");
    for topic in ["promoted", "given-up"] {
        numbered::write(&east, topic, 0, 1);
    }
    run(&west, "mirror promote standby --topics second --yes");
    let assert_fails_for = |flags: &str, expected: [bool; 2]| {
        let command = format!("mirror promote standby {flags}");
        let late = Operator::with_deadline(&west, DEADLINE).run(&command);
        let is_named = ["promoted-0", "given-up-0"].map(|name| late.stdout.contains(name));
        assert!(!late.success && is_named == expected, "{late:?}");
    };
    assert_fails_for("--topics orders --dry-run", [true, true]);
    run(&west, "mirror alter standby --exclude-topics given-up");
    assert_fails_for("--dry-run", [true, false]);
    // The topic has grown further here, as if the source were its copy.
    numbered::write(&west, "promoted", 1, 5);
    for mode in ["--dry-run", "--yes"] {
        let reversal = format!("{} {mode}", reverse(&east, &west));
        Operator::with_deadline(&west, DEADLINE).assert_fails(&reversal, "nothing was reversed");
    }
    assert_fails_for("--topics orders --yes", [true, false]);
    run(&east, "topic delete promoted --yes");
    run(&west, "mirror promote standby --yes");
    assert_fails_for("--topics given-up --yes", [false, true]);
}

#[test]
fn a_repeated_reversal_distinguishes_a_grown_original_from_a_copy() {
    let (east, west) = start_pair("grown", Options::smallest());
    create_topic(&east, "promoted", 1);
    create_mirror(&east, &west, "--topics *");
    run(&west, "mirror wait standby");
    run(&west, "mirror promote standby --topics promoted --yes");
    let reverse = format!("{} --yes", reverse(&east, &west));
    run(&west, &reverse);
    for topic in ["orders", "promoted"] {
        numbered::write(&west, topic, 0, 5);
    }
    wait_for("the old source to copy", DEADLINE, || {
        let copied = numbered::read(&east, "orders");
        holds(copied.len() == 5, format!("{copied:?}"))
    });
    let output = run(&west, &reverse);
    assert!(!output.contains("has grown"), "{output}");
    numbered::write(&east, "promoted", 0, 1);
    let late = Operator::with_deadline(&west, DEADLINE).run(&reverse);
    let is_named = ["promoted-0", "orders-0"].map(|name| late.stdout.contains(name));
    assert!(!late.success && is_named == [true, false], "{late:?}");
}

#[test]
fn a_standby_keeps_its_patterns_and_acls_through_a_failback_in_stages() {
    let (east, west) = start_pair("staged-failback", Options::smallest());
    for topic in ["t1", "t2", "t3"] {
        create_topic(&east, topic, 1);
    }
    create_mirror(&east, &west, "--topics t* --acls");
    run(&west, "mirror wait standby");
    run(&west, "mirror failover standby --yes");
    let failback = reverse(&east, &west).replace("mirror reverse", "mirror failback");
    let folder = west.file("saved");
    for topic in ["t1", "t2"] {
        let flags = format!("--topics {topic} --save-to {} --yes", folder.display());
        run(&west, &format!("{failback} {flags}"));
    }
    run(&east, "mirror wait standby");
    run(
        &east,
        &format!("{} --topics t1 --yes", reverse(&west, &east)),
    );
    let mirror = Operator::of(&west).chronik("mirror describe standby");
    assert_eq!(
        json!([mirror["topics"], mirror["acls"]]),
        json!([["t*"], true])
    );
}

#[test]
fn a_failback_saves_all_that_only_the_old_source_has() {
    let (east, west) = start_pair("failback", Options::smallest());
    numbered::write(&east, "orders", 0, 5);
    create_topic(&east, "torn", 1);
    create_mirror(&east, &west, "--topics *");
    // The failover aborts this transaction, and the old source commits it afterwards.
    let mut torn = Application::start(&east, &["hold", &east.bootstrap(), "torn"]);
    torn.wait_for_total(1);
    assert_catches_up(&east, &west);
    run(&west, "mirror failover standby --yes");
    torn.stop_after(1);
    // Records behind an open transaction are invisible to a consumer of committed ones.
    let mut holder = Application::start(&east, &["hold", &east.bootstrap(), "orders"]);
    holder.wait_for_total(1);
    numbered::write(&east, "orders", 5, 50);
    numbered::write(&west, "orders", 100, 2);
    let only_east = read(&orders(&east), UNCOMMITTED).into_keys();
    let only_east = Vec::from_iter(only_east.map(|(_, offset)| offset).filter(|at| *at >= 5));

    let folder = west.file("saved");
    let line = reverse(&east, &west).replace("mirror reverse", "mirror failback");
    let line = format!("{line} --save-to {}", folder.display());
    run(&east, "topic alter-config torn --set segment.bytes=2000000");
    let plan = Operator::with_deadline(&west, DEADLINE).run(&format!("{line} --dry-run"));
    let note = "of torn at the old source afterwards: replication factor 1, segment.bytes=2000000";
    assert!(
        plan.success && plan.stderr.contains(note),
        "{}",
        plan.stderr
    );
    assert!(!folder.exists());
    for _ in 0..2 {
        run(&west, &format!("{line} --yes"));
    }
    let saved = std::fs::read_to_string(folder.join("orders.jsonl")).unwrap();
    let offsets = saved.lines().map(|line| {
        let record: Value = serde_json::from_str(line).unwrap();
        record["offset"].as_u64().unwrap()
    });
    assert_eq!(Vec::from_iter(offsets), only_east);
    assert!(only_east.len() > 50);
    let saved = std::fs::read_to_string(folder.join("torn.jsonl")).unwrap();
    let record: Value = serde_json::from_str(&saved).unwrap();
    assert_eq!(record["offset"], 0);
    run(&east, "mirror wait standby");
    east.wait_until_spread();
    assert_catches_up(&west, &east);
    assert_read_only(&east);
}
