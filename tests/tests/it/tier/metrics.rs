//! The tier's metrics through an upload, a read and a failure of the bucket.

use chronik_tests::numbered::{read, write};
use chronik_tests::s3::relay::error;
use serde_json::json;

use super::{AT_ONCE, DEADLINE, TieredCluster};

#[test]
fn metrics_show_what_is_uploaded_and_what_fails() {
    let limit = ("CHRONIK_BROKER_TELEMETRY__METRICS_SERIES_MAX", "1");
    let tiered = TieredCluster::start("tier-metrics", &[AT_ONCE, limit]);
    let cluster = &tiered.cluster;
    for topic in ["idle", "orders"] {
        let configs = json!({"remote.storage.enable": "true", "local.retention.ms": "1"});
        let topic = json!({"name": topic, "assignments": [[1]], "configs": configs});
        cluster.rest().create_topic_in_the_end(&topic, DEADLINE);
    }
    tiered.fill("orders", 0, 10);
    assert_eq!(read(cluster, "orders").len(), 10);
    cluster.expect_metrics(
        "broker",
        "tier_uploaded_bytes_total > 1e4; tier_bucket_bytes{topic=orders} > 1e4; tier_bucket_bytes{topic=idle} absent;
        tier_requests_total{kind=put,outcome=ok} > 0; tier_read_bytes_total > 1e4; tier_cached_bytes > 0;
        tier_waiting_bytes = 0; tier_failing_partitions = 0",
    );
    cluster.expect_metrics(
        "controller",
        "tier_requests_total > 0; tier_backup_timestamp_seconds > 1.7e9; tier_unaccounted_topics = 0",
    );
    tiered.relay.set(|_| error(403, "AccessDenied", ""));
    write(cluster, "orders", 10, 10);
    cluster.expect_metrics(
        "broker",
        "tier_local_bytes > 1e4; tier_waiting_bytes > 1e4; tier_waiting_seconds > 0; tier_failing_partitions = 1",
    );
    tiered.operator().chronik("topic delete orders --yes");
    cluster.expect_metrics("broker", "tier_bucket_bytes{topic=orders} absent");
    cluster.expect_metrics("controller", "tier_unaccounted_topics > 0");
    cluster.assert_no_panic();
}
