//! Offsets, sizes, history, `--watch` and `chronik top`.

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::kcat::Kcat;
use chronik_tests::operator::Operator;
use chronik_tests::process::InteractiveProcess;
use chronik_tests::terminal::Terminal;
use chronik_tests::wait::{holds, wait_for};
use serde_json::{Value, json};

use super::{DEADLINE, create, start, text, wait_for_words};

const LEAVE_SCREEN: &str = "\x1b[?1049l";

#[test]
fn figures_are_shown_once_and_live() {
    let mut cluster = start("cli-figures", Options::smallest());
    let operator = Operator::of(&cluster);
    let mut command = operator.command("topic list --watch=0.1 --output json");
    let watch = InteractiveProcess::spawn("watch", &mut command, &cluster.file("watch.log"));
    watch.wait_for_line("the first round", DEADLINE, |_| Some(()));
    create(
        &cluster,
        &json!({"name": "orders", "assignments": [[1]], "configs": {"retention.ms": "-1"}}),
    );
    watch.wait_for_line("the new topic", DEADLINE, |line| {
        assert!(serde_json::from_str::<Value>(line).is_ok(), "{line}");
        line.contains("orders").then_some(())
    });
    drop(watch);
    operator.assert_fails("topic describe absent --watch", "(404)");

    Kcat::of(&cluster, "orders", DEADLINE).write("-p 0", "a\nb\nc\n");
    for (line, wanted) in [
        ("topic offsets orders", "REPLICA-LAG 0 1 0 3 3 3 "),
        ("topic offsets orders --replicas", "0 1 leader 3 0 "),
        ("topic stats --sort size --limit 1", "B 3 - ok"),
        ("topic configs orders", " retention.ms -1 topic"),
        ("topic configs orders", "cleanup.policy delete default"),
        ("cluster stats", "MEMORY BUDGET 1 0 0B 0B"),
        ("history --topic orders", "█"),
        (
            "history --broker 1 --samples",
            "TIME RECORDS/S IN/S OUT/S STORED",
        ),
        ("top", "healthy 1 of 1 broker up"),
    ] {
        wait_for_words(&operator, line, wanted);
    }
    assert!(!text(&operator, "top").contains('\x1b'));
    assert_eq!(
        operator.chronik("top")["topics"]["topics"][0]["name"],
        "orders"
    );

    let mut top = Terminal::run(operator.command("top"));
    top.wait_for("orders");
    top.press("s");
    top.wait_for("by out");
    top.press("b");
    top.wait_for("CONNECTIONS");
    assert!(!top.echoes());
    top.press("q");
    assert!(top.succeeds() && top.echoes());
    top.wait_for(LEAVE_SCREEN);

    let mut watch = Terminal::run(operator.command("broker list --watch=0.1"));
    watch.wait_for("active");
    cluster.assert_no_panic();
    cluster.stop();
    watch.wait_for("out of date");
    watch.child.terminate();
    assert!(watch.succeeds() && watch.echoes());
    watch.wait_for(LEAVE_SCREEN);
}

/// On a secured cluster.
pub fn a_user_without_a_role_sees_what_it_may_describe(cluster: &Cluster) {
    let admin = Operator::of(cluster);
    for name in ["stock", "stock-secret"] {
        create(cluster, &json!({"name": name, "assignments": [[1]]}));
    }
    for group in ["store", "other"] {
        let flags = "--topic stock --topic stock-secret --to-earliest --create --execute --yes";
        admin.chronik(&format!("group reset {group} {flags}"));
    }
    let login = cluster.create_user("store", None);
    cluster.add_acl("--user store --consumer --topic stock --group store");
    cluster.wait_until_spread();
    let user = Operator::of(cluster).as_user(&login);
    wait_for("the user's own group", DEADLINE, || {
        let seen = [
            user.chronik("topic list"),
            user.chronik("group list"),
            user.chronik("group describe store"),
        ];
        let text = json!(seen).to_string();
        assert!(
            !text.contains("stock-secret") && !text.contains("other"),
            "{text}"
        );
        let [topics, groups, group] = &seen;
        let shown = json!([
            topics["topics"][0]["name"],
            groups["total_count"],
            groups["groups"][0]["lag"],
            group["lag"],
            group["lag_incomplete"]
        ]);
        holds(shown == json!(["stock", 1, 0, 0, true]), text)
    });
    for line in [
        "group describe other",
        "group describe absent",
        "group list --topic stock-secret",
        "topic stats",
    ] {
        user.assert_fails(line, "(403)");
    }
}
