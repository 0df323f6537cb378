//! `chronik apply` and `chronik export`.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::process::Stdio;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::kcat::Kcat;
use chronik_tests::operator::Operator;
use chronik_tests::process::{OwnChild, ProcessId};
use chronik_tests::subjects::Subjects;
use chronik_tests::wait::{holds, wait_for};
use serde_json::json;

use super::{DEADLINE, start, text};

const FILE: &str = r#"
[defaults]
log.retention.ms = "unlimited"
message.max.bytes = "5MB"

[groups."shop.workers".configs]
share.redelivery.backoff.ms = "5s"

[topics."shop.orders"]
partitions = 2
configs.retention.ms = "7d"
configs.value.payload.validation = "TRUE"

[[acls]]
users = ["billing"]
consumer = true
topics = ["shop."]
groups = ["billing,eu"]
prefix = true
exact-names = true

[[acls]]
users = ["*"]
operations = ["describe-configs"]
cluster = true
deny = true
hosts = ["::9"]

[[quotas]]
entity = { user = "<default>", client-id = "batch" }
values = { producer_byte_rate = "10MB" }

[compatibility]
"shop.orders-value" = "full"

[[schemas]]
subject = "z-money"
type = "avro"
text = '{"type": "fixed", "name": "Money", "size": 8}'

[[schemas]]
subject = "shop.orders-value"
file = "order.avsc"
references = ["Money=z-money:1"]
"#;
const ORDER: &str =
    r#"{"type": "record", "name": "Order", "fields": [{"name": "total", "type": "Money"}]}"#;

#[test]
fn a_file_declares_a_cluster_and_an_export_gives_the_same_one() {
    let mut first = start("cli-apply", Options::smallest());
    let operator = Operator::of(&first);
    let file = first.file("cluster.toml");
    let from_windows = format!("\u{feff}{}", FILE.replace('\n', "\r\n"));
    std::fs::write(&file, from_windows).expect("the folder is writable");
    std::fs::write(first.file("order.avsc"), ORDER).expect("the folder is writable");
    let apply = format!("apply {}", file.display());

    assert!(text(&operator, &format!("{apply} --dry-run")).ends_with("would make 10 changes\n"));
    assert_eq!(text(&operator, "export"), "");
    assert!(text(&operator, &apply).ends_with("made 10 changes\n"));
    assert_eq!(text(&operator, &apply), "nothing to change\n");
    let exported = operator.chronik("export");
    assert_eq!(
        exported["topics"]["shop.orders"]["configs"]["retention.ms"],
        "604800000"
    );
    assert_eq!(
        exported["defaults"],
        json!({"log.retention.ms": "-1", "message.max.bytes": "5000000"})
    );
    assert_eq!(
        exported["groups"]["shop.workers"]["configs"],
        json!({"share.redelivery.backoff.ms": "5000"})
    );
    assert!(exported["topics"]["shop.orders"]["replication-factor"].is_null());
    assert_eq!(
        exported["quotas"][0]["values"],
        json!({"producer_byte_rate": 1e7})
    );
    assert_eq!(
        exported["schemas"][1]["references"],
        json!(["Money=z-money:1"])
    );

    a_history_breaks_its_level(&operator);
    let export = text(&operator, "export");
    assert_eq!(export.matches("unchecked = true").count(), 2, "{export}");
    // The file of a larger cluster.
    let replicated = export.replace("partitions = 2", "partitions = 2\nreplication-factor = 3");
    std::fs::write(&file, replicated).expect("the folder is writable");
    let options = Options {
        applied_file: Some(file),
        secure: true,
        ..Options::smallest()
    };
    let mut second = Cluster::start_with("cli-apply-copy", options);
    assert_eq!(text(&Operator::of(&second), "export"), export);
    let without_rights = Operator::of(&second).as_user(&second.create_user("ops", Some("operate")));
    let refused = without_rights.run_with("apply -", "defaults.delete.topic.enable = true");
    assert!(refused.stderr.contains("administer"), "{refused:?}");
    the_plan_checks_the_right_to_each_step(&second, &without_rights);
    text(&Operator::of(&second), "schema mode z-money READONLY");
    let warned = Operator::of(&second).run("export");
    assert!(
        warned
            .stderr
            .contains("subject 'z-money', and not its mode"),
        "{warned:?}"
    );
    second.stop();

    a_plan_with_a_mistake_changes_nothing(&operator);
    assert_eq!(text(&operator, "export"), export);
    what_a_run_cannot_mend_is_a_warning(&operator);
    assert_eq!(text(&operator, "export"), export);
    a_step_fails_if_its_state_has_changed_since_the_plan(&first, &operator);
    a_step_spares_a_later_topic_of_the_same_name(&operator);
    only_an_entry_that_says_so_deletes(&operator);
    a_lower_default_comes_last_and_needs_a_yes(&operator);
    a_subject_keeps_its_own_settings_and_its_order(&first, &operator);
    the_manuals_example_applies(&operator);
    an_interrupted_run_says_how_far_it_got(&first, &operator);
    an_export_needs_the_registry_that_has_the_schemas(&mut first, &operator);
    first.assert_no_panic();
    first.stop();
}

fn the_plan_checks_the_right_to_each_step(cluster: &Cluster, operator: &Operator) {
    cluster.add_acl("--user ops --operation describe --topic *");
    let reader = Operator::of(cluster).as_user(&cluster.create_user("reader", Some("read")));
    for (user, file, needed) in [
        (
            operator,
            "defaults.log.retention.ms = '1h'\n[topics.new]",
            "administer",
        ),
        (
            operator,
            "[[quotas]]\nentity.user = 'a'\nvalues.request_percentage = 1",
            "administer",
        ),
        (operator, "[compatibility]\nnew = 'full'", "ALTER_CONFIGS"),
        (
            operator,
            "[[schemas]]\nsubject = 'new'\ntype = 'avro'\ntext = '\"int\"'",
            "WRITE",
        ),
        (&reader, "[topics.'shop.orders']\ndelete = true", "operate"),
    ] {
        let refused = user.run_with("apply - --dry-run", file);
        assert!(
            !refused.success && refused.stderr.contains(needed),
            "{file}: {refused:?}"
        );
    }
}

/// One subject follows the global level, and the other has its own.
fn a_history_breaks_its_level(operator: &Operator) {
    let entry = |subject: &str, schema: &str| {
        format!("[[schemas]]\nsubject = '{subject}'\ntype = 'avro'\ntext = '{schema}'\n")
    };
    let history = [
        "[compatibility]\n'*' = 'none'\n".to_owned(),
        entry("zz-global", r#""int""#),
        entry("zz-global", r#""string""#),
        entry("zz-own", r#""int""#),
        entry("zz-own", r#"["int", "string"]"#),
        entry("zz-own", r#"["int", "string", "null"]"#),
    ];
    let levels = "[compatibility]\n'*' = 'backward'\nzz-own = 'backward_transitive'";
    for file in [&history.concat(), levels] {
        operator.run_with("apply -", file).output_of_success(file);
    }
    let forced = entry("zz-own", r#"["string", "null"]"#) + "unchecked = true";
    operator
        .run_with("apply -", &forced)
        .output_of_success(&forced);
}

fn a_plan_with_a_mistake_changes_nothing(operator: &Operator) {
    let acl = "[[acls]]\nusers = ['a']\ntopics = ['a']\noperations = ['read']\n";
    for (entry, cause) in [
        (
            "[topics.x]\nconfigs.segment.ms = 9\nconfigs.no.such = 1",
            "line 4: Unknown topic config name",
        ),
        (
            "[topics.x.configs]\n'retention.ms' = '1GB'",
            "line 3: retention.ms=1GB",
        ),
        ("[topics.x]\nreplication-factor = 3", "topic 'x': line 2: "),
        (
            "[defaults]\nretention.ms = 1",
            "line 3: unknown broker config 'retention.ms': write log.retention.ms",
        ),
        (
            "[defaults]\nconfigs.log.retention.ms = 1",
            "write log.retention.ms",
        ),
        (
            "[defaults]\nreset_configs = ['log.retention.ms']",
            "write reset-configs",
        ),
        (
            "[groups.g.configs]\nerrors.deadletterqueue.topic.name = 'a'",
            "line 3: the name 'a' does not begin with 'dlq.'",
        ),
        (
            "[groups.g.configs]\nerrors.deadletterqueue.topic.name = 'dlq.a'",
            "does not exist",
        ),
        (
            "[topics.'dlq.a']\n[groups.g.configs]\nerrors.deadletterqueue.topic.name = 'dlq.a'",
            "lacks errors.deadletterqueue.group.enable",
        ),
        (
            "[[quotas]]\nentity.user = '*'\nvalues.producer_byte_rate = 1000",
            "line 2: \"*\" does not stand for each user",
        ),
        (
            "[groups.g]\nconfigs.share.delivery.count.limit = 1",
            "group 'g': line 3: ",
        ),
        (
            "[[acls]]\nusers = ['a']\nproducer = true\ntopics = ['a ']",
            "line 2: the topic \"a \" begins or ends with a blank",
        ),
        (
            "[topics.'shop.orders']\nconfigs.retention.ms = 30",
            "confirm with --yes",
        ),
        (
            "[topics.'shop.orders']\ndelete = true",
            "confirm with --yes",
        ),
        (
            "[[acls]]\nusers = ['a']\nproducer = true\ntopics = ['a*']",
            "line 2: '*' is no wildcard",
        ),
        (&format!("{acl}{}", acl.replace("read", "reed")), "line 9: "),
        (
            "[[quotas]]\nentity.user = 'a'\nvalues.speed = 1",
            r#"line 4: quota "speed""#,
        ),
        (
            "[compatibility]\na = 'fool'",
            "line 3: compatibility of 'a'",
        ),
        (
            "[[schemas]]\nsubject = 'z-money'\ntype = 'avro'\ntext = '\"int\"'",
            "line 2: the schema for subject 'z-money'",
        ),
        (
            "[[schemas]]\nsubject = 'new'\ntype = 'avro'\ntext = '{'",
            "line 2: the schema for subject 'new'",
        ),
        (
            "[topics._schemas]\ndelete = true",
            "line 2: the topic holds the registry's schemas",
        ),
        ("[topics.shop.orders]", "needs quotes"),
        ("[[acl]]", "line 2"),
    ] {
        let refused = operator.run_with("apply -", &format!("[topics.a]\n{entry}"));
        assert!(
            !refused.success && refused.stderr.contains(cause),
            "{entry}: {refused:?}"
        );
    }
}

fn what_a_run_cannot_mend_is_a_warning(operator: &Operator) {
    for (file, warning) in [
        (
            "[topics.'shop.orders']\npartitions = 1",
            "keeps its 2 partitions",
        ),
        (
            "[topics.'shop.orders']\nreplication-factor = 3",
            "keeps its replication factor of 1",
        ),
    ] {
        let warned = operator.run_with("apply - --dry-run", file);
        assert!(
            warned.success && warned.stderr.contains(warning),
            "{file}: {warned:?}"
        );
    }
}

/// So many ACLs that their lines fill a pipe.
fn many_acls() -> String {
    let groups = Vec::from_iter((0..2000).map(|number| format!("{number:0100}")));
    format!("[[acls]]\nusers = ['many']\noperations = ['read']\ngroups = {groups:?}\n")
}

/// Runs the command with this input, calls `meanwhile`, and returns the standard error of its failure.
fn failure_of(
    operator: &Operator,
    line: &str,
    input: &str,
    meanwhile: impl FnOnce(&mut OwnChild),
) -> String {
    let mut command = operator.command(line);
    let mut child = OwnChild::spawn(
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped()),
    );
    let stdin = child.0.stdin.as_mut().expect("it is piped");
    stdin
        .write_all(input.as_bytes())
        .expect("the command reads");
    meanwhile(&mut child);
    assert!(!child.wait(line, DEADLINE).success());
    let mut errors = String::new();
    child
        .0
        .stderr
        .take()
        .expect("it is piped")
        .read_to_string(&mut errors)
        .expect("it is text");
    errors
}

/// Waits until the plan is made. The command goes on only after `meanwhile`, when the rest of the plan is read.
fn after_the_plan(child: &mut OwnChild, meanwhile: impl FnOnce()) {
    drop(child.0.stdin.take());
    let mut lines = BufReader::new(child.0.stdout.take().expect("it is piped")).lines();
    assert!(lines.next().is_some(), "there is no plan");
    meanwhile();
    std::thread::spawn(move || lines.count());
}

fn a_step_fails_if_its_state_has_changed_since_the_plan(cluster: &Cluster, operator: &Operator) {
    let retention = |value: &str| {
        text(
            operator,
            &format!("topic alter-config shop.orders --set retention.ms={value} --yes"),
        )
    };
    let file = format!(
        "[topics.'shop.orders']\nconfigs.retention.ms = '8d'\n{}",
        many_acls()
    );
    let errors = failure_of(operator, "apply -", &file, |child| {
        after_the_plan(child, || drop(retention("-1")))
    });
    assert!(
        errors.contains("made 0 of 2001 changes") && errors.contains("retention.ms is now '-1'"),
        "{errors}"
    );
    retention("7d");

    let file = format!("[compatibility]\nraced = 'none'\n{}", many_acls());
    let level = || {
        drop(Subjects::of(cluster).ok("PUT /config/raced", Some(&json!({"compatibility": "FULL"}))))
    };
    let errors = failure_of(operator, "apply -", &file, |child| {
        after_the_plan(child, level)
    });
    assert!(errors.contains("but now there is \"FULL\""), "{errors}");
}

fn a_step_spares_a_later_topic_of_the_same_name(operator: &Operator) {
    let (create, delete) = (
        "topic create again --partitions 1",
        "topic delete again --yes",
    );
    text(operator, create);
    for (entry, cause) in [
        ("configs.retention.ms = '1h'", "deleted and created again"),
        ("partitions = 2", "deleted and created again"),
        ("delete = true", "no topic 'again' with the id"),
    ] {
        let file = format!("[topics.again]\n{entry}\n{}", many_acls());
        let errors = failure_of(operator, "apply - --yes", &file, |child| {
            after_the_plan(child, || {
                text(operator, delete);
                text(operator, create);
            });
        });
        assert!(
            errors.contains("made 0 of 2001 changes") && errors.contains(cause),
            "{entry}: {errors}"
        );
    }
    text(operator, delete);
}

fn an_interrupted_run_says_how_far_it_got(cluster: &Cluster, operator: &Operator) {
    let interrupt = |child: &OwnChild| {
        ProcessId::of(child.0.id())
            .expect("it runs")
            .signal(libc::SIGINT)
    };
    let added = || {
        let listed = operator.chronik("acl list");
        let acls = listed["acls"].as_array().into_iter().flatten();
        acls.filter(|acl| acl["principal"] == "User:many").count()
    };
    let errors = failure_of(operator, "apply -", &many_acls(), |child| {
        after_the_plan(child, || ());
        wait_for("the first ACL", DEADLINE, || holds(added() > 0, "none"));
        interrupt(child);
    });
    cluster.wait_until_spread();
    assert!(
        errors.contains(&format!(
            "made {} of 2000 changes: it was interrupted",
            added()
        )),
        "{errors}"
    );

    let errors = failure_of(operator, "topic produce kept", "a\nb\n", |child| {
        wait_for("the records", DEADLINE, || {
            let stored = Kcat::of(cluster, "kept", DEADLINE).read("-f %s");
            holds(stored.len() == 2, stored)
        });
        interrupt(child);
    });
    assert!(
        errors.contains("it was interrupted") && errors.contains("wrote the first 2 records"),
        "{errors}"
    );
}

fn a_lower_default_comes_last_and_needs_a_yes(operator: &Operator) {
    operator
        .run_with("apply -", "[topics.kept]\n[topics.lost]")
        .output_of_success("topics");
    let file = "[defaults]\nlog.retention.ms = '30d'\n[topics.kept]\nconfigs.retention.ms = -1";
    let refused = operator.run_with("apply -", file);
    let step = "change the defaults: log.retention.ms from unlimited to 30 days; this can delete records in topic 'lost'\n";
    assert!(
        refused.stdout.ends_with(step) && refused.stderr.contains(step) && !refused.success,
        "{refused:?}"
    );
    operator
        .run_with("apply - --yes", file)
        .output_of_success(file);

    // The reset must not expose the topic to the old default, and a topic that is new since the plan loses nothing.
    let file =
        "[defaults]\nlog.retention.ms = '20d'\n[topics.kept]\nreset-configs = ['retention.ms']\n";
    let plan = operator.run_with("apply - --dry-run", file).stdout;
    assert!(
        plan.starts_with("change the defaults") && plan.contains("\nchange topic 'kept'"),
        "{plan}"
    );
    let errors = failure_of(
        operator,
        "apply - --yes",
        &(file.to_owned() + &many_acls()),
        |child| {
            after_the_plan(child, || drop(text(operator, "topic create late")));
        },
    );
    assert!(
        errors.contains("would now also delete records in topic 'late'"),
        "{errors}"
    );
}

fn a_subject_keeps_its_own_settings_and_its_order(cluster: &Cluster, operator: &Operator) {
    let subjects = Subjects::of(cluster);
    let entry = |schema: &str| {
        format!("[[schemas]]\nsubject = 'own'\ntype = 'avro'\ntext = '\"{schema}\"'\n")
    };
    let own_config = || subjects.ok("GET /config/own?inherited=false", None);
    subjects.ok("PUT /config/own", Some(&json!({"normalize": true})));
    let history = entry("int") + &entry("string") + "unchecked = true\n";
    operator
        .run_with("apply -", &history)
        .output_of_success(&history);
    assert_eq!(own_config(), json!({"normalize": true}));
    operator
        .run_with("apply -", "compatibility.own = 'backward'")
        .output_of_success("level");
    assert_eq!(
        own_config(),
        json!({"normalize": true, "compatibilityLevel": "BACKWARD"})
    );

    let assert_warns = |file: &str, warning: &str| {
        let warned = operator.run_with("apply -", file);
        assert!(
            warned.stdout == "nothing to change\n" && warned.stderr.contains(warning),
            "{warned:?}"
        );
    };
    assert_warns(&entry("int"), "is version 1, but the latest is version 2");
    subjects.ok("DELETE /subjects/own/versions/1", None);
    assert_warns(&history, "line 1: the schema for subject 'own' is left out");
}

fn the_manuals_example_applies(operator: &Operator) {
    let page = include_str!("../../../../docs/apply.md");
    let example = page
        .split("```toml\n")
        .nth(1)
        .and_then(|rest| rest.split("```").next());
    let example = example
        .expect("the page has an example")
        .replace("shop.orders", "example");
    operator
        .run_with("apply -", &example)
        .output_of_success(&example);
    assert_eq!(
        operator.run_with("apply -", &example).stdout,
        "nothing to change\n"
    );
}

fn an_export_needs_the_registry_that_has_the_schemas(cluster: &mut Cluster, operator: &Operator) {
    cluster.kill_9("gateway-1");
    cluster.start_service_with(
        "gateway-1",
        &[("CHRONIK_GATEWAY_SCHEMA_REGISTRY__BUILT_IN", "false")],
    );
    cluster.wait_until_ready("gateway-1", DEADLINE);
    wait_for("the export to be refused", DEADLINE, || {
        let refused = operator.run("export");
        let has_cause = refused
            .stderr
            .contains("the cluster stores schemas, but the gateway has no");
        holds(!refused.success && has_cause, format!("{refused:?}"))
    });
}

fn only_an_entry_that_says_so_deletes(operator: &Operator) {
    let apply = |file: &str| {
        operator
            .run_with("apply - --yes", file)
            .output_of_success(file)
    };
    let changed = apply("[topics.'shop.orders']\npartitions = 3\nconfigs.retention.ms = '1h'");
    let risk = "retention.ms from 7 days to 1 hour; this can delete records";
    assert!(
        changed.contains(risk) && changed.ends_with("made 2 changes\n"),
        "{changed}"
    );
    let deletions = "[topics.'shop.orders']\ndelete = true\n\
        [[acls]]\nusers = ['billing']\noperations = ['read']\ntopics = ['shop.']\nprefix = true\ndelete = true\n\
        [[quotas]]\nentity = { user = '<default>', client-id = 'batch' }\ndelete = true";
    let protection = "[topics.'shop.orders']\nconfigs.'delete.protection.enable' = ";
    apply(&format!("{protection}true"));
    let refused = operator.run_with("apply - --dry-run", deletions).stderr;
    assert!(
        refused.contains("line 1: the topic is protected from deletion"),
        "{refused}"
    );
    apply(&format!("{protection}false"));
    assert!(apply(deletions).ends_with("made 3 changes\n"));
    assert_eq!(apply(deletions), "nothing to change\n");
    let left = operator.chronik("export");
    let counts = ["acls", "schemas"].map(|part| left[part].as_array().map(Vec::len));
    assert!(
        counts == [Some(2), Some(8)] && left["topics"].is_null() && left["quotas"].is_null(),
        "{left}"
    );
}
