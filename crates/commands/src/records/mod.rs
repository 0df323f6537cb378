//! The `chronik topic` commands for records and their schemas. They use the REST port of a gateway.
//!
//! Invariant: no record is sent to a controller. A login goes only to gateways that its cluster names, and a
//! record only to those that show the id of that cluster.

pub mod consume;
pub mod delete;
pub mod download;
pub mod produce;
pub mod schemas;
pub mod tail;

mod input;
mod json_line;
mod printer;
mod search;
mod template;
mod topic_schema;

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use chronik_rest_types::{Gateways, Identity, RecordFormat};
use reqwest::{StatusCode, Url};

use crate::access::AccessFlags;
use crate::output;
use crate::rest::{RestClient, RestError, WHOAMI, is_loopback};
use crate::target::RestTarget;

/// Time between two attempts while the gateways are busy or unreachable.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How much longer than a gateway's own wait its response may take.
const RESPONSE_MARGIN: Duration = Duration::from_secs(5);

/// A client for the given addresses if they are those of gateways, or else for the gateways that they name.
pub(crate) async fn gateway_client(access: &AccessFlags) -> anyhow::Result<RestClient> {
    gateway_client_for_target(access.login.resolve_target(&access.rest_urls)?, access).await
}

/// Like `gateway_client`, for any cluster.
pub(crate) async fn gateway_client_for_target(
    target: RestTarget,
    access: &AccessFlags,
) -> anyhow::Result<RestClient> {
    let given = RestClient::new(
        &target.urls,
        target.ca_file.as_deref(),
        target.login.clone(),
        Duration::from_millis(access.timeout_ms),
    )?;
    let mut urls = target.urls;
    let identity = given.get::<Identity>(WHOAMI).await?.body;
    let mut referring_cluster = None;
    if !identity.serves_records {
        urls = fetch_gateway_urls(&given).await?;
        if target.login.is_some() {
            access.login.check_encrypted(&urls)?;
        }
        if given.is_cluster_local() {
            urls = prepend_loopback_guesses(urls, target.login.is_some());
        }
        referring_cluster = Some(identity.cluster_id);
    } else if urls.len() > 1 {
        // The list may also have controllers.
        for url in std::mem::take(&mut urls) {
            let identity = given.pinned_to_url(&url).get::<Identity>(WHOAMI).await;
            urls.extend(
                identity
                    .is_ok_and(|identity| identity.serves_records)
                    .then_some(url),
            );
        }
    }
    let timeout = Duration::from_millis(access.timeout_ms) + RESPONSE_MARGIN;
    let client =
        RestClient::new(&urls, target.ca_file.as_deref(), target.login, timeout)?.for_gateways();
    Ok(match referring_cluster {
        Some(cluster_id) => client.expecting_cluster(cluster_id),
        None => client,
    })
}

async fn fetch_gateway_urls(controllers: &RestClient) -> anyhow::Result<Vec<String>> {
    let listed = match controllers.get::<Gateways>("/v1/gateways").await {
        Err(RestError::Refused {
            status: StatusCode::FORBIDDEN,
            ..
        }) => {
            bail!(
                "a user without a role cannot look up gateways; give a gateway's REST address with --rest-url"
            )
        }
        listed => listed.context("cannot look up the gateways")?.body.gateways,
    };
    drop_remote_loopback_urls(
        listed.into_iter().filter_map(|one| one.rest_url).collect(),
        controllers.is_cluster_local(),
    )
}

/// A loopback address of another machine would lead to whatever runs on this one.
fn drop_remote_loopback_urls(mut urls: Vec<String>, is_local: bool) -> anyhow::Result<Vec<String>> {
    ensure!(
        !urls.is_empty(),
        "no gateway's REST address is known: the controllers have no leader, or no gateway has rest-listen; \
         try again, or give a gateway's address with --rest-url"
    );
    urls.retain(|url| is_local || !is_loopback(url));
    ensure!(
        !urls.is_empty(),
        "the gateways advertise only loopback addresses; set advertised-rest, or give an address with --rest-url"
    );
    Ok(urls)
}

/// In a container, the advertised host may not lead back to the gateway, so its port is tried on loopback first. A
/// login goes there only through TLS, which shows that the port belongs to the cluster.
fn prepend_loopback_guesses(advertised: Vec<String>, has_login: bool) -> Vec<String> {
    let mut urls = Vec::new();
    for url in advertised.iter().filter(|url| !is_loopback(url)) {
        let Ok(url) = Url::parse(url) else { continue };
        if let Some(port) = url.port().filter(|_| !has_login || url.scheme() == "https") {
            urls.push(format!("{}://127.0.0.1:{port}", url.scheme()));
        }
    }
    urls.sort();
    urls.dedup();
    urls.retain(|url| !advertised.contains(url));
    [urls, advertised].concat()
}

/// Reads the name of a format for keys or values.
fn parse_record_format(text: &str) -> Result<RecordFormat, serde_json::Error> {
    serde_json::from_value(text.into())
}

/// Reads NAME or NAME=VALUE. Warns of rpk's NAME:VALUE, which is a valid name too.
fn parse_header(text: &str) -> (String, Option<String>) {
    if text.contains(':') && !text.contains('=') {
        let meant = text.replacen(':', "=", 1);
        output::note(&format!(
            "warning: all of '{text}' is the header's name; for a name and a value, write {meant}"
        ));
    }
    match text.split_once('=') {
        Some((name, value)) => (name.to_owned(), Some(value.to_owned())),
        None => (text.to_owned(), None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_password_goes_to_a_guessed_port_without_tls() {
        let urls = ["http://a.test:1", "http://b.test:1", "https://c.test:2"].map(str::to_owned);
        let guessed = |has_login| {
            let all = prepend_loopback_guesses(urls.to_vec(), has_login);
            all.strip_suffix(&urls).unwrap().to_vec()
        };
        assert_eq!(
            guessed(false),
            ["http://127.0.0.1:1", "https://127.0.0.1:2"]
        );
        assert_eq!(guessed(true), ["https://127.0.0.1:2"]);
    }

    #[test]
    fn loopback_addresses_count_only_for_a_local_cluster() {
        let urls = ["http://127.0.0.1:1", "https://gateway.test:1"].map(str::to_owned);
        assert_eq!(
            drop_remote_loopback_urls(urls.to_vec(), true).unwrap(),
            urls
        );
        assert_eq!(
            drop_remote_loopback_urls(urls.to_vec(), false).unwrap(),
            urls[1..]
        );
        assert!(
            drop_remote_loopback_urls(urls[..1].to_vec(), false)
                .unwrap_err()
                .to_string()
                .contains("advertised-rest")
        );
        assert!(
            drop_remote_loopback_urls(Vec::new(), true)
                .unwrap_err()
                .to_string()
                .contains("rest-listen")
        );
    }
}
