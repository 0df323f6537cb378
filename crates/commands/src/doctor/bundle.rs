//! `chronik doctor --bundle`: the cluster's state in one archive, for a bug report.
//!
//! Invariant: it has only responses of the routes listed here, as far as the role `read` gets them. No file, argument
//! or variable of this machine goes into it.

use std::path::Path;

use chronik_telemetry::build::version_and_commit;
use chronik_types::clock::now_ms;
use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::Value;

use crate::output::{self, count_with_noun};
use crate::private_file::PendingFile;
use crate::progress;
use crate::rest::{RestClient, RestError, path_segment};

/// Below `/v1/`. Each becomes a file of the same name.
const ROUTES: [&str; 18] = [
    "cluster",
    "cluster/health",
    "cluster/settings",
    "balancer",
    "cluster/upgrade",
    "controllers",
    "brokers",
    "gateways",
    "topics",
    "partitions",
    "reassignments",
    "stats",
    "stats/topics",
    "stats/history",
    "groups",
    "transactions",
    "tier",
    "events",
];
/// Topics whose configs and offsets are saved. Those with a problem come first.
const TOPICS_MAX: usize = 50;

pub async fn save(client: &RestClient, report: &Value, path: &Path) -> anyhow::Result<()> {
    let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
    let mut add = |name: &str, text: String| {
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(now_ms().unsigned_abs() / 1_000);
        archive.append_data(
            &mut header,
            format!("chronik-bundle/{name}"),
            text.as_bytes(),
        )
    };
    add("doctor.json", format!("{report:#}\n"))?;
    add("version.txt", format!("chronik {}\n", version_and_commit()))?;
    let (mut routes, mut missing) = (
        Vec::from_iter(ROUTES.into_iter().rev().map(str::to_owned)),
        Vec::new(),
    );
    let bar = progress::bar(Some(routes.len() as u64)).with_message("collecting the bundle");
    while let Some(route) = routes.pop() {
        match client.get_document(&format!("/v1/{route}")).await {
            Ok(mut document) => {
                if route == "stats/topics" {
                    routes.splice(..0, topic_rest_paths(&document));
                }
                // Security events are left out: they name users, and only administrators get them.
                if let Some(Value::Array(events)) = document.get_mut("events") {
                    events.retain(|event| event["category"] != "security");
                }
                add(&format!("{route}.json"), format!("{document:#}\n"))?;
            }
            Err(error) => {
                missing.push(format!("{route}: {error}\n"));
                if route == ROUTES[0] && matches!(error, RestError::NotProcessed { .. }) {
                    missing.extend(
                        routes
                            .drain(..)
                            .map(|route| format!("{route}: not tried\n")),
                    );
                }
            }
        }
        bar.inc(1);
        bar.set_length(bar.position() + routes.len() as u64);
    }
    drop(bar);
    if !missing.is_empty() {
        add("missing.txt", missing.concat())?;
        output::note(&format!(
            "warning: the bundle lacks {}; see missing.txt in it",
            count_with_noun(missing.len(), "answer")
        ));
    }
    PendingFile::new(path, archive.into_inner()?.finish()?)?.persist(false)
}

fn topic_rest_paths(list: &Value) -> Vec<String> {
    let mut topics: Vec<_> = list["topics"].as_array().into_iter().flatten().collect();
    topics.sort_by_key(|topic| {
        (
            topic["offline_count"] == 0,
            topic["under_replicated_count"] == 0,
        )
    });
    let names = topics
        .iter()
        .take(TOPICS_MAX)
        .filter_map(|topic| topic["name"].as_str().map(path_segment));
    names
        .flat_map(|name| ["configs", "offsets"].map(|part| format!("topics/{name}/{part}")))
        .collect()
}
