//! The gates of a rolling restart: readiness, `may-stop` and `cluster health --wait`.

use chronik_tests::cluster::Cluster;
use chronik_tests::operator::Operator;
use chronik_tests::ports::Ports;
use chronik_tests::wait::{holds, wait_for};

use super::{DEADLINE, create};

#[test]
fn the_next_member_may_stop_only_when_the_last_one_is_back() {
    let mut cluster = Cluster::start("may-stop");
    create(&cluster, "orders", &[1, 2, 3]);
    create(&cluster, "alone", &[1]);
    let operator = Operator::with_deadline(&cluster, DEADLINE);
    let says = |line: &str, success: bool, part: &str| {
        wait_for(line, DEADLINE, || {
            let run = operator.run(line);
            holds(
                run.success == success && run.stdout.contains(part),
                format!("{run:?}"),
            )
        });
    };
    says("broker may-stop 1", true, "during any stop: alone-0\n");
    says("controller may-stop 1", true, "controller 1 may stop\n");
    operator.assert_fails("broker may-stop 9 --wait 1h", "broker 9 is not registered");
    operator.assert_fails("cluster health --wait 5", "such as 30s");

    // As behind a stale DNS cache: it reaches its peers, but they dial another address.
    let mut ports = Ports::default();
    cluster.stop_service("broker-2");
    cluster.start_service_with(
        "broker-2",
        &[("CHRONIK_BROKER_RPC_ADVERTISED", &ports.pick())],
    );
    let http = cluster.http("broker-2");
    wait_for("/healthz", DEADLINE, || http.text("/healthz"));
    wait_for("/readyz to name the cause", DEADLINE, || {
        let reply = http.exchange("GET /readyz", &[], None);
        holds(
            reply.status == 503 && reply.text.contains("does not reach this broker"),
            reply.text,
        )
    });
    says("broker may-stop 3", false, "not in sync: orders-0\n");
    says("broker may-stop 2", true, "broker 2 may stop\n");
    cluster.stop_service("controller-3");
    says(
        "controller may-stop 1",
        false,
        "not in sync: controller 3\n",
    );
    operator.assert_fails("cluster health --wait 1s", "the cluster is not healthy");
    assert!(cluster.http("broker-1").text("/readyz").is_ok());

    cluster.stop_service("broker-2");
    cluster.start_service("broker-2");
    cluster.start_service("controller-3");
    assert_eq!(
        operator.chronik("broker may-stop 3 --wait")["may_stop"],
        true
    );
    assert_eq!(operator.chronik("cluster health --wait")["healthy"], true);
    cluster.wait_until_ready("broker-2", DEADLINE);
}
