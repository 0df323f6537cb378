//! The main alerts fire on real faults, and clear afterwards.

use std::fs;

use chronik_tests::cluster::{Cluster, Options, SMALL_RESERVE};
use chronik_tests::prometheus::Prometheus;
use chronik_tests::s3::S3Server;
use chronik_tests::s3::relay::{Relay, error};
use chronik_tests::tools::words;
use chronik_tests::wait::{holds, wait_quietly_for};
use serde_json::json;

use super::{DEADLINE, start_consumer, start_producer, with_bucket};

/// These depend on the machine that runs the test.
const OF_THE_MACHINE: [&str; 4] = [
    "ChronikDiskLow",
    "ChronikDiskFillingUp",
    "ChronikFsyncSlow",
    "ChronikCommitsSlow",
];

/// `names` are without their prefix. They need not fire at the same moment.
fn assert_fire(prometheus: &Prometheus, names: &str) {
    let mut missing: Vec<String> = words(names)
        .iter()
        .map(|name| format!("Chronik{name}"))
        .collect();
    wait_quietly_for("alerts to fire", DEADLINE, || {
        let firing = prometheus.firing()?;
        missing.retain(|name| !firing.contains(name));
        holds(
            missing.is_empty(),
            format!("{missing:?} are not among {firing:?}"),
        )
    });
}

fn assert_all_clear(prometheus: &Prometheus) {
    wait_quietly_for("all alerts to clear", DEADLINE, || {
        // Missing metrics would clear most alerts too.
        for proof in [
            "min(up) == 1",
            "rate(chronik_group_consumed_offsets_total[10s]) > 0",
        ] {
            holds(!prometheus.query(proof)?.is_empty(), format!("not {proof}"))?;
        }
        let active = prometheus.query(&format!(
            "ALERTS{{alertname!~'{}'}}",
            OF_THE_MACHINE.join("|")
        ))?;
        holds(active.is_empty(), json!(active))
    });
}

#[test]
fn alerts_fire_on_real_faults_and_clear_after_the_repair() {
    let s3 = S3Server::start();
    let relay = Relay::start(s3.address());
    let options = with_bucket(Options::one_controller().with_service_tls(), &relay);
    let mut cluster = Cluster::start_with("alerts", options);
    let (rest, authority) = (cluster.rest(), cluster.service_authority());
    rest.create_topic("strict", 1, 3, json!({"min.insync.replicas": "3"}));
    rest.create_topic("single", 1, 1, json!({}));
    let victim = format!("broker-{}", rest.wait_for_leader("single", 0));
    let (_producer, consumer) = (start_producer(&cluster), start_consumer(&cluster));
    let prometheus = Prometheus::scrape(&cluster);
    assert_all_clear(&prometheus);

    drop(consumer);
    cluster.kill_9(&victim);
    relay.set(|_| error(403, "AccessDenied", ""));
    authority.issue(
        "service",
        "gateway",
        &words("--role gateway --host 127.0.0.1 --days 1"),
    );
    fs::write(authority.folder.join("controller.crt"), "not a certificate").unwrap();
    assert_fire(&prometheus, "TierFailing");
    relay.heal();
    assert_fire(
        &prometheus,
        "CertificateExpiring CertificateLastDay TlsFilesRefused GroupStalled",
    );
    assert_fire(&prometheus, "ServiceDown BrokerFenced");
    assert_fire(
        &prometheus,
        "PartitionsOffline PartitionsUnderMinIsr PartitionsUnderReplicated",
    );

    for role in ["gateway", "controller"] {
        authority.service(role, role);
    }
    let _consumer = start_consumer(&cluster);
    cluster.start_service_with(&victim, &[(SMALL_RESERVE.0, &(1_u64 << 60).to_string())]);
    // It cannot catch up without room, so it does not become ready.
    rest.wait_until_healthy("single", DEADLINE);
    cluster.kill_9("controller-1");
    assert_fire(&prometheus, "DiskFull NoControllerLeader GatewayCutOff");

    cluster.start_service("controller-1");
    cluster.crash_and_restart(&victim, DEADLINE);
    assert_all_clear(&prometheus);
    cluster.assert_no_panic();
}
