//! The web console in Chromium, against secured clusters. The steps and their assertions are in `console/test/`.

use std::time::Duration;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::console::{node, run_steps, run_steps_with};
use chronik_tests::rest::Rest;
use chronik_tests::wait::wait_for;
use chronik_tests::{numbered, tools};
use serde_json::json;

const DEADLINE: Duration = Duration::from_secs(300);

fn assert_steps_pass(name: &str, options: Options) {
    let mut command = node("test/run.js");
    command.envs(options.environment.clone());
    let options = options
        .with_setting("CHRONIK_CONTROLLER_SAMPLE_INTERVAL_MS", 1000)
        .with_setting(
            "CHRONIK_BROKER_CONSUMER_GROUPS__INITIAL_REBALANCE_DELAY_MS",
            0,
        );
    let mut cluster = Cluster::start_with(&format!("console-{name}"), options);
    run_steps(name, command, &mut cluster);
}

#[test]
fn an_operator_finds_a_record_resets_a_group_and_sees_a_broker_return() {
    let bucket = tempfile::tempdir().expect("the temporary folder is writable");
    let url = format!("file://{}", bucket.path().display());
    let options = Options {
        brokers: 3,
        ..Options::secure()
    };
    let settings = [
        ("BROKER_BUCKET__URL", &*url),
        ("CONTROLLER_BUCKET__URL", &*url),
    ];
    assert_steps_pass("operate", options.with_settings("CHRONIK_", &settings));
}

#[test]
fn markup_stays_text_and_numbers_stay_exact() {
    // The built-in registry of another cluster is this one's outside registry.
    let mut registry = Cluster::start_with("console-registry", Options::smallest());
    let url = format!("{}/registry", registry.console_url());
    let options = Options::secure().with_setting("CHRONIK_GATEWAY_SCHEMA_REGISTRY__URL", url);
    assert_steps_pass("fidelity", options);
    registry.stop();
}

#[test]
fn roles_keyboard_schemas_themes_and_narrow_screens_work() {
    assert_steps_pass("access", Options::secure());
}

#[test]
fn a_mirror_is_created_switched_and_deleted() {
    let mut command = node("test/run.js");
    let mut cluster = Cluster::start_with("console-mirrors", Options::secure());
    let mut source = cluster.start_another("console-source", Options::smallest());
    for topic in ["orders", "prices"] {
        source.rest().create_topic(topic, 1, 1, json!({}));
    }
    source.wait_until_spread();
    numbered::write(&source, "orders", 0, 3);
    command.env("CHRONIK_TEST_SOURCE", source.bootstrap());
    run_steps_with("mirrors", command, &mut cluster, |order| match order {
        ["source", "down"] => source.kill_9("gateway-1"),
        ["source", "up"] => {
            source.start_service("gateway-1");
            source.wait_until_ready("gateway-1", DEADLINE);
            numbered::write(&source, "orders", 3, 2);
        }
        _ => panic!("unknown order: {order:?}"),
    });
}

#[test]
fn iceberg_tables_show_their_lag() {
    assert_steps_pass("iceberg", Options::secure());
}

#[test]
fn the_consoles_types_match_the_api() {
    let mut cluster = Cluster::start_with("console-types", Options::smallest());
    let gateway = Rest::new(vec![cluster.console_url().replace("http://", "")]);
    let api = wait_for("the description", DEADLINE, || gateway.get("/openapi.json"));
    let check = tools::run(node("types.js").arg("--check"), &api.to_string(), DEADLINE);
    assert!(check.success, "{}", check.stderr);
    cluster.assert_sound();
    cluster.stop();
}
