//! Starts the HTTP clients for the URLs in the settings: identity providers and schema registries.
//!
//! Invariant: a client follows no redirect, and sends nothing for a loopback address through a proxy.

use std::net::IpAddr;

use chronik_tls::ClientConfig;
use reqwest::redirect::Policy;
use reqwest::{Client, ClientBuilder, Url};

pub fn builder(url: &Url, tls: ClientConfig) -> ClientBuilder {
    let builder = Client::builder()
        .use_preconfigured_tls(tls)
        .redirect(Policy::none());
    if is_loopback(url) {
        builder.no_proxy()
    } else {
        builder
    }
}

pub fn is_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}
