//! Does work on the control plane, and checks the traces that a collector gets of it.

use std::time::Duration;

use serde_json::{Value, json};

use crate::cluster::{Cluster, Options};
use crate::rest::Rest;
use crate::tools::{kcat, run_ok};
use crate::wait::{holds, wait_for};

const DEADLINE: Duration = Duration::from_secs(60);
const GATEWAY: &str = "POST /v1/{*path}";

/// Ids are hexadecimal. A root has an empty parent.
#[derive(Debug, Clone)]
pub struct Span {
    pub trace: String,
    pub id: String,
    pub parent: String,
    pub name: String,
    pub events: Vec<String>,
}

/// Returns at least all spans of the traces in which the service has a span of this name.
pub type SpanSearch<'a> = &'a dyn Fn(&str, &str) -> Result<Vec<Span>, String>;

/// Starts a cluster that exports to `endpoint`, and checks a creation, a move, an upload and the exemplars.
pub fn check_control_plane(name: &str, endpoint: &str, search: SpanSearch<'_>) {
    let bucket = tempfile::tempdir().expect("the temporary folder is writable");
    let url = format!("file://{}", bucket.path().display());
    let options = Options {
        otlp_endpoint: Some(endpoint.to_owned()),
        trace_sample_ratio: Some(1.0),
        ..Options::default()
    };
    let options = options
        .with_setting("OTEL_BSP_SCHEDULE_DELAY", 100)
        .with_setting("CHRONIK_GATEWAY_TELEMETRY__LOG_FILTER", "warn")
        .with_settings(
            "CHRONIK_",
            &[
                ("CONTROLLER_BUCKET__URL", &url),
                ("BROKER_BUCKET__URL", &url),
            ],
        )
        .with_settings(
            "CHRONIK_BROKER_TIER__",
            &[("CHECK_INTERVAL_MS", "100"), ("UPLOAD_AFTER_MS", "100")],
        );
    let cluster = Cluster::start_with(name, options);
    let gateway = Rest::at_url(&cluster.console_url());
    let post = |path: &str, trace: &str, body: Value| {
        let header = format!("00-{trace}-b7ad6b7169203331-01");
        let reply = gateway.exchange(
            &format!("POST {path}"),
            &[("traceparent", &header)],
            Some(body),
        );
        assert!(reply.status < 300, "{reply:?}");
    };
    wait_for_chain(
        search,
        "controller",
        None,
        &["controller.take_over", "raft.propose", "raft.apply"],
    );

    let (creation, movement) = ("c".repeat(32), "d".repeat(32));
    let configs = json!({"remote.storage.enable": "true"});
    post(
        "/v1/topics",
        &creation,
        json!({"name": "traced", "assignments": [[1, 2]], "configs": configs}),
    );
    let mut chain = vec![
        GATEWAY,
        "POST /v1/topics",
        "controller.create_topics",
        "raft.propose",
        "raft.apply",
    ];
    chain.extend(["broker.reconcile", "broker.election"]);
    let spans = wait_for_chain(search, "broker", Some(&creation), &chain);
    assert!(
        spans
            .iter()
            .any(|span| span.events.iter().any(|event| event == "replicas opened")),
        "{spans:?}"
    );

    let bootstrap = cluster.bootstrap();
    run_ok(
        &mut kcat(&["-P", "-b", &bootstrap, "-t", "traced"]),
        "a record\n",
        DEADLINE,
    );
    run_ok(
        &mut kcat(&["-C", "-b", &bootstrap, "-t", "traced", "-c", "1"]),
        "",
        DEADLINE,
    );
    for part in ["tier.write_segment", "tier.write_manifest"] {
        wait_for_chain(search, "broker", None, &["tier.upload", part]);
    }
    check_exemplars(&cluster, search);

    post(
        "/v1/reassignments",
        &movement,
        json!({"partitions": [{"topic": "traced", "partition": 0, "replicas": [3]}]}),
    );
    wait_for_chain(
        search,
        "broker",
        Some(&movement),
        &[GATEWAY, "broker.reconcile", "broker.change_voters"],
    );
    wait_for_chain(search, "broker", None, &["broker.hand_over"]);
    assert!(
        !cluster.log("broker-1").contains("otel."),
        "sampling has changed the log lines"
    );
    cluster.assert_no_panic();
}

/// Waits for a span of `service` with the last name, whose ancestors include the other names in this order.
fn wait_for_chain(
    search: SpanSearch<'_>,
    service: &str,
    trace: Option<&str>,
    chain: &[&str],
) -> Vec<Span> {
    wait_for(&chain.join(" > "), DEADLINE, || {
        let mut spans = search(service, chain[chain.len() - 1])?;
        spans.retain(|span| trace.is_none_or(|trace| span.trace == trace));
        let is_found = spans.iter().any(|last| {
            let mut line = std::iter::successors(Some(last), |child| {
                spans.iter().find(|one| one.id == child.parent)
            });
            chain
                .iter()
                .rev()
                .all(|name| line.any(|span| span.name == *name))
        });
        let names = Vec::from_iter(spans.iter().map(|span| &span.name));
        holds(is_found, format!("only {names:?}")).map(|()| spans)
    })
}

fn check_exemplars(cluster: &Cluster, search: SpanSearch<'_>) {
    for (role, metric, span) in [
        ("gateway", "request_duration", "kafka.Produce"),
        ("gateway", "request_duration", "kafka.Fetch"),
        ("gateway", "request_duration", "kafka.Metadata"),
        ("gateway", "rest_request_duration", GATEWAY),
        ("controller", "rest_request_duration", "POST /v1/topics"),
        ("controller", "raft_commit", "raft.propose"),
        ("broker", "raft_commit", "broker.replicate"),
        ("broker", "election", "broker.election"),
    ] {
        let buckets = format!("chronik_{role}_{metric}_seconds_bucket");
        wait_for(&format!("{buckets} to lead to {span}"), DEADLINE, || {
            let services = cluster.services().filter(|one| one.name.starts_with(role));
            let text: String = services
                .map(|one| cluster.http(&one.name).text("/metrics"))
                .collect::<Result<_, _>>()?;
            let lines =
                Vec::from_iter(text.lines().filter(|line| line.starts_with(&buckets))).concat();
            let is_named = |one: &Span| {
                one.name == span && lines.contains(&format!("# {{trace_id=\"{}\"}}", one.trace))
            };
            holds(
                search(role, span)?.iter().any(is_named),
                "no exemplar names such a trace",
            )
        });
    }
    let old_format = cluster
        .http("gateway-1")
        .exchange("GET /metrics", &[("accept", "text/plain")], None)
        .text;
    assert!(old_format.contains("_seconds_bucket") && !old_format.contains("trace_id"));
}
