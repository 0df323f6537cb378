//! Tests of `environment`.

use serde::{Deserialize, Serialize};

use super::*;
use crate::config::load_from;

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields, default)]
struct Sample {
    title: String,
    rack: Option<String>,
    broker_id: i32,
    reserve_bytes: Option<u64>,
    enable: bool,
    controllers: Vec<String>,
    limits: Limits,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields, default)]
struct Limits {
    connections_max: usize,
    ratio: f64,
}

const PREFIX: &str = "CHRONIK_BROKER_";

fn owned(variables: &[(&str, &str)]) -> Vec<EnvVariable> {
    let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
    variables.iter().map(owned).collect()
}

fn load(variables: &[(&str, &str)]) -> Result<Sample, String> {
    load_from(None, PREFIX, &owned(variables)).map_err(|error| error.to_string())
}

#[test]
fn a_string_setting_may_look_like_another_type() {
    for text in [
        "1",
        "1.5",
        "-3",
        "true",
        "[a, b]",
        "{a=b}",
        "[::1]:7101",
        "a,b",
        "007",
    ] {
        let sample = load(&[
            ("CHRONIK_BROKER_RACK", text),
            ("CHRONIK_BROKER_TITLE", text),
        ])
        .unwrap();
        assert_eq!(sample.rack.as_deref(), Some(text));
        assert_eq!(sample.title, text);
    }
    // Files from Windows end lines like this, and quotes are not part of a value.
    for text in ["1\r", " 1 ", "\"1\""] {
        let sample = load(&[("CHRONIK_BROKER_RACK", text)]).unwrap();
        assert_eq!(sample.rack.as_deref(), Some("1"), "{text:?}");
    }
}

#[test]
fn other_settings_are_parsed_by_their_type() {
    let sample = load(&[
        ("CHRONIK_BROKER_BROKER_ID", "7"),
        ("CHRONIK_BROKER_RESERVE_BYTES", "134217728"),
        ("chronik_broker_enable", "true"),
        ("CHRONIK_BROKER_LIMITS__CONNECTIONS_MAX", "5"),
        ("CHRONIK_BROKER_LIMITS__RATIO", "1"),
        ("OTHER_NAME", "x"),
    ]);
    let limits = Limits {
        connections_max: 5,
        ratio: 1.0,
    };
    let expected = Sample {
        broker_id: 7,
        reserve_bytes: Some(134_217_728),
        enable: true,
        limits,
        ..Sample::default()
    };
    assert_eq!(sample, Ok(expected));
}

#[test]
fn a_list_can_omit_its_brackets() {
    for (text, expected) in [
        ("[\"c1:7001\", \"c2:7001\"]", vec!["c1:7001", "c2:7001"]),
        ("c1:7001, c2:7001", vec!["c1:7001", "c2:7001"]),
        ("c1:7001", vec!["c1:7001"]),
        ("[::1]:7001", vec!["[::1]:7001"]),
        ("", vec![]),
    ] {
        let sample = load(&[("CHRONIK_BROKER_CONTROLLERS", text)]).unwrap();
        assert_eq!(sample.controllers, expected, "{text}");
    }
}

#[test]
fn an_empty_variable_unsets_an_optional_setting() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("broker.toml");
    std::fs::write(&file, "rack = \"a\"\nreserve-bytes = 1\n").unwrap();
    let variables = owned(&[
        ("CHRONIK_BROKER_RACK", ""),
        ("CHRONIK_BROKER_RESERVE_BYTES", ""),
    ]);
    let sample: Sample = load_from(Some(&file), PREFIX, &variables).unwrap();
    assert_eq!((sample.rack, sample.reserve_bytes), (None, None));
}

#[test]
fn errors_name_unknown_and_invalid_variables() {
    for (name, value, part) in [
        ("CHRONIK_BROKER_RAKC", "a", "there is no setting 'rakc'"),
        ("CHRONIK_BROKER_LIMITS__MAX", "a", "'limits.max'"),
        ("CHRONIK_BROKER___RACK", "a", "there is no setting"),
        (
            "CHRONIK_BROKER_BROKER_ID",
            "one",
            "broker-id must be a whole number",
        ),
        (
            "CHRONIK_BROKER_BROKER_ID",
            "",
            "broker-id must be a whole number",
        ),
        (
            "CHRONIK_BROKER_ENABLE",
            "yes",
            "enable must be true or false, not 'yes'",
        ),
    ] {
        let error = load(&[(name, value)]).unwrap_err();
        assert!(error.contains(name) && error.contains(part), "{error}");
    }
}

/// Variables that Kubernetes sets in every pod for Services named chronik-broker and
/// chronik-broker-metrics, and Docker for `--link chronik-broker`.
const INJECTED: &[(&str, &str)] = &[
    ("CHRONIK_BROKER_SERVICE_HOST", "10.96.0.11"),
    ("CHRONIK_BROKER_SERVICE_PORT", "7101"),
    ("CHRONIK_BROKER_SERVICE_PORT_HTTP_METRICS", "9645"),
    ("CHRONIK_BROKER_PORT", "tcp://10.96.0.11:7101"),
    ("CHRONIK_BROKER_PORT_7101_TCP", "tcp://10.96.0.11:7101"),
    ("CHRONIK_BROKER_PORT_7101_TCP_PROTO", "tcp"),
    ("CHRONIK_BROKER_PORT_7101_TCP_PORT", "7101"),
    ("CHRONIK_BROKER_PORT_7101_TCP_ADDR", "10.96.0.11"),
    ("CHRONIK_BROKER_METRICS_SERVICE_HOST", "fd00::b"),
    ("CHRONIK_BROKER_METRICS_SERVICE_PORT", "9645"),
    ("CHRONIK_BROKER_METRICS_PORT", "tcp://[fd00::b]:9645"),
    (
        "CHRONIK_BROKER_METRICS_PORT_9645_TCP",
        "tcp://[fd00::b]:9645",
    ),
    ("CHRONIK_BROKER_METRICS_PORT_9645_TCP_PROTO", "tcp"),
    ("CHRONIK_BROKER_METRICS_PORT_9645_TCP_PORT", "9645"),
    ("CHRONIK_BROKER_METRICS_PORT_9645_TCP_ADDR", "fd00::b"),
    ("CHRONIK_BROKER_NAME", "/other/chronik-broker"),
    ("CHRONIK_BROKER_ENV_JAVA_HOME", "/opt/java"),
];

#[test]
fn variables_set_by_platforms_are_ignored() {
    assert_eq!(load(INJECTED), Ok(Sample::default()));
    let names: Vec<&str> = INJECTED.iter().map(|(name, _)| *name).collect();
    assert_eq!(platform_injected_names(PREFIX, &owned(INJECTED)), names);
}

#[test]
fn variables_that_only_resemble_those_of_platforms_are_errors() {
    for (name, value) in [
        ("CHRONIK_BROKER_PORT", "7101"),
        ("CHRONIK_BROKER_SERVICE_HOST", "broker-1"),
        ("CHRONIK_BROKER_SERVICE_PORT", "tcp"),
        ("CHRONIK_BROKER_PORT_7101_TCP_HOST", "10.96.0.11"),
        ("CHRONIK_BROKER_PORT_7101_TCP", "7101"),
        ("CHRONIK_BROKER_ENV_JAVA_HOME", "/opt/java"),
        ("CHRONIK_BROKER_ENV", "production"),
    ] {
        let error = load(&[(name, value)]).unwrap_err();
        assert!(error.contains(name), "{error}");
        assert_eq!(
            platform_injected_names(PREFIX, &owned(&[(name, value)])),
            Vec::<String>::new()
        );
    }
}
