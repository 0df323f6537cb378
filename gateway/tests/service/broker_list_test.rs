//! When a fenced broker is listed.

use chronik_types::id::BrokerId;

use super::fetch_test::fetch;
use super::protocol_test::api_versions;
use super::*;
use crate::testing::hint;

impl Cluster {
    pub(super) async fn library(&self, name: &str, version: &str) -> KafkaClient {
        let (mut client, mut request) = (self.client(0).await, api_versions());
        request.client_software_name = name.into();
        request.client_software_version = version.into();
        assert_eq!(client.call(&request, 3).await.error_code, 0);
        client
    }

    /// Fences broker 2, and waits until other clients no longer see it.
    async fn fence_second(&self) {
        self.controller.change_image(|image| {
            image.brokers.get_mut(&BrokerId(2)).unwrap().fenced = true;
        });
        let mut client = self.client(0).await;
        until("the broker is dropped", async || {
            hosts(&mut client).await.len() == 2
        })
        .await;
    }
}

async fn hosts(client: &mut KafkaClient) -> Vec<String> {
    let brokers = client.call(&all_topics(), 1).await.brokers;
    brokers.iter().map(|one| one.host.to_string()).collect()
}

#[tokio::test]
async fn a_fenced_broker_that_leads_is_shown_while_the_controllers_are_down() {
    let cluster = Cluster::start(1).await;
    cluster.fence_second().await;
    let mut client = cluster.client(0).await;
    drop(cluster.controller);
    cluster.brokers[0].set_not_leader(10, hint(2, 9));
    client.call(&fetch("t", &[0], 0, 1 << 20), 11).await;
    until("the new leader is shown", async || {
        let metadata = client.call(&all_topics(), 1).await;
        metadata.brokers.len() == 3 && metadata.topics[0].partitions[0].leader_id == 2
    })
    .await;
}
