//! Decides whether a request may use its route: first `Host` and `Origin`, then the login, then the role.
//!
//! Invariant: every request to the REST port passes here before its body is read. Only this controller's settings turn
//! the login off, never the content of the image. A gateway that forwards a request can turn it on.

use std::sync::Arc;

use axum::extract::{MatchedPath, Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use chronik_controller_core::admin::quorum::confirm_current;
use chronik_controller_core::controller::Controller;
use chronik_controller_core::security::find_user;
use chronik_oauth::TokenError;
use chronik_rest::Caller;
use chronik_rest::audit::AuditLine;
use chronik_rest::error::ApiError;
use chronik_rest::login::{Login, LoginError, Logins};
use chronik_rest::sign_on::Flow;
use chronik_rest::token::Token;
use chronik_rest::{Forwarded, Need, bearer, peer, session, sign_on};
use chronik_security::secret::Secret;
use chronik_security::user::Role;
use chronik_service::http::Visit;
use chronik_service::http_guard::{HttpGuard, SiteError};
use chronik_service::tls::warn_if_open;
use chronik_types::cluster_level::ClusterLevel;
use chronik_types::resource_configs::ResourceKind;
use tonic::Status;

use crate::needs::Needs;

const NOT_SET_UP: &str = "single sign-on needs the table [sso] on all controllers";
const BACKUP_PATH: &str = "/v1/cluster/backup";

/// An extension of a request for a new session, once its password or code is checked.
#[derive(Clone)]
pub struct NewToken(pub Secret);

pub struct Guard {
    controller: Controller,
    port: HttpGuard,
    /// Shared with the route for logouts, which checks its token itself.
    logins: Arc<Logins>,
    needs: Needs,
}

enum Refusal {
    Site(SiteError),
    Login(LoginError),
    LoginBody(ApiError),
    Token(TokenError),
    Code(ApiError),
    NoMetricsPassword,
    NoUsers,
    NotCurrent(String),
    Role(Role),
}

impl Guard {
    pub fn new(controller: Controller, logins: Arc<Logins>, needs: Needs) -> std::io::Result<Self> {
        let config = controller.config();
        let listed = config
            .controllers
            .iter()
            .cloned()
            .chain([config.own_address()]);
        let seeds = config
            .discovery
            .iter()
            .filter(|seed| chronik_client::names::srv_name(seed).is_none());
        let advertised = Vec::from_iter(listed.map(|one| one.rest_address).chain(seeds.cloned()));
        let port = HttpGuard::new(&config.telemetry, config.rest_listen)?.with_hosts(
            "security.rest-hosts",
            &config.security.rest_hosts,
            &advertised,
        );
        if !config.security.rest_login {
            warn_if_open("rest-listen", config.rest_listen, "set security.rest-login");
        }
        Ok(Self {
            controller,
            port,
            logins,
            needs,
        })
    }

    /// Changes and backups are checked again with the latest users, because this controller may lack a deletion. The
    /// first check keeps callers without a login from causing work for the leader.
    async fn check_latest(
        &self,
        need: Need,
        request: &mut Request,
        caller: &mut Caller,
    ) -> Result<(), Refusal> {
        let (revision, anonymous) = (self.controller.image().revision, caller.clone());
        self.check(need, request, caller).await?;
        let is_read = request.method().is_safe() && request.uri().path() != BACKUP_PATH;
        if is_read || !matches!(need, Need::Role(_)) || !requires_login(&self.controller, request) {
            return Ok(());
        }
        let current = confirm_current(&self.controller).await;
        current.map_err(|status| Refusal::NotCurrent(status.message().to_owned()))?;
        if self.controller.image().revision == revision {
            return Ok(());
        }
        *caller = anonymous;
        self.check(need, request, caller).await
    }

    /// Fills in `caller` as far as it becomes known, also for a request that is refused.
    async fn check(
        &self,
        need: Need,
        request: &mut Request,
        caller: &mut Caller,
    ) -> Result<(), Refusal> {
        let headers = request.headers();
        if request.extensions().get::<Forwarded>().is_none() {
            self.port.check_site(headers).map_err(Refusal::Site)?;
        }
        let role = match need {
            Need::Nothing => return Ok(()),
            Need::Metrics if self.port.is_scraper(headers) => return Ok(()),
            Need::Metrics => Some(Role::Read),
            Need::Password | Need::Code | Need::Login => None,
            Need::Role(role) => Some(role),
        };
        if requires_login(&self.controller, request) {
            self.log_in(need, request, caller).await?;
        } else if need == Need::Metrics && self.port.has_metrics_password() {
            return Err(Refusal::NoMetricsPassword);
        } else {
            caller.role = Some(Role::Administer);
        }
        match role {
            Some(role) if caller.role < Some(role) => Err(Refusal::Role(role)),
            _ => Ok(()),
        }
    }

    /// False until the controller has an image. Before an upgrade is finalized, the administrator is in no image.
    fn has_administrator(&self) -> bool {
        let (image, settings) = (self.controller.image(), &self.controller.config().security);
        let has_roles = !image.resource_configs.of(ResourceKind::Role).is_empty();
        !image.cluster_id.is_empty()
            && (has_roles || find_user(&self.controller, &settings.admin_user).is_some())
    }

    async fn log_in(
        &self,
        need: Need,
        request: &mut Request,
        caller: &mut Caller,
    ) -> Result<(), Refusal> {
        let sso = self.controller.security().sign_on.as_ref();
        let (sessions, image) = (sso.map(|sso| &sso.sessions), || self.controller.image());
        if need == Need::Code {
            let mut attempt = self.logins.begin(caller).await.map_err(Refusal::Login)?;
            // An outage of the provider is no failed login.
            let exchanged = self.exchange_code(request).await;
            attempt.set_failed(exchanged.as_ref().is_err_and(|error| error.0.status < 500));
            drop(attempt);
            let token = exchanged.map_err(Refusal::Code)?;
            let checked = Token::SignOn(&token, sessions)
                .authenticate(&self.logins, image, caller)
                .await;
            checked.map_err(Refusal::Token)?;
            request.extensions_mut().insert(NewToken(token));
            return Ok(());
        }
        let token = sign_on::token(request.headers(), &self.controller.image().cluster_id);
        if let Some(token) = token.filter(|_| need != Need::Password) {
            if !self.has_administrator() {
                return Err(Refusal::NoUsers);
            }
            let checked = Token::SignOn(&token, sessions)
                .authenticate(&self.logins, image, caller)
                .await;
            return checked.map_err(|error| match error {
                TokenError::Invalid(_) => Refusal::Login(LoginError::SessionEnded),
                TokenError::Unavailable(_) => Refusal::Token(error),
            });
        }
        let token = bearer::token(request.headers(), &self.controller.image().cluster_id);
        if let Some(token) = token.filter(|_| need != Need::Password) {
            if !self.has_administrator() {
                return Err(Refusal::NoUsers);
            }
            let token = Token::Bearer(&token, self.controller.provider());
            let checked = token.authenticate(&self.logins, image, caller).await;
            return checked.map_err(Refusal::Token);
        }
        let login = if need == Need::Password {
            Login::of_body(request).await.map_err(Refusal::LoginBody)?
        } else {
            Login::of(request.headers(), &self.controller.image().cluster_id)
                .map_err(Refusal::Login)?
        };
        if !self.has_administrator() {
            return Err(Refusal::NoUsers);
        }
        let find = |name: &str| find_user(&self.controller, name);
        let credential = self
            .logins
            .authenticate(&login, &find, caller)
            .await
            .map_err(Refusal::Login)?;
        login
            .check_logout(&credential, &self.controller.image().resource_configs)
            .map_err(Refusal::Login)?;
        if let Login::Password(name, password) = &login {
            let short = &self.controller.security().short_passwords;
            short.note(name, password, &credential);
        }
        if let (Need::Password, Login::Password(name, password)) = (need, login) {
            let token = self
                .logins
                .issue(name, password, credential, caller)
                .await
                .map_err(Refusal::Login)?;
            request.extensions_mut().insert(NewToken(token));
        }
        Ok(())
    }

    async fn exchange_code(&self, request: &mut Request) -> Result<Secret, ApiError> {
        let answer = session::body(request).await?;
        let secret =
            session::sign_on_secret(request.headers(), &self.controller.image().cluster_id);
        flow(&self.controller)?.finish(secret, answer).await
    }
}

impl Refusal {
    /// One of `REST_RESULTS` in the metrics.
    fn label(&self) -> &'static str {
        match self {
            Self::Site(_) => "wrong_site",
            Self::Login(LoginError::Missing | LoginError::SessionEnded)
            | Self::LoginBody(_)
            | Self::NoMetricsPassword => "no_login",
            Self::Login(LoginError::Wrong) | Self::Token(TokenError::Invalid(_)) => "wrong_login",
            Self::Token(TokenError::Unavailable(_)) => "unavailable",
            Self::NoUsers | Self::NotCurrent(_) | Self::Login(LoginError::Busy) => "unavailable",
            Self::Code(error) if error.0.status >= 500 => "unavailable",
            Self::Code(_) => "wrong_login",
            Self::Role(_) => "forbidden",
        }
    }

    fn into_error(self, caller: &Caller) -> ApiError {
        match self {
            Self::Site(why) => ApiError::forbidden(why.to_string()),
            Self::Login(error) => error.into(),
            Self::LoginBody(error) | Self::Code(error) => error,
            Self::Token(error) => error.into(),
            Self::NotCurrent(why) => ApiError::unavailable(why),
            Self::NoMetricsPassword => {
                ApiError::unauthenticated("send the password of telemetry.metrics-password-file")
            }
            Self::NoUsers => ApiError::unavailable(
                "this controller has no administrator yet: it waits for the other controllers, \
                 or security.admin-password-file is not set",
            ),
            Self::Role(needed) => ApiError::forbidden(format!(
                "this needs the role {}, but user '{}' has {}",
                needed.name(),
                caller.principal.name(),
                caller.role.map_or("no role", Role::name)
            )),
        }
    }
}

pub fn requires_login(controller: &Controller, request: &Request) -> bool {
    let forwarded = request.extensions().get::<Forwarded>();
    controller.config().security.rest_login
        || forwarded.is_some_and(|forwarded| forwarded.requires_login)
}

pub async fn admit(State(guard): State<Arc<Guard>>, mut request: Request, next: Next) -> Response {
    let route = request.extensions().get::<MatchedPath>().cloned();
    let route = route.as_ref().map(MatchedPath::as_str);
    let need = guard.needs.of(request.method(), route);
    let host = peer(&request).map(|peer| peer.ip().to_canonical().to_string());
    let caller = Caller::anonymous(host.unwrap_or_default());
    let mut line = AuditLine::new(guard.controller.audit(), caller, &request, route, need);
    let metrics = &guard.controller.metrics().security;
    if let Err(refusal) = guard
        .check_latest(need, &mut request, &mut line.caller)
        .await
    {
        metrics.count_rest_request(refusal.label());
        let error = refusal.into_error(&line.caller);
        line.refuse(&error);
        return error.into_response();
    }
    metrics.count_rest_request("allowed");
    // A request that a gateway has forwarded has no connection of its own.
    if let Some(visit) = request.extensions().get::<Visit>()
        && need != Need::Nothing
    {
        visit.admit();
    }
    request.extensions_mut().insert(line.caller.clone());
    request.extensions_mut().insert(line.allow());
    let response = next.run(request).await;
    line.finish(response.status());
    response
}

pub fn flow(controller: &Controller) -> Result<&Flow, ApiError> {
    let flow = controller.security().sign_on.as_ref();
    let flow = flow.ok_or_else(|| Status::failed_precondition(NOT_SET_UP))?;
    let allowed = controller
        .image()
        .require_level(ClusterLevel::V0_3, "single sign-on");
    allowed.map_err(|too_low| Status::failed_precondition(too_low.to_string()))?;
    Ok(flow)
}
