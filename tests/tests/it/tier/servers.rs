//! S3 servers and links that work, but not as AWS does from nearby.

use std::collections::{HashMap, HashSet};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use chronik_tests::s3::relay::{Relay, error};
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
    let tiered = Tiered::start("tier-servers", &settings);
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
    uploads_pass_a_strict_server(&tiered);
    slow_downloads_are_not_repeated(&tiered);
    closed_connections_are_retried(&tiered);
    tiered.stop();
}

/// It refuses quoted ETags like Ceph, a second write to a key within a second like R2, and other regions.
fn uploads_pass_a_strict_server(tiered: &Tiered) {
    let written = Mutex::new(HashMap::<String, Instant>::new());
    tiered.relay.set(move |request| {
        let has = |header, text| {
            request
                .header(header)
                .is_some_and(|value| value.contains(text))
        };
        if !has("authorization", "/eu-north-1/") {
            return error(400, "AuthorizationHeaderMalformed", "");
        }
        if has("if-match", "\"") {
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
fn slow_downloads_are_not_repeated(tiered: &Tiered) {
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
fn closed_connections_are_retried(tiered: &Tiered) {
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
    let tiered = Tiered::start_with(name, |relay| {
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
