//! Quotas, set by kafka-configs and `chronik quota`, as real clients report them.

use std::time::Duration;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::kafka_tools::{CONFIGS, KafkaTools};
use chronik_tests::kcat::Kcat;
use chronik_tests::operator::Operator;
use chronik_tests::share_group;
use chronik_tests::tools::words;
use chronik_tests::wait::{holds, wait_for};
use reqwest::Method;
use serde_json::json;

const DEADLINE: Duration = Duration::from_secs(90);
const PRODUCER: &str = "org.apache.kafka.tools.ProducerPerformance";
const THROTTLED_FETCHES: &str =
    "chronik_gateway_quota_throttled_total{quota=\"consumer_byte_rate\"}";

#[test]
fn a_producer_reports_the_delay_of_its_user() {
    let mut cluster = Cluster::start_with("quotas-of-users", Options::secure());
    let (tools, operator) = (KafkaTools::start(&cluster), Operator::of(&cluster));
    cluster.rest().create_topic("orders", 1, 1, json!({}));
    let billing = cluster.create_user("billing", None);
    cluster.add_acl("--user billing --producer --topic orders");
    let [admin, billing] = [cluster.admin(), billing].map(|login| cluster.properties_file(&login));
    let run = |class, login: &str, line| {
        tools.ok(
            class,
            &[words(line), vec!["--command-config", login]].concat(),
        )
    };
    run(
        CONFIGS,
        &admin,
        "--alter --user billing --add-config producer_byte_rate=1000",
    );
    cluster.wait_until_spread();
    let delay_ms = |login| {
        let line =
            "--topic orders --num-records 1 --record-size 12000 --throughput -1 --print-metrics";
        let printed = run(PRODUCER, login, line);
        let metric = printed
            .lines()
            .find(|line| line.contains("produce-throttle-time-max"));
        let value = metric.and_then(|line| line.rsplit(' ').next()?.parse::<f64>().ok());
        value.unwrap_or_else(|| panic!("{printed}"))
    };
    assert!(delay_ms(&billing) >= 1000.0);
    assert_eq!(delay_ms(&admin), 0.0);

    let set = operator.chronik("quota set --user billing request_percentage=12.5");
    let values = json!({"producer_byte_rate": 1000.0, "request_percentage": 12.5});
    assert_eq!(
        set["quota"],
        json!({"entity": {"user": "billing"}, "values": values})
    );
    operator.chronik("quota delete --user billing producer_byte_rate --yes");
    cluster.wait_until_spread();
    let described = run(CONFIGS, &admin, "--describe --user billing");
    assert!(
        described.contains("are request_percentage=12.5\n"),
        "{described}"
    );

    operator.chronik("quota set --default-ip connection_creation_rate=500");
    operator.chronik("quota delete --user billing --yes");
    let listed = operator.run("quota list").output_of_success("quota list");
    let rows = Vec::from_iter(listed.lines().skip(1).map(words));
    assert_eq!(
        rows,
        [["-", "-", "<default>", "connection_creation_rate=500"]]
    );
    mistakes_are_refused(&cluster, &operator);
    cluster.stop();
}

fn mistakes_are_refused(cluster: &Cluster, operator: &Operator) {
    operator.assert_fails("quota delete --user billing --yes", "no such quota");
    operator.assert_fails(
        "quota set --user billing producer_byte_rate=1M",
        "such as 500MB",
    );
    operator.assert_fails(
        "quota set --default-ip producer_byte_rate=1",
        "only to users",
    );
    let misspelled = json!({"entity": {"ip": null}, "values": {"connection_rate": null}});
    assert_eq!(
        cluster
            .rest()
            .ask(Method::PATCH, "/v1/quotas", Some(&misspelled))
            .expect("the controller answers")
            .status,
        400
    );
}

#[test]
fn throttled_consumers_get_every_record_and_lose_no_delivery() {
    let mut cluster = Cluster::start_with("quotas-of-consumers", Options::smallest());
    let (tools, kcat) = (
        KafkaTools::start(&cluster),
        Kcat::of(&cluster, "jobs", DEADLINE),
    );
    cluster.rest().create_topic("jobs", 1, 1, json!({}));
    // The first record alone exceeds the allowance of a window.
    let records = ["x".repeat(120_000), "last".to_owned()];
    for record in &records {
        kcat.write("", record);
    }
    share_group::start_at_earliest(&tools);
    Operator::of(&cluster).chronik("quota set --default-user consumer_byte_rate=10000");
    cluster.wait_until_spread();
    std::thread::scope(|scope| {
        let shared = scope.spawn(move || share_group::consume(&tools, 2, &[]));
        wait_for("a throttled share fetch", DEADLINE, || {
            holds(
                cluster.metric("gateway-1", THROTTLED_FETCHES)? > 0.0,
                "none",
            )
        });
        // It has the same user, so its first fetches are empty.
        assert_eq!(kcat.read("-o 1"), "last\n");
        let first_deliveries = records.map(|record| format!("1:{record}"));
        assert!(shared.join().unwrap() == first_deliveries);
    });
    cluster.stop();
}
