//! ACLs, for anonymous clients of a plaintext listener. This file has the cluster under test, and tests the modes and
//! what is recorded.

mod every_api_test;
mod groups_test;
mod records_test;
pub mod samples;
mod topics_test;

use std::collections::BTreeSet;

use chronik_security::acl::{Acl, CLUSTER, PatternType, Permission};
use chronik_types::cluster_level::ClusterLevel;
use chronik_types::facts::ClusterFact;
use chronik_types::topic_name::{CONSUMER_OFFSETS, TRANSACTION_STATE};
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;
use chronik_gateway_core::config::AclMode;
use chronik_gateway_core::protocol::rights::*;

const TOPIC_DENIED: i16 = ErrorCode::TopicAuthorizationFailed.code();
const GROUP_DENIED: i16 = ErrorCode::GroupAuthorizationFailed.code();
const CLUSTER_DENIED: i16 = ErrorCode::ClusterAuthorizationFailed.code();
const TRANSACTION_DENIED: i16 = ErrorCode::TransactionalIdAuthorizationFailed.code();
/// The ids of the topics `t` and `u`, and of none.
const T: kafka_wire_core::Uuid = id(10);
const U: kafka_wire_core::Uuid = id(20);
const UNKNOWN: kafka_wire_core::Uuid = id(99);

const fn id(number: u128) -> kafka_wire_core::Uuid {
    kafka_wire_core::Uuid::from_bytes(number.to_be_bytes())
}

impl Cluster {
    /// With the topics of coordinators, and without ACLs.
    pub(super) async fn enforcing() -> Cluster {
        Cluster::coordinating(AclMode::Enforce).await
    }

    async fn coordinating(mode: AclMode) -> Cluster {
        let cluster = Cluster::checking(|config| config.security.acls = Some(mode)).await;
        cluster
            .controller
            .add_topic(CONSUMER_OFFSETS, 30, &[Some(1)]);
        cluster
            .controller
            .add_topic(TRANSACTION_STATE, 40, &[Some(1)]);
        cluster.allow(&[]).await;
        cluster
    }

    /// With the topics `t` and `u`. It enforces ACLs, unless `change` says otherwise.
    async fn checking(change: impl FnOnce(&mut Config)) -> Cluster {
        let cluster = Cluster::start_with(1, |config| {
            config.security.acls = Some(AclMode::Enforce);
            config.security.audit_log = Some(config.data_dir.join("audit"));
            change(config);
        })
        .await;
        cluster.controller.add_topic("u", 20, &[Some(1)]);
        cluster.allow(&[]).await;
        cluster
    }

    /// Takes all other rights away.
    pub(super) async fn allow(&self, rights: &[(Right, &str)]) {
        self.set_acls(rights.iter().map(|(right, name)| acl(*right, name)))
            .await;
    }

    /// Replaces all ACLs, and waits until the gateway has them.
    async fn set_acls(&self, acls: impl IntoIterator<Item = Acl>) {
        self.controller.change_image(|image| {
            image.resource_configs = Default::default();
            image.set_fact(ClusterFact::Level(ClusterLevel::FLOOR));
            for acl in acls {
                image.resource_configs.set(acl.to_resource_entry());
            }
        });
        let revision = self.controller.image.borrow().revision as i64;
        let request = message!(k::ApiVersionsRequest {
            client_software_name: "test".into(),
            client_software_version: "1".into()
        });
        let mut client = self.client(0).await;
        until("the gateway gets the ACLs", async || {
            client.call(&request, 3).await.finalized_features_epoch >= revision
        })
        .await;
    }

    /// What has reached the brokers and the controller since the last call, apart from the gateway's own maintenance.
    fn take_reached(&self) -> BTreeSet<String> {
        let mut reached = std::mem::take(&mut *self.controller.process.called.lock());
        for FakeBroker { process, state, .. } in &self.brokers {
            reached.append(&mut process.called.lock());
            reached.extend(
                state
                    .produced
                    .lock()
                    .drain(..)
                    .map(|_| "produce".to_owned()),
            );
            reached.extend(state.fetches.lock().drain(..).map(|_| "fetch".to_owned()));
            reached.extend(state.shared.lock().drain(..).map(|_| "share".to_owned()));
        }
        let own = [
            "Sessions/",
            "Watch/",
            "/AllocateProducerIds",
            "Data/Produce",
            "Data/Fetch",
        ];
        reached.retain(|path| !own.iter().any(|own| path.contains(own)));
        reached
    }

    /// Waits until the audit log has this many lines, apart from those of logins.
    async fn audited(&self, count: usize) -> Vec<String> {
        let mut lines: Vec<Value> = Vec::new();
        until("the audit log is written", async || {
            let text = std::fs::read_to_string(self.folder.path().join("audit")).unwrap();
            // The last line may be incomplete.
            lines = text.lines().flat_map(serde_json::from_str).collect();
            lines.retain(|line| line["action"] != "login");
            lines.len() >= count
        })
        .await;
        let shown = |line: &Value| {
            assert_eq!(
                [&line["principal"], &line["host"]],
                ["User:ANONYMOUS", "127.0.0.1"]
            );
            let fields = ["outcome", "action", "operation", "resource"];
            fields
                .map(|field| line[field].as_str().unwrap_or("-"))
                .join(" ")
        };
        lines.iter().map(shown).collect()
    }

    async fn acl_metrics(&self) -> Vec<String> {
        let mut stream = tokio::net::TcpStream::connect(self.gateway.http_address)
            .await
            .unwrap();
        let request = b"GET /metrics HTTP/1.0\r\nHost: 127.0.0.1\r\n\r\n";
        stream.write_all(request).await.unwrap();
        let mut text = String::new();
        stream.read_to_string(&mut text).await.unwrap();
        let own = text
            .lines()
            .filter_map(|line| line.strip_prefix("chronik_gateway_acl_"));
        own.filter(|line| !line.ends_with(" 0"))
            .map(str::to_owned)
            .collect()
    }
}

fn acl(right: Right, name: &str) -> Acl {
    Acl {
        resource_type: right.resource_type,
        pattern_type: PatternType::Literal,
        resource_name: name.to_owned(),
        principal: "User:ANONYMOUS".to_owned(),
        host: "127.0.0.1".to_owned(),
        operation: right.operation,
        permission: Permission::Allow,
    }
}

/// Adds an element with default values.
fn add<E: Default>(list: &mut Vec<E>) -> &mut E {
    list.push(E::default());
    list.last_mut().unwrap()
}

fn metadata(names: &[&str], may_create: bool) -> k::MetadataRequest {
    let topic = |name: &&str| {
        message!(k::metadata_request::MetadataRequestTopic {
            name: Some((*name).into())
        })
    };
    message!(k::MetadataRequest {
        topics: Some(names.iter().map(topic).collect()),
        allow_auto_topic_creation: may_create,
        include_topic_authorized_operations: true
    })
}

#[tokio::test]
async fn the_audit_log_has_each_denial_and_change_and_steady_access_once() {
    let cluster = Cluster::enforcing().await;
    cluster
        .allow(&[(WRITE_TOPIC, "t"), (CREATE_TOPIC, "new")])
        .await;
    for _ in 0..2 {
        let mut client = cluster.client(0).await;
        client.call(&all_topics(), 9).await;
        assert_eq!(produce_code(&mut client, "t", 0, 10_000).await, 0);
        assert_eq!(
            produce_code(&mut client, "u", 0, 10_000).await,
            TOPIC_DENIED
        );
        client.call(&create_topics(vec![creatable("new")]), 7).await;
    }
    let (denial, change) = ("denied Produce WRITE u", "allowed CreateTopics CREATE new");
    assert_eq!(
        cluster.audited(5).await,
        ["allowed Produce WRITE t", denial, change, denial, change]
    );
    assert_eq!(
        cluster.acl_metrics().await,
        [
            "allowed_total 4",
            r#"denied_total{api="Produce",mode="enforce"} 2"#
        ]
    );
}

#[tokio::test]
async fn the_audit_log_names_the_configs_that_a_client_changes() {
    let cluster = Cluster::enforcing().await;
    cluster.allow(&[(ALTER_CONFIGS_TOPIC, "t")]).await;
    let mut request = k::IncrementalAlterConfigsRequest::default();
    let resource = add(&mut request.resources);
    (resource.resource_type, resource.resource_name) = (2, "t".into());
    let config = add(&mut resource.configs);
    (config.name, config.value) = ("retention.ms".into(), Some("1000".into()));
    cluster.client(0).await.call(&request, 1).await;
    assert_eq!(
        cluster.audited(2).await[1],
        "allowed change-configs - t retention.ms"
    );
}

#[tokio::test]
async fn a_flood_of_denials_is_cut_off_and_counted() {
    let cluster = Cluster::enforcing().await;
    let request = message!(k::DescribeGroupsRequest {
        groups: (0..150).map(|number| number.to_string().into()).collect()
    });
    cluster.client(0).await.call(&request, 5).await;
    assert_eq!(cluster.acl_metrics().await[1], "unlogged_total 50");
    assert_eq!(
        cluster.audited(101).await[100..],
        ["denied lines-left-out - -"]
    );
}

#[tokio::test]
async fn the_log_mode_allows_and_reports() {
    let cluster = Cluster::coordinating(AclMode::Log).await;
    let mut client = cluster.client(0).await;
    assert_eq!(client.call(&all_topics(), 9).await.topics.len(), 4);
    for topic in ["t", "t", "u"] {
        assert_eq!(produce_code(&mut client, topic, 0, 10_000).await, 0);
    }
    assert_eq!(
        cluster.audited(2).await,
        ["would-deny Produce WRITE t", "would-deny Produce WRITE u"]
    );
    assert_eq!(
        cluster.acl_metrics().await,
        [r#"denied_total{api="Produce",mode="log"} 3"#]
    );
}

#[tokio::test]
async fn stored_acls_have_no_effect_while_they_are_off() {
    let cluster = Cluster::coordinating(AclMode::Off).await;
    cluster
        .set_acls([Acl {
            permission: Permission::Deny,
            ..acl(WRITE_TOPIC, "t")
        }])
        .await;
    assert_eq!(
        produce_code(&mut cluster.client(0).await, "t", 0, 10_000).await,
        0
    );
    assert!(cluster.acl_metrics().await.is_empty());
}

#[tokio::test]
async fn a_resource_is_open_to_everyone_only_until_it_has_an_acl() {
    let cluster =
        Cluster::checking(|config| config.security.allow_everyone_if_no_acl_found = true).await;
    cluster
        .set_acls([Acl {
            host: "127.0.0.2".to_owned(),
            ..acl(WRITE_TOPIC, "t")
        }])
        .await;
    let mut client = cluster.client(0).await;
    assert_eq!(
        produce_code(&mut client, "t", 0, 10_000).await,
        TOPIC_DENIED
    );
    assert_eq!(produce_code(&mut client, "u", 0, 10_000).await, 0);
}
