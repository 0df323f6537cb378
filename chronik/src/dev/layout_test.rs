//! Tests of `layout`: what a restart keeps, what flags may change, what is refused.

use std::net::TcpListener;

use super::*;

const FREE: RequestedLayout = RequestedLayout {
    controllers: None,
    brokers: None,
    gateways: None,
    kafka_port: Some(0),
    rest_port: Some(0),
    secure: false,
};

fn plan(
    kept: Option<LocalClusterLayout>,
    wanted: RequestedLayout,
) -> Result<LocalClusterLayout, LayoutError> {
    LocalClusterLayout::plan(kept, wanted, &mut PortReservations::in_separate_range())
}

#[test]
fn a_fresh_cluster_has_three_controllers_three_brokers_and_a_port_per_broker() {
    let layout = plan(None, FREE).unwrap();
    assert_eq!((layout.controllers.len(), layout.brokers.len()), (3, 3));
    assert_eq!(layout.gateways.len(), 1);
    let base = layout.broker_port_base().unwrap();
    assert_eq!(
        layout.gateways[0].kafka[1..],
        [base + 1, base + 2, base + 3]
    );
    let mut all: Vec<u16> = layout
        .controllers
        .iter()
        .flat_map(|c| [c.rpc, c.rest])
        .collect();
    all.extend(layout.brokers.iter().flat_map(|b| [b.rpc, b.http]));
    all.extend(
        layout
            .gateways
            .iter()
            .flat_map(|g| g.kafka.iter().copied().chain([g.http])),
    );
    assert!(all.iter().all(|&port| port != 0), "{layout:?}");
    let total = all.len();
    all.sort_unstable();
    all.dedup();
    assert_eq!(all.len(), total, "a port is used twice: {layout:?}");
}

#[test]
fn help_shows_the_defaults() {
    use clap::CommandFactory as _;
    let command = crate::arguments::CliArguments::command();
    let dev = command.find_subcommand("dev").unwrap();
    for (name, default) in [
        ("kafka_port", DEFAULT_KAFKA_PORT),
        ("rest_port", DEFAULT_REST_PORT),
        ("controllers", DEFAULT_CONTROLLERS),
        ("brokers", DEFAULT_BROKERS),
        ("gateways", DEFAULT_GATEWAYS),
    ] {
        let argument = dev.get_arguments().find(|a| a.get_id() == name).unwrap();
        let help = argument.get_help().unwrap().to_string();
        assert!(
            help.contains(&format!("[default: {default}]")),
            "{name}: {help}"
        );
    }
    // The README uses these ports.
    assert_eq!((DEFAULT_KAFKA_PORT, DEFAULT_REST_PORT), (9092, 8080));
}

#[test]
fn a_restart_with_the_saved_layout_keeps_every_port() {
    let first = plan(None, FREE).unwrap();
    let text = toml::to_string(&first).unwrap();
    let kept: LocalClusterLayout = toml::from_str(&text).unwrap();
    assert_eq!(kept, first);
    assert_eq!(
        plan(Some(kept.clone()), RequestedLayout::default()).unwrap(),
        first
    );
    assert_eq!(plan(Some(kept), FREE).unwrap(), first);
}

#[test]
fn endpoints_follow_the_kafka_port_over_all_gateways() {
    // Find two consecutive free ports.
    let mut ports = PortReservations::in_separate_range();
    let base = loop {
        let port = ports.reserve_free_port().unwrap();
        let mut probe = PortReservations::in_separate_range();
        if probe.reserve(port + 1).is_ok() {
            break port;
        }
    };
    drop(ports);
    let wanted = RequestedLayout {
        controllers: Some(1),
        brokers: Some(2),
        gateways: Some(2),
        kafka_port: Some(base),
        rest_port: Some(0),
        secure: false,
    };
    let layout = plan(None, wanted).unwrap();
    let endpoints: Vec<u16> = layout
        .gateways
        .iter()
        .flat_map(|g| g.kafka.clone())
        .collect();
    assert_eq!(endpoints, [base, base + 1]);
}

#[test]
fn the_ports_of_brokers_follow_the_kafka_port_unless_one_is_taken() {
    let base = PortReservations::in_separate_range()
        .reserve_free_block(4)
        .unwrap();
    let wanted = RequestedLayout {
        kafka_port: Some(base),
        ..FREE
    };
    let first = plan(None, wanted).unwrap();
    assert_eq!(
        first.gateways[0].kafka,
        [base, base + 1, base + 2, base + 3]
    );
    assert_eq!(first.broker_port_base(), Some(base));

    let _other = TcpListener::bind(("127.0.0.1", base + 3)).unwrap();
    let second = plan(Some(first), wanted).unwrap();
    let moved = second.broker_port_base().unwrap();
    assert_ne!(moved, base);
    assert_eq!(
        second.gateways[0].kafka,
        [base, moved + 1, moved + 2, moved + 3]
    );
    assert_eq!(plan(Some(second.clone()), wanted).unwrap(), second);
}

#[test]
fn several_gateways_keep_only_the_first_of_their_saved_ports() {
    let two = RequestedLayout {
        gateways: Some(2),
        ..FREE
    };
    let first = plan(None, two).unwrap();
    // Release 0.5 saved a port for each broker.
    let mut saved = first.clone();
    saved.gateways[0].kafka.extend([1, 2]);
    saved.gateways[1].kafka.extend([3, 4]);
    assert_eq!(plan(Some(saved), FREE).unwrap(), first);
}

#[test]
fn brokers_and_gateways_can_be_added() {
    let first = plan(
        None,
        RequestedLayout {
            brokers: Some(1),
            controllers: Some(1),
            ..FREE
        },
    )
    .unwrap();
    let more = RequestedLayout {
        brokers: Some(3),
        gateways: Some(2),
        ..RequestedLayout::default()
    };
    let second = plan(Some(first.clone()), more).unwrap();
    assert_eq!(second.brokers[0], first.brokers[0]);
    assert_eq!(second.gateways[0].kafka[0], first.gateways[0].kafka[0]);
    assert_eq!(
        second
            .gateways
            .iter()
            .map(|g| g.kafka.len())
            .collect::<Vec<_>>(),
        [1, 1]
    );
    assert_eq!(second.broker_port_base(), None);
}

#[test]
fn services_that_hold_data_are_not_removed() {
    let first = plan(None, FREE).unwrap();
    let fewer = RequestedLayout {
        brokers: Some(2),
        ..RequestedLayout::default()
    };
    assert!(matches!(
        plan(Some(first.clone()), fewer),
        Err(LayoutError::BrokersKept { kept: 3 })
    ));
    let other = RequestedLayout {
        controllers: Some(1),
        ..RequestedLayout::default()
    };
    assert!(matches!(
        plan(Some(first), other),
        Err(LayoutError::ControllersFixed { kept: 3 })
    ));
}

#[test]
fn the_error_names_the_port_in_use_and_the_flag_to_change_it() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let error = plan(
        None,
        RequestedLayout {
            kafka_port: Some(port),
            ..FREE
        },
    )
    .unwrap_err()
    .to_string();
    assert!(
        error.contains(&port.to_string()) && error.contains("--kafka-port"),
        "{error}"
    );

    let mut kept = plan(None, FREE).unwrap();
    kept.brokers[1].rpc = port;
    let error = plan(Some(kept), RequestedLayout::default())
        .unwrap_err()
        .to_string();
    assert!(
        error.contains("gRPC of broker 2") && error.contains("cluster.toml"),
        "{error}"
    );
}

#[test]
fn endpoints_do_not_run_past_the_last_port() {
    let wanted = RequestedLayout {
        brokers: Some(3),
        gateways: Some(2),
        kafka_port: Some(65_535),
        ..FREE
    };
    assert!(matches!(
        plan(None, wanted),
        Err(LayoutError::TooManyPorts { .. })
    ));
}
