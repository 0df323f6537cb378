//! One address sends wrong passwords over many connections, while another one logs in.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::login::Login;
use chronik_tests::wait::{holds, wait_for};
use reqwest::{Client, RequestBuilder};
use serde_json::json;
use tokio::runtime::Runtime;

const DEADLINE: Duration = Duration::from_secs(60);

/// A request for a session, from the loopback address that ends in `host`.
fn log_in(url: &str, login: &Login, host: u8) -> RequestBuilder {
    let tls = chronik_tls::client_config(Some(login.ca_file.as_path()), None);
    let client = Client::builder()
        .tls_backend_preconfigured(tls.expect("the file has a CA"))
        .local_address(IpAddr::from([127, 0, 0, host]))
        .no_proxy()
        .timeout(DEADLINE)
        .build()
        .expect("no settings that could be refused");
    let body = json!({"name": login.user, "password": login.password});
    client
        .post(format!("{}/v1/session", url.trim_end_matches('/')))
        .json(&body)
}

#[test]
fn a_flood_of_wrong_passwords_keeps_no_other_address_out() {
    let cluster = Cluster::start_with("login-flood", Options::secure());
    let admin = cluster.admin();
    let controller = format!("https://{}", cluster.rest_addresses()[0]);
    // The gateway forwards these requests, so the controller sees one connection for both addresses.
    for (url, flooder) in [(controller, 3), (cluster.console_url(), 4)] {
        let runtime = Runtime::new().expect("threads can be started");
        let guess = log_in(&url, &admin.with_password("wrong"), flooder);
        let response_count = Arc::new(AtomicUsize::new(0));
        for _ in 0..250 {
            let (guess, response_count) = (
                guess.try_clone().expect("the body is text"),
                response_count.clone(),
            );
            runtime.spawn(async move {
                while let Some(again) = guess.try_clone() {
                    let response = again.send().await;
                    response_count.fetch_add(usize::from(response.is_ok()), Relaxed);
                }
            });
        }
        wait_for("more guesses than pass at once", DEADLINE, || {
            let count = response_count.load(Relaxed);
            holds(count >= 64, count)
        });
        // Its own threads, so that it does not wait for the flood's client.
        let other = Runtime::new().expect("threads can be started");
        for _ in 0..12 {
            let response = other.block_on(async { log_in(&url, &admin, 2).send().await });
            let status = response.expect("the port answers").status();
            assert!(status.is_success(), "{url}: {status}");
        }
    }
}
