//! The bearer token that the connections to one source share, and its renewal.
//!
//! Invariants: a token is replaced after half of its life, and serves for the other half while its issuer fails. An
//! issuer is called by one caller at a time, and not again within `RETRY_DELAY` of a failure.

use std::error::Error;
use std::pin::Pin;
use std::time::Duration;

use chronik_security::secret::Secret;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use crate::credentials::{aws, oauth};
use crate::error::sanitize;

const ISSUE_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// Bounds what an issuer claims.
const LIFETIME_MAX: Duration = Duration::from_secs(24 * 3600);

/// Where tokens come from.
pub(crate) enum BearerTokenSource {
    Oauth(Box<oauth::OauthTokenProvider>),
    Aws(aws::MskTokenSigner),
}

/// A token, and how long it is valid.
pub(crate) type IssuedToken<T = Secret> = (T, Duration);

/// Keeps the current token, or other secrets that expire.
pub(crate) struct TokenCache<T = Secret>(Mutex<TokenCacheState<T>>);

struct TokenCacheState<T> {
    token: Option<CachedToken<T>>,
    failure: Option<(Instant, String)>,
}

struct CachedToken<T> {
    secret: T,
    issued: Instant,
    renewal: Instant,
    expiry: Instant,
}

impl BearerTokenSource {
    pub(crate) async fn issue(&self) -> Result<IssuedToken, String> {
        // Without `dyn`, the compiler checks the HTTP client's types again for each caller, beyond its recursion limit.
        let issue: Pin<Box<dyn Future<Output = _> + Send>> = match self {
            Self::Oauth(provider) => Box::pin(provider.issue_token()),
            Self::Aws(signer) => Box::pin(signer.issue_token()),
        };
        with_issue_timeout(issue).await
    }
}

/// Limits the time that an issuer takes, and the length of its error.
pub(crate) async fn with_issue_timeout<T>(
    issue: impl Future<Output = Result<T, String>>,
) -> Result<T, String> {
    let late = |_| Err(format!("no token within {ISSUE_TIMEOUT:?}"));
    let issued = timeout(ISSUE_TIMEOUT, issue).await;
    issued
        .unwrap_or_else(late)
        .map_err(|cause| sanitize(&cause))
}

impl<T> Default for TokenCache<T> {
    fn default() -> Self {
        Self(Mutex::new(TokenCacheState {
            token: None,
            failure: None,
        }))
    }
}

impl<T: Clone> TokenCache<T> {
    /// Runs `issue` only if a new token is due.
    pub(crate) async fn get_or_issue(
        &self,
        issue: impl Future<Output = Result<IssuedToken<T>, String>>,
    ) -> Result<T, String> {
        let mut state = self.0.lock().await;
        let now = Instant::now();
        if let Some(token) = state.token.as_ref().filter(|token| now < token.renewal) {
            return Ok(token.secret.clone());
        }
        let cause = match state.failure.clone() {
            Some((at, cause)) if now < at + RETRY_DELAY => cause,
            _ => match issue.await {
                Ok((secret, lifetime)) => {
                    let lifetime = lifetime.min(LIFETIME_MAX);
                    state.token = Some(CachedToken {
                        secret: secret.clone(),
                        issued: now,
                        renewal: now + lifetime / 2,
                        expiry: now + lifetime,
                    });
                    return Ok(secret);
                }
                Err(cause) => {
                    state.failure = Some((Instant::now(), cause.clone()));
                    cause
                }
            },
        };
        let last = state.token.as_ref();
        let valid = last.filter(|token| Instant::now() < token.expiry);
        valid.map(|token| token.secret.clone()).ok_or(cause)
    }

    /// The source has refused the token. It may accept one that is issued after the settings were corrected.
    pub async fn renew_soon(&self) {
        if let Some(token) = &mut self.0.lock().await.token {
            token.renewal = token.renewal.min(token.issued + RETRY_DELAY);
        }
    }
}

/// The libraries for HTTP and AWS have the cause of an error in its sources.
pub fn format_error_chain(error: &(dyn Error + 'static)) -> String {
    let causes = std::iter::successors(Some(error), |&cause| cause.source());
    Vec::from_iter(causes.map(ToString::to_string)).join(": ")
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    /// Lets `seconds` pass, and asks for a token. The issuer would return `issued`, which is valid for 100 s.
    async fn after(tokens: &TokenCache, seconds: u64, issued: Result<&str, &str>) -> String {
        let passed = Duration::from_secs(seconds);
        {
            let state = &mut *tokens.0.lock().await;
            if let Some(token) = &mut state.token {
                token.issued -= passed;
                token.renewal -= passed;
                token.expiry -= passed;
            }
            if let Some((at, _)) = &mut state.failure {
                *at -= passed;
            }
        }
        let issued = issued.map(|text| (Secret::new(text), Duration::from_secs(100)));
        let token = tokens
            .get_or_issue(ready(issued.map_err(str::to_owned)))
            .await;
        token.map_or_else(|cause| cause, |token| token.expose().to_owned())
    }

    #[tokio::test]
    async fn a_token_is_renewed_early_and_outlasts_a_failing_issuer() {
        let tokens = TokenCache::default();
        for (seconds, issued, expected) in [
            (0, Err("down"), "down"),
            (0, Ok("too soon"), "down"),
            (5, Ok("first"), "first"),
            (30, Ok("too soon"), "first"),
            (20, Ok("second"), "second"),
            (60, Err("down"), "second"),
            (40, Err("down again"), "down again"),
            (5, Ok("third"), "third"),
        ] {
            assert_eq!(after(&tokens, seconds, issued).await, expected);
        }
        tokens.renew_soon().await;
        assert_eq!(after(&tokens, 0, Ok("too soon")).await, "third");
        assert_eq!(after(&tokens, 5, Ok("fourth")).await, "fourth");
    }
}
