//! The client of the REST API. It tries one controller, or one gateway, after the other until one responds.
//!
//! Invariant: a request that changes something is sent to the next controller only if the previous one certainly did
//! not process it. An address that a cluster has named gets requests only once it has shown that cluster's id.

mod error;
mod url;

use std::collections::HashSet;
use std::ops::Deref;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chronik_rest_types::Identity;
use chronik_security::secret::Secret;
use reqwest::redirect::Policy;
use reqwest::{ClientBuilder, Method, Response, StatusCode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use self::error::{
    AttemptStage, REGISTRY_ROLE, has_problem_detail, nothing_was_sent, outcome_unknown,
    plain_text_reason, refusal_error, root_cause, stage_of_error,
};
pub use self::error::{FailedAttempt, RestError};
pub(crate) use self::error::{error_reason, has_status};
pub(crate) use self::url::{
    base_url, is_loopback, path_segment, strip_url_credentials, with_query,
};
use crate::discovery::RestUrlResolver;
use crate::token::TokenSource;

pub(crate) const WHOAMI: &str = "/v1/whoami";

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) struct RestClient {
    http: reqwest::Client,
    discovery: RestUrlResolver,
    urls: Vec<String>,
    login: Option<RestCredentials>,
    /// What errors call the servers.
    role: &'static str,
    /// The index in `urls` of the last server that responded. The next request begins there.
    preferred_index: AtomicUsize,
    /// Set if a cluster has named `urls`, and not the user.
    referral: Option<Arc<ClusterReferral>>,
}

/// A response with its whole body, and the URL of the server that sent it.
struct ReceivedResponse {
    base: String,
    status: StatusCode,
    bytes: Vec<u8>,
}

struct ClusterReferral {
    cluster_id: String,
    /// The URLs that have shown this id.
    confirmed: Mutex<HashSet<String>>,
}

#[derive(Clone)]
pub(crate) enum RestCredentials {
    Password { user: String, password: Secret },
    Token(TokenSource),
}

/// A controller's response. It dereferences to its typed body.
#[derive(Debug)]
pub struct RestResponse<T> {
    pub body: T,
    /// The JSON as it was sent, with the fields that `T` lacks. `Null` if the response is empty.
    pub document: Value,
}

impl<T> Deref for RestResponse<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.body
    }
}

impl<T: DeserializeOwned> RestResponse<T> {
    pub fn from_document(document: Value) -> Result<Self, RestError> {
        let body = T::deserialize(&document).map_err(RestError::Unreadable)?;
        Ok(Self { body, document })
    }
}

impl RestClient {
    /// Each URL has a scheme, and no slash at its end.
    pub fn new(
        urls: &[String],
        ca_file: Option<&Path>,
        login: Option<RestCredentials>,
        timeout: Duration,
    ) -> anyhow::Result<Self> {
        let has_login = login.is_some();
        // A redirect could take a password, in a header or a body, to an address that the user has not named.
        let redirects = Policy::custom(move |attempt| {
            if has_login
                || attempt
                    .previous()
                    .iter()
                    .any(|url| url.path().contains("/v1/users"))
            {
                attempt.stop()
            } else {
                Policy::default().redirect(attempt)
            }
        });
        let uses_tls = urls.iter().any(|url| !url.starts_with("http://"));
        let discovery = RestUrlResolver::new()?;
        let http = client_builder(uses_tls, ca_file, timeout)?
            .dns_resolver(Arc::new(discovery.clone()))
            .redirect(redirects)
            .build()?;
        Ok(Self {
            http,
            discovery,
            urls: urls.to_vec(),
            login,
            role: "controller",
            preferred_index: AtomicUsize::new(0),
            referral: None,
        })
    }

    pub fn for_gateways(self) -> Self {
        Self {
            role: "gateway",
            ..self
        }
    }

    pub fn for_registry(self) -> Self {
        Self {
            role: REGISTRY_ROLE,
            ..self
        }
    }

    /// The same client for one of its URLs.
    pub fn pinned_to_url(&self, url: &str) -> Self {
        Self {
            http: self.http.clone(),
            discovery: self.discovery.clone(),
            urls: vec![url.to_owned()],
            login: self.login.clone(),
            role: self.role,
            preferred_index: AtomicUsize::new(0),
            referral: self.referral.clone(),
        }
    }

    /// For URLs that the cluster with this id has named. From this machine, they may lead to another cluster.
    pub fn expecting_cluster(self, cluster_id: String) -> Self {
        let confirmed = Mutex::default();
        Self {
            referral: Some(Arc::new(ClusterReferral {
                cluster_id,
                confirmed,
            })),
            ..self
        }
    }

    /// Fails if `base` was named by a cluster, and does not show that it belongs to it.
    async fn verify_cluster_id(&self, base: &str) -> Result<(), RestError> {
        let Some(referral) = &self.referral else {
            return Ok(());
        };
        let confirmed = || {
            referral
                .confirmed
                .lock()
                .expect("no holder of the lock panics")
        };
        if confirmed().contains(base) {
            return Ok(());
        }
        let unchecked = Self {
            referral: None,
            ..self.pinned_to_url(base)
        };
        let found = unchecked.get::<Identity>(WHOAMI).await?.body.cluster_id;
        if found == referral.cluster_id {
            confirmed().insert(base.to_owned());
            return Ok(());
        }
        let attempt = FailedAttempt {
            url: strip_url_credentials(base),
            cause: format!(
                "it leads to the cluster {found}, not to {}",
                referral.cluster_id
            ),
            stage: AttemptStage::OtherCluster,
        };
        Err(RestError::NotProcessed {
            role: self.role,
            attempts: vec![attempt],
        })
    }

    /// Whether the cluster is addressed on this machine.
    pub fn is_cluster_local(&self) -> bool {
        self.urls.iter().any(|url| is_loopback(url))
    }

    /// Like `get`, without a type.
    pub async fn get_document(&self, path: &str) -> Result<Value, RestError> {
        self.exchange_json(Method::GET, path, None).await
    }

    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<RestResponse<T>, RestError> {
        self.send_without_body(Method::GET, path).await
    }

    /// Like `get`, for a list that the controller makes from a sample. The controller takes a new sample first.
    pub async fn get_fresh<T: DeserializeOwned>(
        &self,
        path: &str,
    ) -> Result<RestResponse<T>, RestError> {
        self.get(&with_query(path, &json!({"fresh": true}))).await
    }

    /// Sends a request without a body.
    pub async fn send_without_body<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
    ) -> Result<RestResponse<T>, RestError> {
        RestResponse::from_document(self.exchange_json(method, path, None).await?)
    }

    /// Sends a request with a body.
    pub async fn send<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: &impl Serialize,
    ) -> Result<RestResponse<T>, RestError> {
        RestResponse::from_document(
            self.exchange_json(method, path, Some(&to_json(body)))
                .await?,
        )
    }

    /// Like `send`, for a change with a result for each of its parts. If one fails, the error still has the results.
    pub async fn post_for_results<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
    ) -> Result<RestResponse<T>, RestError> {
        let body = to_json(body);
        let response = self.exchange(Method::POST, path, Some(&body)).await?;
        if let Ok(document) = serde_json::from_slice(&response.bytes)
            && let Ok(results) = RestResponse::from_document(document)
        {
            return Ok(results);
        }
        RestResponse::from_document(response.parse(path)?)
    }

    /// Requests a file. Returns the response before its body is read.
    pub async fn download(&self, path: &str) -> Result<Response, RestError> {
        let (_, response) = self.send_with_failover(Method::GET, path, None).await?;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        Err(refusal_error(
            path,
            status,
            &response.bytes().await.unwrap_or_default(),
        ))
    }

    /// For an API with errors of its own: returns the status, and the body if it has at most `bytes_max`.
    pub async fn exchange_bytes(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
        bytes_max: usize,
    ) -> Result<(StatusCode, Option<Vec<u8>>), RestError> {
        let (base, mut response) = self.send_with_failover(method, path, body).await?;
        let mut bytes = Vec::new();
        let broken = |error| outcome_unknown(&base, &error);
        while let Some(chunk) = response.chunk().await.map_err(broken)? {
            if bytes.len() + chunk.len() > bytes_max {
                return Ok((response.status(), None));
            }
            bytes.extend_from_slice(&chunk);
        }
        Ok((response.status(), Some(bytes)))
    }

    /// Sends a request, and returns the JSON of the response; `Null` if the response is empty.
    async fn exchange_json(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Value, RestError> {
        self.exchange(method, path, body).await?.parse(path)
    }

    /// Sends a request, and reads the response. A 404 of another server is never taken for "absent".
    async fn exchange(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<ReceivedResponse, RestError> {
        let (base, response) = self.send_with_failover(method, path, body).await?;
        let status = response.status();
        let bytes = response.bytes().await;
        let bytes = bytes.map_err(|error| outcome_unknown(&base, &error))?;
        if status == StatusCode::NOT_FOUND && !has_problem_detail(&bytes) {
            let attempt = FailedAttempt {
                url: strip_url_credentials(&base),
                cause: "it answers 404, and is not Chronik's REST API".to_owned(),
                stage: AttemptStage::NotConnected,
            };
            return Err(RestError::NotProcessed {
                role: self.role,
                attempts: vec![attempt],
            });
        }
        Ok(ReceivedResponse {
            base,
            status,
            bytes: bytes.into(),
        })
    }

    /// Tries one controller after the other until one processes the request. Returns its URL, and its response before
    /// the body is read.
    async fn send_with_failover(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<(String, Response), RestError> {
        let (mut attempts, mut refusal) = (Vec::new(), None);
        let mut add = |url: &str, cause, stage| {
            let url = strip_url_credentials(url);
            attempts.push(FailedAttempt { url, cause, stage });
        };
        let only_reads = method == Method::GET || path.ends_with("/records/search");
        let mut urls = Vec::new();
        for base in &self.urls {
            match self.discovery.expand(base).await {
                Ok(found) => urls.extend(found),
                Err(why) => add(base, why, AttemptStage::NotConnected),
            }
        }
        let in_turn = urls
            .iter()
            .enumerate()
            .cycle()
            .skip(self.preferred_index.load(Ordering::Relaxed));
        for (index, base) in in_turn.take(urls.len()) {
            match Box::pin(self.verify_cluster_id(base)).await {
                Ok(()) => {}
                Err(RestError::NotProcessed { attempts, .. }) => {
                    for attempt in attempts {
                        add(base, attempt.cause, attempt.stage);
                    }
                    continue;
                }
                // This is, for example, a refused login. The request itself was not sent.
                Err(error @ RestError::Refused { .. }) => {
                    refusal = Some(error);
                    continue;
                }
                Err(error) => {
                    add(
                        base,
                        format!("it does not show its cluster: {error}"),
                        AttemptStage::NotConnected,
                    );
                    continue;
                }
            }
            let url = format!("{base}{path}");
            let mut request = self.http.request(method.clone(), &url);
            request = match &self.login {
                Some(RestCredentials::Password { user, password }) => {
                    request.basic_auth(user, Some(password.expose()))
                }
                Some(RestCredentials::Token(token)) => {
                    request.bearer_auth(token.read_latest().expose())
                }
                None => request,
            };
            if let Some(body) = body {
                request = request.json(body);
            }
            let response = match request.send().await {
                Ok(response) => response,
                Err(error) if nothing_was_sent(&error) || only_reads => {
                    add(base, root_cause(&error), stage_of_error(&error));
                    continue;
                }
                Err(error) => return Err(outcome_unknown(base, &error)),
            };
            let status = response.status();
            if status != StatusCode::SERVICE_UNAVAILABLE {
                self.preferred_index.store(index, Ordering::Relaxed);
                return Ok((base.clone(), response));
            }
            // This controller has no leader or is busy. Another one may be able to process the request.
            let bytes = response.bytes().await.unwrap_or_default();
            add(base, error_reason(status, &bytes), AttemptStage::ServerBusy);
        }
        Err(refusal.unwrap_or(RestError::NotProcessed {
            role: self.role,
            attempts,
        }))
    }
}

/// A client that trusts only the CAs of `ca_file`. Without the file, it is for `http://`.
pub fn http_client(ca_file: Option<&Path>, timeout: Duration) -> anyhow::Result<reqwest::Client> {
    Ok(client_builder(ca_file.is_some(), ca_file, timeout)?.build()?)
}

fn client_builder(
    uses_tls: bool,
    ca_file: Option<&Path>,
    timeout: Duration,
) -> anyhow::Result<ClientBuilder> {
    let tls = if uses_tls {
        chronik_tls::client_config(ca_file, None)?
    } else {
        chronik_tls::client_config_without_roots()
    };
    // Connect directly, even if the environment sets an HTTP proxy.
    Ok(reqwest::Client::builder()
        .tls_backend_preconfigured(tls)
        .no_proxy()
        .connect_timeout(CONNECT_TIMEOUT.min(timeout))
        .timeout(timeout))
}

impl ReceivedResponse {
    fn parse(&self, path: &str) -> Result<Value, RestError> {
        let (base, status, bytes) = (&self.base, self.status, &self.bytes[..]);
        let foreign = |what: String| RestError::Refused {
            status,
            reason: format!("{} answers {what}", strip_url_credentials(base)),
            advice: "; that is not Chronik's REST API, so check --rest-url or CHRONIK_REST_URL, and any proxy",
        };
        let denies = matches!(
            status,
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN | StatusCode::METHOD_NOT_ALLOWED
        );
        // The check of `Host` refuses with one line of text.
        if denies && !has_problem_detail(bytes) && plain_text_reason(bytes).is_none() {
            return Err(foreign(format!("'{}'", error_reason(status, bytes))));
        }
        if !status.is_success() {
            return Err(refusal_error(path, status, bytes));
        }
        if bytes.is_empty() {
            return Ok(Value::Null);
        }
        serde_json::from_slice(bytes).map_err(|_| foreign("without JSON".to_owned()))
    }
}

pub(crate) fn to_json(value: &impl Serialize) -> Value {
    serde_json::to_value(value).expect("the API's types are plain data")
}

#[cfg(test)]
#[path = "rest_test.rs"]
mod tests;
