//! A user's ACLs and quotas decide about records, and its role does not.

use chronik_tests::operator::Operator;

use super::*;

#[test]
fn acls_quotas_and_the_audit_log_apply() {
    let mut cluster = Cluster::start_with("records-access", Options::secure());
    let admin = Records::create(&cluster, "t", 1, json!({}));
    let logins = [
        cluster.create_user("billing", Some("operate")),
        cluster.create_user("reader", None),
    ];
    cluster.add_acl("--user billing --producer --topic t");
    cluster.add_acl("--user reader --operation read --topic t");
    let retention = || {
        let listed = Operator::of(&cluster)
            .as_user(&logins[1])
            .chronik("topic list");
        assert_eq!(listed["topics"][0]["name"], "t");
        listed["topics"][0]["retention"]["deletes"].as_bool()
    };
    assert_eq!(retention(), None, "it is a config");
    cluster.add_acl("--user reader --operation describe-configs --topic t");
    wait_for("the retention", DEADLINE, || {
        holds(retention() == Some(true), "none")
    });
    let [billing, reader] = logins
        .each_ref()
        .map(|login| Records::of(&cluster, "t", Some(login)));
    let record = json!({"value": "confidential".repeat(100)});
    let (write, mut search) = (
        json!({"records": [record]}),
        json!({"text": "confidential"}),
    );

    billing.write("none", &[record]);
    assert_eq!(offsets(&reader.take(&mut search, 1)), [0]);
    assert_problem(&billing.post("/search", &search), 403, "User:billing");
    assert_problem(&billing.get("/0/0"), 403, "User:billing");
    // The refusal arrives although the body is larger than the socket's buffers.
    assert_problem(
        &reader.post("", &json!({"records": [{"value": "x".repeat(6 << 20)}]})),
        403,
        "User:reader",
    );
    assert_problem(
        &Records::of(&cluster, "missing", Some(&logins[1])).get("/0/0"),
        403,
        "ACLs",
    );
    assert_eq!(offsets(&admin.all(json!({}))), [0]);
    let deletion = json!({"partitions": [{"before_offset": 0}]});
    assert_problem(&billing.post("/delete", &deletion), 403, "User:billing");
    assert_eq!(admin.post("/delete", &deletion).status, 200);
    wait_for("the offset in the audit log", DEADLINE, || {
        let lines = json!(cluster.audit_log("gateway-1")).to_string();
        holds(lines.contains("before_offset"), &lines)
    });
    decisions_are_audited_without_records(&cluster);

    let operator = Operator::of(&cluster);
    operator.chronik("quota set --user billing producer_byte_rate=10");
    operator.chronik("quota set --user reader consumer_byte_rate=10");
    for (user, path, body) in [(&billing, "", &write), (&reader, "/search", &json!({}))] {
        wait_for("the quota", DEADLINE, || {
            let status = user.post(path, body).status;
            holds(status == 429, status)
        });
    }
    assert_eq!(admin.get("/0/0").status, 200);
    cluster.stop();
}

fn decisions_are_audited_without_records(cluster: &Cluster) {
    for (user, action, outcome) in [
        ("User:billing", "Produce", "allowed"),
        ("User:billing", "Fetch", "denied"),
        ("User:billing", "DeleteRecords", "denied"),
        ("User:reader", "Fetch", "allowed"),
        ("User:reader", "Produce", "denied"),
    ] {
        wait_for("a line in the audit log", DEADLINE, || {
            let lines = cluster.audit_log("gateway-1");
            let fields = |line: &Value| {
                ["principal", "action", "outcome", "listener", "resource"]
                    .map(|name| line[name].clone())
            };
            holds(
                lines
                    .iter()
                    .any(|line| fields(line) == [user, action, outcome, "rest", "t"]),
                json!(lines),
            )
        });
    }
    assert!(
        !json!(cluster.audit_log("gateway-1"))
            .to_string()
            .contains("confidential")
    );
}
