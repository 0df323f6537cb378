//! Nine clients with their default settings behind HAProxy, in each form of broker addresses, while every gateway and
//! broker is restarted and killed. Nothing is lost or swapped that Apache Kafka keeps.

use chronik_tests::addresses::{BalancedCluster, Client, Fault, Listener, Load};
use chronik_tests::cluster::BROKERS;

fn every_client_at(listeners: &[Listener]) -> Vec<(Client, Listener)> {
    let all = |&listener: &Listener| Client::ALL.map(|client| (client, listener));
    listeners.iter().flat_map(all).collect()
}

fn write_through_every_fault(name: &str, clients: &[(Client, Listener)]) {
    let mut balanced = BalancedCluster::start(name, 2);
    let mut load = Load::start(&balanced, clients);
    for services in [balanced.gateways(), BROKERS.map(str::to_owned).to_vec()] {
        for fault in [Fault::Sigterm, Fault::Kill9] {
            for service in &services {
                load.interrupt(&mut balanced, service, fault);
                load.resume(&mut balanced, service);
            }
        }
    }
    load.finish(&balanced);
    balanced.cluster.assert_no_panic();
    balanced.cluster.stop();
}

#[test]
fn clients_keep_their_records_with_a_port_or_a_name_for_each_broker() {
    let mut clients = every_client_at(&[Listener::Ports, Listener::PortsTls, Listener::Names]);
    // For a client, this listener is the same as `Names`.
    clients.push((Client::OldLibrdkafka, Listener::NamesByProxy));
    write_through_every_fault("ports-and-names", &clients);
}

#[test]
fn clients_keep_their_records_with_one_node() {
    let clients = every_client_at(&[Listener::OneNode, Listener::OneNodeTls]);
    write_through_every_fault("one-node", &clients);
}

/// A client stays at one gateway until that is lost, and then has to bootstrap again. kafka-python does not.
#[test]
fn clients_that_bootstrap_again_keep_their_records_without_broker_addresses() {
    let clients = [
        Client::Java,
        Client::OldLibrdkafka,
        Client::Librdkafka,
        Client::FranzGo,
        Client::Sarama,
        Client::Kafkajs,
    ];
    let clients = clients.map(|client| (client, Listener::OwnAddressTls));
    write_through_every_fault("own-address", &clients);
}
