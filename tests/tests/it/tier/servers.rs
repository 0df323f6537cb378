//! S3 servers and links that work, but not as AWS does from nearby.

use std::collections::{HashMap, HashSet};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use chronik_tests::s3::relay::{Relay, Request, error};
use chronik_tests::tiered::runbooks::{small, wait_for_health};
use parking_lot::Mutex;

use super::*;

const TOPIC: &str = "odd";

#[test]
fn the_tier_works_with_odd_servers_and_slow_links() {
    let settings = [
        AT_ONCE,
        ("CHRONIK_BROKER_BUCKET__REQUEST_TIMEOUT_MS", "2000"),
        ("AWS_DEFAULT_REGION", "eu-north-1"),
    ];
    let tiered = TieredCluster::start("tier-servers", &settings);
    tiered
        .relay
        .set(|request| match request.header("if-match") {
            Some(_) => error(412, "PreconditionFailed", ""),
            None => request.forward(),
        });
    tiered.create(TOPIC, json!({}));
    write(&tiered.cluster, TOPIC, 0, 300);
    tiered.wait_for_failure(TOPIC, "refuses If-Match with an object's own ETag");
    assert_eq!(tiered.segments(TOPIC).len(), 0);
    a_rule_that_expires_objects_stops_uploads(&tiered);
    uploads_pass_a_strict_server(&tiered);
    slow_downloads_are_not_repeated(&tiered);
    closed_connections_are_retried(&tiered);
    tiered.stop();
}

fn a_rule_that_expires_objects_stops_uploads(tiered: &TieredCluster) {
    tiered.relay.set(|request| {
        // The services learn the form of ETags once, and this server passes that probe.
        if has_quoted_etag(request) {
            return error(412, "PreconditionFailed", "");
        }
        let mut response = request.forward();
        if let Some(end) = response.iter().position(|byte| *byte == b'\n') {
            let header = b"x-amz-expiration: expiry-date=\"Fri, 01 Jan 2100 00:00:00 GMT\", rule-id=\"old\"\r\n";
            let second_line = end + 1;
            response.splice(second_line..second_line, header.iter().copied());
        }
        response
    });
    tiered.wait_for_failure(TOPIC, "deletes objects by a lifecycle rule");
    assert_eq!(tiered.segments(TOPIC).len(), 0);
}

fn has_quoted_etag(request: &Request) -> bool {
    let etag = request.header("if-match");
    etag.is_some_and(|etag| etag.contains('"'))
}

/// It refuses quoted ETags like Ceph, a second write to a key within a second like R2, and other regions.
fn uploads_pass_a_strict_server(tiered: &TieredCluster) {
    let written = Mutex::new(HashMap::<String, Instant>::new());
    tiered.relay.set(move |request| {
        let authorization = request.header("authorization");
        if !authorization.is_some_and(|value| value.contains("/eu-north-1/")) {
            return error(400, "AuthorizationHeaderMalformed", "");
        }
        if has_quoted_etag(request) {
            return error(412, "PreconditionFailed", "");
        }
        if request.is("PUT", "/probes/") {
            let mut written = written.lock();
            if written
                .get(&request.line)
                .is_some_and(|at| at.elapsed().as_secs() == 0)
            {
                return error(429, "TooManyRequests", "");
            }
            written.insert(request.line.clone(), Instant::now());
        }
        request.forward()
    });
    tiered.wait_until_only_in_bucket(TOPIC, 300);
    tiered.fill(TOPIC, 300, 301);
}

/// The first segment takes about twice the time limit.
fn slow_downloads_are_not_repeated(tiered: &TieredCluster) {
    let downloads = Arc::new(AtomicUsize::new(0));
    let counter = downloads.clone();
    tiered.relay.set(move |request| {
        counter.fetch_add(request.reads_records().into(), Ordering::Relaxed);
        request.forward_slowly(70_000)
    });
    assert_eq!(read(&tiered.cluster, TOPIC), Vec::from_iter(0..301));
    assert_eq!(
        downloads.load(Ordering::Relaxed),
        tiered.segments(TOPIC).len()
    );
}

/// A command fails with the first error that reaches it.
fn closed_connections_are_retried(tiered: &TieredCluster) {
    let seen = Mutex::new(HashSet::new());
    tiered.relay.set(move |request| {
        let is_first = seen.lock().insert(request.line.clone());
        if is_first {
            Vec::new()
        } else {
            request.forward()
        }
    });
    let checked = tiered.operator().run(&format!("tier check {TOPIC}"));
    assert!(checked.stdout.contains("problems: 0"), "{}", checked.stderr);
}

#[test]
fn a_bit_that_flips_in_an_upload_loses_nothing() {
    let tiered = TieredCluster::start_with("tier-flipped-bit", |relay| small(relay, &[]));
    // The first attempt of each upload is damaged. The server's status shows whether it has noticed.
    let attempts = Arc::new(Mutex::new(HashMap::new()));
    let noted = attempts.clone();
    tiered.relay.set(move |request| {
        if !request.is("PUT", "/topics/") || noted.lock().contains_key(&request.line) {
            return request.forward();
        }
        let checksums =
            ["x-amz-checksum-crc32c", "content-md5"].map(|name| request.header(name).is_some());
        let response = request.forward_damaged();
        let is_refused = response.starts_with(b"HTTP/1.1 400");
        noted
            .lock()
            .insert(request.line.clone(), (checksums, is_refused));
        response
    });
    let configs = json!({"remote.storage.enable": "true", "local.retention.ms": "1"});
    tiered.cluster.rest().create_topic(TOPIC, 1, 1, configs);
    tiered.fill(TOPIC, 0, 100);
    // These records wait together, so they are uploaded in parts.
    tiered.alter(
        TOPIC,
        "--set remote.log.copy.disable=true --set local.retention.ms=-2",
    );
    write(&tiered.cluster, TOPIC, 100, 18_000);
    tiered.alter(
        TOPIC,
        "--set remote.log.copy.disable=false --set local.retention.ms=1",
    );
    tiered.assert_whole(TOPIC, 18_100);

    let attempts = attempts.lock().clone();
    for kind in [
        ".log?x-id=PutObject",
        "partNumber=2",
        ".index.json",
        "manifest.json",
    ] {
        assert!(
            attempts.keys().any(|line| line.contains(kind)),
            "{kind}: {attempts:?}"
        );
    }
    // SeaweedFS ignores a CRC32C.
    let expected = ([s3::is_minio(), !s3::is_minio()], true);
    assert!(
        attempts.values().all(|attempt| *attempt == expected),
        "{attempts:?}"
    );
    tiered.stop();
}

#[test]
fn health_reports_an_unfit_server_before_there_is_a_topic() {
    /// Reports success in place of this status, as a server does that lacks a check.
    fn without(status: &str, request: &Request) -> Vec<u8> {
        let response = request.forward();
        match response.starts_with(format!("HTTP/1.1 {status}").as_bytes()) {
            true => success(""),
            false => response,
        }
    }
    fn success(body: &str) -> Vec<u8> {
        let head = "HTTP/1.1 200 OK\r\netag: \"1\"\r\nconnection: close\r\ncontent-length";
        format!("{head}: {}\r\n\r\n{body}", body.len()).into()
    }
    type Defect = fn(&Request) -> Vec<u8>;
    let defects: [(&str, Defect); 5] = [
        // It checks whole objects, but no parts.
        (
            "accepts uploads with a wrong CRC32C or Content-MD5",
            |request| match request.is("PUT", "partNumber=") {
                true => without("400", request),
                false => request.forward(),
            },
        ),
        ("ignores If-Match", |request| without("412", request)),
        ("refuses conditional writes", |request| {
            match request.header("if-none-match") {
                Some(_) => error(501, "NotImplemented", ""),
                None => request.forward(),
            }
        }),
        ("returns other bytes", |request| {
            match request.header("range") {
                Some(_) => success("right"),
                None => request.forward(),
            }
        }),
        ("does not list", |request| {
            match request.is("GET", "prefix=probes") {
                true => success("<ListBucketResult></ListBucketResult>"),
                false => request.forward(),
            }
        }),
    ];
    let mut tiered = TieredCluster::start_with("tier-unfit", |relay| small(relay, &[]));
    for (cause, defect) in defects {
        // A process tries the server only until it has passed.
        tiered.cluster.kill_9("controller-1");
        tiered.relay.set(defect);
        tiered.cluster.start_service("controller-1");
        wait_for_health(&tiered.cluster, &format!("unfit for the tier: it {cause}"));
        assert!(!tiered.operator().run("cluster health").success);
    }
    tiered.relay.heal();
    wait_for_health(&tiered.cluster, r#""healthy":true"#);
    tiered.stop();
}

#[test]
fn credentials_come_from_the_process_of_a_profile() {
    upload_with_profile("tier-profile", |home, [id, secret], _| {
        let keys = json!({"Version": 1, "AccessKeyId": id, "SecretAccessKey": secret});
        let file = home.join("keys.json");
        std::fs::write(&file, keys.to_string()).unwrap();
        format!("credential_process = cat {}", file.display())
    });
}

/// The relay stands in for AWS's portal.
#[test]
fn credentials_come_from_a_single_sign_on() {
    upload_with_profile("tier-sso", |home, [id, secret], relay| {
        let cache = home.join(".aws/sso/cache");
        std::fs::create_dir_all(&cache).unwrap();
        let token = json!({"accessToken": "signed-in", "expiresAt": "2100-01-01T00:00:00Z"});
        // Named by the SHA-1 of the start URL.
        std::fs::write(
            cache.join("23f3fd77a464cbe250150f60d785f08978d07e40.json"),
            token.to_string(),
        )
        .unwrap();
        let keys = json!({"accessKeyId": id, "secretAccessKey": secret, "expiration": 4_102_444_800_000_u64});
        let body = json!({"roleCredentials": keys}).to_string();
        let head = "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length";
        relay.set(
            move |request| match request.header("x-amz-sso_bearer_token") {
                Some("signed-in") => format!("{head}: {}\r\n\r\n{body}", body.len()).into(),
                _ => request.forward(),
            },
        );
        "sso_start_url = portal\nsso_region = us-east-1\nsso_account_id = 1\nsso_role_name = tier"
            .to_owned()
    });
}

/// `profile` gets the home folder and the server's keys. The metadata service is off, so it is the only source.
fn upload_with_profile(name: &str, profile: fn(&Path, [String; 2], &Relay) -> String) {
    let home = tempfile::tempdir().expect("a folder");
    let tiered = TieredCluster::start_with(name, |relay| {
        let mut options = options(relay, &[AT_ONCE]);
        // The SDK ignores keys that are empty.
        let keys = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"].map(|name| {
            let variable = options.environment.iter_mut().find(|one| one.0 == name);
            std::mem::take(&mut variable.expect("the tests set it").1)
        });
        let (config, lines) = (
            home.path().join("config"),
            profile(home.path(), keys, relay),
        );
        std::fs::write(&config, format!("[profile tier]\n{lines}\n"))
            .expect("the folder is writable");
        options
            .with_setting("HOME", home.path().display())
            .with_setting("AWS_PROFILE", "tier")
            .with_setting("AWS_CONFIG_FILE", config.display())
            .with_setting(
                "AWS_SHARED_CREDENTIALS_FILE",
                home.path().join("none").display(),
            )
            .with_setting(
                "AWS_ENDPOINT_URL_SSO",
                format!("http://{}", relay.address()),
            )
    });
    tiered.create(TOPIC, json!({}));
    tiered.fill(TOPIC, 0, 10);
    assert_eq!(read(&tiered.cluster, TOPIC), Vec::from_iter(0..10));
    tiered.stop();
}
