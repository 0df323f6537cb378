//! The rules that the routes keep for every client.

use std::collections::BTreeSet;

use chronik_tests::operator::Operator;

use super::*;

pub(super) fn a_range_of_time_applies_to_each_record(cluster: &Cluster) {
    let topic = Records::create(cluster, "times", 1, json!({"retention.ms": "-1"}));
    let record = |time: i64| json!({"timestamp_ms": time, "value": time.to_string()});
    for times in [vec![900], vec![100, 200, 300], vec![-1, 950]] {
        topic.write("none", &Vec::from_iter(times.into_iter().map(record)));
    }
    for (search, expected) in [
        (json!({"time_ms": 100, "end_time_ms": 301}), "100 200 300"),
        (json!({"time_ms": 500, "limit": 1}), "900 950"),
        (json!({"end_time_ms": 300, "limit": 1}), "200 100"),
        // A group's position must not pass a record that it has not got.
        (json!({"group": "timed", "end_time_ms": 300}), ""),
        (
            json!({"group": "timed", "end_time_ms": 901}),
            "900 100 200 300 -1",
        ),
    ] {
        assert_eq!(
            values(&topic.all(search.clone())).join(" "),
            expected,
            "{search}"
        );
    }
    let mut following = json!({"from": "end", "follow": true});
    topic.step(&mut following);
    topic.write("none", &[record(5)]);
    assert_eq!(values(&topic.take(&mut following, 1)), ["5"]);
}

pub(super) fn a_tombstone_goes_to_each_partition_of_its_key(cluster: &Cluster) {
    let topic = Records::create(
        cluster,
        "customers",
        6,
        json!({"cleanup.policy": "compact"}),
    );
    // The partitions that the last record is written to, and whether its key was not found.
    let place = |request: Value| {
        let response = topic.post("", &request);
        assert_eq!(response.status, 200, "{response:?}");
        let result = response.body["results"]
            .as_array()
            .and_then(|all| all.last())
            .expect("a result");
        let copies = result["also_written"].as_array().into_iter().flatten();
        let partitions = copies
            .chain([result])
            .filter_map(|one| one["partition"].as_i64());
        (
            BTreeSet::from_iter(partitions),
            result["key_not_found"] == true,
        )
    };
    let tombstone = json!({"records": [{"key": "ann"}]});
    let (by_hash, is_missing) = place(tombstone.clone());
    assert!(is_missing && by_hash.len() == 1);
    let others = BTreeSet::from_iter((0..6).filter(|one| !by_hash.contains(one)).take(2));
    for partition in &others {
        topic.write(
            "lz4",
            &[json!({"key": "ann", "value": "v", "partition": partition})],
        );
    }
    assert_eq!(place(tombstone), (others.clone(), false));
    assert_eq!(
        place(json!({"records": [{"key": "ann"}], "skip_key_search": true})),
        (by_hash.clone(), false)
    );
    assert_eq!(
        place(json!({"records": [{"key": "ann", "value": "w"}, {"key": "ann"}]})),
        (&others | &by_hash, false)
    );
    let hurried = topic.post("", &json!({"records": [{"key": "ann"}], "timeout_ms": 1}));
    assert_problem(&hurried, 409, "give the tombstone's partition");
}

pub(super) fn expired_records_need_a_flag(cluster: &Cluster) {
    let old = json!({"key": "k", "value": "v", "timestamp_ms": 1000});
    let week = Records::create(cluster, "week", 1, json!({}));
    let refused = week.post("", &json!({"records": [{"value": "new"}, old]}));
    assert_problem(
        &refused,
        400,
        "records[1]: its timestamp is older than the topic's retention.ms",
    );
    assert_eq!(week.all(json!({})).len(), 0);
    assert_eq!(
        week.post("", &json!({"records": [old], "allow_expired": true}))
            .status,
        200
    );
    week.write("none", &[json!({"timestamp_ms": -1})]);
    for (name, configs) in [
        ("compacted", json!({"cleanup.policy": "compact"})),
        (
            "stamped",
            json!({"message.timestamp.type": "LogAppendTime"}),
        ),
    ] {
        Records::create(cluster, name, 1, configs).write("none", std::slice::from_ref(&old));
    }
}

pub(super) fn a_deletion_hits_only_the_topic_of_its_preview(cluster: &Cluster) {
    let create = || {
        let topic = Records::create(cluster, "uneven", 2, json!({}));
        topic.write(
            "none",
            &[0, 0, 0, 1].map(|partition| json!({"partition": partition, "value": "v"})),
        );
        topic
    };
    let mut request = json!({"partitions": [{"before_offset": 2}], "validate_only": true});
    let preview = create().post("/delete", &request).body;
    assert_eq!(
        [0, 1].map(|at| &preview["partitions"][at]["start_offset"]),
        [2, 1]
    );
    let operator = Operator::of(cluster);
    operator.chronik("topic delete uneven --yes");
    cluster.wait_until_spread();
    let topic = create();
    request["validate_only"] = json!(false);
    request["topic_id"] = preview["topic_id"].clone();
    assert_problem(&topic.post("/delete", &request), 404, "created again");
    let named = json!({"partitions": [{"partition": 1, "before_offset": 2}]});
    assert_problem(
        &topic.post("/delete", &named),
        400,
        "beyond the end of partition 1",
    );
    assert_eq!(topic.all(json!({})).len(), 4);

    operator.chronik("topic delete-records uneven --before-offset 2 --yes");
    assert_eq!(offsets(&topic.all(json!({}))), [2]);
    wait_for("the event", DEADLINE, || {
        let events = cluster.rest().get("/v1/events?subject=uneven")?.to_string();
        holds(
            events.contains(
                "the records at 3 offsets of topic 'uneven' were deleted, in 2 partitions",
            ),
            events,
        )
    });
}

pub(super) fn a_resend_skips_only_if_asked_to_and_reports_earlier_progress(cluster: &Cluster) {
    let jobs = Records::create(cluster, "tasks", 1, json!({}));
    let letters = Records::create(cluster, "dlq.tasks", 1, json!({}));
    let letter = |topic: &str| {
        let headers = [
            ("topic", topic),
            ("partition", "0"),
            ("offset", "9"),
            ("group", "g"),
        ];
        let headers = headers
            .map(|(name, value)| json!({"name": format!("__dlq.errors.{name}"), "value": value}));
        json!({"value": "copy", "headers": headers})
    };
    letters.write(
        "none",
        &[
            letter("tasks"),
            json!({"value": "no letter"}),
            letter("tasks"),
        ],
    );
    let resend = |start_offset: i64, skips: bool| {
        let request = json!({"partition": 0, "start_offset": start_offset, "end_offset": 3, "skip_unsendable": skips});
        wait_for("the coordinator", DEADLINE, || {
            let response = letters.post("/dead-letters", &request);
            holds(response.status != 503, &response.body).map(|()| response)
        })
    };
    let progress = || letters.get("/dead-letters?group=g").body["progress"].clone();
    assert_eq!(resend(0, false).body["next_offset"], 1);
    assert_problem(
        &resend(1, false),
        409,
        "it lacks the headers of a dead letter",
    );
    assert_eq!(progress(), json!([{"partition": 0, "next_offset": 1}]));
    let step = resend(1, true).body;
    assert!(
        step["skipped"][0]["offset"] == 1 && step["resumed"].is_null(),
        "{step}"
    );
    let repeated = resend(1, true).body;
    assert!(
        repeated["resumed"] == true && repeated["topics"] == json!([]),
        "{repeated}"
    );
    assert_eq!(progress(), json!([{"partition": 0, "next_offset": 3}]));
    assert_eq!(values(&jobs.all(json!({}))), ["copy"; 2]);
}
