//! Requests about authentication. No listener uses it, and there are no users.

use k::describe_user_scram_credentials_request::UserName;

use super::*;

#[tokio::test]
async fn sasl_is_refused_and_the_connection_continues() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.client(0).await;
    let mut handshake = k::SaslHandshakeRequest::default();
    handshake.mechanism = "PLAIN".into();
    for version in 0..=1 {
        let response = client.call(&handshake, version).await;
        assert_eq!(response.error_code, ErrorCode::IllegalSaslState.code());
        assert!(response.mechanisms.is_empty(), "{response:?}");
    }
    let mut authenticate = k::SaslAuthenticateRequest::default();
    authenticate.auth_bytes = "\0user\0password".into();
    for version in 0..=2 {
        let response = client.call(&authenticate, version).await;
        assert_eq!(response.error_code, ErrorCode::IllegalSaslState.code());
        assert!(response.auth_bytes.is_empty(), "{response:?}");
    }
    assert_eq!(produce_code(&mut client, "t", 0, 10_000).await, 0);
}

#[tokio::test]
async fn no_user_has_credentials() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.client(0).await;
    let mut describe = async |names: Option<&[&str]>| {
        let user = |name: &&str| {
            message!(UserName {
                name: (*name).into()
            })
        };
        let mut request = k::DescribeUserScramCredentialsRequest::default();
        request.users = names.map(|names| names.iter().map(user).collect());
        let response = client.call(&request, 0).await;
        assert_eq!(response.error_code, 0);
        let results = response.results.into_iter();
        let results = results.map(|result| (result.user.to_string(), result.error_code));
        results.collect::<Vec<_>>()
    };
    assert_eq!(describe(None).await, []);
    assert_eq!(describe(Some(&[])).await, []);
    let expected = [
        ("once".to_owned(), ErrorCode::ResourceNotFound.code()),
        ("twice".to_owned(), ErrorCode::DuplicateResource.code()),
    ];
    assert_eq!(describe(Some(&["twice", "once", "twice"])).await, expected);
}
