//! An operator's mistakes get an error that names the cause, and cost no record.

use chronik_tests::cluster::Options;
use chronik_tests::guide::Guide;
use chronik_tests::mirror::{Application, quick};
use chronik_tests::numbered;
use chronik_tests::operator::Operator;
use chronik_tests::ports::Ports;

use super::{
    assert_catches_up, assert_read_only, create_mirror, create_topic, kill_all, reverse, run,
    start_all, start_pair, wait_until_shown,
};

#[test]
fn wrong_commands_change_nothing() {
    let (east, west) = start_pair("wrong", Options::smallest());
    let third = east.start_another("wrong-third", quick(Options::smallest()));
    let (operator, source, mut ports) = (Operator::of(&west), east.bootstrap(), Ports::default());
    let (closed, rest) = (ports.pick(), &east.rest_addresses()[0]);
    for (given, cause) in [
        ("127.0.0.1", "host:port"),
        (&closed, &closed),
        (rest, rest),
        (&west.bootstrap(), "this cluster"),
        (&format!("{source} --credentials absent"), "absent"),
        (&format!("{source} --config no.such=1"), "no.such"),
        (&format!("{source} --config retention.ms=1"), "retention.ms"),
    ] {
        operator.assert_fails(
            &format!("mirror create standby --topics * --source {given}"),
            cause,
        );
    }
    assert!(!run(&west, "mirror list").contains("standby"));

    for (cluster, first) in [(&east, 0), (&west, 100)] {
        create_topic(cluster, "taken", 1);
        numbered::write(cluster, "taken", first, 2);
    }
    operator.assert_fails(&format!("mirror check --source {source}"), "taken");
    create_mirror(&east, &west, "--topics *");
    wait_until_shown(&west, "mirror describe standby", "taken");
    run(&west, "mirror alter standby --exclude-topics taken");
    for (line, cause) in [
        ("mirror promote stanby --yes", "stanby"),
        ("mirror promote standby", "--yes"),
        ("mirror failover standby", "--yes"),
        ("mirror failover standby --yes --topics odrers", "odrers"),
        ("mirror failover standby --yes --topics=", "topics"),
        ("mirror delete standby --yes", "promote"),
        ("mirror alter standby", "required"),
        (
            "topic alter-config orders --set cleanup.policy=compact --yes",
            "mirror",
        ),
        ("topic add-partitions orders --total 2", "mirror"),
        (
            &format!("mirror create standby --topics x --source {source}"),
            "exists",
        ),
        (
            &format!("mirror alter standby --source {}", third.bootstrap()),
            "cluster",
        ),
        (&reverse(&east, &west), "--yes"),
        (
            &format!("{} --yes", reverse(&third, &west)),
            "but the mirror copies",
        ),
        (&format!("{} --yes", reverse(&east, &third)), "cluster"),
    ] {
        operator.assert_fails(line, cause);
    }
    numbered::write(&east, "orders", 0, 5);
    assert_catches_up(&east, &west);
    assert_read_only(&west);
    assert_eq!(numbered::read(&west, "taken"), [100, 101]);
    west.assert_no_panic();
}

#[test]
fn a_source_that_is_in_use_or_gone_is_not_promoted() {
    let (mut east, west) = start_pair("early", Options::smallest());
    create_mirror(&east, &west, "--topics *");
    let assert_refused = |cause: &str| {
        for flag in ["--dry-run", "--yes"] {
            Operator::of(&west).assert_fails(
                &format!("mirror promote standby {flag} --timeout-ms 2000"),
                cause,
            );
        }
        assert_read_only(&west);
    };
    for (command, cause) in [("write", "orders-0"), ("hold", "transaction")] {
        let mut application = Application::start(&east, &[command, &east.bootstrap(), "orders"]);
        application.wait_for_total(1);
        assert_refused(cause);
        application.stop_after(1);
    }
    kill_all(&mut east);
    assert_refused(&east.kafka()[0]);

    run(&west, "mirror failover standby --yes");
    start_all(&mut east);
    Operator::of(&west).assert_fails(
        &format!("{} --yes", reverse(&east, &west)),
        "none of these topics",
    );
}

#[test]
fn a_deleted_or_recreated_original_leaves_its_copy_readable() {
    let (east, west) = start_pair("deleted", Options::smallest());
    for topic in ["deleted", "recreated"] {
        create_topic(&east, topic, 1);
        numbered::write(&east, topic, 0, 3);
    }
    create_mirror(&east, &west, "--topics *");
    run(&west, "mirror wait standby");
    run(&east, "topic delete deleted --yes");
    run(&east, "topic delete recreated --yes");
    create_topic(&east, "recreated", 1);
    numbered::write(&east, "recreated", 100, 5);
    for topic in ["deleted", "recreated"] {
        wait_until_shown(&west, &format!("mirror topics standby {topic}"), "failed: ");
        assert_eq!(numbered::read(&west, topic), [0, 1, 2]);
    }
    for line in [
        "mirror wait standby",
        "mirror promote standby --yes",
        &reverse(&east, &west),
    ] {
        Operator::of(&west).assert_fails(line, "recreated");
    }

    run(&west, "mirror failover standby --topics deleted --yes");
    numbered::write(&west, "deleted", 3, 1);
    assert_eq!(numbered::read(&west, "deleted"), [0, 1, 2, 3]);
    run(&west, "topic delete recreated --yes");
    wait_until_shown(
        &west,
        "mirror topics standby --partitions",
        "recreated 0 copying 5 5",
    );
    numbered::write(&east, "orders", 0, 1);
    assert_catches_up(&east, &west);
    assert_eq!(numbered::read(&west, "recreated"), Vec::from_iter(100..105));
}

#[test]
fn a_source_that_is_reset_to_old_disks_takes_nothing_back() {
    let (mut east, west) = start_pair("reset", Options::smallest());
    let shell = Guide::open("mirrors.md", &east);
    numbered::write(&east, "orders", 0, 3);
    kill_all(&mut east);
    shell.run_script("mkdir old; cp -a data/*-1 old");
    start_all(&mut east);
    numbered::write(&east, "orders", 3, 3);
    create_mirror(&east, &west, "--topics *");
    assert_catches_up(&east, &west);

    kill_all(&mut east);
    shell.run_script("rm -r data/*-1; mv old/* data");
    start_all(&mut east);
    wait_until_shown(&west, "mirror describe standby", "failed: ");
    assert_eq!(numbered::read(&west, "orders"), Vec::from_iter(0..6));
    west.expect_metrics("broker", "mirror_failed_partitions = 1");

    // Only the source has this record, although its log is shorter than the copy.
    numbered::write(&east, "orders", 100, 1);
    run(&west, "mirror failover standby --topics orders --yes");
    let unknown = Operator::of(&west).run("mirror promote standby --yes");
    let has_cause = unknown.stdout.contains("it has lost records");
    assert!(!unknown.success && has_cause, "{unknown:?}");
}
