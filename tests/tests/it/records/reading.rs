//! Where searches start, what they find, and how they go on.

use chronik_tests::operator::Operator;
use chronik_tests::process::InteractiveProcess;
use chronik_tests::tools::python;

use super::*;

pub(super) fn searches_start_anywhere_filter_and_follow(cluster: &Cluster) {
    let topic = Records::create(cluster, "orders", 3, json!({"retention.ms": "-1"}));
    let record = |n: u64| {
        json!({"partition": n % 3, "timestamp_ms": 1000 + n, "key": format!("Ä.{n}"), "value": n.to_string(),
            "headers": [{"name": format!("h{}", n / 4), "value": format!("v{}", n % 2)}]})
    };
    topic.write("none", &Vec::from_iter((0..12).map(record)));
    for (search, expected) in [
        (json!({"limit": 5}), "11 10 9 8 7 6 5 4 3 2 1 0"),
        (
            json!({"from": "oldest", "partitions": [2, 0], "limit": 3}),
            "0 2 3 5 6 8 9 11",
        ),
        (json!({"offset": 3}), "9 10 11"),
        (json!({"offset": -2, "partitions": [1]}), "7 10"),
        (json!({"offset": i64::MAX}), ""),
        (json!({"time_ms": 1010}), "10 11"),
        (json!({"key": "Ä.1"}), "1"),
        (json!({"text": "ä.1", "partitions": [1]}), "10 1"),
        (json!({"text": "h."}), ""),
        (json!({"regex": "^[25]$"}), "5 2"),
        (json!({"header": "h1", "partitions": [1]}), "7 4"),
        (
            json!({"header": "h1", "header_value": "v0", "partitions": [1]}),
            "4",
        ),
    ] {
        assert_eq!(
            values(&topic.all(search.clone())).join(" "),
            expected,
            "{search}"
        );
    }
    assert!(
        cluster
            .metric("gateway-1", "chronik_gateway_record_scanned_bytes_total")
            .unwrap()
            > 0.0
    );

    let mut bounded = json!({"from": "oldest", "limit": 10});
    assert_eq!(topic.step(&mut bounded)["remaining_offsets"], 2);
    let mut from_end = json!({"from": "end", "follow": true});
    assert_eq!(topic.step(&mut from_end)["done"], false);
    let after_newest =
        json!({"cursor": topic.step(&mut json!({}))["follow_cursor"], "follow": true});
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| topic.take(&mut from_end, 1));
        Kcat::of(cluster, "orders", DEADLINE).write("-p 1", "new\n");
        assert_eq!(values(&waiting.join().unwrap()), ["new"]);
    });
    assert_eq!(values(&topic.take(&mut after_newest.clone(), 1)), ["new"]);
    assert_eq!(values(&topic.all(bounded)), ["10", "11"]);

    bad_searches_are_refused(&topic);
    let other = Records::create(cluster, "other", 3, json!({}));
    assert_problem(&other.post("/search", &after_newest), 400, "another topic");
}

fn bad_searches_are_refused(topic: &Records) {
    for (search, cause) in [
        (json!({"regex": "a("}), "regex is not valid: unclosed group"),
        (json!({"regex": "(a{1000}){1000}"}), "size limit"),
        (json!({"limit": 0}), "limit must be"),
        (json!({"partitions": [3]}), "no partition 3"),
        (json!({"cursor": "!"}), "the cursor"),
        (json!({"follow": true}), "cannot follow"),
        (json!({"offset": 1, "time_ms": 1}), "give only one"),
    ] {
        assert_problem(&topic.post("/search", &search), 400, cause);
    }
    assert_problem(
        &topic.post("/search", &json!({"script": "true"})),
        422,
        "unknown field",
    );
}

pub(super) fn only_committed_records_show_unless_asked_for(cluster: &Cluster) {
    let topic = Records::create(cluster, "bills", 1, json!({}));
    let mut script = python("transactions.py", &[&cluster.bootstrap()]);
    let mut producer =
        InteractiveProcess::spawn("producer", &mut script, &cluster.file("producer.log"));
    producer.write_input("open p billing transaction.timeout.ms=600000\n");
    for (value, end) in [
        ("first", "commit"),
        ("aborted", "abort"),
        ("second", "commit"),
        ("open", "drop"),
    ] {
        producer.write_input(&format!("begin p\nsend p bills 0 {value}\n{end} p\n"));
    }
    let lines = producer.finish(DEADLINE);
    assert!(
        lines.iter().all(|line| line.starts_with("ok ")),
        "{lines:?}"
    );

    assert_eq!(values(&topic.all(json!({"limit": 1}))), ["second", "first"]);
    assert_eq!(
        values(&topic.all(json!({"from": "oldest"}))),
        ["first", "second"]
    );
    let all = topic.all(json!({"from": "oldest", "read_uncommitted": true}));
    assert_eq!(values(&all), ["first", "aborted", "second", "open"]);
    let [first, aborted, _, open] = offsets(&all)[..] else {
        panic!("{all:?}")
    };
    let warning =
        format!("the open transaction 'billing' holds back 1 offset from offset {open} on");
    // The gateway leaves out the name if the broker is slow to respond.
    wait_for("the name of the open transaction", DEADLINE, || {
        let stopped = Operator::of(cluster).run("topic consume bills --values");
        assert!(
            stopped.success
                && stopped.stdout == "first\nsecond\n"
                && stopped.stderr.contains("holds back 1 offset"),
            "{stopped:?}"
        );
        holds(stopped.stderr.contains(&warning), &stopped.stderr)
    });
    for hidden in [first + 1, aborted, open] {
        assert_problem(&topic.get(&format!("/0/{hidden}")), 404, "no record");
    }
    assert_eq!(
        topic.download(&format!("/0/{aborted}?read_uncommitted=true")),
        "aborted"
    );
    let internal = Records::of(cluster, "__transaction_state", None);
    assert_problem(
        &internal.post("", &json!({"records": [{}]})),
        400,
        "only Chronik",
    );
}

pub(super) fn a_search_passes_compacted_and_deleted_offsets(cluster: &Cluster) {
    let configs = json!({"cleanup.policy": "compact", "segment.bytes": "1048576", "min.cleanable.dirty.ratio": "0.01"});
    let topic = Records::create(cluster, "latest", 1, configs);
    let kcat = Kcat::of(cluster, "latest", DEADLINE);
    kcat.write(
        "-K :",
        &String::from_iter((0..20_000).map(|n| format!("{}:v\n", n.min(60)))),
    );
    // These seal the segment.
    for key in ["a", "b", "c"] {
        kcat.write("-K :", &format!("{key}:{}\n", "x".repeat(900_000)));
    }
    wait_for("the compaction", DEADLINE, || {
        let count = kcat.read("-o beginning -f %o\n").lines().count();
        holds(count == 64, count)
    });
    let kept = Vec::from_iter((0..60).chain(19_999..20_003));
    assert!(
        offsets(&topic.take(&mut json!({}), 50))
            .iter()
            .take(50)
            .eq(kept.iter().rev().take(50))
    );
    assert_eq!(offsets(&topic.all(json!({"offset": 100}))), kept[60..]);
    assert_problem(&topic.get("/0/100"), 404, "compacted");

    let mut search = json!({"from": "oldest", "limit": 1});
    topic.step(&mut search);
    Operator::of(cluster).chronik(
        "topic alter-config latest --set cleanup.policy=delete --set retention.ms=1 --yes",
    );
    wait_for("retention", DEADLINE, || {
        holds(kcat.offset_at(-2)? > 1, "nothing is deleted")
    });
    let problems = &topic.step(&mut search)["problems"];
    assert!(
        problems[0]["retried"] == false && problems.to_string().contains("deleted"),
        "{problems}"
    );
    assert!(!offsets(&topic.all(search)).contains(&1));
}
