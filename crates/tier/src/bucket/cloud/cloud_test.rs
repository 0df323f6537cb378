//! What is sent to Google and Azure, and what their responses mean. A listener on loopback gives prepared responses.
//! `make test-buckets` runs the tier against emulators.

use super::*;
use crate::Bucket;
use crate::bucket::prepared_server::{PROBE_NAME, http_response, serve, with_header};

fn cloud(platform: CloudPlatform, url: &str, variables: &[(&str, &str)]) -> CloudBackend {
    let variables = variables
        .iter()
        .map(|&(name, value)| (name.to_owned(), value.to_owned()));
    CloudBackend {
        bucket: CloudBucket {
            platform,
            name: "b".to_owned(),
            prefix: "p/".to_owned(),
        },
        config: BucketConfig {
            endpoint: Some(url.to_owned()),
            ..BucketConfig::default()
        },
        env_variables: variables.collect(),
        store: OnceCell::new(),
    }
}

fn azure() -> CloudPlatform {
    let account = Some("a".to_owned());
    CloudPlatform::Azure { account }
}

async fn replace(cloud: &CloudBackend) -> Result<String> {
    let (bytes, condition) = (
        Bytes::from("123456789"),
        PutCondition::Matches("7".to_owned()),
    );
    cloud
        .put("k".to_owned(), bytes, condition, UploadChecksum::default())
        .await
}

#[tokio::test]
async fn google_gets_a_generation_a_checksum_and_the_token_of_a_page() {
    let page =
        "<ListBucketResult><NextContinuationToken>two</NextContinuationToken></ListBucketResult>";
    let (url, requests) = serve(vec![http_response(200, ""), http_response(200, page)]);
    let google = cloud(CloudPlatform::Google, &url, &[("GOOGLE_BEARER_TOKEN", "t")]);
    assert_eq!(replace(&google).await.unwrap(), "8");
    let listed = google.list("x/".to_owned(), Some("one".to_owned())).await;
    assert_eq!(listed.unwrap().1.as_deref(), Some("two"));
    let sent: String = requests.iter().collect();
    for part in [
        "put /b/p%2fk ",
        "authorization: bearer t\r",
        "x-goog-if-generation-match: 7\r",
        "x-goog-hash: crc32c=4wasgw==\r",
        "prefix=p%2fx%2f&continuation-token=one",
    ] {
        assert!(sent.contains(part), "{part}: {sent}");
    }
}

#[tokio::test]
async fn azure_gets_the_token_of_a_workload_identity_and_an_etag() {
    let (url, requests) = serve(vec![
        http_response(404, "no such tenant"),
        http_response(200, r#"{"access_token": "t", "expires_in": 3600}"#),
        http_response(201, ""),
    ]);
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "of-the-pod").unwrap();
    let variables = [
        ("AZURE_CREDENTIAL_TYPE", "workload_identity"),
        ("AZURE_CLIENT_ID", "client"),
        ("AZURE_TENANT_ID", "tenant"),
        ("AZURE_AUTHORITY_HOST", url.as_str()),
        ("AZURE_FEDERATED_TOKEN_FILE", file.path().to_str().unwrap()),
    ];
    let nameless = cloud(CloudPlatform::Azure { account: None }, &url, &variables);
    let error = replace(&nameless).await.unwrap_err().to_string();
    assert!(error.contains("no storage account"), "{error}");

    let named = cloud(azure(), &url, &variables);
    let error = replace(&named).await.unwrap_err().to_string();
    assert!(
        error.contains("refuses") && error.contains("no such tenant"),
        "{error}"
    );
    assert_eq!(replace(&named).await.unwrap(), "\"e\"");
    let sent: String = requests.iter().collect();
    for part in [
        "client_assertion=of-the-pod",
        "put /b/p/k ",
        "authorization: bearer t\r",
        "if-match: 7\r",
    ] {
        assert!(sent.contains(part), "{part}: {sent}");
    }
}

#[tokio::test]
async fn errors_name_their_cause_and_no_secret() {
    let cases = [
        (404, "NoSuchKey", "object k is missing"),
        (404, "BlobNotFound", "object k is missing"),
        (404, "NoSuchBucket", "request: 404 NoSuchBucket: why"),
        (404, "ContainerNotFound", "request: 404 ContainerNotFound"),
        (412, "PreconditionFailed", "has replaced object k"),
        (412, "ConditionNotMet", "has replaced object k"),
        (409, "BlobAlreadyExists", "has replaced object k"),
        (409, "BlobArchived", "object k is archived"),
        (412, "LeaseIdMissing", "request: 412 LeaseIdMissing"),
        (429, "SlowDown", "unavailable: 429 SlowDown"),
        (503, "ServerBusy", "unavailable: 503 ServerBusy"),
    ];
    let responses = cases.map(|(status, code, _)| {
        let body = format!("<Error><Code>{code}</Code><Message>why\nTime: 1</Message></Error>");
        http_response(status, &body)
    });
    let others = [http_response(404, "of a proxy"), String::new()];
    let (url, _requests) = serve(responses.into_iter().chain(others).collect());
    let signed = cloud(azure(), &url, &[("AZURE_STORAGE_SAS_TOKEN", "sig=s3cret")]);
    let causes = cases.map(|case| case.2).into_iter();
    for cause in causes.chain(["request: 404", "unavailable"]) {
        let error = replace(&signed).await.unwrap_err().to_string();
        assert!(
            error.contains(cause) && !error.contains("s3cret"),
            "{cause}: {error}"
        );
    }
}

#[tokio::test]
async fn a_rule_that_google_announces_stops_only_the_writes_of_records() {
    let stored = || http_response(200, "");
    let lasting = with_header(&http_response(206, "x"), "content-range: bytes 0-0/1");
    let expiring = with_header(&lasting, "x-goog-expiration: Fri, 01 Jan 2100 00:00:00 GMT");
    let probe = |read: &String| vec![stored(), read.clone(), deleted("<response-b+0>", 204)];
    let responses = [
        probe(&expiring),
        vec![stored()],
        probe(&lasting),
        vec![stored(), lasting, stored(), expiring],
    ];
    let (url, _requests) = serve(responses.concat());
    let google = cloud(CloudPlatform::Google, &url, &[("GOOGLE_BEARER_TOKEN", "t")]);
    let config = google.config.clone();
    let bucket = Bucket::new(
        Arc::new(google),
        &config,
        Default::default(),
        Default::default(),
        None,
    );
    for (key, expected) in [
        ("1.log", Err(DELETING_RULE)),
        ("manifest.json", Ok(())),
        ("1.log", Ok(())),
        ("1.index.json", Err(DELETING_RULE)),
    ] {
        assert_eq!(bucket.put(key, "x".into()).await, expected, "{key}");
    }
}

/// The response to a deletion, with this status for its only object.
fn deleted(id: &str, status: u16) -> String {
    let body = format!("--b\r\ncontent-id: {id}\r\n\r\nHTTP/1.1 {status} Why\r\n\r\n\r\n--b--\r\n");
    let kind = "content-type: multipart/mixed; boundary=b\r\nconnection:";
    http_response(202, &body).replace("connection:", kind)
}

#[tokio::test]
async fn a_deletion_accepts_a_missing_object_but_no_missing_bucket_or_refusal() {
    let platforms = [
        (
            CloudPlatform::Google,
            ("GOOGLE_BEARER_TOKEN", "t"),
            "<response-b+0>",
            "<ListBucketResult></ListBucketResult>",
            "NoSuchBucket",
        ),
        (
            azure(),
            ("AZURE_STORAGE_SAS_TOKEN", "sig=s"),
            "0",
            "<EnumerationResults><Blobs></Blobs></EnumerationResults>",
            "ContainerNotFound",
        ),
    ];
    for (platform, identity, id, empty, code) in platforms {
        let (url, _requests) = serve(vec![
            deleted(id, 404),
            http_response(200, empty),
            deleted(id, 404),
            http_response(404, &format!("<Error><Code>{code}</Code></Error>")),
            deleted(id, 403),
            deleted(id, 503),
            deleted(id, 429),
        ]);
        let bucket = cloud(platform, &url, &[identity]);
        bucket.delete(vec!["k".to_owned()]).await.unwrap();
        for (kind, cause) in [
            ("refuses", code),
            ("refuses", "403"),
            ("unavailable", "503"),
        ] {
            let outcome = bucket.delete(vec!["k".to_owned()]).await;
            let error = outcome.unwrap_err().to_string();
            assert!(
                error.contains(kind) && error.contains(cause),
                "{kind} {cause}: {error}"
            );
        }
        let throttled = bucket.delete(vec!["k".to_owned()]).await.unwrap_err();
        assert!(
            matches!(
                throttled,
                TierError::Unavailable {
                    status: Some(429),
                    ..
                }
            ),
            "{throttled:?}"
        );
    }
}

#[tokio::test]
async fn a_probe_that_cannot_be_deleted_does_not_fail_the_trial() {
    let accepted = || http_response(200, "0");
    let refused = || http_response(412, "<Error><Code>PreconditionFailed</Code></Error>");
    let rivals = [accepted(), refused(), refused(), refused()];
    // The probe is read, and then replaced with its version and with an outdated one.
    let conditions = [accepted(), accepted(), refused()];
    let range = http_response(206, "ig").replace("etag:", "content-range: bytes 1-2/5\r\netag:");
    let listed = format!(
        "<ListBucketResult><Contents><Key>p/probes/{PROBE_NAME}/conditions</Key><Size>5</Size>\
         <LastModified>2026-01-01T00:00:00Z</LastModified></Contents></ListBucketResult>"
    );
    let rest = [
        range,
        http_response(200, &listed),
        deleted("<response-b+0>", 403),
        accepted(),
    ];
    let (url, requests) = serve(rivals.into_iter().chain(conditions).chain(rest).collect());
    let config = BucketConfig {
        url: Some("gs://b/p".to_owned()),
        ..BucketConfig::default()
    };
    let opened = Bucket::open(&config, Default::default(), Default::default());
    let mut bucket = opened.unwrap().unwrap();
    let google = cloud(CloudPlatform::Google, &url, &[("GOOGLE_BEARER_TOKEN", "t")]);
    Arc::get_mut(&mut bucket.0).unwrap().backend = Arc::new(google);

    let written = bucket
        .put_conditionally("k", "new".into(), PutCondition::Absent)
        .await;
    assert_eq!(written.unwrap(), "8");
    let last = requests.iter().last().unwrap();
    assert!(last.starts_with("put /b/p%2fk "), "{last}");
}
