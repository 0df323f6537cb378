//! Tests of `service_config`. The gateway's own code reads and checks the generated settings.

use chronik_gateway::config::Config;

use super::super::addresses::{AdvertiseFlag, AdvertisedAddress, ExtraListener};
use super::super::layout::{BrokerPorts, ControllerPorts, GatewayPorts};
use super::*;

/// The first gateway of a cluster with two brokers.
fn gateway(kafka: &[&[u16]], listen: Option<&str>, advertise: &[&str]) -> (LocalService, Config) {
    let values = Vec::from_iter(
        advertise
            .iter()
            .map(|text| AdvertiseFlag::parse(text).unwrap()),
    );
    let gateways = kafka.iter().map(|ports| GatewayPorts {
        kafka: ports.to_vec(),
        http: 5,
    });
    let layout = LocalClusterLayout {
        secure: false,
        kafka_port: 9092,
        rest_port: 8080,
        controllers: vec![ControllerPorts { rpc: 1, rest: 8080 }],
        brokers: vec![BrokerPorts { rpc: 2, http: 3 }; 2],
        gateways: gateways.collect(),
    };
    let shared = CommonServiceSettings {
        addresses: GatewayAddresses {
            listen: listen.map(str::to_owned),
            advertised: advertise
                .first()
                .map(|text| AdvertisedAddress::parse(text).unwrap()),
            extra_listeners: ExtraListener::from_flags(&values).unwrap(),
        },
        budgets: RoleMemoryBudgets {
            controller: 100 << 20,
            broker: 300 << 20,
            gateway: 200 << 20,
        },
        telemetry: TelemetrySection {
            otlp_endpoint: None,
            trace_sample_ratio: None,
            metrics_password_file: None,
        },
        bucket: None,
        serves_registry: true,
    };
    let mut services = build_services(&layout, &[8090], Path::new("/data"), &shared).unwrap();
    let service = services.swap_remove(3);
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("gateway.toml");
    std::fs::write(&file, &service.toml).unwrap();
    let config: Config = chronik_service::config::load(Some(&file), "CHRONIK_UNUSED_").unwrap();
    config.validate().unwrap();
    assert_eq!(config.memory_budget_bytes, Some(200 << 20));
    (service, config)
}

#[test]
fn without_flags_each_broker_has_a_port_on_loopback() {
    let (service, config) = gateway(&[&[9092, 9093, 9094]], None, &[]);
    assert_eq!(config.listeners, ["127.0.0.1:9092"]);
    assert_eq!(config.broker_addresses, ["127.0.0.1:{9092+id}"]);
    assert_eq!(service.bootstrap_addresses, config.listeners);
    assert_eq!(service.kafka_addresses.len(), 3);
    assert!(!service.toml.contains("advertised"), "{}", service.toml);
}

#[test]
fn one_mapped_port_serves_all_brokers() {
    let (service, config) = gateway(&[&[9092, 9093, 9094]], Some("0.0.0.0"), &["host:32768"]);
    assert_eq!(config.listeners, ["0.0.0.0:9092"]);
    assert_eq!(config.advertised_listeners, ["host:32768"]);
    assert_eq!(config.broker_addresses, ["one-node"]);
    assert_eq!(service.kafka_addresses, ["host:32768"]);
    assert_eq!(config.rest_listen.as_deref(), Some("0.0.0.0:8090"));
    assert_eq!(config.advertised_rest.as_deref(), Some("http://host:8090"));
    assert!(config.schema_registry.built_in);
    assert_eq!(
        service.registry.as_deref(),
        Some("http://host:8090/registry")
    );
    assert_eq!(config.http_listen, "127.0.0.1:5");
}

#[test]
fn each_further_address_has_a_listener() {
    let advertise = ["127.0.0.1", "kafka:19092", "localhost:29092"];
    let (service, config) = gateway(&[&[9092, 9093, 9094]], Some("0.0.0.0"), &advertise);
    assert_eq!(
        config.listeners,
        [
            "0.0.0.0:9092",
            "clients-2://0.0.0.0:19092",
            "clients-3://0.0.0.0:29092"
        ]
    );
    assert_eq!(
        config.advertised_listeners,
        [
            "127.0.0.1:9092",
            "clients-2://kafka:19092",
            "clients-3://localhost:29092"
        ]
    );
    assert_eq!(
        config.broker_addresses,
        ["one-node", "clients-2://one-node", "clients-3://one-node"]
    );
    assert_eq!(service.bootstrap_addresses, ["127.0.0.1:9092"]);
    assert_eq!(service.extra_listener_addresses, advertise[1..]);
}

#[test]
fn each_of_several_gateways_advertises_its_own_port() {
    let (_, config) = gateway(&[&[9092], &[9093]], Some("[::]"), &["host"]);
    assert_eq!(config.listeners, ["[::]:9092"]);
    assert_eq!(config.advertised_listeners, ["host:9092"]);
    assert!(config.broker_addresses.is_empty());
}
