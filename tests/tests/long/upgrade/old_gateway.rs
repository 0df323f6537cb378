//! A gateway of release 0.1 enforces nothing, so the brokers have to shut it out.

use std::fs;
use std::process::Command;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::kcat::Kcat;
use chronik_tests::ports::Ports;
use chronik_tests::process::OwnChild;
use chronik_tests::rest::Rest;
use chronik_tests::wait::{holds, wait_for};
use serde_json::json;

use super::DEADLINE;
use super::Release::V0_1;

#[test]
fn an_old_gateway_with_a_saved_image_reaches_no_secured_broker() {
    let cluster = Cluster::start_with("old-gateway", Options::secure());
    cluster.rest().create_topic("orders", 1, 1, json!({}));
    let admin = Kcat::of(&cluster, "orders", DEADLINE);
    admin.write("", "allowed\n");
    // An image with this user also has the topic's leader.
    cluster.create_user("billing", None);
    let image = wait_for("the saved image", DEADLINE, || {
        let bytes =
            fs::read(cluster.data_dir().join("gateway-1/cluster-image")).unwrap_or_default();
        holds(
            String::from_utf8_lossy(&bytes).contains("billing"),
            "it is older",
        )
        .map(|()| bytes)
    });

    let (folder, mut ports) = (cluster.file("old-gateway"), Ports::default());
    let (kafka, http, no_controller) = (ports.pick(), ports.pick(), ports.pick());
    let config = format!(
        "listeners = [{kafka:?}]\nhttp-listen = {http:?}\ncontrollers = [{no_controller:?}]\n\
         gateway-id = \"old\"\ndata-dir = \".\"\n"
    );
    fs::create_dir(&folder).unwrap();
    fs::write(folder.join("cluster-image"), image).unwrap();
    fs::write(folder.join("gateway.toml"), config).unwrap();
    let _old = OwnChild::spawn(
        Command::new(V0_1.binary())
            .args(["gateway", "--config", "gateway.toml"])
            .stderr(fs::File::create(folder.join("gateway.log")).unwrap())
            .current_dir(folder),
    );
    let probes = Rest::new(vec![http]);
    wait_for("the old gateway", DEADLINE, || probes.text("/readyz"));

    let anonymous = Kcat::at(&kafka, "orders", DEADLINE);
    let metadata = anonymous.metadata().unwrap();
    assert_eq!(metadata["brokers"][0]["name"], kafka, "{metadata}");
    assert_eq!(
        metadata["topics"][0]["partitions"][0]["leader"], 1,
        "{metadata}"
    );
    let refused = anonymous.try_write("-X message.timeout.ms=5000", "anonymous\n");
    assert!(!refused.success);
    assert_eq!(admin.read(""), "allowed\n");
}
