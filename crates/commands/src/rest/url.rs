//! Builds the URLs of requests to the REST API, and the form in which messages show them.

use std::net::IpAddr;

use reqwest::Url;
use serde::Serialize;
use serde_json::Value;

use super::to_json;

/// Accepts `host:port` as `scheme://host:port`, and ignores a slash at the end.
pub(crate) fn base_url(url: &str, scheme: &str) -> String {
    let url = url.trim().trim_end_matches('/');
    if url.contains("://") {
        url.to_owned()
    } else {
        format!("{scheme}://{url}")
    }
}

/// A URL as messages show it. A user name and password in it are sent, but never printed.
pub(crate) fn strip_url_credentials(url: &str) -> String {
    match (url.split_once("://"), url.rsplit_once('@')) {
        (Some((scheme, _)), Some((_, address))) => format!("{scheme}://{address}"),
        _ => url.to_owned(),
    }
}

/// Appends the parameters of `query` that are set.
pub(crate) fn with_query(path: &str, query: &impl Serialize) -> String {
    let mut url = path.to_owned();
    for (name, value) in to_json(query).as_object().into_iter().flatten() {
        let value = match value {
            Value::Null => continue,
            Value::String(text) => path_segment(text),
            other => other.to_string(),
        };
        let separator = if url.contains('?') { '&' } else { '?' };
        url += &format!("{separator}{name}={value}");
    }
    url
}

/// Escapes `text` for use as one segment of a URL path.
pub(crate) fn path_segment(text: &str) -> String {
    let mut segment = String::with_capacity(text.len());
    for byte in text.bytes() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'.' | b'_' | b'-' => {
                segment.push(char::from(byte));
            }
            _ => segment.push_str(&format!("%{byte:02X}")),
        }
    }
    segment
}

pub(crate) fn is_loopback(url: &str) -> bool {
    let url = Url::parse(url).ok();
    let host = url.as_ref().and_then(Url::host_str).unwrap_or_default();
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host == "localhost" || address.is_ok_and(|address| address.to_canonical().is_loopback())
}
