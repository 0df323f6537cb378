//! Tests the APIs that describe and change ACLs and SCRAM credentials. No test waits between a change and reading it.

use chronik_security::credential::{ScramCredential, ScramMechanism};
use chronik_security::user::ClusterUser;
use chronik_types::resource_configs::{ResourceEntry, ResourceKind};
use k::alter_user_scram_credentials_request::{ScramCredentialDeletion, ScramCredentialUpsertion};
use k::create_acls_request::AclCreation;
use k::delete_acls_request::DeleteAclsFilter;

use super::*;
use chronik_gateway_core::config::AclMode;

const ANY: i8 = 1;
const MATCH: i8 = 2;
const LITERAL: i8 = 3;
const PREFIXED: i8 = 4;

async fn start() -> (Cluster, KafkaClient) {
    let cluster = Cluster::start_with(1, |config| config.security.acls = Some(AclMode::Log)).await;
    let client = cluster.client(0).await;
    (cluster, client)
}

/// Each allows its principal to read topics.
fn create(acls: &[(&str, i8, &str)]) -> k::CreateAclsRequest {
    let creations = acls.iter().map(|&(name, pattern, principal)| {
        message!(AclCreation {
            resource_type: 2,
            resource_name: name.into(),
            resource_pattern_type: pattern,
            principal: principal.into(),
            host: "*".into(),
            operation: 3,
            permission_type: 3,
        })
    });
    message!(k::CreateAclsRequest {
        creations: creations.collect()
    })
}

/// The patterns that cover the topic `orders`, each with its number of ACLs.
async fn covering(client: &mut KafkaClient, version: i16) -> Vec<String> {
    let request = message!(k::DescribeAclsRequest {
        resource_type_filter: ANY,
        resource_name_filter: Some("orders".into()),
        pattern_type_filter: MATCH,
        principal_filter: None,
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
    });
    let resources = client.call(&request, version).await.resources.into_iter();
    resources
        .map(|one| format!("{} {}", one.resource_name, one.acls.len()))
        .collect()
}

async fn alter(
    client: &mut KafkaClient,
    deletions: &[(&str, i8)],
    upsertions: &[(&str, i8, i32)],
) -> Vec<i16> {
    let deletions = deletions.iter().map(|&(name, mechanism)| {
        message!(ScramCredentialDeletion {
            name: name.into(),
            mechanism: mechanism
        })
    });
    let upsertions = upsertions.iter().map(|&(name, mechanism, iterations)| {
        message!(ScramCredentialUpsertion {
            name: name.into(),
            mechanism: mechanism,
            iterations: iterations,
            salt: "salt".into(),
            salted_password: "salted".into(),
        })
    });
    let request = message!(k::AlterUserScramCredentialsRequest {
        deletions: deletions.collect(),
        upsertions: upsertions.collect()
    });
    client
        .call(&request, 0)
        .await
        .results
        .iter()
        .map(|one| one.error_code)
        .collect()
}

#[tokio::test]
async fn acls_are_created_described_and_deleted_in_every_version() {
    let (_cluster, mut client) = start().await;
    let invalid = ErrorCode::InvalidRequest.code();
    for version in 1..=3 {
        let request = create(&[
            ("orders", MATCH, "User:billing"),
            ("orders", LITERAL, "User:billing"),
            ("orders", LITERAL, "billing"),
            ("orders", LITERAL, "User:reader"),
            ("ord", PREFIXED, "User:billing"),
            ("other", LITERAL, "User:reader"),
        ]);
        let created = client.call(&request, version).await.results;
        let codes: Vec<_> = created.iter().map(|one| one.error_code).collect();
        assert_eq!(codes, [invalid, 0, invalid, 0, 0, 0]);
        let mut without_host = create(&[("orders", LITERAL, "User:other")]);
        without_host.creations[0].host = "".into();
        let refused = client.call(&without_host, version).await.results;
        assert_eq!(refused[0].error_code, invalid);
        assert_eq!(covering(&mut client, version).await, ["orders 2", "ord 1"]);

        let filters = [99, ANY].map(|operation| {
            message!(DeleteAclsFilter {
                resource_type_filter: ANY,
                resource_name_filter: None,
                pattern_type_filter: ANY,
                principal_filter: Some("User:billing".into()),
                host_filter: None,
                operation: operation,
                permission_type: ANY,
            })
        });
        let request = message!(k::DeleteAclsRequest {
            filters: filters.into()
        });
        let deleted = client.call(&request, version).await.filter_results;
        let deleted: Vec<_> = deleted
            .iter()
            .map(|one| (one.error_code, one.matching_acls.len()))
            .collect();
        assert_eq!(deleted, [(invalid, 0), (0, 2)]);
        assert_eq!(covering(&mut client, version).await, ["orders 1"]);
    }
}

#[tokio::test]
async fn a_refusal_of_all_acls_says_why() {
    let (_cluster, mut client) = start().await;
    let request = create(&vec![("t", LITERAL, "User:billing"); 10_001]);
    let results = client.call(&request, 3).await.results;
    let message = results[10_000].error_message.as_ref().unwrap();
    assert!(message.contains("more than 10000"));
}

#[tokio::test]
async fn a_credential_is_stored_as_its_derived_keys() {
    let (cluster, mut client) = start().await;
    assert_eq!(alter(&mut client, &[], &[("billing", 1, 4096)]).await, [0]);
    assert_eq!(
        alter(&mut client, &[], &[("billing", 2, 16_384)]).await,
        [0]
    );
    let all = client
        .call(&k::DescribeUserScramCredentialsRequest::default(), 0)
        .await
        .results;
    let shown: Vec<_> = all[0]
        .credential_infos
        .iter()
        .map(|one| (one.mechanism, one.iterations))
        .collect();
    assert_eq!(shown, [(1, 4096), (2, 16_384)]);
    assert_eq!(alter(&mut client, &[("billing", 2)], &[]).await, [0]);
    let stored = ClusterUser::find(
        &cluster.controller.image.borrow().resource_configs,
        "billing",
    )
    .unwrap();
    assert_eq!(
        stored.credentials,
        [ScramCredential::from_salted(
            ScramMechanism::Sha256,
            4096,
            b"salt",
            b"salted"
        )]
    );
}

#[tokio::test]
async fn each_user_gets_its_first_error() {
    let (cluster, mut client) = start().await;
    let role = ResourceEntry::with_value(ResourceKind::Role, "reader", "read");
    cluster
        .controller
        .change_image(|image| image.resource_configs.set(role));
    for (deletions, upsertions, expected) in [
        (&[("a", 1)][..], &[][..], ErrorCode::ResourceNotFound),
        (&[("a", 1)], &[("a", 1, 4096)], ErrorCode::ResourceNotFound),
        (
            &[],
            &[("a", 1, 4096), ("a", 2, 1)],
            ErrorCode::DuplicateResource,
        ),
        (
            &[],
            &[("a", 1, 4095), ("a", 2, 4096)],
            ErrorCode::UnacceptableCredential,
        ),
        (&[], &[("a", 1, 16_385)], ErrorCode::UnacceptableCredential),
        (&[], &[("", 3, 4096)], ErrorCode::UnacceptableCredential),
        (
            &[],
            &[("ANONYMOUS", 1, 4096)],
            ErrorCode::UnacceptableCredential,
        ),
        (&[], &[("a", 3, -1)], ErrorCode::UnsupportedSaslMechanism),
        (
            &[],
            &[("reader", 1, 4096)],
            ErrorCode::ClusterAuthorizationFailed,
        ),
    ] {
        assert_eq!(
            alter(&mut client, deletions, upsertions).await,
            [expected.code()],
            "{upsertions:?}"
        );
    }
    assert!(
        cluster
            .controller
            .image
            .borrow()
            .resource_configs
            .of_kind(ResourceKind::Credentials)
            .is_empty()
    );
}
