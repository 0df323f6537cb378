//! Lets the metric of offline partitions, and the lists, count what health does. The image alone shows no full disk or
//! stalled leader.
//!
//! Invariant: a scrape or a list waits for no broker. A partition counts only if it took no writes at two checks in a
//! row, so a change of leaders does not show.

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_controller_core::controller::{ControllerHandle, work_pools};
use chronik_controller_core::offline::OfflinePartitions;
use chronik_controller_core::sampler::{SampleQuery, forward_to_leader};
use chronik_controller_metadata::command::PartitionKey;
use futures::future::BoxFuture;

use crate::broker_reports::BrokerReports;

/// The leader asks the brokers once in each sample interval. The other controllers serve lists too, so they copy its
/// result, and ask the brokers only if that fails. Never returns.
pub fn run_offline_gauge(controller: ControllerHandle) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let interval = Duration::from_millis(controller.config().sample_interval_ms);
        let mut before = BTreeSet::new();
        loop {
            tokio::time::sleep(interval).await;
            let pool = work_pools::WorkKind::Maintenance;
            before = work_pools::run(&controller, pool, |own| check(own, before)).await;
        }
    })
}

/// Updates the metric, and returns the partitions that take no writes now.
async fn check(
    controller: ControllerHandle,
    before: BTreeSet<PartitionKey>,
) -> BTreeSet<PartitionKey> {
    let (lasting, now) = if let Some(lasting) = copy_from_leader(&controller).await {
        (lasting.clone(), lasting)
    } else {
        let now = unwritable_partitions(&BrokerReports::fetch_once(&controller).await);
        (now.intersection(&before).copied().collect(), now)
    };
    controller
        .metrics()
        .set_offline_partitions(OfflinePartitions::new(lasting));
    now
}

async fn copy_from_leader(controller: &ControllerHandle) -> Option<BTreeSet<PartitionKey>> {
    let json = forward_to_leader(controller, &SampleQuery::ReportedOffline).await;
    serde_json::from_str(&json.ok()??).ok()
}

fn unwritable_partitions(broker_reports: &BrokerReports) -> BTreeSet<PartitionKey> {
    let topics = broker_reports.image.topics.values();
    let unwritable = topics.flat_map(|topic| {
        let partitions = topic.partitions.iter();
        partitions
            .filter(|partition| broker_reports.is_partition_unwritable(partition))
            .map(|partition| (topic.topic_id, partition.partition))
    });
    unwritable.collect()
}
