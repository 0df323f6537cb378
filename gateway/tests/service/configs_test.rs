//! Configs of topics, brokers and groups, and the responses to requests about ACLs.

use k::describe_configs_request::DescribeConfigsResource;
use k::describe_configs_response::{DescribeConfigsResourceResult, DescribeConfigsResult};
use k::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};

use super::*;

const TOPIC: i8 = 2;
const BROKER: i8 = 4;
pub(super) const CLIENT_METRICS: i8 = 16;
const GROUP: i8 = 32;

pub(super) const SET: i8 = 0;
pub(super) const DELETE: i8 = 1;

/// One change of one resource.
pub(super) fn alter(
    resource_type: i8,
    resource: &str,
    operation: i8,
    name: &str,
    value: Option<&str>,
) -> AlterConfigsResource {
    let mut config = AlterableConfig::default();
    config.name = name.into();
    config.config_operation = operation;
    config.value = value.map(Into::into);
    let mut changed = AlterConfigsResource::default();
    changed.resource_type = resource_type;
    changed.resource_name = resource.into();
    changed.configs = vec![config];
    changed
}

pub(super) async fn alter_all(
    client: &mut KafkaClient,
    resources: Vec<AlterConfigsResource>,
    version: i16,
) -> Vec<(i16, String)> {
    let mut request = k::IncrementalAlterConfigsRequest::default();
    request.resources = resources;
    let response = client.call(&request, version).await;
    let outcome = |r: &k::incremental_alter_configs_response::AlterConfigsResourceResponse| {
        let message = r.error_message.as_deref().unwrap_or_default();
        (r.error_code, message.to_owned())
    };
    response.responses.iter().map(outcome).collect()
}

/// The error codes of the changes, in the latest version.
async fn alter_codes(client: &mut KafkaClient, resources: Vec<AlterConfigsResource>) -> Vec<i16> {
    let outcomes = alter_all(client, resources, 1).await;
    outcomes.into_iter().map(|(code, _)| code).collect()
}

/// Asks for all configs of a resource.
pub(super) fn all_configs(resource_type: i8, name: &str) -> DescribeConfigsResource {
    let mut resource = DescribeConfigsResource::default();
    resource.resource_type = resource_type;
    resource.resource_name = name.into();
    resource.configuration_keys = None;
    resource
}

pub(super) async fn describe(
    client: &mut KafkaClient,
    resource_type: i8,
    name: &str,
    keys: Option<&[&str]>,
) -> DescribeConfigsResult {
    let mut resource = all_configs(resource_type, name);
    resource.configuration_keys = keys.map(|keys| keys.iter().map(|key| (*key).into()).collect());
    let mut request = k::DescribeConfigsRequest::default();
    request.resources = vec![resource];
    request.include_synonyms = true;
    request.include_documentation = true;
    let mut response = client.call(&request, 4).await;
    response.results.remove(0)
}

pub(super) fn config<'a>(
    described: &'a DescribeConfigsResult,
    name: &str,
) -> &'a DescribeConfigsResourceResult {
    let mut configs = described.configs.iter();
    let found = configs.find(|config| &*config.name == name);
    found.unwrap_or_else(|| panic!("{name} is not described: {described:?}"))
}

#[tokio::test]
async fn configs_are_changed_and_described_in_every_version() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.client(0).await;
    for version in 0..=1 {
        let change = |kind, name| alter(kind, name, SET, "retention.ms", Some(" 01234"));
        let asked = vec![change(TOPIC, "t"), change(BROKER, "1")];
        let outcomes = alter_all(&mut client, asked, version).await;
        let codes: Vec<i16> = outcomes.into_iter().map(|(code, _)| code).collect();
        assert_eq!(codes, vec![0, ErrorCode::InvalidRequest.code()]);
    }
    for version in 1..=4 {
        let mut request = k::DescribeConfigsRequest::default();
        request.resources = vec![
            all_configs(TOPIC, "t"),
            all_configs(BROKER, "1"),
            all_configs(TOPIC, "none"),
            all_configs(TOPIC, "no name"),
        ];
        request.include_synonyms = true;
        let response = client.call(&request, version).await;
        let [topic, broker, none, invalid] = &response.results[..] else {
            panic!("four resources were requested")
        };
        let retention = config(topic, "retention.ms");
        let (value, source) = (retention.value.as_deref(), retention.config_source);
        assert_eq!((value, source), (Some("1234"), 1));
        assert_eq!(retention.synonyms.len(), 2);
        assert_eq!(topic.configs.len(), 37);
        config(broker, "message.max.bytes");
        assert_eq!(none.error_code, ErrorCode::UnknownTopicOrPartition.code());
        assert_eq!(invalid.error_code, ErrorCode::InvalidTopic.code());
    }
}

#[tokio::test]
async fn the_older_form_replaces_all_configs_in_every_version() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.client(0).await;
    let resource = |kind, name: &str, configs: &[(&str, Option<&str>)]| {
        let mut resource = k::alter_configs_request::AlterConfigsResource::default();
        resource.resource_type = kind;
        resource.resource_name = name.into();
        for (name, value) in configs {
            let mut config = k::alter_configs_request::AlterableConfig::default();
            config.name = (*name).into();
            config.value = value.map(Into::into);
            resource.configs.push(config);
        }
        resource
    };
    let invalid = ErrorCode::InvalidRequest.code();
    for version in 0..=2 {
        let before = alter(TOPIC, "t", SET, "retention.ms", Some("5"));
        alter_all(&mut client, vec![before], 1).await;
        let mut request = k::AlterConfigsRequest::default();
        request.resources = vec![
            resource(TOPIC, "t", &[("segment.ms", Some("7"))]),
            resource(BROKER, "1", &[]),
            resource(BROKER, "2", &[("log.dirs", Some("/data"))]),
            resource(GROUP, "g", &[("consumer.session.timeout.ms", None)]),
        ];
        let response = client.call(&request, version).await;
        let codes: Vec<i16> = response.responses.iter().map(|r| r.error_code).collect();
        assert_eq!(codes, [0, 0, invalid, invalid], "version {version}");
        let topic = describe(&mut client, TOPIC, "t", None).await;
        let own = topic
            .configs
            .iter()
            .filter(|config| config.config_source == 1);
        let own: Vec<_> = own.map(|c| (&*c.name, c.value.as_deref())).collect();
        assert_eq!(own, [("segment.ms", Some("7"))]);
    }
}

#[tokio::test]
async fn an_empty_list_of_keys_means_all() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.client(0).await;
    for (keys, count) in [
        (None, 37),
        (Some(&[][..]), 37),
        (Some(&["segment.ms", "x"]), 1),
    ] {
        let described = describe(&mut client, TOPIC, "t", keys).await;
        assert_eq!(described.configs.len(), count, "{keys:?}");
    }
}

#[tokio::test]
async fn broker_configs_come_from_all_services() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.client(0).await;
    let broker = describe(&mut client, BROKER, "2", None).await;
    let (by_default, configured) = (5, 4);
    for (name, value, source) in [
        ("log.dirs", "/data/2", configured),
        ("offsets.retention.minutes", "10080", by_default),
        ("num.partitions", "6", configured),
        ("offsets.topic.replication.factor", "3", by_default),
        ("transaction.state.log.replication.factor", "3", by_default),
        ("transaction.state.log.min.isr", "2", by_default),
        ("auto.create.topics.enable", "true", by_default),
        ("inter.broker.protocol.version", "4.0-IV3", by_default),
        ("log.retention.hours", "168", by_default),
        ("log.retention.ms", "604800000", by_default),
        ("broker.id", "2", configured),
    ] {
        let config = config(&broker, name);
        let seen = (config.value.as_deref(), config.config_source);
        assert_eq!(seen, (Some(value), source), "{name}");
        assert_eq!(config.read_only, name != "log.retention.ms");
        assert!(config.documentation.is_some());
        let synonyms = config.synonyms.iter();
        let first = synonyms.map(|s| (&*s.name, s.source)).next();
        assert_eq!(first, Some((name, source)));
    }
    let metadata = client.call(&all_topics(), 1).await;
    let node = metadata.brokers.iter().find(|b| b.node_id == 2).unwrap();
    let listener = format!("PLAINTEXT://{}:{}", &*node.host, node.port);
    let advertised = config(&broker, "advertised.listeners");
    assert_eq!(advertised.value.as_deref(), Some(&*listener));
    assert_eq!(config(&broker, "broker.rack").value, None);
    let names: Vec<&str> = broker.configs.iter().map(|config| &*config.name).collect();
    assert!(names.is_sorted_by(|a, b| a < b), "{names:?}");
}

#[tokio::test]
async fn an_unreachable_broker_is_not_described_in_part() {
    let mut cluster = Cluster::start(1).await;
    let mut client = cluster.client(0).await;
    cluster.brokers.remove(0);
    let broker = describe(&mut client, BROKER, "1", None).await;
    assert_eq!(
        (broker.error_code, broker.configs.len()),
        (ErrorCode::BrokerNotAvailable.code(), 0)
    );
    let defaults = describe(&mut client, BROKER, "", None).await;
    assert_eq!((defaults.error_code, defaults.configs.len()), (0, 0));
    for name in ["9", "one"] {
        let unknown = describe(&mut client, BROKER, name, None).await;
        assert_eq!(unknown.error_code, ErrorCode::InvalidRequest.code());
    }
}

#[tokio::test]
async fn defaults_of_topics_are_set_for_one_broker_or_for_all() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.client(0).await;
    let name = "log.retention.ms";
    let changes = vec![
        alter(BROKER, "", SET, name, Some("1")),
        alter(BROKER, "2", SET, name, Some("2")),
    ];
    assert_eq!(alter_codes(&mut client, changes).await, [0, 0]);
    for (kind, resource, name, expected) in [
        (BROKER, "", name, (Some("1"), 3)),
        (BROKER, "1", name, (Some("1"), 3)),
        (BROKER, "2", name, (Some("2"), 2)),
        (TOPIC, "t", "retention.ms", (Some("1"), 3)),
    ] {
        let described = describe(&mut client, kind, resource, None).await;
        let config = config(&described, name);
        assert_eq!((config.value.as_deref(), config.config_source), expected);
    }
}

#[tokio::test]
async fn groups_are_described_with_their_defaults() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.client(0).await;
    let invalid = ErrorCode::InvalidRequest.code();
    let name = "consumer.session.timeout.ms";
    let described = describe(&mut client, GROUP, "any", None).await;
    assert_eq!(described.configs.len(), 21);
    assert_eq!(config(&described, name).value.as_deref(), Some("45000"));
    for kind in [GROUP, CLIENT_METRICS] {
        let nameless = describe(&mut client, kind, "", None).await;
        assert_eq!(nameless.error_code, invalid);
    }
    let set = alter(GROUP, "any", SET, name, Some("1"));
    let refused = ErrorCode::InvalidConfig.code();
    assert_eq!(alter_codes(&mut client, vec![set]).await, [refused]);
    let delete = alter(GROUP, "any", DELETE, name, None);
    assert_eq!(alter_codes(&mut client, vec![delete]).await, [0]);
    let mut request = k::ListConfigResourcesRequest::default();
    for (types, count) in [
        (vec![GROUP, CLIENT_METRICS], 0),
        (vec![TOPIC], 1),
        (vec![], 4),
    ] {
        request.resource_types = types;
        let listed = client.call(&request, 1).await;
        assert_eq!(
            (listed.error_code, listed.config_resources.len()),
            (0, count)
        );
    }
    request.resource_types = vec![3];
    let unknown = client.call(&request, 1).await.error_code;
    assert_eq!(unknown, ErrorCode::UnsupportedVersion.code());
}

#[tokio::test]
async fn kafkas_throttles_are_set_and_removed() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.client(0).await;
    for (kind, resource, name, value) in [
        (BROKER, "1", "leader.replication.throttled.rate", "1000"),
        (BROKER, "1", "follower.replication.throttled.rate", "1000"),
        (TOPIC, "t", "follower.replication.throttled.replicas", "0:1"),
    ] {
        for (operation, set) in [(SET, Some(value)), (DELETE, None)] {
            let change = alter(kind, resource, operation, name, set);
            assert_eq!(alter_codes(&mut client, vec![change]).await, [0], "{name}");
            let described = describe(&mut client, kind, resource, None).await;
            let is_shown = config(&described, name).value.as_deref() == Some(value);
            assert_eq!(is_shown, set.is_some(), "{name}");
        }
    }
}

#[tokio::test]
async fn a_limit_on_connections_overrides_the_gateways_setting() {
    let cluster = Cluster::start_with(1, |config| config.limits.max_connections = 50).await;
    let mut client = cluster.client(0).await;
    let name = "max.connections";
    for (operation, set, expected) in [
        (SET, Some("70"), (Some("70"), 3)),
        (DELETE, None, (Some("50"), 4)),
    ] {
        let change = alter(BROKER, "", operation, name, set);
        assert_eq!(alter_codes(&mut client, vec![change]).await, [0]);
        let described = describe(&mut client, BROKER, "1", None).await;
        let shown = config(&described, name);
        assert_eq!((shown.value.as_deref(), shown.config_source), expected);
    }
}

#[tokio::test]
async fn a_limit_for_each_address_closes_only_new_connections() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.client(0).await;
    let (limit, overrides) = ("max.connections.per.ip", "max.connections.per.ip.overrides");
    for (operation, name, value, is_served) in [
        (SET, limit, Some("1"), false),
        (SET, overrides, Some("127.0.0.1:9"), true),
        (DELETE, overrides, None, false),
        (DELETE, limit, None, true),
    ] {
        let change = alter(BROKER, "", operation, name, value);
        assert_eq!(alter_codes(&mut client, vec![change]).await, [0]);
        let mut new = cluster.client(0).await;
        new.send(&k::ApiVersionsRequest::default(), 0).await;
        assert_eq!(new.frame().await.is_some(), is_served, "{name} {value:?}");
    }
}

#[tokio::test]
async fn duplicate_configs_and_configs_without_a_value_reject_the_whole_request() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.client(0).await;
    let invalid = ErrorCode::InvalidRequest.code();
    let set = |value| alter(TOPIC, "t", SET, "segment.ms", value);
    let other = alter(BROKER, "1", SET, "log.retention.ms", Some("1"));
    let twice = vec![set(Some("1")), other, set(Some("2"))];
    assert_eq!(alter_codes(&mut client, twice).await, [invalid, 0, invalid]);
    let mut config_twice = set(Some("1"));
    config_twice.configs.extend(set(Some("1")).configs);
    for resource in [set(None), config_twice] {
        assert_eq!(alter_codes(&mut client, vec![resource]).await, [invalid]);
    }
    let topic = describe(&mut client, TOPIC, "t", Some(&["segment.ms"])).await;
    assert_eq!(topic.configs[0].value.as_deref(), Some("604800000"));

    let mut config = k::create_topics_request::CreatableTopicConfig::default();
    config.name = "segment.ms".into();
    config.value = None;
    let mut topic = creatable("without-value");
    topic.configs = vec![config];
    let created = client.call(&create_topics(vec![topic]), 7).await;
    let refused = ErrorCode::InvalidConfig.code();
    assert_eq!(created.topics[0].error_code, refused);
}

#[tokio::test]
async fn acl_requests_report_that_security_is_disabled() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.client(0).await;
    let disabled = ErrorCode::SecurityDisabled.code();
    for version in 1..=3 {
        let described = client
            .call(&k::DescribeAclsRequest::default(), version)
            .await;
        assert_eq!(described.error_code, disabled);
        let mut creation = k::create_acls_request::AclCreation::default();
        creation.resource_pattern_type = 3;
        let mut create = k::CreateAclsRequest::default();
        create.creations = vec![creation.clone(), creation];
        let created = client.call(&create, version).await;
        let codes: Vec<i16> = created.results.iter().map(|r| r.error_code).collect();
        assert_eq!(codes, [disabled, disabled]);
        let mut filter = k::delete_acls_request::DeleteAclsFilter::default();
        filter.pattern_type_filter = 3;
        let mut delete = k::DeleteAclsRequest::default();
        delete.filters = vec![filter];
        let deleted = client.call(&delete, version).await;
        assert_eq!(deleted.filter_results[0].error_code, disabled);
    }
}
