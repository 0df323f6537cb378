//! The record routes of a gateway, with real brokers, beside real clients.

mod access;
mod reading;
mod resend;
mod schemas;
mod writing;

use std::time::Duration;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::kcat::Kcat;
use chronik_tests::records::{Records, offsets};
use chronik_tests::rest::HttpResponse;
use chronik_tests::wait::{holds, wait_for};
use serde_json::{Value, json};

const DEADLINE: Duration = Duration::from_secs(120);

fn values(records: &[Value]) -> Vec<&str> {
    records
        .iter()
        .map(|record| record["value"]["text"].as_str().expect("a text"))
        .collect()
}

#[track_caller]
fn assert_problem(response: &HttpResponse, status: u16, cause: &str) {
    let detail = response.body["detail"].as_str().unwrap_or_default();
    assert!(
        response.status == status && detail.contains(cause),
        "not {status} with {cause:?}: {response:?}"
    );
}
