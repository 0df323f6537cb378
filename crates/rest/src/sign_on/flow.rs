//! OpenID Connect's code flow with PKCE, as controllers run it for the console.
//!
//! Invariant: all that a login must remember is in a cookie, so any controller can finish it. The provider is asked to
//! return only to an address from the settings.

use std::path::PathBuf;
use std::time::Duration;

use chronik_oauth::{IdToken, OauthConfig, Provider, http_client};
use chronik_rest_types::SignOnCode;
use chronik_security::principal::Principal;
use chronik_security::secret::Secret;
use chronik_service::config::ConfigError;
use chronik_service::settings;
use oauth2::basic::{
    BasicErrorResponse, BasicRevocationErrorResponse, BasicTokenIntrospectionResponse,
    BasicTokenType,
};
use oauth2::url::Url;
use oauth2::{
    AuthorizationCode, ClientId, ClientSecret, CsrfToken, EndpointMaybeSet, EndpointNotSet,
    EndpointSet, ExtraTokenFields, PkceCodeChallenge, PkceCodeVerifier, RedirectUrl,
    RequestTokenError, Scope, StandardRevocableToken, StandardTokenResponse, TokenResponse as _,
};
use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, Semaphore};
use tokio::time::Instant;
use tracing::warn;

use super::discovery::{ProviderMetadata, discover};
use super::http::{Http, causes};
use super::{SEPARATOR, SignOn, derive, nonce_of};
use crate::error::ApiError;
use crate::session::TOKEN_BYTES_MAX;

/// Logins share the outcome of a discovery for this long, because anyone can start one.
const DISCOVERY_PAUSE: Duration = Duration::from_secs(5);
/// Several times the logins that one address can have in a check, so that it cannot take all turns.
const EXCHANGES_MAX: usize = 128;
const INVALID_RESPONSE: &str = "its token endpoint gives no valid answer";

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
    discovered: Mutex<Option<(Instant, Option<ProviderMetadata>)>>,
    exchanges: Semaphore,
}

type Client = oauth2::Client<
    BasicErrorResponse,
    StandardTokenResponse<IdTokenField, BasicTokenType>,
    BasicTokenIntrospectionResponse,
    StandardRevocableToken,
    BasicRevocationErrorResponse,
    EndpointSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointMaybeSet,
>;

/// What OpenID Connect adds to the response of the token endpoint.
#[derive(Debug, Serialize, Deserialize)]
struct IdTokenField {
    id_token: Option<String>,
}

impl ExtraTokenFields for IdTokenField {}

impl SsoConfig {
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
    ) -> Result<Option<Self>, ConfigError> {
        let Some(sessions) = SignOn::new(provider, oauth, config.client_id.as_deref())? else {
            if *config != SsoConfig::default() {
                let why = "the table [sso] needs sso.client-id";
                return Err(ConfigError::Invalid(why.to_owned()));
            }
            return Ok(None);
        };
        http_client(&oauth.issuer, oauth.ca_file.as_deref())
            .map_err(|error| ConfigError::Invalid(format!("oauth.issuer: {error:#}")))?;
        config.check_console_urls().map_err(ConfigError::Invalid)?;
        config.client_secret().map_err(ConfigError::Invalid)?;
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
        let (url, _) = client
            .authorize_url(move || CsrfToken::new(state))
            .add_extra_param("nonce", nonce)
            .add_scope(Scope::new("openid".to_owned()))
            .add_scopes(self.config.scopes.iter().cloned().map(Scope::new))
            .set_pkce_challenge(PkceCodeChallenge::from_code_verifier_sha256(&verifier))
            .url();
        if !["https", self.sessions.issuer_url.scheme()].contains(&url.scheme()) {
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
                return Err(failed(INVALID_RESPONSE));
            }
            Err(error) => return Err(failed(&causes(&error))),
        };
        let id_token = tokens.extra_fields().id_token.as_deref();
        let id_token = id_token.ok_or_else(|| failed("it sends no ID token"))?;
        let parsed = IdToken::parse(id_token).map_err(|_| failed(INVALID_RESPONSE))?;
        self.compare(&parsed, tokens.access_token().secret())
            .await?;
        let token = format!("{}{SEPARATOR}{id_token}", secret.expose());
        if token.len() > TOKEN_BYTES_MAX {
            return Err(ApiError::unauthenticated(format!(
                "the ID token has more than {TOKEN_BYTES_MAX} bytes; have the provider send fewer groups"
            )));
        }
        Ok(Secret::new(token))
    }

    /// Refuses a sign-on whose person has another name or other groups with the access token of the same response.
    /// One of the two would escape the other's DENY rules.
    async fn compare(&self, id_token: &IdToken, access_token: &str) -> Result<(), ApiError> {
        let provider = &self.sessions.provider;
        let Some(other) = provider.stated_identity(access_token).await? else {
            return Ok(());
        };
        let own = provider.identity(id_token.claims())?;
        // A token for another audience need not have the groups that one for this cluster has.
        let logs_in = provider.check(access_token).await.is_ok();
        let only_in = |one: &Principal, another: &Principal| {
            let mut groups = one.groups();
            groups
                .find(|group| another.groups().all(|known| known != *group))
                .map(str::to_owned)
        };
        let (difference, setting) = if own.name() != other.name() {
            let (own, other) = (own.name(), other.name());
            let names =
                format!("the ID token names the user '{own}', but the access token '{other}'");
            (names, "subject-claim")
        } else if let Some(group) = only_in(&other, &own) {
            (
                format!("only the access token has the group '{group}'"),
                "groups-claim",
            )
        } else if let Some(group) = only_in(&own, &other).filter(|_| logs_in) {
            (
                format!("only the ID token has the group '{group}'"),
                "groups-claim",
            )
        } else {
            return Ok(());
        };
        let why = format!("{difference}; the provider must put the same oauth.{setting} into both");
        report(&why);
        Err(ApiError::unauthenticated(why))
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
        let client = oauth2::Client::new(ClientId::new(self.sessions.client_id.clone()))
            .set_auth_uri(metadata.authorization_endpoint)
            .set_token_uri_option(metadata.token_endpoint)
            .set_redirect_uri(redirect);
        Ok(match secret {
            Some(secret) => client.set_client_secret(ClientSecret::new(secret.expose().to_owned())),
            None => client,
        })
    }

    async fn discover(&self) -> Option<ProviderMetadata> {
        let mut last = self.discovered.lock().await;
        if let Some((ended, outcome)) = &*last
            && ended.elapsed() < DISCOVERY_PAUSE
        {
            return outcome.clone();
        }
        let outcome = discover(&self.sessions.issuer, &self.http).await;
        let outcome = outcome.inspect_err(|error| report(&causes(error))).ok();
        *last = Some((Instant::now(), outcome.clone()));
        outcome
    }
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
    use chronik_fuzz::tokens::{Signer, publish};
    use serde_json::json;

    use super::*;
    use crate::sign_on::test_provider::TestProvider;

    const CONSOLE: &str = "https://console.invalid/";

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

    /// A flow against `provider`, and the folder with its keys.
    fn flow(provider: &TestProvider) -> (Flow, tempfile::TempDir) {
        let folder = tempfile::tempdir().unwrap();
        let keys = folder.path().join("keys.json");
        publish(&keys, &[&Signer::new("one", 1)]);
        let oauth = OauthConfig {
            jwks_file: Some(keys),
            issuer: provider.issuer.clone(),
            audience: "chronik".to_owned(),
            groups_claim: Some("groups".to_owned()),
            ..OauthConfig::default()
        };
        let config = SsoConfig {
            client_id: Some("console".to_owned()),
            console_urls: vec![CONSOLE.to_owned()],
            ..SsoConfig::default()
        };
        let flow = Flow::open(
            &config,
            Provider::open(&oauth, &Default::default())
                .unwrap()
                .as_ref(),
            &oauth,
        );
        (flow.unwrap().unwrap(), folder)
    }

    #[tokio::test]
    async fn a_login_asks_for_a_code_with_state_nonce_and_pkce() {
        let provider = TestProvider::start().await;
        let (flow, _folder) = flow(&provider);
        let (url, secret) = flow.start(CONSOLE).await.ok().unwrap();
        assert!(url.starts_with(&provider.url("/login?")), "{url}");
        let verifier = PkceCodeVerifier::new(derive(secret.expose(), "verifier"));
        let challenge = PkceCodeChallenge::from_code_verifier_sha256(&verifier);
        let expected = [
            ("response_type", "code"),
            ("client_id", "console"),
            ("state", &derive(secret.expose(), "state")),
            ("code_challenge", challenge.as_str()),
            ("code_challenge_method", "S256"),
            ("redirect_uri", CONSOLE),
            ("scope", "openid profile email"),
            ("nonce", &nonce_of(secret.expose())),
        ]
        .map(|(name, value)| (name.to_owned(), value.to_owned()));
        let url = Url::parse(&url).unwrap();
        assert_eq!(Vec::from_iter(url.query_pairs().into_owned()), expected);
    }

    #[tokio::test]
    async fn the_token_endpoint_must_send_a_well_formed_id_token() {
        let provider = TestProvider::start().await;
        let (flow, _folder) = flow(&provider);
        let right = Signer::new("one", 1).token(json!({"iss": provider.issuer, "iat": 1}));
        for (id_token, session) in [
            (json!(right), Some(format!("secret~{right}"))),
            (json!("a.b.c"), None),
            (json!(null), None),
        ] {
            let tokens = json!({"access_token": "a", "token_type": "Bearer", "id_token": id_token});
            provider.serve("/token", 200, "application/json", &tokens);
            let code = SignOnCode {
                code: "code".to_owned(),
                state: derive("secret", "state"),
                console_url: CONSOLE.to_owned(),
            };
            let outcome = flow.finish(Some(Secret::new("secret")), code).await;
            assert_eq!(
                outcome.ok().as_ref().map(Secret::expose),
                session.as_deref()
            );
        }
    }

    #[tokio::test]
    async fn both_tokens_of_a_sign_on_must_name_the_same_person() {
        let provider = TestProvider::start().await;
        let (flow, _folder) = flow(&provider);
        let token = |mut claims: serde_json::Value| {
            claims["iss"] = json!(provider.issuer);
            Signer::new("one", 1).token(claims)
        };
        let id_token = token(json!({"iat": 1, "groups": ["a"]}));
        for (claims, refusal) in [
            (json!({"groups": ["a"]}), None),
            (json!({"aud": "account"}), None),
            (
                json!({"sub": "ana", "groups": ["a"]}),
                Some("'billing', but the access token 'ana'"),
            ),
            (
                json!({"groups": ["a", "b"]}),
                Some("only the access token has the group 'b'"),
            ),
            (
                json!({"aud": "account", "groups": ["b"]}),
                Some("only the access token"),
            ),
            (json!({}), Some("only the ID token has the group 'a'")),
        ] {
            let tokens = json!({"access_token": token(claims), "token_type": "Bearer", "id_token": id_token});
            provider.serve("/token", 200, "application/json", &tokens);
            let code = SignOnCode {
                code: "code".to_owned(),
                state: derive("secret", "state"),
                console_url: CONSOLE.to_owned(),
            };
            let outcome = flow.finish(Some(Secret::new("secret")), code).await;
            match (outcome.err().map(|error| error.0.detail), refusal) {
                (Some(detail), Some(cause)) => assert!(detail.contains(cause), "{detail}"),
                (detail, cause) => assert_eq!(detail.as_deref(), cause),
            }
        }
    }
}
