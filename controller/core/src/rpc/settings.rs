//! The controller's settings that Kafka clients see as broker configs (DescribeConfigs), under Kafka's names.

use chronik_controller_metadata::config::Config;
use chronik_proto::settings::{SettingOf, SettingsService, settings};

pub fn service(config: &Config) -> SettingsService {
    SettingsService(settings(config, SETTINGS))
}

const SETTINGS: &[SettingOf<Config>] = &[
    ("broker.heartbeat.interval.ms", |config| {
        config.session_heartbeat_interval_ms.to_string()
    }),
    ("broker.session.timeout.ms", |config| {
        config.session_timeout_ms.to_string()
    }),
    ("default.replication.factor", |config| {
        config.topic_defaults.replication_factor.to_string()
    }),
    ("num.partitions", |config| {
        config.topic_defaults.partition_count.to_string()
    }),
    ("offsets.topic.num.partitions", |config| {
        let defaults = &config.topic_defaults;
        defaults.consumer_offsets_partition_count.to_string()
    }),
    ("transaction.state.log.num.partitions", |config| {
        let defaults = &config.topic_defaults;
        defaults.transaction_state_partition_count.to_string()
    }),
];
