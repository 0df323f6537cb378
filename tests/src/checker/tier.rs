//! Checks the bucket at the end of a run.
//!
//! Brokers delete only their own orphans. An interrupted upload of a second cluster, or from before a recovery, stays
//! until an operator purges it. The tag in an object's name shows who wrote it.

use chronik_types::record_batch::crc32c;
use serde_json::{Value, json};

use super::fleet::Fleet;
use super::workload::TIERED;
use crate::s3::S3Server;
use crate::wait::holds;

/// Checks that the bucket has what the manifests name, that no orphan was forgotten, and that the readers did need it.
pub fn is_whole(fleet: &Fleet, say: &dyn Fn(&str)) -> Result<(), String> {
    let rest = fleet.rest();
    let checked = rest.get("/v1/tier/check")?;
    let foreign = foreign_orphans(fleet.s3.as_ref().ok_or("the cluster has no bucket")?)?;
    holds(
        checked["problems"] == json!([]) && checked["orphan_count"] == foreign.len(),
        format!("the tier is not whole: {checked}; orphans of earlier writers: {foreign:?}"),
    )?;
    let status = rest.get(&format!("/v1/tier?topic={}", TIERED[0]))?;
    let mut partitions = status["topics"][0]["partitions"]
        .as_array()
        .into_iter()
        .flatten();
    holds(
        partitions.all(|one| one["local_start_offset"].as_i64() > Some(0)),
        format!("no record has left the disks: {status}"),
    )?;
    for key in foreign {
        say(&format!(
            "kept for `chronik tier purge`, as an earlier writer's upload: {key}"
        ));
    }
    Ok(())
}

/// The keys that no manifest names, and that lack the tag of their manifest's writer.
fn foreign_orphans(s3: &S3Server) -> Result<Vec<String>, String> {
    let content = |key: &str| {
        let object = serde_json::from_slice::<Value>(&s3.get(key));
        object
            .map(|mut object| object["content"].take())
            .map_err(|error| format!("{key}: {error}"))
    };
    let keys = s3.keys("topics/");
    let (mut found, mut has_seen_own) = (Vec::new(), false);
    for prefix in keys
        .iter()
        .filter_map(|key| key.strip_suffix("manifest.json"))
    {
        let manifest = content(&format!("{prefix}manifest.json"))?;
        let mut named = names(&manifest["segments"]);
        for page in names(&manifest["pages"]) {
            named.extend(names(&content(&format!("{prefix}{page}.page.json"))?));
            named.push(page);
        }
        named.push("manifest".to_owned());
        let own = tag(&manifest);
        for file in keys.iter().filter_map(|key| key.strip_prefix(prefix)) {
            if file.contains(&own) {
                has_seen_own = true;
            } else if !named.iter().any(|name| file.starts_with(name)) {
                found.push(format!("{prefix}{file}"));
            }
        }
    }
    // With a wrong tag, every orphan would pass.
    holds(has_seen_own, "no object has the tag of its manifest").map(|()| found)
}

fn names(parts: &Value) -> Vec<String> {
    let parts = parts.as_array().into_iter().flatten();
    parts
        .filter_map(|part| Some(part["name"].as_str()?.to_owned()))
        .collect()
}

fn tag(manifest: &Value) -> String {
    let fields = [
        "cluster_id",
        "founding_id",
        "log_id",
        "raft_group_id",
        "recovery_epoch",
    ];
    let writer = fields.map(|field| match &manifest[field] {
        Value::Number(number) => number.to_string(),
        text => text.as_str().unwrap_or_default().to_owned(),
    });
    format!("-{:08x}", crc32c(writer.join(" ").as_bytes()))
}
