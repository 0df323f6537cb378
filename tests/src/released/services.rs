//! Lists the interfaces of a running cluster: metrics, Kafka APIs, and the REST API with the fields of its responses.

use std::collections::BTreeSet;
use std::ops::AddAssign as _;
use std::time::Duration;

use serde_json::Value;

use super::requests::{Sequence, api_versions, batch, produce};
use crate::cluster::Cluster;
use crate::rest::Rest;
use crate::tools::{kcat, run};

const DEADLINE: Duration = Duration::from_secs(60);

/// Routes that only read. Their responses are recorded.
pub const RECORDED_ROUTES: &[&str] = &[
    "/v1/cluster",
    "/v1/cluster/settings",
    "/v1/controllers",
    "/v1/brokers",
    "/v1/brokers/1",
    "/v1/brokers/1/drain",
    "/v1/gateways",
    "/v1/topics",
    "/v1/topics/plain",
    "/v1/partitions",
    "/v1/reassignments",
    "/v1/cluster/health",
    "/v1/cluster/upgrade",
    "/v1/topics/plain/configs",
    "/v1/topics/plain/offsets",
    "/v1/groups",
    "/v1/groups/readers",
    "/v1/groups/workers/configs",
    "/v1/transactions/open",
    "/v1/users",
    "/v1/acls",
    "/v1/quotas",
    "/v1/recovery/partitions",
    "/v1/recovery/kept-logs",
    "/v1/recovery/topics",
    "/v1/group-roles",
    "/v1/tier",
    "/v1/tier/check",
];
const SCHEMA_DEPTH_MAX: usize = 8;

/// A line for each metric of each service, with its type and labels.
pub fn metrics(cluster: &Cluster) -> BTreeSet<String> {
    make_errors(cluster);
    let mut lines = BTreeSet::new();
    for service in cluster.services() {
        let role = service.name.split('-').next().unwrap_or_default();
        let text = Rest::new(vec![service.http.clone()]).text("/metrics");
        let text = text.unwrap_or_else(|error| panic!("{}: {error}", service.name));
        for line in text.lines() {
            if let Some(metric) = line.strip_prefix("# TYPE ") {
                lines.insert(format!("{role} {metric}"));
            } else if !line.starts_with('#') {
                lines.extend(labels(line).map(|(name, label)| format!("{role} {name} {label}=")));
            }
        }
    }
    lines
}

/// A line for each metric in a `deploy/monitoring/metrics.txt`, for each of its labels, and for each listed value.
/// That file also has the metrics that appear only with some settings, or after some event.
pub fn listed_metrics(list: &str) -> BTreeSet<String> {
    let (mut lines, mut services) = (BTreeSet::new(), "");
    for line in list.lines().filter(|line| !line.starts_with('#')) {
        let Some((metric, _help)) = line.split_once(": ") else {
            services = line;
            continue;
        };
        let (series, kind) = metric.rsplit_once(' ').expect("a name and a type");
        let mut parts = series.trim_end_matches('}').split(['{', ',']);
        let name = format!("{services} {}", parts.next().unwrap_or_default());
        lines.insert(format!("{name} {kind}"));
        for label in parts {
            let (label, values) = label.split_once('=').unwrap_or((label, ""));
            lines.insert(format!("{name} {label}="));
            lines.extend(
                values
                    .split('|')
                    .map(|value| format!("{name} {label}={value}")),
            );
        }
    }
    lines
}

/// Causes some errors: a metric that counts errors appears only after the first one.
fn make_errors(cluster: &Cluster) {
    let mut damaged = batch(&["damaged"], 0, Sequence::NONE);
    damaged.last_mut().expect("it is not empty").add_assign(1);
    let produced = produce(&cluster.kafka()[0], "plain", 0, &damaged);
    assert!(produced.is_err(), "a damaged batch was taken");
    let (bootstrap, beyond_end) = (cluster.bootstrap(), "1000000");
    let mut consume = kcat(&["-C", "-e", "-t", "plain", "-p", "0", "-o", beyond_end]);
    run(consume.args(["-b", &bootstrap]), "", DEADLINE);
}

/// Each label of a sample, with the name of its metric.
fn labels(sample: &str) -> impl Iterator<Item = (&str, &str)> {
    let (name, rest) = sample.split_once('{').unwrap_or((sample, ""));
    let (labels, _) = rest.rsplit_once('}').unwrap_or_default();
    // In `a="x",b="y"`, a label's name ends before `="` and begins after the last comma before that.
    let names = labels
        .split("=\"")
        .map(|piece| piece.rsplit(',').next().unwrap_or(piece));
    let count = labels.matches("=\"").count();
    names.take(count).map(move |label| (name, label))
}

/// API key, lowest version and highest version of every API.
pub fn kafka_apis(cluster: &Cluster) -> Vec<(i16, i16, i16)> {
    let offered = api_versions(&cluster.kafka()[0]);
    offered.unwrap_or_else(|refused| panic!("ApiVersions: {refused}"))
}

/// A line for each route, each parameter, and each field of requests and responses, from `/openapi.json`.
pub fn rest_api(rest: &Rest) -> BTreeSet<String> {
    let document = rest.get("/openapi.json").expect("the description");
    let mut lines = BTreeSet::new();
    for (path, route) in members(&document["paths"]) {
        for (method, operation) in members(route) {
            let name = format!("{} {path}", method.to_uppercase());
            lines.insert(name.clone());
            for parameter in operation["parameters"].as_array().into_iter().flatten() {
                let parameter = parameter["name"].as_str().unwrap_or_default();
                lines.insert(format!("{name} parameter {parameter}"));
            }
            let body = &operation["requestBody"];
            fields_of(&document, body, &format!("{name} takes"), &mut lines);
            for (status, response) in members(&operation["responses"]) {
                lines.insert(format!("{name} answers {status}"));
                let prefix = format!("{name} answers {status} with");
                fields_of(&document, response, &prefix, &mut lines);
            }
        }
    }
    lines
}

fn members(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

fn fields_of(document: &Value, body: &Value, prefix: &str, lines: &mut BTreeSet<String>) {
    for (_, content) in members(&body["content"]) {
        add_schema(document, &content["schema"], prefix, " ", 0, lines);
    }
}

fn add_schema(
    document: &Value,
    schema: &Value,
    prefix: &str,
    path: &str,
    depth: usize,
    lines: &mut BTreeSet<String>,
) {
    if depth > SCHEMA_DEPTH_MAX {
        return;
    }
    if let Some(reference) = schema["$ref"].as_str() {
        let found = document.pointer(reference.trim_start_matches('#'));
        let found = found.unwrap_or(&Value::Null);
        return add_schema(document, found, prefix, path, depth + 1, lines);
    }
    for all in ["allOf", "oneOf", "anyOf"] {
        for part in schema[all].as_array().into_iter().flatten() {
            add_schema(document, part, prefix, path, depth + 1, lines);
        }
    }
    if schema["items"].is_object() {
        let path = format!("{path}[]");
        add_schema(document, &schema["items"], prefix, &path, depth + 1, lines);
    }
    for value in schema["enum"].as_array().into_iter().flatten() {
        lines.insert(format!("{prefix}{path} = {value}"));
    }
    for (name, field) in members(&schema["properties"]) {
        let path = match path {
            " " => format!(" {name}"),
            _ => format!("{path}.{name}"),
        };
        lines.insert(format!("{prefix}{path}"));
        add_schema(document, field, prefix, &path, depth + 1, lines);
    }
}

/// A line for each field of real responses, with the type of its value. A null value gives no line, since it fits any
/// type.
pub fn rest_response_shapes(rest: &Rest, routes: &[&str]) -> BTreeSet<String> {
    let mut lines = BTreeSet::new();
    for route in routes {
        let response = rest.get(route).unwrap_or_else(|error| panic!("{error}"));
        add_shape(&response, &format!("GET {route} gives"), "", &mut lines);
    }
    lines
}

fn add_shape(value: &Value, prefix: &str, path: &str, lines: &mut BTreeSet<String>) {
    let kind = match value {
        Value::Null => return,
        Value::Bool(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(items) => {
            for item in items {
                add_shape(item, prefix, &format!("{path}[]"), lines);
            }
            "list"
        }
        Value::Object(members) => {
            for (name, member) in members {
                add_shape(member, prefix, &format!("{path}.{name}"), lines);
            }
            "object"
        }
    };
    lines.insert(format!("{prefix} {path}: {kind}"));
}
