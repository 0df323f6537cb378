//! `chronik group resend`, with the letters of Apache Kafka's own share consumer.

use chronik_tests::kafka_tools::KafkaTools;
use chronik_tests::operator::Operator;
use chronik_tests::share_group::{SHARE_GROUPS, consume};
use chronik_tests::transactions::Producers;

use super::*;

const RESEND: &str = "group resend dlq.jobs";

#[test]
fn dead_letters_go_back_once_as_originals_or_copies_with_the_callers_rights() {
    let mut cluster = Cluster::start_with("resend", Options::secure());
    let (tools, admin) = (KafkaTools::start(&cluster), Operator::of(&cluster));
    let enabled = json!({"errors.deadletterqueue.group.enable": "true"});
    let letters = Records::create(&cluster, "dlq.jobs", 1, enabled);
    let jobs = Records::create(&cluster, "jobs", 2, json!({}));
    let job =
        |value| json!({"partition": 1, "value": value, "headers": [{"name": "h", "value": "1"}]});
    jobs.write("zstd", &[job("a"), job("b")]);
    configure_the_group(&cluster, &admin);
    let login = cluster.properties_file(&cluster.admin());
    let reject = |count, total| {
        consume(&tools, count, &["--reject", "--command-config", &login]);
        wait_for("the letters", DEADLINE, || {
            let found = letters.all(json!({})).len();
            holds(found == total, found)
        });
    };
    let kcat = Kcat::of(&cluster, "jobs", DEADLINE);
    let stored = || kcat.read("-p 1 -f %s:%h,");
    reject(2, 2);

    let sent = |originals, copies| json!([{"topic": "jobs", "original_count": originals, "copy_count": copies}]);
    assert_eq!(
        admin.chronik(&format!("{RESEND} --dry-run"))["topics"],
        sent(2, 0)
    );
    admin.chronik("topic alter-config jobs --set cleanup.policy=compact --yes");
    cluster.wait_until_spread();
    assert_eq!(
        admin.chronik(&format!("{RESEND} --dry-run"))["skipped_count"],
        2
    );
    admin.chronik("topic alter-config jobs --delete cleanup.policy --yes");
    cluster.wait_until_spread();
    admin.assert_fails(
        RESEND,
        "every group that reads jobs gets these records again",
    );
    let user = with_each_right_in_turn(&cluster);
    assert_eq!(stored(), "a:h=1,b:h=1,");
    let own = format!("{RESEND} --group g --yes");
    // Reading the letters uses this quota up, which must not refuse the rest of the same request.
    admin.chronik("quota set --user ann consumer_byte_rate=20");
    cluster.wait_until_spread();
    assert_eq!(user.chronik(&own)["topics"], sent(2, 0));
    for again in [own, format!("{RESEND} --yes")] {
        assert_eq!(admin.chronik(&again)["topics"], json!([]));
    }
    assert_eq!(stored(), "a:h=1,b:h=1,".repeat(2));

    // The next letters name offsets at which a new topic of the same name has other records.
    reject(1, 3);
    admin.chronik("group alter-config g --set errors.deadletterqueue.copy.record.enable=true");
    cluster.wait_until_spread();
    reject(1, 4);
    letters.write("none", &[json!({"value": "no letter"})]);
    admin.chronik("topic delete jobs --yes");
    cluster.wait_until_spread();
    Records::create(&cluster, "jobs", 2, json!({})).write("none", &["x"; 4].map(job));
    let of_other = admin.chronik(&format!("{RESEND} --group other --yes"));
    assert_eq!(of_other["topics"], json!([]));
    admin.assert_fails(
        &format!("{RESEND} --yes"),
        "nothing was sent, because 2 letters cannot be",
    );
    let finished = admin.run(&format!("{RESEND} --yes --skip-unsendable"));
    let reports = [
        "jobs-1 at offset 2: the record is not older than the letter",
        "it lacks the headers of a dead letter",
        "sent 1 record back, and skipped 2 letters",
    ];
    let has_reports = reports.iter().all(|text| finished.stdout.contains(text));
    assert!(has_reports && finished.success, "{finished:?}");
    assert_eq!(
        admin.chronik(&format!("{RESEND} --group g --yes"))["topics"],
        json!([])
    );
    assert_eq!(stored(), "x:h=1,".repeat(4) + "b:h=1,");

    cluster.expect_metrics(
        "gateway",
        "dead_letters_resent_total = 3; dead_letters_skipped_total = 2",
    );
    wait_for("the range in the audit log", DEADLINE, || {
        let lines = json!(cluster.audit_log("gateway-1")).to_string();
        holds(lines.contains("end_offset"), &lines)
    });
    cluster.assert_sound();
    cluster.stop();
}

#[test]
fn no_content_stops_a_queue_and_no_aborted_or_unreadable_record_goes_back() {
    let mut cluster = Cluster::start_with("resend-content", Options::smallest());
    let (tools, admin) = (KafkaTools::start(&cluster), Operator::of(&cluster));
    let file = "[topics.jobs]\npartitions = 1\nconfigs.max.message.bytes = 20000\n\
        [topics.'dlq.jobs']\npartitions = 1\nconfigs.max.message.bytes = 10000\n\
        configs.errors.deadletterqueue.group.enable = true\n\
        [groups.g.configs]\nshare.auto.offset.reset = 'earliest'\nerrors.deadletterqueue.topic.name = 'dlq.jobs'\n\
        errors.deadletterqueue.copy.record.enable = true";
    admin.run_with("apply -", file).output_of_success(file);
    cluster.wait_until_spread();
    let jobs = Records::of(&cluster, "jobs", None);
    let compressible = "c".repeat(50_000);
    jobs.write("none", &[json!({"value": "u".repeat(15_000)})]);
    jobs.write("gzip", &[json!({"value": compressible})]);
    let mut producers = Producers::start(&cluster);
    producers.run(&["open p t", "begin p", "send p jobs 0 aborted", "abort p"]);
    producers.run(&["begin p", "send p jobs 0 committed", "commit p"]);
    producers.finish();
    let kcat = |topic| Kcat::of(&cluster, topic, DEADLINE);
    wait_for("the last marker", DEADLINE, || {
        let end = kcat("jobs").offset_at(-1)?;
        holds(end == 6, end)
    });
    consume(&tools, 4, &["--reject"]);
    cluster.expect_metrics("broker", "chronik_broker_dead_letters_total = 4; chronik_broker_dead_letter_copies_omitted_total = 1");
    assert_eq!(kcat("dlq.jobs").read("-f %S,"), "-1,50000,7,9,");

    admin.chronik("topic delete-records jobs --all --yes");
    let finished = admin.run(&format!("{RESEND} --yes --skip-unsendable"));
    let reports = [
        "the letter has no copy",
        "its transaction is not known to be committed",
        "sent 2 records back",
    ];
    assert!(
        reports.iter().all(|text| finished.stdout.contains(text)),
        "{finished:?}"
    );
    assert_eq!(
        kcat("jobs").read("-f %s,"),
        format!("{compressible},committed,")
    );
    for topic in ["jobs", "dlq.jobs"] {
        let fetched = kcat(topic).try_read("-d msg,fetch -f %o").stderr;
        assert!(
            fetched.contains("gzip") && !fetched.contains("zstd)"),
            "{fetched}"
        );
    }
    the_lag_counts_what_a_new_worker_would_get(&cluster, &tools, &admin);
    cluster.assert_sound();
    cluster.stop();
}

fn the_lag_counts_what_a_new_worker_would_get(
    cluster: &Cluster,
    tools: &KafkaTools,
    admin: &Operator,
) {
    admin.chronik("topic delete-records jobs --all --yes");
    admin.chronik("topic add-partitions jobs --total 2");
    cluster.wait_until_spread();
    Records::of(cluster, "jobs", None).write(
        "none",
        &[(); 3].map(|()| json!({"partition": 1, "value": "a"})),
    );
    wait_for("the lag", DEADLINE, || {
        let printed = tools
            .run(SHARE_GROUPS, &["--describe", "--group", "g"])
            .stdout;
        let rows = printed.lines().filter(|line| line.starts_with("g "));
        let mut of_kafka = Vec::from_iter(rows.filter_map(|line| line.split_whitespace().last()));
        of_kafka.sort_unstable();
        let (described, listed) = (
            admin.chronik("group describe g"),
            admin.chronik("group list"),
        );
        let mut groups = listed["groups"].as_array().into_iter().flatten();
        let sampled = groups
            .find(|group| group["group_id"] == "g")
            .map(|group| &group["lag"]);
        let is_right =
            of_kafka == ["0", "3"] && described["lag"] == 3 && sampled == Some(&json!(3));
        holds(is_right, format!("{printed} {described} {listed}"))
    });
}

fn configure_the_group(cluster: &Cluster, admin: &Operator) {
    let line = "group alter-config g --set share.auto.offset.reset=earliest";
    let with_blank = json!({"create": "share", "to": "earliest", "topics": [{"topic": "jobs"}]});
    let route = "POST /v1/groups/g%20/reset";
    wait_for("the refusal", DEADLINE, || {
        let response = cluster
            .rest()
            .exchange(route, &[], Some(with_blank.clone()));
        let names_the_blank = response.text.contains("begins or ends with a blank");
        holds(response.status == 400 && names_the_blank, &response.text)
    });
    admin.chronik(&format!(
        "{line} --set errors.deadletterqueue.topic.name=dlq.jobs"
    ));
    admin.assert_fails(
        &format!("{line} --set share.delivery.count.limit=1"),
        "from 2 to 10",
    );
    let reader = Operator::of(cluster).as_user(&cluster.create_user("reader", Some("read")));
    reader.assert_fails(line, "operate");
    for (change, expected) in [
        ("--set share.redelivery.backoff.ms=5s", "5000 group"),
        ("--delete share.redelivery.backoff.ms", "0 default"),
    ] {
        admin.chronik(&format!("group alter-config g {change}"));
        let shown = reader.run("group configs g").output_of_success("configs");
        let shown = Vec::from_iter(shown.split_whitespace()).join(" ");
        assert!(
            shown.contains(&format!("share.redelivery.backoff.ms {expected}")),
            "{shown}"
        );
    }
    cluster.wait_until_spread();
}

/// A user that is refused until it has the last right.
fn with_each_right_in_turn(cluster: &Cluster) -> Operator {
    let user = Operator::of(cluster).as_user(&cluster.create_user("ann", Some("operate")));
    for (refusal, right) in [
        ("READ on the topic 'dlq.jobs'", "read --topic dlq.jobs"),
        (
            "READ on the group 'chronik-resend.g'",
            "read --group chronik-resend.g",
        ),
        ("WRITE on the topic 'jobs'", "write --topic jobs"),
        ("READ on the topic 'jobs'", "read --topic jobs"),
    ] {
        user.assert_fails(&format!("{RESEND} --group g --yes"), refusal);
        cluster.add_acl(&format!("--user ann --operation {right}"));
    }
    user
}
