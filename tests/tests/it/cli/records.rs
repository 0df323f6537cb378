//! `chronik topic produce`, `consume` and `download`, checked against kcat.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::kcat::Kcat;
use chronik_tests::operator::Operator;
use chronik_tests::process::{InteractiveProcess, OwnChild};
use chronik_tests::terminal::Terminal;
use chronik_tests::tools::{kcat, words};
use serde_json::json;

use super::{DEADLINE, create, start, text};

const ODD_RECORDS: &str = concat!(
    r#"{"partition":1,"offset":0,"timestamp_ms":1000,"key":null,"value":"","headers":[]}"#,
    "\n",
    r#"{"partition":1,"offset":1,"timestamp_ms":2000,"key":"","value":null,"headers":[{"name":"h","value":null},"#,
    r#"{"name":"","value":""},{"name":"h","value_base64":"/w=="}]}"#,
    "\n",
    r#"{"partition":1,"offset":2,"timestamp_ms":3000,"key_base64":"/wA=","value":"größe\r\n\"","headers":[]}"#,
    "\n",
    r#"{"partition":1,"offset":3,"timestamp_ms":-1,"key":"clear","value_base64":"G1sySg==","headers":[]}"#,
    "\n",
);

#[test]
fn records_are_written_searched_followed_exported_and_imported() {
    let mut cluster = start("cli-records", Options::smallest());
    for name in ["odd", "orders", "copy", "live"] {
        let configs = json!({"retention.ms": "-1"});
        create(
            &cluster,
            &json!({"name": name, "assignments": [[1], [1]], "configs": configs}),
        );
    }
    let operator = Operator::of(&cluster);
    odd_records_come_back_exactly(&operator);
    a_copy_equals_its_original(&cluster, &operator);
    filters_and_starts_select_records(&operator);
    a_failure_says_how_far_the_input_was_written(&cluster, &operator);
    a_group_commits_only_what_its_pipe_has_read(&operator);
    a_group_with_members_is_refused(&cluster, &operator);
    kcats_export_is_imported_and_records_are_deleted(&cluster, &operator);
    a_tombstone_goes_where_librdkafka_has_put_its_key(&cluster, &operator);
    following_outlasts_a_restart_of_the_gateway(&mut cluster, &operator);
    records_need_no_controller(&mut cluster);
    cluster.assert_no_panic();
    cluster.stop();
}

fn produce(operator: &Operator, flags: &str, input: &str) -> String {
    let finished = operator.run_with(&format!("topic produce {flags}"), input);
    assert_eq!(finished.stderr, "", "a script gets no progress bar");
    finished.output_of_success(flags)
}

fn odd_records_come_back_exactly(operator: &Operator) {
    let from_windows = format!("\u{feff}{}\r\n", ODD_RECORDS.replace('\n', "\r\n"));
    assert_eq!(
        produce(operator, "odd --input json", &from_windows),
        "wrote 4 records\n"
    );
    assert_eq!(
        text(operator, "topic consume odd --output json"),
        ODD_RECORDS
    );
    assert_eq!(
        text(operator, "topic consume odd --format json"),
        ODD_RECORDS
    );
    assert_eq!(
        text(operator, "topic consume odd --key clear --values"),
        "\x1b[2J\n"
    );
    for line in [
        "topic consume odd",
        "topic consume odd --values",
        "topic download odd 1 3",
    ] {
        let mut terminal = Terminal::run(operator.command(line));
        assert!(
            terminal.succeeds() && !terminal.shown().contains("\x1b[2J"),
            "{line}: {:?}",
            terminal.shown()
        );
    }

    let large = "line\n".repeat(100_000);
    assert_eq!(
        produce(operator, "odd -p 0 --value-file -", &large),
        "wrote offset 0 of partition 0\n"
    );
    assert!(
        text(operator, "topic consume odd -p 0")
            .ends_with("(cut; `chronik topic download` gets all 488.3KiB)\n")
    );
    assert!(text(operator, "topic download odd 0 0") == large);
    assert!(operator.chronik("topic consume odd -p 0")["value"] == large);
    operator.assert_fails("topic download odd 1 1", "value is null");
}

fn a_copy_equals_its_original(cluster: &Cluster, operator: &Operator) {
    // More than one request takes.
    let lines = String::from_iter((0..10_500).map(|number| format!("k{number}:order {number}\n")));
    Kcat::of(cluster, "orders", DEADLINE).write("-K: -H source=shop -z lz4", &lines);
    let export = text(operator, "topic consume orders --output json");
    assert_eq!(
        produce(operator, "copy --input json --compression zstd", &export),
        "wrote 10500 records\n"
    );
    for partition in 0..2 {
        let options = format!("-p {partition} -f %o|%T|%k|%h|%s\\n");
        let [original, copy] =
            ["orders", "copy"].map(|topic| Kcat::of(cluster, topic, DEADLINE).read(&options));
        assert!(
            !original.is_empty() && original == copy,
            "partition {partition} differs"
        );
    }
}

fn filters_and_starts_select_records(operator: &Operator) {
    produce(
        operator,
        "live -p 0 --key-separator = --time 1970-01-01T00:00:01Z",
        "a=one\nb=two\n",
    );
    produce(
        operator,
        "live -p 0 -k a -H to=eu --time 1970-01-01T00:00:02Z",
        "three\nfour",
    );
    for (flags, values) in [
        ("--count 1", "one"),
        ("--offset 2", "three four"),
        ("--offset -1", "four"),
        ("--since 1970-01-01T00:00:02Z", "three four"),
        ("--last 3", "two three four"),
        ("--last 1 --key b", "two"),
        ("--header to=eu --text OU", "four"),
        ("--header to=us", ""),
        ("--regex ^tw|ne$", "one two"),
        ("--partition 1", ""),
        ("--offset 1 --end-offset 3", "two three"),
        ("--until 1970-01-01T00:00:02Z", "one two"),
        ("--last 1 --end-offset 2", "two"),
        ("--key-format hex --key 62", "two"),
        ("--count 1 --value-format hex", "6f6e65"),
        ("--value-format text --field value>three", "two"),
        ("--group export --count 1", "one"),
        ("--group export --end-offset 3", "two three"),
        ("--group export", "four"),
        ("--group export", ""),
    ] {
        let found = text(operator, &format!("topic consume live --values {flags}"));
        assert_eq!(Vec::from_iter(found.lines()).join(" "), values, "{flags}");
    }
    assert_eq!(
        text(
            operator,
            r"topic consume live --last 1 --format %t:%p:%o:%T:%k:%h:%V:%v\n"
        ),
        "live:0:3:2000:a:to=eu:4:four\n"
    );
    for (format, warns) in [("%k", true), ("%v", false)] {
        let read = operator.run(&format!(
            "topic consume live --key-format int64 --format {format}"
        ));
        assert!(
            read.success && read.stderr.contains("not decoded") == warns,
            "{read:?}"
        );
    }
    let like_rpk = operator.run("topic consume live -H to:eu");
    assert!(like_rpk.stderr.contains("write to=eu"), "{like_rpk:?}");
    operator.assert_fails("topic consume absent", "absent");
}

fn a_group_commits_only_what_its_pipe_has_read(operator: &Operator) {
    let line = "topic consume live --values --group piped";
    let mut command = OwnChild::spawn(operator.command(line).stdout(Stdio::piped()));
    // Like `head -1`, this reads all that is there, and uses one line.
    let mut pipe = BufReader::new(command.0.stdout.take().expect("it is piped"));
    let mut first = String::new();
    pipe.read_line(&mut first).expect("the pipe is open");
    drop(pipe);
    assert!(command.wait(line, DEADLINE).success() && first == "one\n");
    assert_eq!(text(operator, line), "one\ntwo\nthree\nfour\n");
    assert_eq!(text(operator, line), "");
}

fn a_failure_says_how_far_the_input_was_written(cluster: &Cluster, operator: &Operator) {
    create(
        cluster,
        &json!({"name": "small", "assignments": [[1]], "configs": {"max.message.bytes": "500"}}),
    );
    let fitting = String::from_iter((0..20).map(|number| format!("{number:100}\n")));
    let failed = operator.run_with(
        "topic produce small",
        &format!("{fitting}{:600}\nlater\n", ""),
    );
    assert!(
        !failed.success && failed.stderr.starts_with("chronik: line 21: "),
        "{failed:?}"
    );
    assert!(
        failed
            .stderr
            .ends_with("wrote 20 records: all before that line\n"),
        "{failed:?}"
    );
    let failed = operator.run_with(
        "topic produce small --input json",
        "{\"value\":\"a\"}\n{\n{\"value\":\"b\"}\n",
    );
    assert!(
        !failed.success && failed.stderr.starts_with("chronik: line 2: "),
        "{failed:?}"
    );
    assert_eq!(
        text(operator, "topic consume small --values"),
        fitting + "a\n"
    );
}

fn kcats_export_is_imported_and_records_are_deleted(cluster: &Cluster, operator: &Operator) {
    create(cluster, &json!({"name": "typed", "assignments": [[1]]}));
    let kcat = Kcat::of(cluster, "typed", DEADLINE);
    produce(
        operator,
        "typed --key-separator : --key-format int16 -H a=b",
        "16706:one\n\n",
    );
    produce(
        operator,
        "typed --input json",
        &kcat.read("-o beginning -J"),
    );
    assert_eq!(
        kcat.read("-o beginning -f %k|%h|%s;"),
        "AB|a=b|one;".repeat(2)
    );
    assert!(text(operator, "topic schemas typed").contains("no subject typed-value"));

    operator.assert_fails("topic delete-records typed --all", "confirm with --yes");
    let mut terminal =
        Terminal::run(operator.command("topic delete-records typed --before-offset 1"));
    terminal.wait_for("at 1 offset of topic 'typed'");
    assert_eq!(kcat.offset_at(-2), Ok(0));
    terminal.press("y\n");
    assert!(terminal.succeeds(), "{}", terminal.shown());
    assert_eq!(kcat.offset_at(-2), Ok(1));
}

fn a_tombstone_goes_where_librdkafka_has_put_its_key(cluster: &Cluster, operator: &Operator) {
    create(
        cluster,
        &json!({"name": "keyed", "assignments": vec![[1]; 6], "configs": {"cleanup.policy": "compact"}}),
    );
    let kcat = Kcat::of(cluster, "keyed", DEADLINE);
    // Java's client puts each of these into another partition than librdkafka does.
    let keys = ["customer-2", "customer-3", "customer-4"];
    kcat.write("-K:", &keys.map(|key| format!("{key}:a\n")).concat());
    // This key is then in two partitions.
    produce(operator, "keyed --key customer-2 --value a", "");
    for key in keys {
        produce(operator, &format!("keyed --key {key} --tombstone"), "");
    }
    let records = kcat.read(r"-o beginning -f %k@%p|%S\n");
    let keys_with =
        |size| BTreeSet::from_iter(records.lines().filter_map(|line| line.strip_suffix(size)));
    assert_eq!(keys_with("|1").len(), 4, "{records}");
    assert_eq!(keys_with("|-1"), keys_with("|1"));
    let decoded = operator.run("topic produce keyed --key [1] --key-format json --tombstone");
    assert!(
        decoded.success && decoded.stderr.contains("the same bytes"),
        "{decoded:?}"
    );
    operator.assert_fails("topic create more 12", "--partitions 12");
}

fn following_outlasts_a_restart_of_the_gateway(cluster: &mut Cluster, operator: &Operator) {
    // As in `| head`, with nothing more to print.
    let mut unread = OwnChild::spawn(
        operator
            .command("topic consume odd --new")
            .stdout(Stdio::piped()),
    );
    drop(unread.0.stdout.take());
    let talk = |line| {
        InteractiveProcess::spawn(
            line,
            &mut operator.command(line),
            &cluster.file("commands.log"),
        )
    };
    let reader = talk("topic consume live --last 1 --follow --values --count 3");
    let next = || reader.wait_for_line("a value", DEADLINE, |line| Some(line.to_owned()));
    assert_eq!(next(), "four");
    let mut writer = talk("topic produce live");
    writer.write_input("five\n");
    assert_eq!(next(), "five");
    assert_eq!(writer.finish(DEADLINE), ["wrote 1 record"]);
    assert!(
        unread
            .wait("the command whose pipe is closed", DEADLINE)
            .success()
    );

    cluster.crash_and_restart("gateway-1", DEADLINE);
    Kcat::of(cluster, "live", DEADLINE).write("-p 1", "six\n");
    assert_eq!(reader.finish(DEADLINE), ["six"]);
}

fn a_group_with_members_is_refused(cluster: &Cluster, operator: &Operator) {
    let line = format!(
        "-b {} -u -X auto.offset.reset=earliest -G busy live",
        cluster.bootstrap()
    );
    let member = InteractiveProcess::spawn(
        "member",
        &mut kcat(&words(&line)),
        &cluster.file("member.log"),
    );
    member.wait_for_line("a value", DEADLINE, |line| Some(line.to_owned()));
    let refused = operator.run("topic consume live --group busy");
    assert!(
        !refused.success && refused.stdout.is_empty() && refused.stderr.contains("has members"),
        "{refused:?}"
    );
}

fn records_need_no_controller(cluster: &mut Cluster) {
    cluster.kill_9("controller-1");
    let operator = Operator::at(&[cluster.console_url().replace("http://", "")], DEADLINE);
    assert_eq!(
        text(&operator, "topic consume live --key b --values"),
        "two\n"
    );
    assert!(text(&operator, "user whoami").contains("no controller has answered"));
    operator.assert_fails(
        "topic produce small --value old --time 30d",
        "--allow-expired",
    );
    cluster.start_service("controller-1");
    cluster.wait_until_ready("controller-1", DEADLINE);
}

/// On a secured cluster.
pub fn acls_decide_with_the_users_own_login(cluster: &Cluster) {
    create(
        cluster,
        &json!({"name": "payments", "assignments": [[1], [1]], "configs": {"cleanup.policy": "compact"}}),
    );
    produce(
        &Operator::of(cluster),
        "payments --key a",
        "private-value\n",
    );
    let login = cluster.create_user("billing", None);
    cluster.add_acl("--user billing --operation read --topic payments");
    Operator::of(cluster)
        .as_user(&login)
        .assert_fails("topic consume payments", "a gateway's REST address");
    let billing =
        Operator::at(&[cluster.console_url().replace("https://", "")], DEADLINE).as_user(&login);
    assert_eq!(
        text(&billing, "topic consume payments --values"),
        "private-value\n"
    );
    billing.assert_fails(
        "topic consume payments --group ledger",
        "on the group 'ledger'",
    );
    billing.assert_fails("topic produce payments --value more", "(403)");

    cluster.add_acl("--user billing --operation write --topic payments");
    cluster.add_acl("--user billing --operation read --topic payments --deny");
    let blind = "topic produce payments --key a --tombstone";
    billing.assert_fails(blind, "give its --partition, or --skip-key-search");
    text(&billing, &format!("{blind} --skip-key-search"));
}
