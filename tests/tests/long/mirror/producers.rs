//! Producers that follow a switch from Apache Kafka without a restart, because its address now leads to Chronik.

use std::net::{Shutdown, TcpListener, TcpStream};
use std::{io, thread};

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::kafka_tools::{KafkaTools, TOPICS};
use chronik_tests::mirror::{Application, quick, start_kafka};
use chronik_tests::tools::words;

use super::{orders, run};

/// Forwards all connections until the test's process ends.
fn forward(from: &str, to: String) {
    let listener = TcpListener::bind(from).expect("the port is reserved");
    let pump = |input: &TcpStream, output: &TcpStream| {
        let [mut input, mut output] =
            [input, output].map(|one| one.try_clone().expect("it is open"));
        thread::spawn(move || {
            let _ = io::copy(&mut input, &mut output);
            let _ = output.shutdown(Shutdown::Both);
        });
    };
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            if let Ok(server) = TcpStream::connect(&to) {
                pump(&client, &server);
                pump(&server, &client);
            }
        }
    });
}

#[test]
fn a_producer_that_is_not_restarted_after_a_promotion_costs_no_acknowledged_record() {
    let cluster = Cluster::start_with("not-restarted", quick(Options::smallest()));
    let mut kafka = start_kafka("not-restarted", &[]);
    let (old, new) = (kafka.bootstrap(), cluster.bootstrap());
    KafkaTools::start_at(&cluster, &old).ok(TOPICS, &words("--create --topic orders"));
    let mut running = Application::start(&cluster, &["pause", &old, "orders", "running"]);
    running.wait_for_total(5);
    run(
        &cluster,
        &format!("mirror create kafka --source {old} --topics orders"),
    );
    run(&cluster, "mirror wait kafka");
    run(&cluster, "mirror promote kafka --yes");
    cluster.wait_until_spread();
    kafka.kill();
    forward(&old, cluster.kafka()[0].clone());

    // Each is the first producer of its cluster, and both use the sequence numbers 5 to 9 here. Kafka's id is
    // refused, so the running one gets an error for each of them.
    let restarted =
        Application::start(&cluster, &["pause", &new, "orders", "restarted"]).stop_after(5);
    let running = running.stop_after(5);
    assert_eq!((running.len(), restarted.len()), (5, 10));
    let expected = [running, restarted].concat();
    assert_eq!(Vec::from_iter(orders(&cluster).read("").lines()), expected);
}
