//! Carries object_store's requests over reqwest, with the TLS library that the rest of the program uses.
//!
//! Invariant: no error contains a URL, whose query may be a secret. No request for the machine's identity passes a
//! proxy, which would respond with its own machine's identity.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use async_trait::async_trait;
use chronik_types::record_batch::crc32c;
use http::{HeaderValue, Method};
use http_body_util::BodyExt as _;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
    HttpResponseBody, HttpService,
};
use reqwest::Client;
use reqwest::redirect::Policy;

use crate::bucket::transfer::{CONNECTION_IDLE_MAX, crc32c_header_value, error_chain_text};

/// Outside a cloud, the address of the identity service does not respond. The error should say that.
const DIRECT_CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The identity services of Google and Azure require these.
const IDENTITY_HEADERS: [&str; 2] = ["metadata-flavor", "metadata"];
const NO_IDENTITY: &str =
    "the environment has no credentials, and the machine's identity service does not answer";

/// Marks a response in which Google announces that a lifecycle rule will delete the object. The library passes on a
/// response's extensions, but not that header.
#[derive(Debug, Clone, Copy)]
pub struct AnnouncedExpiry;

#[derive(Debug, Clone)]
pub struct CloudHttpTransport {
    /// Honours `HTTPS_PROXY`.
    remote: Client,
    direct: Client,
    /// Whether uploads get Google's header. Azure's would have to be there before the library signs the request.
    adds_checksums: bool,
}

impl CloudHttpTransport {
    pub(crate) fn new(adds_checksums: bool) -> Result<CloudHttpTransport, String> {
        let tls = chronik_tls::client_config(None, None).map_err(|error| error.to_string())?;
        let builder = || {
            Client::builder()
                .tls_backend_preconfigured(tls.clone())
                .user_agent(concat!("chronik/", env!("CARGO_PKG_VERSION")))
                .redirect(Policy::none())
                .pool_idle_timeout(CONNECTION_IDLE_MAX)
        };
        let direct = builder().no_proxy().connect_timeout(DIRECT_CONNECT_TIMEOUT);
        Ok(CloudHttpTransport {
            remote: builder()
                .build()
                .map_err(|error| error_chain_text(&error))?,
            direct: direct.build().map_err(|error| error_chain_text(&error))?,
            adds_checksums,
        })
    }
}

impl HttpConnector for CloudHttpTransport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for CloudHttpTransport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (mut head, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        if self.adds_checksums && head.method == Method::PUT {
            let hash = format!("crc32c={}", crc32c_header_value(crc32c(&body)));
            let hash = HeaderValue::from_str(&hash).expect("Base64 is valid in a header");
            head.headers.insert("x-goog-hash", hash);
        }
        let is_for_identity = IDENTITY_HEADERS
            .iter()
            .any(|name| head.headers.contains_key(*name));
        let address = head.uri.host().and_then(|host| host.parse::<IpAddr>().ok());
        let client = if is_for_identity || address.is_some_and(|ip| ip.is_loopback()) {
            &self.direct
        } else {
            &self.remote
        };
        let request = reqwest::Request::try_from(http::Request::from_parts(head, body))
            .map_err(to_http_error)?;
        let mut response: http::Response<reqwest::Body> = match client.execute(request).await {
            Ok(response) => response.into(),
            Err(error) if is_for_identity => {
                let why = error_chain_text(&error.without_url());
                return Err(http_error_with_message(format!("{NO_IDENTITY}: {why}")));
            }
            Err(error) => return Err(to_http_error(error)),
        };
        if response.headers().contains_key("x-goog-expiration") {
            response.extensions_mut().insert(AnnouncedExpiry);
        }
        Ok(response.map(|body| HttpResponseBody::new(body.map_err(to_http_error))))
    }
}

fn to_http_error(error: reqwest::Error) -> HttpError {
    http_error_with_message(error_chain_text(&error.without_url()))
}

/// The kind matters only to the library's retries, which are off.
fn http_error_with_message(message: String) -> HttpError {
    HttpError::new(HttpErrorKind::Unknown, io::Error::other(message))
}
