//! A broker that learns of another process with its id.

use chronik_types::id::BrokerId;

use super::harness::{Cluster, all_registered};
use crate::testing::wait::until;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clone_stops_and_its_folder_is_not_started_again() {
    let (mut cluster, controller) = Cluster::start().await;
    all_registered(&controller).await;
    controller.create_topic("single", 1, &[1]);
    until("the broker has a log", || {
        !cluster.brokers[&1].replicas.all().is_empty()
    })
    .await;
    controller.displace(1);
    let error = cluster.ended_by_itself(1).await;
    assert!(error.contains("at the same time"), "{error}");

    let folder = cluster.folder.path().join("broker-1");
    let claim = || crate::disk::folder_owner::claim(&folder, BrokerId(1), true);
    assert_eq!(claim().unwrap_err().to_string(), error);
    std::fs::remove_file(folder.join("cloned")).unwrap();
    claim().unwrap();
    cluster.end();
}
