//! Tests of `rest`, against servers that send one canned response per connection.

use chronik_rest_types::CancelReassignmentsQuery;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket};

use super::*;

/// Starts a server that sends `response` on every connection and closes it. Returns its URL.
async fn server(response: &'static str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = [0; 4096];
            let _ = stream.read(&mut request).await;
            let _ = stream.write_all(response.as_bytes()).await;
        }
    });
    format!("http://{address}")
}

/// The URL of a port that refuses connections. The process keeps it, so that no other test gets it.
fn closed_port() -> String {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let url = format!("http://{}", socket.local_addr().unwrap());
    std::mem::forget(socket);
    url
}

fn client(urls: &[String]) -> RestClient {
    RestClient::new(urls, None, None, Duration::from_secs(10)).unwrap()
}

const OK: &str = "HTTP/1.1 200 OK\r\ncontent-length: 7\r\n\r\n{\"a\":1}";
const NO_LEADER: &str = "HTTP/1.1 503 x\r\ncontent-length: 22\r\n\r\n{\"detail\":\"no leader\"}";
const EXISTS: &str =
    "HTTP/1.1 409 x\r\ncontent-length: 32\r\n\r\n{\"detail\":\"topic 'a' is there\"}\r\n";

#[tokio::test]
async fn the_next_controller_is_tried_if_one_is_down_or_knows_no_leader() {
    let urls = [closed_port(), server(NO_LEADER).await, server(OK).await];
    let response = client(&urls)
        .send::<Value>(Method::POST, "/x", &json!({}))
        .await
        .unwrap();
    assert_eq!(response.document, json!({"a": 1}));
}

#[tokio::test]
async fn a_rejection_is_final_and_reported_with_its_detail() {
    let urls = [server(EXISTS).await, server(OK).await];
    let error = client(&urls).get::<Value>("/x").await.unwrap_err();
    assert_eq!(
        error.to_string(),
        "topic 'a' is there (409); the describe command shows the current state"
    );
}

#[tokio::test]
async fn a_write_that_got_no_answer_is_not_repeated() {
    let urls = [server("").await, server(OK).await];
    let error = client(&urls)
        .send::<Value>(Method::POST, "/x", &json!({}))
        .await
        .unwrap_err();
    assert!(matches!(error, RestError::OutcomeUnknown { .. }), "{error}");
    // A read is safe to repeat.
    assert_eq!(
        client(&urls).get::<Value>("/x").await.unwrap().document,
        json!({"a": 1})
    );
}

#[tokio::test]
async fn the_error_lists_every_failed_attempt() {
    let urls = [closed_port(), server(NO_LEADER).await];
    let error = client(&urls)
        .get::<Value>("/x")
        .await
        .unwrap_err()
        .to_string();
    for part in [&*urls[0], &*urls[1], "no leader", "try again later"] {
        assert!(error.contains(part), "'{part}' is not in: {error}");
    }
    // The hint to check the address appears only if no controller responded at all.
    assert!(!error.contains("--rest-url"), "{error}");
    let urls = [closed_port(), closed_port()];
    let error = client(&urls)
        .get::<Value>("/x")
        .await
        .unwrap_err()
        .to_string();
    assert!(error.contains("--rest-url"), "{error}");
}

#[tokio::test]
async fn a_password_in_a_url_is_not_printed() {
    let url = server(NO_LEADER).await;
    let client = client(&[url.replace("//", "//user:s3cret@")]);
    let error = client.get::<Value>("/x").await.unwrap_err().to_string();
    assert!(error.contains(&url) && !error.contains("s3cret"), "{error}");
}

#[tokio::test]
async fn no_password_follows_a_redirect() {
    let moved = format!(
        "HTTP/1.1 307 x\r\nlocation: {}\r\ncontent-length: 0\r\n\r\n",
        server(OK).await
    );
    let urls = [server(moved.leak()).await];
    assert!(client(&urls).get::<Value>("/x").await.is_ok());
    let login = RestCredentials::Password {
        user: "reader".to_owned(),
        password: Secret::generate(),
    };
    let with_login = RestClient::new(&urls, None, Some(login), Duration::from_secs(10)).unwrap();
    for (client, path) in [(client(&urls), "/v1/users"), (with_login, "/x")] {
        let error = client.get::<Value>(path).await.unwrap_err();
        assert_eq!(error.to_string(), "temporary redirect (307)");
    }
}

#[test]
fn names_cannot_leave_their_path_segment() {
    assert_eq!(path_segment("a.b_c-D9"), "a.b_c-D9");
    assert_eq!(path_segment("../v1?x#ä"), "..%2Fv1%3Fx%23%C3%A4");
}

#[test]
fn addresses_without_a_scheme_are_http() {
    assert_eq!(base_url("localhost:8080/", "http"), "http://localhost:8080");
    assert_eq!(
        base_url(" https://c.example/ ", "http"),
        "https://c.example"
    );
}

#[test]
fn refusals_that_explain_themselves_get_no_advice() {
    for path in ["/v1/recovery/topics", "/v1/cluster/upgrade/finalize"] {
        let error = refusal_error(path, StatusCode::CONFLICT, br#"{"detail": "why"}"#);
        assert_eq!(error.to_string(), "why (409)");
    }
}

#[test]
fn a_query_has_only_the_parameters_that_are_set() {
    assert_eq!(with_query("/x", &CancelReassignmentsQuery::default()), "/x");
    let query = CancelReassignmentsQuery {
        topic: Some("a&b".to_owned()),
        partition: Some(3),
        target: None,
    };
    assert_eq!(with_query("/x", &query), "/x?partition=3&topic=a%26b");
}

#[tokio::test]
async fn another_program_on_the_port_is_reported_with_its_address() {
    for response in [
        "HTTP/1.1 404 x\r\ncontent-length: 14\r\n\r\n{\"status\":404}",
        "HTTP/1.1 401 x\r\ncontent-length: 14\r\n\r\n{\"status\":401}",
        "HTTP/1.1 200 x\r\ncontent-length: 6\r\n\r\n<html>",
    ] {
        let urls = [server(response).await];
        let error = client(&urls)
            .get_document("/v1/topics")
            .await
            .unwrap_err()
            .to_string();
        assert!(
            error.contains(&urls[0]) && error.contains("is not Chronik's"),
            "{error}"
        );
        let of_change = client(&urls)
            .post_for_results::<Vec<i32>>("/v1/topics", &json!({}))
            .await;
        assert_eq!(of_change.unwrap_err().to_string(), error);
    }
}
