//! The registry's routes, rights and metrics, and what it serves while its topic has no leader.

use std::time::Duration;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::figures::{peak_memory_mib, report};
use chronik_tests::login::Login;
use chronik_tests::operator::Operator;
use chronik_tests::records::Records;
use chronik_tests::rest::{HttpResponse, Rest};
use chronik_tests::wait::{holds, wait_for};
use serde_json::{Value, json};

const DEADLINE: Duration = Duration::from_secs(120);
const BUDGET_MIB: u32 = 256;

struct Api(Rest);

impl Api {
    fn of(cluster: &Cluster, login: Option<&Login>) -> Self {
        let url = cluster.console_url();
        let (_, address) = url.split_once("://").expect("a URL");
        Self(Rest::new(vec![address.to_owned()]).as_user(login))
    }

    /// `request` is a method and a path. Repeats it while the registry is unavailable.
    fn send(&self, request: &str, body: &Value) -> Value {
        wait_for(request, DEADLINE, || {
            let HttpResponse { status, body, .. } = self.send_once(request, body);
            holds(status < 500, &body).map(|()| body)
        })
    }

    fn send_once(&self, request: &str, body: &Value) -> HttpResponse {
        let (method, path) = request.split_once(' ').expect("a method and a path");
        let body = Some(body).filter(|body| !body.is_null());
        let response = (self.0).ask(
            method.parse().expect("a method"),
            &format!("/registry{path}"),
            body,
        );
        response.expect("the gateway responds")
    }

    /// An object must have the wanted fields, and may have more.
    #[track_caller]
    fn expect(&self, request: &str, body: &Value, wanted: &Value) {
        let response = self.send(request, body);
        match wanted.as_object() {
            Some(fields) => {
                let has = |(name, value): (&String, &Value)| response[name] == *value;
                assert!(fields.iter().all(has), "{request}: {response}");
            }
            None => assert_eq!(response, *wanted, "{request}"),
        }
    }
}

fn schema(text: &str) -> Value {
    json!({"schema": text, "metadata": null, "unknown": 1})
}

fn error(code: u32) -> Value {
    json!({"error_code": code})
}

#[test]
fn routes_rights_and_an_outage() {
    let mut cluster = Cluster::start_with("registry-api", Options::secure());
    let admin = Api::of(&cluster, cluster.login());
    an_empty_registry_has_no_topic(&cluster, &admin);
    routes_respond_as_confluents(&admin);
    acls_of_topics_decide(&cluster, &admin);
    records_are_validated(&cluster);

    cluster.kill_9("broker-1");
    admin.expect("GET /schemas/ids/1", &Value::Null, &json!({"id": 1}));
    let register = "POST /subjects/t-value/versions";
    admin.expect(register, &schema("\"long\""), &json!({"id": 2}));
    let miss = admin.send_once("GET /schemas/ids/99", &Value::Null);
    assert_eq!(
        (miss.status, &miss.body["error_code"]),
        (500, &json!(50001))
    );
    cluster.kill_9_everything();
}

#[test]
fn contexts_keep_their_schemas_apart() {
    let budget = (BUDGET_MIB << 20).to_string();
    let options = Options::smallest().with_setting("CHRONIK_GATEWAY_MEMORY_BUDGET_BYTES", &budget);
    let mut cluster = Cluster::start_with("registry-contexts", options);
    let api = Api::of(&cluster, None);
    // Ids still start at 1 after another topic was deleted.
    Records::create(&cluster, "deleted", 1, json!({}));
    Operator::of(&cluster).chronik("topic delete deleted --yes");
    api.expect(
        "POST /subjects/t-value/versions",
        &schema("\"int\""),
        &json!({"id": 1}),
    );
    contexts_and_metadata_select_schemas(&api);
    records_have_the_schemas_of_their_topics_context(&cluster, &api);
    api.send("PUT /imported-ids", &json!({"highest": 700_000}));
    api.expect(
        "POST /subjects/new/versions",
        &schema("\"double\""),
        &json!({"id": 800_001}),
    );
    a_version_inherits_what_its_request_leaves_out(&api);
    only_an_unchecked_request_skips_the_level(&api);
    refusals_begin_with_confluents_words(&api);
    many_unicode_patterns_fit_the_budget(&cluster, &api);
    cluster.assert_no_panic();
    cluster.stop();
}

fn an_empty_registry_has_no_topic(cluster: &Cluster, api: &Api) {
    api.expect("GET /subjects", &Value::Null, &json!([]));
    api.expect("GET /schemas/ids/1", &Value::Null, &error(40403));
    api.expect("POST /subjects/s/versions", &schema("{"), &error(42201));
    assert!(cluster.rest().partitions("_schemas").is_err());
}

#[rustfmt::skip]
fn routes_respond_as_confluents(api: &Api) {
    let (none, int, long) = (Value::Null, schema("\"int\""), schema("\"long\""));
    // The MD5 of the text.
    let guid = "ef524ea1-b91e-7317-3d93-8ade36c1db32";
    let steps = [
        ("POST /subjects/t-value/versions?normalize=False&subject=", &int, json!({"id": 1, "guid": guid})),
        ("POST /subjects/t-value/versions", &long, json!({"id": 2, "version": 2})),
        ("POST /subjects/t-value/versions", &schema("\"string\""), error(409)),
        ("POST /compatibility/subjects/t-value/versions/1", &long, json!({"is_compatible": true})),
        ("POST /compatibility/subjects/t-value/versions", &schema("\"null\""), json!({"is_compatible": false})),
        ("POST /subjects/a%2Fb/versions", &int, json!({"id": 1, "subject": "a/b"})),
        ("POST /subjects/t-value", &schema(r#"{"type": "int"}"#), json!({"version": 1})),
        ("POST /subjects/t-value", &schema("\"null\""), error(40403)),
        ("POST /subjects/:.__GLOBAL:s/versions", &int, error(42208)),
        ("POST /subjects/s/versions", &schema(&" ".repeat(2 << 20)), error(42209)),
        ("GET /subjects", &none, json!(["a/b", "t-value"])),
        ("GET /subjects?offset=1&limit=-1", &none, json!(["t-value"])),
        ("GET /subjects/t-value/versions/-1", &none, json!({"schema": "\"long\"", "schemaType": "AVRO"})),
        ("GET /subjects/t-value/versions/1/schema", &none, json!("int")),
        ("GET /subjects/t-value/versions/3", &none, error(40402)),
        ("GET /subjects/t-value/versions/0", &none, error(42202)),
        ("GET /subjects/other/versions", &none, error(40401)),
        (&format!("GET /schemas/guids/{guid}"), &none, json!({"id": 1})),
        ("GET /schemas/ids/1/subjects", &none, json!(["a/b", "t-value"])),
        ("GET /config/a%2Fb", &none, error(40408)),
        ("GET /config?requires=write", &none, json!({"compatibilityLevel": "BACKWARD"})),
        ("GET /config?requires=delete", &none, error(400)),
        ("PUT /config/a%2Fb", &json!({"compatibility": "full"}), json!({"compatibility": "FULL"})),
        ("PUT /config/a%2Fb", &json!({"compatibility": "some"}), error(42203)),
        ("PUT /config/a%2Fb", &json!({"alias": "t-value"}), error(42203)),
        ("PUT /config", &json!({"compatibility": "FULL", "compatibilityPolicy": "LENIENT"}), error(42203)),
        ("PUT /config", &json!({"compatibility": "FULL", "validateFields": true}), error(42203)),
        ("POST /compatibility/subjects/t-value/versions/", &long, json!({"is_compatible": true})),
        ("GET /config/a%2Fb/", &none, json!({"compatibilityLevel": "FULL"})),
        ("PUT /mode/a%2Fb", &json!({"mode": "READONLY"}), json!({"mode": "READONLY"})),
        ("DELETE /subjects/a%2Fb", &none, error(42205)),
        ("DELETE /mode/a%2Fb", &none, json!({"mode": "READONLY"})),
        ("DELETE /subjects/t-value?latestVersion=1&versionCount=2", &none, error(409)),
        ("DELETE /subjects/t-value?latestVersion=2&versionCount=1", &none, error(409)),
        ("DELETE /subjects/t-value?latestVersion=last", &none, error(400)),
        ("DELETE /subjects/a%2Fb?latestVersion=1&versionCount=1", &none, json!([1])),
        ("DELETE /subjects/a%2Fb?permanent=true&versionCount=0", &none, error(409)),
        ("GET /subjects?deletedOnly=true", &none, json!(["a/b"])),
        ("GET /config/a%2Fb?defaultToGlobal=true", &none, json!({"compatibilityLevel": "BACKWARD"})),
        ("GET /associations/resources/-/t", &none, json!([])),
        ("GET /exporters", &none, error(404)),
        ("PUT /subjects", &none, error(405)),
    ];
    for (request, body, wanted) in steps {
        api.expect(request, body, &wanted);
    }
}

#[rustfmt::skip]
fn contexts_and_metadata_select_schemas(api: &Api) {
    let none = Value::Null;
    let major = |text: &str, major: &str| json!({"schema": text, "metadata": {"properties": {"major": major}}});
    let mut as_read_by_python = major("\"string\"", "1");
    as_read_by_python["metadata"]["sensitive"] = json!([]);
    let number = |most: &str| json!({"schemaType": "JSON", "schema": format!(r#"{{"maximum": {most}}}"#)});
    let imported = json!({"schema": "\"float\"", "id": 1, "version": 1});
    let steps = [
        ("PUT /mode/:.eu:", &json!({"mode": "IMPORT"}), json!({"mode": "IMPORT"})),
        ("POST /contexts/.eu/subjects/t-value/versions", &imported, json!({"id": 1})),
        ("DELETE /mode/:.eu:", &none, json!({"mode": "IMPORT"})),
        ("GET /contexts", &none, json!([".", ".eu"])),
        ("GET /schemas/ids/1", &none, json!({"schema": "\"int\""})),
        ("GET /schemas/ids/1?subject=:.eu:t-value", &none, json!({"schema": "\"float\""})),
        ("GET /contexts/.eu/schemas/ids/1", &none, json!({"schema": "\"float\""})),
        ("GET /subjects?subjectPrefix=:.eu:", &none, json!([":.eu:t-value"])),
        ("PUT /config/:.eu:", &json!({"compatibility": "NONE"}), json!({"compatibility": "NONE"})),
        ("POST /subjects/:.eu:t-value/versions", &major("\"string\"", "1"), json!({"id": 100_002})),
        ("POST /subjects/:.eu:t-value/versions", &major("\"null\"", "2"), json!({"version": 3})),
        ("GET /schemas/ids/100002?subject=:.eu:t-value", &none, json!({"subject": ":.eu:t-value", "version": 2})),
        ("POST /subjects/:.eu:t-value", &as_read_by_python, json!({"version": 2})),
        ("POST /subjects/number/versions", &number("1000.0"), json!({"version": 1})),
        ("POST /subjects/number", &number("1e3"), json!({"version": 1})),
        ("GET /subjects/:.eu:t-value/metadata?key=major&value=1", &none, json!({"version": 2})),
        ("GET /subjects/:.eu:t-value/metadata?key=major&value=3", &none, error(40403)),
    ];
    for (request, body, wanted) in steps {
        api.expect(request, body, &wanted);
    }
}

#[rustfmt::skip]
fn a_version_inherits_what_its_request_leaves_out(api: &Api) {
    let references = json!([{"name": "n", "subject": "number", "version": 1}]);
    let first = json!({"schemaType": "JSON", "schema": r#"{"$ref":"n"}"#, "references": references});
    let tag = json!({"metadata": {"properties": {"major": "1"}}});
    let rules = json!({"ruleSet": {"domainRules": [{"name": "r"}]}});
    let version = |number: u32| {
        let mut version = first.clone();
        (version["version"], version["metadata"]) = (number.into(), tag["metadata"].clone());
        version
    };
    let register = "POST /subjects/tagged/versions";
    let steps = [
        (register, &tag, error(42201)),
        (register, &first, json!({"version": 1})),
        (register, &json!({"scheme": "{}"}), error(42201)),
        (register, &json!({"id": 77, "metadata": tag["metadata"]}), error(42201)),
        ("POST /compatibility/subjects/tagged/versions", &tag, json!({"is_compatible": true})),
        (register, &tag, version(2)),
        (register, &tag, version(2)),
        (register, &rules, version(3)),
        ("POST /subjects/tagged", &rules, version(3)),
    ];
    for (request, body, wanted) in steps {
        api.expect(request, body, &wanted);
    }
}

fn only_an_unchecked_request_skips_the_level(api: &Api) {
    let register = "POST /subjects/new/versions";
    let unchecked = format!("{register}?unchecked=true");
    api.expect(&unchecked, &schema("\"string\""), &json!({"version": 2}));
    api.expect(&unchecked, &schema("\"unknown\""), &error(42201));
    api.expect(register, &schema("\"int\""), &error(409));
}

#[rustfmt::skip]
fn refusals_begin_with_confluents_words(api: &Api) {
    let (none, int) = (Value::Null, schema("\"int\""));
    api.send("PUT /mode/frozen", &json!({"mode": "READONLY"}));
    for (request, body, words) in [
        ("POST /subjects/frozen/versions", &int, "Subject frozen is in read-only mode"),
        ("PUT /config/new", &json!({"compatibility": "some"}), "Invalid compatibility level."),
        ("GET /subjects/new/versions/0", &none, "The specified version '0' is not a valid version id."),
        ("GET /subjects/x/versions", &none, "Subject 'x' not found."),
        ("GET /subjects/new/versions/9", &none, "Version 9 not found."),
        ("GET /schemas/ids/77", &none, "Schema 77 not found"),
        ("POST /subjects/new", &int, "Schema not found"),
        ("POST /subjects/new/versions", &schema("{"), "Invalid schema"),
        ("POST /subjects/new/versions", &int, "Schema being registered is incompatible with an earlier schema"),
        ("DELETE /subjects/new?permanent=true", &none, "Subject 'new' was not deleted first"),
        ("DELETE /subjects/number", &none, "One or more references exist to the schema"),
    ] {
        let response = api.send(request, body);
        assert!(response["message"].as_str().is_some_and(|text| text.starts_with(words)), "{request}: {response}");
    }
}

fn many_unicode_patterns_fit_the_budget(cluster: &Cluster, api: &Api) {
    api.send("PUT /mode/people-value", &json!({"mode": "IMPORT"}));
    let record_with_new_schema = |number: u32| {
        // No two schemas have the same pattern.
        let name =
            |most: u32| json!({"pattern": format!(r"^[\p{{L}} .'-]{{1,{most}}}(#{number})?$")});
        let text = json!({"properties": {"first": name(80), "last": name(100), "city": name(60)}});
        // The bytes of this id are ASCII, so the record can be sent as text.
        let id: u32 = (32 << 16) + ((number / 100) << 8) + number % 100;
        let body = json!({"schemaType": "JSON", "schema": text.to_string(), "id": id});
        api.expect(
            "POST /subjects/people-value/versions",
            &body,
            &json!({"id": id}),
        );
        let id = String::from_iter(id.to_be_bytes().map(char::from));
        let value = json!({"first": "Zoë", "last": "O'Neill", "city": "東京"});
        json!({"value": format!("\0{id}{value}")})
    };
    let configs = json!({"value.payload.validation": "true"});
    let topic = Records::create(cluster, "people", 1, configs);
    let pid = cluster.service("gateway-1").process.pid;
    let before_mib = peak_memory_mib(pid);
    for records in Vec::from_iter((0..400).map(record_with_new_schema)).chunks(20) {
        topic.write("none", records);
    }
    let peak_mib = peak_memory_mib(pid);
    report(&format!(
        "400 schemas took the gateway from {before_mib:.0} to {peak_mib:.0} MiB"
    ));
    assert!(peak_mib < f64::from(BUDGET_MIB), "{peak_mib} MiB");
}

fn records_have_the_schemas_of_their_topics_context(cluster: &Cluster, api: &Api) {
    api.send("POST /subjects/regional-value/versions", &schema("\"int\""));
    api.send(
        "POST /subjects/:.eu:regional-value/versions",
        &schema("\"string\""),
    );
    let configs = json!({"confluent.schema.validation.context.name": "eu", "value.payload.validation": "true"});
    Records::create(cluster, "regional", 1, configs);
    let (operator, line) = (
        Operator::of(cluster),
        "topic produce regional --value-format registry --value",
    );
    operator.chronik(&format!("{line} \"seven\""));
    assert!(!operator.run(&format!("{line} 7")).success);
}

#[rustfmt::skip]
fn acls_of_topics_decide(cluster: &Cluster, admin: &Api) {
    admin.expect("POST /subjects/secret-value/versions", &schema("\"bytes\""), &json!({"id": 3}));
    let login = cluster.create_user("writer", Some("operate"));
    let writer = Api::of(cluster, Some(&login));
    cluster.add_acl("--user writer --producer --topic t");
    wait_for("the ACL", DEADLINE, || {
        let subjects = writer.send("GET /subjects", &Value::Null);
        holds(subjects == json!(["t-value"]), subjects)
    });
    let (none, level) = (Value::Null, |name| json!({"compatibility": name}));
    let borrowing = json!({"schema": "\"int\"", "references": [{"name": "n", "subject": "secret-value", "version": 1}]});
    let steps = [
        ("POST /subjects/t-key/versions", &schema("\"int\""), json!({"id": 1})),
        ("PUT /config/t-key", &level("BACKWARD"), level("BACKWARD")),
        ("GET /schemas/ids/1/subjects?deleted=true", &none, json!(["t-key", "t-value"])),
        ("GET /schemas?subjectPrefix=secret", &none, json!([])),
        ("PUT /config/t-key", &level("NONE"), error(40301)),
        ("PUT /config", &level("NONE"), error(40301)),
        ("POST /subjects/t-key/versions?unchecked=true", &schema("\"string\""), error(40301)),
        ("PUT /mode/t-key", &json!({"mode": "IMPORT"}), error(40301)),
        ("DELETE /subjects/t-key", &none, error(40301)),
        ("POST /subjects/u-key/versions", &schema("\"int\""), error(40301)),
        ("POST /subjects/t-key/versions", &borrowing, error(40301)),
        ("GET /schemas/ids/3", &none, error(40301)),
        ("POST /subjects/t-key/versions", &json!({"schema": "\"long\"", "id": 77}), error(40301)),
        ("PUT /config", &json!({"unknown": vec![[0]; 10_000]}), error(42209)),
    ];
    for (request, body, wanted) in steps {
        writer.expect(request, body, &wanted);
    }
    assert_eq!(Api(writer.0.anonymous()).send_once("GET /subjects", &none).status, 401);
    wait_for("the registration in the audit log", DEADLINE, || {
        let lines = cluster.audit_log("gateway-1");
        let resource = r#"/registry/subjects/secret-value/versions {"id":3,"version":1}"#;
        let is_denial = |line: &Value| line["action"] == "SchemaRegistry" && line["outcome"] == "denied";
        holds(lines.iter().any(|line| line["resource"] == resource) && lines.iter().any(is_denial), json!(lines))
    });
    record_tools_hide_what_the_registry_hides(cluster, &login);
}

fn record_tools_hide_what_the_registry_hides(cluster: &Cluster, login: &Login) {
    let admin = Records::create(cluster, "own", 1, json!({}));
    // The id 3, and no bytes.
    admin.write("none", &[json!({"value_base64": "AAAAAAM="})]);
    cluster.add_acl("--user writer --operation read --operation write --topic own");
    let own = Records::of(cluster, "own", Some(login));
    let request = json!({"records": [{"value": "\"\""}], "value_schema": {"id": 3}});
    wait_for("the refusal of the schema", DEADLINE, || {
        let response = own.post("", &request).body.to_string();
        holds(
            response.contains("in no subject that the user may"),
            response,
        )
    });
    let schema =
        |records: &Records| records.all(json!({"from": "oldest"}))[0]["value"]["schema"].clone();
    assert_eq!(schema(&admin)["json"], "\"\"");
    assert!(schema(&own)["json"].is_null());
}

fn records_are_validated(cluster: &Cluster) {
    let topic = Records::create(cluster, "t", 1, json!({"value.payload.validation": "true"}));
    // The id 1, and the number 1. The second record lacks the number.
    topic.write("zstd", &[json!({"value_base64": "AAAAAAEC"})]);
    let refused = topic.post("", &json!({"records": [{"value_base64": "AAAAAAE="}]}));
    let refused = refused.body.to_string();
    assert!(refused.contains("does not fit the schema 1"), "{refused}");
    let stored = topic.all(json!({"from": "oldest"}));
    assert_eq!(
        json!(
            stored
                .iter()
                .map(|one| &one["value"]["schema"]["json"])
                .collect::<Vec<_>>()
        ),
        json!(["1"])
    );

    Operator::of(cluster).chronik("topic alter-config _schemas --set schema.registry.store=false");
    let schemas = Records::of(cluster, "_schemas", cluster.login());
    wait_for("a record of another writer", DEADLINE, || {
        let response = schemas
            .post("", &json!({"records": [{"key": "k", "value": "v"}]}))
            .body;
        holds(response["results"][0]["outcome"] == "written", response)
    });
    let admin = Api::of(cluster, cluster.login());
    admin.expect("GET /mode", &Value::Null, &json!({"mode": "READONLY"}));
    admin.expect(
        "POST /subjects/new/versions",
        &schema("\"int\""),
        &error(42205),
    );
    cluster.expect_metrics(
        "gateway",
        "registry_schemas = 3; registry_size_bytes > 0; registry_changes_total = 9; \
         registry_unusable_records_total = 1; validation_accepted_records_total = 1; \
         validation_invalid_records_total = 1",
    );
}
