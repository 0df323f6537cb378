//! What every HTTP port checks: that no web page sent the request, and the password of `/metrics`.
//!
//! A page can send requests to any address. It can read the responses if it makes its own name resolve to that address
//! (DNS rebinding). Browsers put that name into `Host`, and into `Origin` for every method but GET and HEAD.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use chronik_security::secret::Secret;
use subtle::ConstantTimeEq as _;

use crate::config::TelemetryConfig;
use crate::config::address::host_name;
use crate::tls::warn_if_exposed;

/// The header `WWW-Authenticate` of every response with status 401.
pub const BASIC_AUTH_CHALLENGE: &str = r#"Basic realm="Chronik", charset="UTF-8""#;
/// The only paths that never need a password. They hold no data, so a health check may call them by any name.
pub const PROBE_PATHS: [&str; 2] = ["/healthz", "/readyz"];
/// In a list of hosts, this makes a port on loopback accept local names too.
const LOCAL_NAMES: &str = "localnames.invalid";
/// This top-level domain is reserved for private networks. `local` is too, but any neighbour can answer for it by mDNS.
const LOCAL_DOMAIN: &str = "internal";
const AUTHORIZATION_SIZE_MAX: usize = 4096;

/// Why a request may come from a foreign web page. `setting` lists the accepted host names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CrossSiteError {
    #[error("the header Host has an unknown name; use an IP address, or add the name to {setting}")]
    UnknownHost { setting: &'static str },
    #[error("the request comes from a web page (header Origin) whose host is not in {setting}")]
    ForeignOrigin { setting: &'static str },
}

/// The rules of one port.
#[derive(Debug)]
pub struct HttpGuard {
    address: SocketAddr,
    /// The setting that a refusal points to.
    hosts_setting: &'static str,
    listed_hosts: Vec<String>,
    advertised_hosts: Vec<String>,
    metrics_password: Option<Secret>,
    /// Without the password, no one gets the metrics.
    closes_metrics: bool,
}

impl HttpGuard {
    pub fn new(config: &TelemetryConfig, address: SocketAddr) -> io::Result<Self> {
        Ok(Self {
            address,
            hosts_setting: "telemetry.http-hosts",
            listed_hosts: host_names(&config.http_hosts).collect(),
            advertised_hosts: Vec::new(),
            metrics_password: config.metrics_password().map_err(io::Error::other)?,
            closes_metrics: false,
        })
    }

    /// Adds the names that another setting lists. Refusals then point to `setting`.
    #[must_use]
    pub fn with_listed_hosts(mut self, setting: &'static str, listed: &[String]) -> Self {
        self.hosts_setting = setting;
        self.listed_hosts.extend(host_names(listed));
        self
    }

    /// Adds the names of the service's advertised addresses, which may be URLs or listeners.
    #[must_use]
    pub fn with_advertised_hosts<'a>(
        mut self,
        addresses: impl IntoIterator<Item = &'a String>,
    ) -> Self {
        let hosts = addresses.into_iter().filter_map(|address| {
            let rest = address
                .split_once("://")
                .map_or(address.as_str(), |it| it.1);
            host_name(rest.split('/').next()?)
        });
        self.advertised_hosts.extend(hosts);
        self
    }

    /// Metrics name topics and groups. So a secured service gives them to other machines only for a password.
    #[must_use]
    pub fn closing_metrics_if(mut self, is_secured: bool) -> Self {
        self.closes_metrics = is_secured && !self.is_on_loopback();
        self
    }

    /// Checks `Host` and `Origin`, and returns why the request is refused.
    pub fn check_host_and_origin(&self, headers: &HeaderMap) -> Result<(), CrossSiteError> {
        let text = |name| headers.get(name).map(|value| value.to_str().unwrap_or("?"));
        let host = text(header::HOST).unwrap_or_default();
        let is_own = host_name(host).is_some_and(|name| self.is_own_host(&name));
        let setting = self.hosts_setting;
        if !(is_own || host.is_empty()) {
            return Err(CrossSiteError::UnknownHost { setting });
        }
        let Some(origin) = text(header::ORIGIN) else {
            return Ok(());
        };
        let site = origin.split_once("://").unwrap_or_default().1;
        let is_listed = host_name(site).is_some_and(|name| self.listed_hosts.contains(&name));
        if is_listed || (is_own && site.eq_ignore_ascii_case(host)) {
            return Ok(());
        }
        Err(CrossSiteError::ForeignOrigin { setting })
    }

    pub fn requires_metrics_password(&self) -> bool {
        self.metrics_password.is_some()
    }

    /// Whether the request has the password of `/metrics`: as a bearer token, or with any user name.
    pub fn is_authorized_scraper(&self, headers: &HeaderMap) -> bool {
        let token = authorization_credentials(headers, "Bearer").map(Secret::new);
        let sent = token.or_else(|| parse_basic_auth(headers).map(|(_, password)| password));
        sent.zip(self.metrics_password.as_ref())
            .is_some_and(|(sent, own)| {
                sent.expose()
                    .as_bytes()
                    .ct_eq(own.expose().as_bytes())
                    .into()
            })
    }

    /// Guards a port that has only metrics and probes.
    pub fn protect(self, router: Router) -> Router {
        if !self.requires_metrics_password() && !self.closes_metrics {
            warn_if_exposed(
                "http-listen",
                self.address,
                "set telemetry.metrics-password-file",
            );
        }
        router.layer(middleware::from_fn_with_state(
            Arc::new(self),
            guard_request,
        ))
    }

    /// No DNS server decides where an IP address or `localhost` leads.
    fn is_own_host(&self, name: &String) -> bool {
        name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
            || name.rsplit('.').next() == Some("localhost")
            || self.listed_hosts.contains(name)
            || self.advertised_hosts.contains(name)
            || (is_local_name(name) && self.accepts_local_names())
    }

    /// Container networks give a port names that its service cannot know.
    fn accepts_local_names(&self) -> bool {
        !self.is_on_loopback() || self.listed_hosts.iter().any(|host| host == LOCAL_NAMES)
    }

    fn is_on_loopback(&self) -> bool {
        self.address.ip().to_canonical().is_loopback()
    }
}

/// The user name and password of HTTP Basic authentication (RFC 7617).
pub fn parse_basic_auth(headers: &HeaderMap) -> Option<(String, Secret)> {
    let bytes = BASE64_STANDARD
        .decode(authorization_credentials(headers, "Basic")?)
        .ok()?;
    let (user, password) = str::from_utf8(&bytes).ok()?.split_once(':')?;
    Some((user.to_owned(), Secret::new(password)))
}

fn authorization_credentials<'a>(headers: &'a HeaderMap, scheme: &str) -> Option<&'a str> {
    let (given, value) = headers
        .get(header::AUTHORIZATION)?
        .to_str()
        .ok()?
        .split_once(' ')?;
    (given.eq_ignore_ascii_case(scheme) && value.len() <= AUTHORIZATION_SIZE_MAX)
        .then_some(value.trim())
}

/// Public DNS has no such name, so no page on the internet can take one.
fn is_local_name(name: &str) -> bool {
    name.rsplit_once('.')
        .is_none_or(|(_, domain)| domain == LOCAL_DOMAIN)
}

fn host_names(addresses: &[String]) -> impl Iterator<Item = String> {
    addresses.iter().filter_map(|address| host_name(address))
}

async fn guard_request(
    State(guard): State<Arc<HttpGuard>>,
    request: Request,
    next: Next,
) -> Response {
    // No web page has the password, so Prometheus may use any name with it.
    if PROBE_PATHS.contains(&request.uri().path()) || guard.is_authorized_scraper(request.headers())
    {
        return next.run(request).await;
    }
    if let Err(why) = guard.check_host_and_origin(request.headers()) {
        return (StatusCode::FORBIDDEN, format!("{why}\n")).into_response();
    }
    if !guard.requires_metrics_password() && !guard.closes_metrics {
        return next.run(request).await;
    }
    if !guard.requires_metrics_password() {
        let why = "the metrics of a secured service need a password; set telemetry.metrics-password-file\n";
        return (StatusCode::FORBIDDEN, why).into_response();
    }
    let why = "send the password of telemetry.metrics-password-file\n";
    (
        StatusCode::UNAUTHORIZED,
        [(header::WWW_AUTHENTICATE, BASIC_AUTH_CHALLENGE)],
        why,
    )
        .into_response()
}

#[cfg(test)]
#[path = "http_guard_test.rs"]
mod tests;
