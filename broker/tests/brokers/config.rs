//! Tests of the broker's settings: their validation, and the shares of the memory budget.

use std::net::SocketAddr;
use std::path::PathBuf;

use chronik_broker::config::{Config, UPLOAD_BYTES};
use chronik_service::memory::MIB;
use chronik_service::process::ServiceConfig;

#[test]
fn the_sample_config_is_valid() {
    let file = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../deploy/config/broker.toml");
    let config: Config = chronik_service::config::load(Some(&file), "CHRONIK_NONE_").unwrap();
    config.validate().unwrap();
}

fn valid() -> Config {
    Config {
        broker_id: 1,
        controllers: vec!["127.0.0.1:7001".to_owned()],
        ..Config::default()
    }
}

fn check(change: impl FnOnce(&mut Config), message: &str) {
    let mut config = valid();
    change(&mut config);
    let error = config.validate().unwrap_err().to_string();
    assert!(error.contains(message), "{error}");
}

#[test]
fn errors_name_the_setting() {
    valid().validate().unwrap();
    check(|c| c.broker_id = -1, "broker-id");
    check(|c| c.controllers.clear(), "controllers");
    check(|c| c.controllers.push("nowhere".to_owned()), "nowhere");
    check(
        |c| c.rpc_listen = SocketAddr::from(([0, 0, 0, 0], 1)),
        "rpc-advertised",
    );
    check(|c| c.replication.ping_interval_ms = 0, "ping-interval-ms");
    check(|c| c.replication.peer_silence_ms = 1, "peer-silence-ms");
    check(
        |c| c.replication.election_timeout_max_ms = 1,
        "election-timeout-max-ms",
    );
    check(|c| c.storage.memory_max_bytes = Some(1), "memory-max-bytes");
    check(|c| c.memory_budget_bytes = Some(512), "192 MiB");
    check(
        |c| c.consumer_groups.members_max = 0,
        "consumer-groups.members-max",
    );
    check(|c| c.log.raft_keep_bytes = 1, "raft-keep-bytes");
    check(|c| c.log.copies_max = 0, "copies-max");
    check(
        |c| c.controllers = vec!["c1:7001,c2:7001".to_owned()],
        "several addresses",
    );
    check(
        |c| c.rpc_advertised = Some("http://b1:7101".to_owned()),
        "write 'b1:7101'",
    );
    check(|c| c.http_listen = c.rpc_listen, "same port, 7101");
}

#[test]
fn an_address_that_other_machines_cannot_reach_causes_a_warning() {
    let mut config = valid();
    assert_eq!(config.warnings(), Vec::<String>::new());
    config.rpc_advertised = Some("0.0.0.0:7101".to_owned());
    // It works if all services run on one machine.
    config.validate().unwrap();
    assert!(config.warnings()[0].contains("rpc-advertised"));
}

fn mebibytes(budget_mib: usize, change: fn(&mut Config)) -> [usize; 5] {
    let mut config = Config {
        memory_budget_bytes: Some(budget_mib * MIB),
        ..Config::default()
    };
    change(&mut config);
    let memory = config.memory_pools();
    let (produce, uploads) = (
        memory.produce.usage().size_bytes,
        memory.uploads_max * UPLOAD_BYTES,
    );
    [
        memory.log_bytes,
        produce,
        memory.compaction_bytes,
        memory.tier_cache_bytes,
        uploads,
    ]
    .map(|bytes| bytes / MIB)
}

#[test]
fn shares_follow_the_budget_up_to_a_limit_and_settings_override_them() {
    assert_eq!(mebibytes(192, |_| {}), [32, 8, 8, 16, 40]);
    assert_eq!(mebibytes(1 << 20, |_| {}), [256, 128, 128, 256, 640]);
    let set = mebibytes(192, |config| {
        config.storage.memory_max_bytes = Some(1000 * MIB);
        config.log.compaction_map_max_bytes = Some(MIB);
        config.tier.cache_bytes = Some(300 * MIB);
        config.tier.uploads_max = Some(8);
    });
    assert_eq!(set, [1000, 500, 1, 300, 320]);
}
