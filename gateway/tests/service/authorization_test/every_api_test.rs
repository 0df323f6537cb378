//! Sends every API in every version: without rights, with those of its row in the table, and in the log mode.

use chronik_security::acl::ResourceType;

use super::*;
use crate::testing::requests::versions;
use chronik_gateway_core::protocol::Api;
use chronik_gateway_core::protocol::produce::VERSION_MIN;

/// Without the versions of Produce that are refused anyway.
fn protected() -> impl Iterator<Item = (Api, i16)> {
    let served = versions()
        .into_iter()
        .filter(|(api, version)| *api != Api::Produce || *version >= VERSION_MIN);
    served.filter(|(api, _)| !api.rights().is_empty())
}

fn denials(response: &str) -> Vec<i16> {
    let codes = [
        TOPIC_DENIED,
        GROUP_DENIED,
        CLUSTER_DENIED,
        TRANSACTION_DENIED,
    ]
    .into_iter();
    codes
        .filter(|code| response.contains(&format!("error_code: {code}")))
        .collect()
}

#[test]
fn only_logins_versions_telemetry_and_refused_apis_need_no_right() {
    use Api::*;
    let open = Api::ALL
        .iter()
        .copied()
        .filter(|api| api.rights().is_empty());
    assert_eq!(
        open.collect::<Vec<_>>(),
        [
            SaslHandshake,
            ApiVersions,
            SaslAuthenticate,
            CreateDelegationToken,
            RenewDelegationToken,
            ExpireDelegationToken,
            DescribeDelegationToken,
            GetTelemetrySubscriptions,
            PushTelemetry
        ]
    );
}

#[tokio::test]
async fn nothing_of_a_user_without_rights_reaches_a_broker_or_controller() {
    let cluster = Cluster::enforcing().await;
    let mut client = cluster.client(0).await;
    for (api, version) in protected() {
        let response = samples::call(&mut client, api, version).await;
        let what = format!("{api:?} {version}: {response}");
        let mut reached = cluster.take_reached();
        let expected = match (api, version) {
            // The gateway filters the brokers' lists.
            (Api::ListGroups | Api::ListTransactions, _) => {
                reached.retain(|path| !path.ends_with(api.name()));
                assert!(
                    response.contains("groups: []") || response.contains("states: []"),
                    "{what}"
                );
                None
            }
            (Api::DescribeCluster, _) | (Api::DescribeLogDirs, ..3) => None,
            (Api::Produce, _) => Some(TOPIC_DENIED),
            (Api::AddPartitionsToTxn, 4..) => Some(CLUSTER_DENIED),
            _ => Some(match api.rights()[0].0.resource_type {
                ResourceType::Topic => TOPIC_DENIED,
                ResourceType::Group => ErrorCode::GroupAuthorizationFailed.code(),
                ResourceType::TransactionalId => {
                    ErrorCode::TransactionalIdAuthorizationFailed.code()
                }
                _ => CLUSTER_DENIED,
            }),
        };
        assert_eq!(denials(&response), expected.as_slice(), "{what}");
        assert!(reached.is_empty(), "{reached:?} after {what}");
    }
}

#[tokio::test]
async fn the_rights_of_its_row_are_enough_for_each_api() {
    let cluster = Cluster::enforcing().await;
    let mut client = cluster.client(0).await;
    for (api, version) in protected() {
        let acls = api
            .rights()
            .iter()
            .map(|(right, _)| match right.resource_type {
                ResourceType::Topic => acl(*right, "t"),
                ResourceType::Group => acl(*right, "g"),
                ResourceType::TransactionalId => acl(*right, "x"),
                _ => acl(*right, CLUSTER),
            });
        cluster.set_acls(acls).await;
        let response = samples::call(&mut client, api, version).await;
        assert!(
            denials(&response).is_empty(),
            "{api:?} {version}: {response}"
        );
    }
    // So the samples are valid, and the fakes notice them.
    let reached = cluster.take_reached();
    assert!(reached.len() >= 30, "{reached:?}");
}

#[tokio::test]
async fn rights_on_a_group_or_transaction_give_none_on_topics() {
    use Api::*;
    let cluster = Cluster::enforcing().await;
    cluster
        .allow(&[
            (READ_GROUP, "g"),
            (DELETE_GROUP, "g"),
            (WRITE_TRANSACTIONAL_ID, "x"),
        ])
        .await;
    let mut client = cluster.client(0).await;
    let apis = [
        OffsetCommit,
        OffsetFetch,
        OffsetDelete,
        TxnOffsetCommit,
        ConsumerGroupHeartbeat,
        ShareGroupHeartbeat,
        ShareFetch,
    ];
    for (api, version) in protected().filter(|(api, _)| apis.contains(api)) {
        let response = samples::call(&mut client, api, version).await;
        assert_eq!(
            denials(&response),
            [TOPIC_DENIED],
            "{api:?} {version}: {response}"
        );
        assert!(!response.contains("committed_offset: 42"), "{response}");
        assert!(
            cluster.take_reached().is_empty() || api == OffsetFetch,
            "{api:?} {version}"
        );
    }
}

#[tokio::test]
async fn the_log_mode_denies_no_api() {
    let cluster = Cluster::coordinating(AclMode::Log).await;
    let mut client = cluster.client(0).await;
    for (api, version) in protected() {
        let response = samples::call(&mut client, api, version).await;
        assert!(
            denials(&response).is_empty(),
            "{api:?} {version}: {response}"
        );
    }
}
