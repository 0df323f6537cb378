//! What lifecycle rules at an S3 server stop. A listener on loopback gives prepared responses.

use std::sync::mpsc::Receiver;

use aws_sdk_s3::config::Credentials;

use super::*;
use crate::Bucket;
use crate::bucket::prepared_server::{http_response, serve, with_header};

const EXPIRY: &str = r#"expiry-date="Fri, 01 Jan 2100 00:00:00 GMT", rule-id="old""#;

/// The server has passed the probe of checksums.
fn bucket(allow_expiring_objects: bool, responses: Vec<String>) -> (Bucket, Receiver<String>) {
    let (url, requests) = serve(responses);
    let client = aws_sdk_s3::Config::builder()
        .behavior_version(BehaviorVersion::v2026_12_14())
        .http_client(aws_smithy_http_client::Builder::new().build_http())
        .credentials_provider(Credentials::new("id", "secret", None, None, "test"))
        .region(Region::new("us-east-1"))
        .retry_config(RetryConfig::disabled())
        .request_checksum_calculation(RequestChecksumCalculation::WhenRequired)
        .force_path_style(true)
        .endpoint_url(url);
    let config = BucketConfig {
        allow_expiring_objects,
        ..BucketConfig::default()
    };
    let backend = S3Backend {
        client: OnceCell::new_with(Some(Client::from_conf(client.build()))),
        ..S3Backend::new(config.clone(), "records".to_owned(), "p/".to_owned())
    };
    let bucket = Bucket::new(
        Arc::new(backend),
        &config,
        Default::default(),
        Default::default(),
        None,
    );
    bucket.0.checksum.set(UploadChecksum::default()).unwrap();
    (bucket, requests)
}

fn stored() -> String {
    http_response(200, "")
}

fn expiring(response: &str, expiration: &str) -> String {
    with_header(response, &format!("x-amz-expiration: {expiration}"))
}

fn deleted() -> String {
    http_response(200, "<DeleteResult></DeleteResult>")
}

fn refusal(status: u16, code: &str) -> String {
    http_response(status, &format!("<Error><Code>{code}</Code></Error>"))
}

/// The responses to a probe that finds no rule.
fn passed_probe() -> Vec<String> {
    let no_rules = refusal(404, "NoSuchLifecycleConfiguration");
    vec![stored(), deleted(), no_rules]
}

#[tokio::test]
async fn a_rule_that_deletes_stops_only_the_writes_of_records() {
    for key in ["t/manifest.json", "t/1.page.json", "backups/c/1.json"] {
        let (bucket, _requests) = bucket(false, vec![expiring(&stored(), EXPIRY)]);
        assert_eq!(bucket.put(key, "x".into()).await, Ok(()), "{key}");
    }
    for key in ["t/1.log", "t/1.index.json", "data/1.parquet"] {
        let refused = expiring(&stored(), EXPIRY);
        let (allowing, _requests) = bucket(true, vec![refused.clone()]);
        assert_eq!(allowing.put(key, "x".into()).await, Ok(()), "{key}");

        // The rule is added after the first probe, and is removed before the third.
        let meanwhile = vec![refused.clone(), refused, deleted()];
        let responses = [passed_probe(), meanwhile, passed_probe(), vec![stored()]];
        let (bucket, requests) = bucket(false, responses.concat());
        for expected in [Err(DELETING_RULE), Err(DELETING_RULE), Ok(())] {
            assert_eq!(bucket.put(key, "x".into()).await, expected, "{key}");
        }
        let uploads = requests.try_iter().filter(|sent| sent.contains(key));
        assert_eq!(uploads.count(), 2, "{key}");
    }
}

#[tokio::test]
async fn an_upload_in_parts_that_will_expire_fails_although_its_object_exists() {
    let completed = "<CompleteMultipartUploadResult></CompleteMultipartUploadResult>";
    let last_byte = http_response(206, "x");
    let responses = vec![expiring(&http_response(200, completed), EXPIRY), last_byte];
    let (bucket, _requests) = bucket(false, responses);
    let upload = MultipartUploadId {
        key: "t/1.log".to_owned(),
        id: "u".to_owned(),
    };
    let outcome = bucket.complete_multipart(&upload, Vec::new(), 1).await;
    assert_eq!(outcome, Err(DELETING_RULE));
}

#[tokio::test]
async fn a_directory_bucket_announces_no_expiry() {
    let stored = expiring(&stored(), "NotImplemented");
    let responses = vec![
        stored.clone(),
        deleted(),
        refusal(403, "AccessDenied"),
        stored,
    ];
    let (bucket, _requests) = bucket(false, responses);
    assert_eq!(bucket.put("t/1.log", "x".into()).await, Ok(()));
}

#[tokio::test]
async fn a_rule_that_would_archive_the_records_stops_their_upload() {
    let tag = "<Tag><Key>k</Key><Value>v</Value></Tag>";
    let (tagged, both) = (
        format!("<Filter>{tag}</Filter>"),
        format!("<Filter><And><Prefix>p/</Prefix>{tag}</And></Filter>"),
    );
    for (status, scope, class, is_refused) in [
        ("Enabled", "<Filter></Filter>", "GLACIER", true),
        (
            "Enabled",
            "<Filter><Prefix>p/t</Prefix></Filter>",
            "DEEP_ARCHIVE",
            true,
        ),
        ("Enabled", "<Filter></Filter>", "GLACIER_IR", false),
        ("Disabled", "<Filter></Filter>", "GLACIER", false),
        (
            "Enabled",
            "<Filter><Prefix>q/</Prefix></Filter>",
            "GLACIER",
            false,
        ),
        (
            "Enabled",
            "<Filter><And><Prefix>q/</Prefix></And></Filter>",
            "GLACIER",
            false,
        ),
        ("Enabled", "<Prefix>q/</Prefix>", "GLACIER", false),
        ("Enabled", tagged.as_str(), "GLACIER", false),
        ("Enabled", both.as_str(), "GLACIER", false),
    ] {
        let rules = format!(
            "<LifecycleConfiguration><Rule>{scope}<Status>{status}</Status><Transition><Days>30</Days>\
             <StorageClass>{class}</StorageClass></Transition></Rule></LifecycleConfiguration>"
        );
        let responses = vec![stored(), deleted(), http_response(200, &rules), stored()];
        let (bucket, _requests) = bucket(false, responses);
        let failure = bucket.put("t/1.log", "x".into()).await.err();
        assert_eq!(failure, is_refused.then_some(ARCHIVING_RULE), "{rules}");
    }
}

#[tokio::test]
async fn an_archived_object_is_named_and_is_not_missing() {
    let (bucket, _requests) = bucket(false, vec![refusal(403, "InvalidObjectState")]);
    let outcome = bucket.get_range("t/1.log", 0..1).await;
    assert_eq!(outcome, Err(archived_object_error("t/1.log")));
}
