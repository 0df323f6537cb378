//! Checks the password or session of a REST request against the users of the image.
//!
//! Invariant: an unknown user costs the same work and gets the same answer as a wrong password. A remembered login
//! counts only while its credential is in the image.

use std::collections::HashMap;
use std::time::{Duration, SystemTime};

use axum::extract::Request;
use axum::http::HeaderMap;
use chronik_rest_types::NewSession;
use chronik_security::credential::{Credential, ScramMechanism};
use chronik_security::principal::Principal;
use chronik_security::secret::{Secret, random};
use chronik_security::session::Token;
use chronik_security::user::User;
use chronik_service::http_guard::basic_login;
use chronik_service::login_limit::{Attempt, LimitedLogins, LoginLimit};
use chronik_types::resource_configs::ResourceConfigs;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::error::ApiError;
use super::work_queue::WorkQueue;
use super::{Caller, session};

const REMEMBERED_MAX: usize = 1024;
/// Logins that wait or are in a check, of an address that keeps failing.
const PER_ADDRESS_MAX: usize = 128;
/// The shortest time that a failure takes. It hides the iteration count, which only existing users can have raised.
const FAILURE_TIME: Duration = Duration::from_millis(100);

#[derive(Debug, PartialEq, Eq)]
pub enum LoginError {
    Missing,
    Wrong,
    SessionEnded,
    Busy,
}

/// What a request offers as proof of its user.
pub enum Login {
    Password(String, Secret),
    Session(Token),
}

/// One for each REST port.
pub struct Logins {
    /// Keys the digests in `remembered`, so the time that comparing them takes reveals nothing.
    key: [u8; 32],
    /// By the digest of a user name and password: the credential that accepted them.
    remembered: Mutex<HashMap<Vec<u8>, Credential>>,
    hashing: WorkQueue,
    failures: LoginLimit,
}

impl From<LoginError> for ApiError {
    fn from(error: LoginError) -> Self {
        match error {
            LoginError::Missing => Self::unauthenticated("a user name and password are required"),
            LoginError::Wrong => Self::unauthenticated("wrong user name or password"),
            LoginError::SessionEnded => {
                Self::unauthenticated("the session has ended; log in again")
            }
            LoginError::Busy => Self::unavailable("too many logins are waiting"),
        }
    }
}

impl Login {
    /// HTTP Basic, or else the cookie of this cluster.
    pub fn of(headers: &HeaderMap, cluster_id: &str) -> Result<Self, LoginError> {
        if let Some((name, password)) = basic_login(headers) {
            return Ok(Self::Password(name, password));
        }
        let token = session::token(headers, cluster_id).ok_or(LoginError::Missing)?;
        Token::parse(token.expose())
            .map(Self::Session)
            .ok_or(LoginError::SessionEnded)
    }

    /// Takes the body of a request for a new session.
    pub async fn of_body(request: &mut Request) -> Result<Self, ApiError> {
        let NewSession { name, password } = session::body(request).await?;
        Ok(Self::Password(name, Secret::new(password)))
    }

    /// Refuses a session that has logged out. `credential` has accepted the login.
    pub fn check_logout(
        &self,
        credential: &Credential,
        resources: &ResourceConfigs,
    ) -> Result<(), LoginError> {
        let Self::Session(token) = self else {
            return Ok(());
        };
        let session = token.session(credential);
        let live = session.filter(|session| !session.has_ended(resources));
        live.map(drop).ok_or(LoginError::SessionEnded)
    }
}

impl Logins {
    pub fn new(limited: LimitedLogins) -> Self {
        Self {
            key: random(),
            remembered: Mutex::default(),
            hashing: WorkQueue::default(),
            failures: LoginLimit::new(limited),
        }
    }

    /// Waits for the turn of the caller's address. Every check of a password or code comes after it.
    pub async fn begin(&self, caller: &Caller) -> Result<Attempt, LoginError> {
        let attempt = self.failures.begin(&caller.host, PER_ADDRESS_MAX);
        attempt.await.ok_or(LoginError::Busy)
    }

    /// Returns the credential that accepts the login. Fills in `caller` as far as it becomes known, also on a failure.
    pub async fn authenticate(
        &self,
        login: &Login,
        find: &(dyn Fn(&str) -> Option<User> + Sync),
        caller: &mut Caller,
    ) -> Result<Credential, LoginError> {
        let (Login::Password(name, _) | Login::Session(Token { user: name, .. })) = login;
        let mut stored = Vec::new();
        // An unknown name stays out of the audit log: it may be a password in the wrong field.
        if let Some(user) = find(name) {
            caller.principal = Principal::user(name);
            stored = user.credentials;
        }
        let credential = match login {
            Login::Password(_, password) => {
                // Also before a remembered login, whose quick answer would decide a guess.
                let attempt = self.begin(caller).await?;
                let credential = self.check(name, password.clone(), &stored).await?;
                attempt.succeed();
                credential
            }
            Login::Session(token) => {
                let found = stored
                    .into_iter()
                    .find(|one| token.is_valid(one, SystemTime::now()));
                found.ok_or(LoginError::SessionEnded)?
            }
        };
        // The user may have changed while the password waited for its turn.
        let user = find(name).filter(|user| user.credentials.contains(&credential));
        caller.role = user.ok_or(LoginError::Wrong)?.role;
        Ok(credential)
    }

    /// A session token for a password that `credential` has accepted.
    pub async fn issue(
        &self,
        name: String,
        password: Secret,
        credential: Credential,
        caller: &Caller,
    ) -> Result<Secret, LoginError> {
        // This hashes too, so one address must not fill the queue with it.
        let mut attempt = self.begin(caller).await?;
        attempt.set_failed(false);
        let token = self
            .hashing
            .run(move || Token::issue(&name, &credential, &password, SystemTime::now()));
        token.await.ok_or(LoginError::Busy)
    }

    /// Returns the one of `stored` that accepts the password. An unknown user has none stored.
    async fn check(
        &self,
        name: &str,
        password: Secret,
        stored: &[Credential],
    ) -> Result<Credential, LoginError> {
        let login = format!("{name}:{}", password.expose());
        let digest = ScramMechanism::Sha256.hmac(&self.key, login.as_bytes());
        let known = self.remembered.lock().get(&digest).cloned();
        if let Some(credential) = known.filter(|known| stored.contains(known)) {
            return Ok(credential);
        }
        let started = Instant::now();
        let outcome = self.hash(name, password, stored).await;
        match &outcome {
            Ok(credential) => self.remember(digest, credential.clone()),
            Err(_) => tokio::time::sleep_until(started + FAILURE_TIME).await,
        }
        outcome
    }

    async fn hash(
        &self,
        name: &str,
        password: Secret,
        stored: &[Credential],
    ) -> Result<Credential, LoginError> {
        let candidates = ScramMechanism::ALL.map(|mechanism| {
            let own = stored.iter().find(|one| one.mechanism == mechanism);
            own.cloned()
                .unwrap_or_else(|| Credential::decoy(mechanism, &self.key, name))
        });
        let found = self
            .hashing
            .run(move || candidates.into_iter().find(|one| one.accepts(&password)));
        found
            .await
            .ok_or(LoginError::Busy)?
            .ok_or(LoginError::Wrong)
    }

    fn remember(&self, digest: Vec<u8>, credential: Credential) {
        let mut remembered = self.remembered.lock();
        if remembered.len() >= REMEMBERED_MAX {
            remembered.clear();
        }
        remembered.insert(digest, credential);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use axum::http::{HeaderValue, header};
    use chronik_fuzz::{Subject, check};
    use chronik_service::http_guard::HttpGuard;

    use super::*;

    fn logins() -> Logins {
        Logins::new(LimitedLogins::default())
    }

    fn credential(password: &str) -> Credential {
        Credential::from_password(ScramMechanism::Sha512, &Secret::new(password))
    }

    #[tokio::test]
    async fn a_full_queue_refuses_only_logins_that_are_not_remembered() {
        let (logins, stored) = (logins(), [credential("right")]);
        let log_in = async |password| {
            logins
                .check("u", Secret::new(password), &stored)
                .await
                .map(drop)
        };
        assert_eq!(log_in("right").await, Ok(()));
        assert_eq!(log_in("wrong").await, Err(LoginError::Wrong));
        logins.hashing.fill();
        assert_eq!(log_in("right").await, Ok(()));
        assert_eq!(log_in("wrong").await, Err(LoginError::Busy));
    }

    #[tokio::test]
    async fn a_flood_from_one_address_refuses_no_other_and_decides_no_further_guess() {
        let user = User {
            name: "u".to_owned(),
            role: None,
            credentials: vec![credential("right")],
        };
        let logins = Arc::new(logins());
        let log_in = |host: &str, password: &str| {
            let (logins, user) = (logins.clone(), user.clone());
            let login = Login::Password(user.name.clone(), Secret::new(password));
            let mut caller = Caller::anonymous(host.to_owned());
            tokio::spawn(async move {
                let find = |_: &str| Some(user.clone());
                let checked = logins.authenticate(&login, &find, &mut caller).await;
                checked.map(drop)
            })
        };
        // On this one thread, tasks start in the order of their creation.
        let flood = Vec::from_iter((0..250).map(|_| log_in("192.0.2.1", "wrong")));
        assert_eq!(log_in("192.0.2.2", "right").await.unwrap(), Ok(()));
        flood.iter().for_each(tokio::task::JoinHandle::abort);

        let (caller, mut held) = (Caller::anonymous("192.0.2.3".to_owned()), Vec::new());
        for _ in 0..32 {
            held.push(logins.begin(&caller).await.unwrap());
        }
        let remembered = Vec::from_iter((0..500).map(|_| log_in("192.0.2.3", "right")));
        assert_eq!(log_in("192.0.2.2", "right").await.unwrap(), Ok(()));
        assert!(!remembered.iter().any(tokio::task::JoinHandle::is_finished));
        held.into_iter().for_each(Attempt::succeed);
        for login in remembered {
            assert_eq!(login.await.unwrap(), Ok(()));
        }
    }

    #[test]
    fn remembered_logins_are_bounded() {
        let (logins, credential) = (logins(), credential("right"));
        for number in 0..=REMEMBERED_MAX {
            logins.remember(number.to_le_bytes().to_vec(), credential.clone());
        }
        assert!(logins.remembered.lock().len() <= REMEMBERED_MAX);
    }

    #[test]
    fn fuzz_headers() {
        fn read(bytes: &[u8]) {
            let Ok(value) = HeaderValue::from_bytes(bytes) else {
                return;
            };
            let guard = HttpGuard::new(&Default::default(), ([127, 0, 0, 1], 0).into()).unwrap();
            for name in [
                header::AUTHORIZATION,
                header::COOKIE,
                header::HOST,
                header::ORIGIN,
            ] {
                let headers = HeaderMap::from_iter([(name, value.clone())]);
                drop((Login::of(&headers, ""), guard.check_site(&headers)));
                assert!(!guard.is_scraper(&headers));
            }
        }
        let subjects = vec![
            Subject::new("Authorization", |_| b"Basic dXNlcjpwYXNz".to_vec(), read),
            Subject::new(
                "Cookie",
                |_| b"a=b; chronik-session-00000000=dQ.AA.AA".to_vec(),
                read,
            ),
            Subject::new("Host", |_| b"[::1]:8080".to_vec(), read),
            Subject::new("Origin", |_| b"https://page.test:443".to_vec(), read),
        ];
        check(subjects, 200);
    }
}
