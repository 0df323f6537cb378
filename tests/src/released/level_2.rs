//! Writes and checks what fixtures have from release 2a4ab0a on: users, ACLs, quotas, a mirror and a recovery.
//!
//! Invariant: only the recording cluster has the credentials that the mirror names. So no test dials the recorded port
//! of the source, which another program may use by then.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};

use super::content::{create, in_the_end};
use super::features::{topic, upload};
use super::folders::ExternalFolders;
use super::requests::{Refused, log_in_from, offset_on};
use super::{level_4, read};
use crate::cluster::{Cluster, Options};
use crate::kcat::Kcat;
use crate::operator::Operator;
use crate::wait::{holds, wait_for};

/// The mirror's topic, which is read-only.
pub const MIRRORED: &str = "mirrored";
pub(super) const RECOVERED: &str = "recovered";
const DEADLINE: Duration = Duration::from_secs(60);
const BROKER: &str = "broker-1";
const GATEWAY: &str = "gateway-1";
/// Kafka's TOPIC_AUTHORIZATION_FAILED.
const NOT_AUTHORIZED: Refused = Refused(29);
const RULES: [&str; 8] = [
    "acl add --user billing --producer --topic plain --transactional-id billing-1",
    "acl add --user billing --consumer --topic * --group readers",
    "acl add --user billing --deny --operation all --topic trim --prefix",
    "acl add --user auditor --operation describe --topic plain --host 192.0.2.1",
    "quota set --user billing producer_byte_rate=10000000 consumer_byte_rate=20000000",
    "quota set --user billing --client-id slow producer_byte_rate=1000",
    "quota set --default-user controller_mutation_rate=100.5",
    "quota set --ip 192.0.2.1 connection_creation_rate=5",
];

pub fn with_credentials(options: Options) -> Options {
    let settings = [("MIRROR_CREDENTIALS__EAST__PROTOCOL", "PLAINTEXT")];
    options
        .with_settings("CHRONIK_BROKER_", &settings)
        .with_settings("CHRONIK_CONTROLLER_", &settings)
}

/// Must be the first to write to the cluster, because its broker loses its disks.
pub fn fill(cluster: &mut Cluster, outside: &ExternalFolders, source: &Cluster) {
    recover_from_bucket(cluster, outside);
    let operator = Operator::of(cluster);
    for (user, role) in [
        ("admin", Some("administer")),
        ("auditor", Some("read")),
        ("billing", None),
        ("former", None),
    ] {
        cluster.create_user(user, role);
    }
    operator.chronik("user delete former --yes");
    for line in RULES {
        operator.chronik(line);
    }
    create(source, MIRRORED, 1, json!({}));
    operator.chronik(&format!(
        "mirror create standby --source {} --credentials east --topics mirror* --exclude-topics mirror-not \
         --bytes-per-second 5000000 --config segment.bytes=2000000",
        source.bootstrap()
    ));
    copy(cluster, source, "before the restart\n");
}

/// Writes to the source, and waits until the mirror has the records.
pub fn copy(cluster: &Cluster, source: &Cluster, lines: &str) {
    topic(source, MIRRORED).write("", lines);
    Operator::of(cluster).chronik("mirror wait standby");
    crate::mirror::assert_same(&topic(source, MIRRORED), &topic(cluster, MIRRORED));
}

/// A line for each stored value of the users, ACLs, quotas and the mirror, and for the length of each list.
pub fn describe(cluster: &Cluster) -> BTreeSet<String> {
    let (rest, mut lines) = (cluster.rest(), BTreeSet::new());
    for list in ["users", "acls", "quotas", "mirrors"] {
        let response = rest.get(&format!("/v1/{list}"));
        add_values(list, &response.expect("REST answers")[list], &mut lines);
    }
    lines
}

pub fn assert_copy_is_read_only(cluster: &Cluster) {
    let refused = topic(cluster, MIRRORED).try_write("", "refused\n");
    assert!(refused.stderr.contains("Invalid topic"), "{refused:?}");
}

/// Asserts that passwords, roles, ACLs and quotas take effect. Writes to `segments` and `plain`. The gateway enforces
/// ACLs until its next start.
pub fn assert_enforced(cluster: &mut Cluster) {
    let open = read(&cluster.service(GATEWAY).config);
    let mechanisms = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"];
    let listener = format!("protocol = 'SASL_PLAINTEXT'\nsasl-mechanisms = {mechanisms:?}");
    let address = cluster.add_listener(GATEWAY, "users", &listener);
    let behind_proxy = format!("{listener}\nproxy-protocol-from = ['127.0.0.1']");
    let proxied = cluster.add_listener(GATEWAY, "proxied", &behind_proxy);
    cluster.restart_with_config(GATEWAY, |text| text + "[security]\nacls = 'enforce'\n");
    cluster.edit_config(GATEWAY, |_| open);
    let topic = |name| Kcat::at(&address, name, DEADLINE);
    let login = |user: &str, mechanism: &str| {
        format!(
            "-X security.protocol=SASL_PLAINTEXT -X sasl.mechanism={mechanism} -X sasl.username={user} \
             -X sasl.password=password-of-{user}"
        )
    };
    for mechanism in mechanisms {
        let read = topic(RECOVERED).read(&(login("billing", mechanism) + " -c 2"));
        assert_eq!(read, "before the loss\nafter the recovery\n");
    }
    let [admin, billing, former] = ["admin", "billing", "former"].map(|user| login(user, "PLAIN"));
    topic("segments").write(&admin, "allowed by a role\n");
    for (user, why) in [
        (&billing, "Topic authorization failed"),
        (&former, "Invalid username or password"),
    ] {
        let refused = topic("segments").try_write(user, "refused\n");
        assert!(refused.stderr.contains(why), "{refused:?}");
    }
    // The user may read every topic, but an ACL denies it this prefix.
    assert_eq!(topic("trimmed").read(&(admin + " -c 1")), "kept\n");
    let denied = topic("trimmed").try_read(&billing);
    let is_denied = denied.stderr.contains("Topic authorization failed");
    assert!(is_denied && denied.stdout.is_empty(), "{denied:?}");
    assert_host_is_enforced(&proxied);
    topic("plain").write(&(billing + " -X client.id=slow"), &"x".repeat(12_000));
    cluster.expect_metrics(GATEWAY, "quota_throttled_total > 0");
}

/// Gives the mirror the new address of its source.
fn point_mirror_at(cluster: &Cluster, source: &Cluster) {
    let change = json!({"source": source.kafka(), "credentials": ""});
    let response = cluster
        .rest()
        .ask(Method::PATCH, "/v1/mirrors/standby", Some(&change));
    assert!(
        response
            .as_ref()
            .is_some_and(|response| response.status == 200),
        "{response:?}"
    );
}

/// The mirror must continue where it was.
pub fn assert_mirror_continues(cluster: &Cluster, source: &Cluster) {
    point_mirror_at(cluster, source);
    copy(cluster, source, "after the upgrade\n");
}

pub fn assert_copy_can_be_promoted(cluster: &Cluster, source: &Cluster) {
    Operator::of(cluster).chronik("mirror promote standby --yes");
    cluster.wait_until_spread();
    topic(cluster, MIRRORED).write("", "promoted\n");
    assert_eq!(
        topic(cluster, MIRRORED).read(""),
        topic(source, MIRRORED).read("") + "promoted\n"
    );
}

/// The auditor may describe one topic, from one host. Only the PROXY header names that host.
fn assert_host_is_enforced(address: &str) {
    let first_offset = |host: [u8; 4], topic: &str| {
        let mut connection = log_in_from(address, host, "auditor", "password-of-auditor");
        offset_on(&mut connection, topic, 0, -2)
    };
    let (allowed, other) = ([192, 0, 2, 1], [192, 0, 2, 2]);
    assert_eq!(in_the_end(|| first_offset(allowed, "plain")), 0);
    assert_eq!(first_offset(other, "plain"), Err(NOT_AUTHORIZED));
    assert_eq!(first_offset(allowed, "jobs"), Err(NOT_AUTHORIZED));
}

fn recover_from_bucket(cluster: &mut Cluster, outside: &ExternalFolders) {
    upload(cluster, RECOVERED, "before the loss");
    level_4::commit_before_loss(cluster, &outside.bucket());
    cluster.kill_9(BROKER);
    for folder in &[cluster.data_dir().join(BROKER), outside.wal()] {
        fs::remove_dir_all(folder).expect("the broker's folder");
        fs::create_dir(folder).expect("its parent is writable");
    }
    cluster.start_service(BROKER);
    let rest = cluster.rest();
    wait_for("a plan for the recovery", DEADLINE, || {
        let plan = rest.get("/v1/recovery/partitions")?;
        let planned = plan["partitions"].as_array().expect("a list");
        let is_possible = |one: &Value| one["obstacle"].is_null() && one["has_majority"] == false;
        let is_uploaded = |one: &Value| one["topic"] == RECOVERED && one["source"] == "bucket";
        // The others are the two partitions of `__consumer_offsets`.
        let is_whole = planned.len() == 3 && planned.iter().all(is_possible);
        holds(is_whole && planned.iter().any(is_uploaded), &plan)
    });
    Operator::of(cluster).chronik("partition recover --all --allow-empty --yes");
    rest.wait_until_healthy(RECOVERED, DEADLINE);
    topic(cluster, RECOVERED).write("", "after the recovery\n");
}

pub(super) fn add_values(path: &str, value: &Value, lines: &mut BTreeSet<String>) {
    const NOT_STORED: [&str; 3] = ["findings", "progress", "synced_ms"];
    match value {
        Value::Array(items) => {
            lines.insert(format!("{path} has {}", items.len()));
            for (index, item) in items.iter().enumerate() {
                add_values(&format!("{path}[{index}]"), item, lines);
            }
        }
        Value::Object(fields) => {
            for (name, field) in fields {
                if !NOT_STORED.contains(&name.as_str()) {
                    add_values(&format!("{path}.{name}"), field, lines);
                }
            }
        }
        _ => {
            lines.insert(format!("{path} = {value}"));
        }
    }
}
