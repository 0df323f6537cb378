//! `chronik apply` and `chronik export`.

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::operator::Operator;
use chronik_tests::wait::{holds, wait_for};
use serde_json::json;

use super::{DEADLINE, start, text};

const FILE: &str = r#"
[topics."shop.orders"]
partitions = 2
configs.retention.ms = "7d"
configs.value.payload.validation = "TRUE"

[[acls]]
users = ["billing"]
consumer = true
topics = ["shop."]
groups = ["billing"]
prefix = true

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

    assert!(text(&operator, &format!("{apply} --dry-run")).ends_with("would make 8 changes\n"));
    assert_eq!(text(&operator, "export"), "");
    assert!(text(&operator, &apply).ends_with("made 8 changes\n"));
    assert_eq!(text(&operator, &apply), "nothing to change\n");
    let exported = operator.chronik("export");
    assert_eq!(
        exported["topics"]["shop.orders"]["configs"]["retention.ms"],
        "604800000"
    );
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
    std::fs::write(&file, &export).expect("the folder is writable");
    let options = Options {
        applied_file: Some(file),
        secure: true,
        ..Options::smallest()
    };
    let mut second = Cluster::start_with("cli-apply-copy", options);
    assert_eq!(text(&Operator::of(&second), "export"), export);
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
    only_an_entry_that_says_so_deletes(&operator);
    an_export_needs_the_registry_that_has_the_schemas(&mut first, &operator);
    first.assert_no_panic();
    first.stop();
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
            "line 4: unknown",
        ),
        (
            "[topics.x.configs]\n'retention.ms' = '1GB'",
            "line 3: retention.ms=1GB",
        ),
        ("[topics.x]\nreplication-factor = 3", "topic 'x': line 2: "),
        (
            "[topics.'shop.orders']\npartitions = 1",
            "line 3: it has 2 partitions, and their number can only grow",
        ),
        (
            "[topics.'shop.orders']\nreplication-factor = 3",
            "line 3: its replication factor is 1; change it",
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
            "line 2: no topic can be named",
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
            "line 2: Chronik itself needs it, so it cannot be deleted",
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
        refused.contains("line 1: delete.protection.enable protects it"),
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
