//! Decides whether a request may use its route: first `Host` and `Origin`, then the login, then the role.
//!
//! Invariant: every request to the REST port passes here before its body is read. Only this controller's settings turn
//! the login off, never the content of the image. A gateway that forwards a request can turn it on.

use std::sync::Arc;

use axum::extract::{MatchedPath, Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use chronik_controller_core::admin::quorum::wait_for_latest_metadata;
use chronik_controller_core::controller::ControllerHandle;
use chronik_controller_core::security::find_user;
use chronik_oauth::TokenError;
use chronik_rest::RestCaller;
use chronik_rest::audit::AuditLine;
use chronik_rest::error::ApiError;
use chronik_rest::login::{LoginError, PresentedLogin, RestAuthenticator};
use chronik_rest::sign_on::SignOnFlow;
use chronik_rest::token::PresentedToken;
use chronik_rest::{AuthRequirement, ForwardedRequest, bearer, peer_address, session, sign_on};
use chronik_security::secret::Secret;
use chronik_security::user::UserRole;
use chronik_service::http::RequestAdmission;
use chronik_service::http_guard::{CrossSiteError, HttpGuard, PROBE_PATHS};
use chronik_service::tls::warn_if_exposed;
use chronik_types::resource_configs::ResourceKind;
use tonic::Status;

use crate::access_table::RouteAccessTable;

const SSO_NOT_CONFIGURED: &str = "single sign-on needs the table [sso] on all controllers";
/// The variable also works for `chronik dev`, which writes the configuration files itself.
const HOSTS_SETTING: &str =
    "security.rest-hosts (the variable CHRONIK_CONTROLLER_SECURITY__REST_HOSTS)";
const BACKUP_PATH: &str = "/v1/cluster/backup";

/// An extension of a request for a new session, once its password or code is checked.
#[derive(Clone)]
pub struct IssuedSessionToken(pub Secret);

pub struct AdminApiGuard {
    controller: ControllerHandle,
    port: HttpGuard,
    /// Shared with the route for logouts, which checks its token itself.
    logins: Arc<RestAuthenticator>,
    needs: RouteAccessTable,
}

enum GuardRefusal {
    Site(CrossSiteError),
    Login(LoginError),
    LoginBody(ApiError),
    Token(TokenError),
    Code(ApiError),
    NoMetricsPassword,
    NoUsers,
    NotCurrent(String),
    Role(UserRole),
}

impl AdminApiGuard {
    pub fn new(
        controller: ControllerHandle,
        logins: Arc<RestAuthenticator>,
        needs: RouteAccessTable,
    ) -> std::io::Result<Self> {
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
        let port = HttpGuard::new(&config.telemetry, config.rest_listen)?
            .with_listed_hosts(HOSTS_SETTING, &config.security.rest_hosts)
            .with_advertised_hosts(&advertised);
        if !config.security.rest_login {
            warn_if_exposed("rest-listen", config.rest_listen, "set security.rest-login");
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
    async fn check_with_latest_users(
        &self,
        need: AuthRequirement,
        request: &mut Request,
        caller: &mut RestCaller,
    ) -> Result<(), GuardRefusal> {
        let (revision, anonymous) = (self.controller.image().revision, caller.clone());
        self.authenticate_and_authorize(need, request, caller)
            .await?;
        let is_read = request.method().is_safe() && request.uri().path() != BACKUP_PATH;
        if is_read
            || !matches!(need, AuthRequirement::Role(_))
            || !requires_login(&self.controller, request)
        {
            return Ok(());
        }
        let current = wait_for_latest_metadata(&self.controller).await;
        current.map_err(|status| GuardRefusal::NotCurrent(status.message().to_owned()))?;
        if self.controller.image().revision == revision {
            return Ok(());
        }
        *caller = anonymous;
        self.authenticate_and_authorize(need, request, caller).await
    }

    /// Fills in `caller` as far as it becomes known, also for a request that is refused.
    async fn authenticate_and_authorize(
        &self,
        need: AuthRequirement,
        request: &mut Request,
        caller: &mut RestCaller,
    ) -> Result<(), GuardRefusal> {
        let headers = request.headers();
        let is_probe = PROBE_PATHS.contains(&request.uri().path());
        if !is_probe && request.extensions().get::<ForwardedRequest>().is_none() {
            self.port
                .check_host_and_origin(headers)
                .map_err(GuardRefusal::Site)?;
        }
        let role = match need {
            AuthRequirement::Nothing => return Ok(()),
            AuthRequirement::Metrics if self.port.is_authorized_scraper(headers) => return Ok(()),
            AuthRequirement::Metrics => Some(UserRole::Read),
            AuthRequirement::Password | AuthRequirement::Code | AuthRequirement::Login => None,
            AuthRequirement::Role(role) => Some(role),
        };
        if requires_login(&self.controller, request) {
            self.log_in(need, request, caller).await?;
        } else if need == AuthRequirement::Metrics && self.port.requires_metrics_password() {
            return Err(GuardRefusal::NoMetricsPassword);
        } else {
            caller.role = Some(UserRole::Administer);
        }
        match role {
            Some(role) if caller.role < Some(role) => Err(GuardRefusal::Role(role)),
            _ => Ok(()),
        }
    }

    /// False until the controller has an image.
    fn has_administrator(&self) -> bool {
        let (image, settings) = (self.controller.image(), &self.controller.config().security);
        let has_roles = !image
            .resource_configs
            .of_kind(ResourceKind::Role)
            .is_empty();
        !image.cluster_id.is_empty()
            && (has_roles || find_user(&self.controller, &settings.admin_user).is_some())
    }

    async fn log_in(
        &self,
        need: AuthRequirement,
        request: &mut Request,
        caller: &mut RestCaller,
    ) -> Result<(), GuardRefusal> {
        let sso = self.controller.security().sign_on.as_ref();
        let (sessions, image) = (sso.map(|sso| &sso.verifier), || self.controller.image());
        if need == AuthRequirement::Code {
            let mut attempt = self
                .logins
                .begin_attempt(caller)
                .await
                .map_err(GuardRefusal::Login)?;
            // An outage of the provider is no failed login.
            let exchanged = self.exchange_code(request).await;
            attempt.set_failed(exchanged.as_ref().is_err_and(|error| error.0.status < 500));
            drop(attempt);
            let token = exchanged.map_err(GuardRefusal::Code)?;
            let checked = PresentedToken::SignOn(&token, sessions)
                .authenticate(&self.logins, image, caller)
                .await;
            checked.map_err(GuardRefusal::Token)?;
            request.extensions_mut().insert(IssuedSessionToken(token));
            return Ok(());
        }
        let token =
            sign_on::token_from_cookies(request.headers(), &self.controller.image().cluster_id);
        if let Some(token) = token.filter(|_| need != AuthRequirement::Password) {
            if !self.has_administrator() {
                return Err(GuardRefusal::NoUsers);
            }
            let checked = PresentedToken::SignOn(&token, sessions)
                .authenticate(&self.logins, image, caller)
                .await;
            return checked.map_err(|error| match error {
                TokenError::Invalid(_) => GuardRefusal::Login(LoginError::SessionEnded),
                TokenError::Unavailable(_) => GuardRefusal::Token(error),
            });
        }
        let token =
            bearer::token_from_headers(request.headers(), &self.controller.image().cluster_id);
        if let Some(token) = token.filter(|_| need != AuthRequirement::Password) {
            if !self.has_administrator() {
                return Err(GuardRefusal::NoUsers);
            }
            let token = PresentedToken::Bearer(&token, self.controller.oauth_verifier());
            let checked = token.authenticate(&self.logins, image, caller).await;
            return checked.map_err(GuardRefusal::Token);
        }
        let login = if need == AuthRequirement::Password {
            PresentedLogin::from_body(request)
                .await
                .map_err(GuardRefusal::LoginBody)?
        } else {
            PresentedLogin::from_headers(request.headers(), &self.controller.image().cluster_id)
                .map_err(GuardRefusal::Login)?
        };
        if !self.has_administrator() {
            return Err(GuardRefusal::NoUsers);
        }
        let find = |name: &str| find_user(&self.controller, name);
        let credential = self
            .logins
            .authenticate(&login, &find, caller)
            .await
            .map_err(GuardRefusal::Login)?;
        login
            .check_not_logged_out(&credential, &self.controller.image().resource_configs)
            .map_err(GuardRefusal::Login)?;
        if let PresentedLogin::Password(name, password) = &login {
            let short = &self.controller.security().short_passwords;
            short.record_login(name, password, &credential);
        }
        if let (AuthRequirement::Password, PresentedLogin::Password(name, password)) = (need, login)
        {
            let token = self
                .logins
                .issue_session_token(name, password, credential, caller)
                .await
                .map_err(GuardRefusal::Login)?;
            request.extensions_mut().insert(IssuedSessionToken(token));
        }
        Ok(())
    }

    async fn exchange_code(&self, request: &mut Request) -> Result<Secret, ApiError> {
        let body = session::take_body(request).await?;
        let secret =
            session::sign_on_secret(request.headers(), &self.controller.image().cluster_id);
        sign_on_flow(&self.controller)?.finish(secret, body).await
    }
}

impl GuardRefusal {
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

    fn into_error(self, caller: &RestCaller) -> ApiError {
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
                caller.role.map_or("no role", UserRole::name)
            )),
        }
    }
}

pub fn requires_login(controller: &ControllerHandle, request: &Request) -> bool {
    let forwarded = request.extensions().get::<ForwardedRequest>();
    controller.config().security.rest_login
        || forwarded.is_some_and(|forwarded| forwarded.requires_login)
}

pub async fn authorize_request(
    State(guard): State<Arc<AdminApiGuard>>,
    mut request: Request,
    next: Next,
) -> Response {
    let route = request.extensions().get::<MatchedPath>().cloned();
    let route = route.as_ref().map(MatchedPath::as_str);
    let need = guard.needs.required_access(request.method(), route);
    let host = peer_address(&request).map(|peer| peer.ip().to_canonical().to_string());
    let caller = RestCaller::anonymous(host.unwrap_or_default());
    let mut line = AuditLine::new(guard.controller.audit(), caller, &request, route, need);
    let metrics = &guard.controller.metrics().security;
    if let Err(refusal) = guard
        .check_with_latest_users(need, &mut request, &mut line.caller)
        .await
    {
        metrics.record_rest_request(refusal.label());
        let error = refusal.into_error(&line.caller);
        line.record_refusal(&error);
        return error.into_response();
    }
    metrics.record_rest_request("allowed");
    // A request that a gateway has forwarded has no connection of its own.
    if let Some(visit) = request.extensions().get::<RequestAdmission>()
        && need != AuthRequirement::Nothing
    {
        visit.admit();
    }
    request.extensions_mut().insert(line.caller.clone());
    request.extensions_mut().insert(line.mark_allowed());
    let response = next.run(request).await;
    line.finish(response.status());
    response
}

pub fn sign_on_flow(controller: &ControllerHandle) -> Result<&SignOnFlow, ApiError> {
    let flow = controller.security().sign_on.as_ref();
    let flow = flow.ok_or_else(|| Status::failed_precondition(SSO_NOT_CONFIGURED))?;
    // Cookies are bound to the cluster.
    match controller.image().cluster_id.is_empty() {
        true => Err(Status::unavailable("this controller has no metadata yet").into()),
        false => Ok(flow),
    }
}
