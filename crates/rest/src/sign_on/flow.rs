//! OpenID Connect's code flow with PKCE, as controllers run it for the console.
//!
//! Invariant: all that a login must remember is in a cookie, so any controller can finish it. The provider is asked to
//! return only to an address from the settings.

use std::error::Error;
use std::io;
use std::path::PathBuf;
use std::pin::Pin;
use std::time::Duration;

use chronik_oauth::{OauthConfig, Provider, http_client};
use chronik_rest_types::SignOnCode;
use chronik_security::secret::Secret;
use chronik_service::settings;
use openidconnect::core::{CoreAuthenticationFlow, CoreClient, CoreProviderMetadata};
use openidconnect::url::Url;
use openidconnect::{
    AsyncHttpClient, AuthorizationCode, ClientSecret, CsrfToken, EndpointMaybeSet, EndpointNotSet,
    EndpointSet, HttpRequest, HttpResponse, Nonce, PkceCodeChallenge, PkceCodeVerifier,
    RedirectUrl, RequestTokenError, Scope, TokenResponse as _,
};
use tokio::sync::{Mutex, Semaphore};
use tokio::time::Instant;
use tracing::warn;

use super::{SEPARATOR, SignOn, derive, nonce_of};
use crate::error::ApiError;
use crate::session::TOKEN_BYTES_MAX;

/// Logins share the outcome of a discovery for this long, because anyone can start one.
const DISCOVERY_PAUSE: Duration = Duration::from_secs(5);
/// Several times the logins that one address can have in a check, so that it cannot take all turns.
const EXCHANGES_MAX: usize = 128;
const ANSWER_BYTES_MAX: usize = 1 << 20;

settings! {
    /// Single sign-on for the console, through the identity provider of `[oauth]`.
    pub struct SsoConfig {
        /// The console's client id at the provider. Not set: no single sign-on. Gateways need it too.
        client_id: Option<String> = None;
        /// File with the client's secret, which is read at each login. Not set: the client is public.
        client_secret_file: Option<PathBuf> = None;
        /// The addresses under which browsers open the console, such as `https://chronik.example.com/`. The provider
        /// must have them as redirect URIs.
        console_urls: Vec<String> = Vec::new();
        /// The scopes to ask for, beside `openid`.
        scopes: Vec<String> = vec!["profile".to_owned(), "email".to_owned()];
    }
}

/// One per controller.
pub struct Flow {
    pub sessions: SignOn,
    config: SsoConfig,
    http: Http,
    /// When the last discovery ended, and its outcome.
    discovered: Mutex<Option<(Instant, Option<CoreProviderMetadata>)>>,
    exchanges: Semaphore,
}

type Client = CoreClient<
    EndpointSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointMaybeSet,
    EndpointMaybeSet,
>;

/// The library's HTTP client. It follows no redirects, and its times and sizes are bounded.
struct Http {
    ca_file: Option<PathBuf>,
}

impl SsoConfig {
    pub fn validate(&self, oauth: &OauthConfig) -> Result<(), String> {
        Flow::open(self, Provider::open(oauth)?.as_ref(), oauth).map(drop)
    }

    fn client_secret(&self) -> Result<Option<Secret>, String> {
        let read = |path: &PathBuf| {
            Secret::from_file(path)
                .map_err(|why| format!("sso.client-secret-file {}: {why}", path.display()))
        };
        self.client_secret_file.as_ref().map(read).transpose()
    }

    fn check_console_urls(&self) -> Result<(), String> {
        if self.console_urls.is_empty() {
            return Err("sso.client-id needs sso.console-urls".to_owned());
        }
        // A browser reports its address in this form.
        let is_plain = |text: &str| {
            Url::parse(text).is_ok_and(|url| {
                text == url.origin().ascii_serialization() + url.path() && text.ends_with('/')
            })
        };
        match self.console_urls.iter().find(|text| !is_plain(text)) {
            Some(text) => Err(format!(
                "sso.console-urls: write '{text}' like https://chronik.example.com/, with a final slash, the host in \
                 lower case, and no default port or query"
            )),
            None => Ok(()),
        }
    }
}

impl Flow {
    /// `None` without the table. Files must be valid now, but the provider need not be reachable.
    pub fn open(
        config: &SsoConfig,
        provider: Option<&Provider>,
        oauth: &OauthConfig,
    ) -> Result<Option<Self>, String> {
        let Some(sessions) = SignOn::new(provider, oauth, config.client_id.as_deref())? else {
            if *config != SsoConfig::default() {
                return Err("the table [sso] needs sso.client-id".to_owned());
            }
            return Ok(None);
        };
        http_client(&oauth.issuer, oauth.ca_file.as_deref())
            .map_err(|error| format!("oauth.issuer: {error:#}"))?;
        config.check_console_urls()?;
        config.client_secret()?;
        Ok(Some(Self {
            sessions,
            config: config.clone(),
            http: Http {
                ca_file: oauth.ca_file.clone(),
            },
            discovered: Mutex::default(),
            exchanges: Semaphore::new(EXCHANGES_MAX),
        }))
    }

    /// Returns the provider's login page, and the secret that the browser must show at the end.
    pub async fn start(&self, console_url: &str) -> Result<(String, Secret), ApiError> {
        let client = self.client(console_url, None).await?;
        let secret =
            Secret::new([Secret::generate().expose(), Secret::generate().expose()].concat());
        let nonce = nonce_of(secret.expose());
        let [state, verifier] =
            ["state", "verifier"].map(|purpose| derive(secret.expose(), purpose));
        let verifier = PkceCodeVerifier::new(verifier);
        let (url, _, _) = client
            .authorize_url(
                CoreAuthenticationFlow::AuthorizationCode,
                move || CsrfToken::new(state),
                move || Nonce::new(nonce),
            )
            .add_scopes(self.config.scopes.iter().cloned().map(Scope::new))
            .set_pkce_challenge(PkceCodeChallenge::from_code_verifier_sha256(&verifier))
            .url();
        if !["https", self.sessions.issuer.url().scheme()].contains(&url.scheme()) {
            return Err(failed("its authorization endpoint is not https"));
        }
        Ok((url.into(), secret))
    }

    /// Exchanges the code. Returns the token of a session, which nothing has checked yet.
    pub async fn finish(
        &self,
        secret: Option<Secret>,
        answer: SignOnCode,
    ) -> Result<Secret, ApiError> {
        let secret = secret.filter(|secret| derive(secret.expose(), "state") == answer.state);
        let secret = secret.ok_or_else(|| {
            ApiError::unauthenticated(
                "the state is not that of this browser's last login, or that took too long; start again",
            )
        })?;
        let _turn = self
            .exchanges
            .try_acquire()
            .map_err(|_| ApiError::unavailable("too many logins are waiting"))?;
        let client_secret = self.config.client_secret().map_err(|why| failed(&why))?;
        let client = self.client(&answer.console_url, client_secret).await?;
        let exchange = client
            .exchange_code(AuthorizationCode::new(answer.code))
            .map_err(|_| failed("it has no token endpoint"))?
            .set_pkce_verifier(PkceCodeVerifier::new(derive(secret.expose(), "verifier")));
        let tokens = match exchange.request_async(&self.http).await {
            Ok(tokens) => tokens,
            Err(RequestTokenError::ServerResponse(refusal)) => {
                let why = format!("the identity provider refuses the code: {refusal}");
                return Err(ApiError::unauthenticated(why));
            }
            // The parser's message could quote a token.
            Err(RequestTokenError::Parse(..)) => {
                return Err(failed("its token endpoint gives no valid answer"));
            }
            Err(error) => return Err(failed(&causes(&error))),
        };
        let id_token = tokens
            .id_token()
            .ok_or_else(|| failed("it sends no ID token"))?;
        let token = format!("{}{SEPARATOR}{id_token}", secret.expose());
        if token.len() > TOKEN_BYTES_MAX {
            return Err(ApiError::unauthenticated(format!(
                "the ID token has more than {TOKEN_BYTES_MAX} bytes; have the provider send fewer groups"
            )));
        }
        Ok(Secret::new(token))
    }

    async fn client(&self, console_url: &str, secret: Option<Secret>) -> Result<Client, ApiError> {
        let listed = self
            .config
            .console_urls
            .iter()
            .find(|one| *one == console_url);
        let redirect = listed.and_then(|url| RedirectUrl::new(url.clone()).ok());
        let redirect = redirect.ok_or_else(|| {
            ApiError::invalid_request(format!("'{console_url}' is not in sso.console-urls"))
        })?;
        let metadata = self.discover().await.ok_or_else(unavailable)?;
        let secret = secret.map(|secret| ClientSecret::new(secret.expose().to_owned()));
        let client_id = self.sessions.client_id.clone();
        Ok(
            CoreClient::from_provider_metadata(metadata, client_id, secret)
                .set_redirect_uri(redirect),
        )
    }

    /// The library refuses a document that names another issuer.
    async fn discover(&self) -> Option<CoreProviderMetadata> {
        let mut last = self.discovered.lock().await;
        if let Some((ended, outcome)) = &*last
            && ended.elapsed() < DISCOVERY_PAUSE
        {
            return outcome.clone();
        }
        let issuer = self.sessions.issuer.clone();
        let outcome = CoreProviderMetadata::discover_async(issuer, &self.http).await;
        let outcome = outcome.inspect_err(|error| report(&causes(error))).ok();
        *last = Some((Instant::now(), outcome.clone()));
        outcome
    }
}

impl<'c> AsyncHttpClient<'c> for Http {
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<HttpResponse>> + Send + 'c>>;

    fn call(&'c self, request: HttpRequest) -> Self::Future {
        Box::pin(send(request, self.ca_file.clone()))
    }
}

async fn send(request: HttpRequest, ca_file: Option<PathBuf>) -> io::Result<HttpResponse> {
    let (head, body) = request.into_parts();
    let target = head.uri.to_string();
    // It reads the CAs from the disk.
    let made =
        tokio::task::spawn_blocking(move || http_client(&target, ca_file.as_deref())).await?;
    let (client, url) = made.map_err(|error| io::Error::other(format!("{error:#}")))?;
    let request = client.request(head.method, url).headers(head.headers);
    let sent = request.body(body).send().await;
    let mut answer = sent.map_err(|error| io::Error::other(causes(&error)))?;
    // The library would take an error in the body for a refusal of the code.
    if answer.status().is_server_error() {
        return Err(io::Error::other(format!("it answers {}", answer.status())));
    }
    let mut response = HttpResponse::new(Vec::new());
    *response.status_mut() = answer.status();
    response.headers_mut().clone_from(answer.headers());
    while let Some(chunk) = answer.chunk().await.map_err(io::Error::other)? {
        if response.body().len() + chunk.len() > ANSWER_BYTES_MAX {
            let why = format!("the answer has more than {ANSWER_BYTES_MAX} bytes");
            return Err(io::Error::other(why));
        }
        response.body_mut().extend_from_slice(&chunk);
    }
    Ok(response)
}

fn causes(error: &(dyn Error + 'static)) -> String {
    let chain = std::iter::successors(Some(error), |&error| error.source());
    Vec::from_iter(chain.map(ToString::to_string)).join(": ")
}

fn report(error: &str) {
    warn!(error, "single sign-on cannot use the identity provider");
}

/// The cause is not for a client that has not logged in.
fn failed(why: &str) -> ApiError {
    report(why);
    unavailable()
}

fn unavailable() -> ApiError {
    ApiError::unavailable(
        "the identity provider cannot be used now; the controllers' log has the cause",
    )
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::response::Redirect;
    use axum::routing::get;

    use super::*;

    #[test]
    fn console_urls_are_written_as_browsers_report_them() {
        let check = |url: &str| {
            let config = SsoConfig {
                console_urls: vec![url.to_owned()],
                ..SsoConfig::default()
            };
            config.check_console_urls().is_ok()
        };
        assert!(check("https://a.example/") && check("http://127.0.0.1:8090/chronik/"));
        for wrong in [
            "https://a.example",
            "https://a.example:443/",
            "https://a.example/?next=/",
            "https://a.example/#/",
            "https://user@a.example/",
            "a.example/",
        ] {
            assert!(!check(wrong), "{wrong}");
        }
    }

    #[tokio::test]
    async fn no_redirect_is_followed_and_no_large_answer_is_read() {
        let socket = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = socket.local_addr().unwrap();
        let routes = Router::new()
            .route("/moved", get(|| async { Redirect::temporary("/large") }))
            .route(
                "/down",
                get(|| async { axum::http::StatusCode::BAD_GATEWAY }),
            )
            .route("/large", get(|| async { "x".repeat(ANSWER_BYTES_MAX + 1) }));
        let server = tokio::spawn(async move { axum::serve(socket, routes).await });
        let ask = |path: &str| {
            let request = axum::http::Request::get(format!("http://{address}{path}"));
            send(request.body(Vec::new()).unwrap(), None)
        };
        assert_eq!(ask("/moved").await.unwrap().status(), 307);
        let refused = ask("/large").await.map(drop).unwrap_err();
        assert!(refused.to_string().contains("more than"), "{refused}");
        let outage = ask("/down").await.map(drop).unwrap_err();
        assert_eq!(outage.to_string(), "it answers 502 Bad Gateway");
        server.abort();
    }
}
