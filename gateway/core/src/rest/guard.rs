//! Decides whether a request may use the REST port: first `Host` and `Origin`, then the image's age, then the login.
//! Controllers check roles, and the routes of features check ACLs.
//!
//! Invariant: only this gateway's settings turn the login off, never the image or a controller.

use std::sync::Arc;

use axum::extract::{MatchedPath, Request, State};
use axum::http::{HeaderMap, Method, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use chronik_rest::audit::AuditLine;
use chronik_rest::error::ApiError;
use chronik_rest::login::{PresentedLogin, RestAuthenticator};
use chronik_rest::session::OFFER_PATH;
use chronik_rest::sign_on::{self, SignOnVerifier};
use chronik_rest::token::PresentedToken;
use chronik_rest::{AuthRequirement, RestCaller, bearer, console, peer_address, session};
use chronik_security::host::host_text;
use chronik_security::user::ClusterUser;
use chronik_service::http::RequestAdmission;
use chronik_service::http_guard::{HttpGuard, PROBE_PATHS};
use chronik_service::tls::warn_if_exposed;
use chronik_types::resource_configs::ResourceKind;

use super::RestPort;
use crate::feature::RefusalFormat;
use crate::services::GatewayServices;

/// The variable also works for `chronik dev`, which writes the configuration files itself.
const HOSTS_SETTING: &str =
    "security.rest-hosts (the variable CHRONIK_GATEWAY_SECURITY__REST_HOSTS)";
const NO_USERS: &str =
    "no user has a password yet: set security.admin-password-file on the controllers";

pub struct GatewayRestGuard {
    services: Arc<GatewayServices>,
    port: HttpGuard,
    logins: RestAuthenticator,
    sign_on: Option<SignOnVerifier>,
    /// The routes whose request bodies go into the audit log.
    audited_bodies: Vec<&'static str>,
    refusal_formats: Vec<RefusalFormat>,
}

impl GatewayRestGuard {
    pub fn new(
        services: Arc<GatewayServices>,
        port: &RestPort,
        audited_bodies: Vec<&'static str>,
        refusal_formats: Vec<RefusalFormat>,
    ) -> anyhow::Result<Self> {
        let config = &services.config;
        if !config.requires_rest_login() {
            warn_if_exposed("rest-listen", port.address, "set security.rest-login");
        }
        let port = HttpGuard::new(&config.telemetry, port.address)?
            .with_listed_hosts(HOSTS_SETTING, &config.security.rest_hosts)
            .with_advertised_hosts(config.advertised_listeners.iter().chain([&port.url]));
        let (provider, client_id) = (
            services.authenticator.provider(),
            config.sso.client_id.as_deref(),
        );
        let sign_on = SignOnVerifier::new(provider, &config.oauth, client_id)?;
        let logins = RestAuthenticator::new(services.metrics.listeners.limited_logins.clone());
        Ok(Self {
            services,
            port,
            logins,
            sign_on,
            audited_bodies,
            refusal_formats,
        })
    }

    /// A refusal has the form of the API that was called, or its clients would show no cause.
    fn refusal_response(&self, path: &str, error: ApiError) -> Response {
        let Some(format) = self.refusal_formats.iter().find(|one| one.covers(path)) else {
            return error.into_response();
        };
        let detail = error.0.detail.clone();
        let problem = error.into_response();
        let mut response = (format.respond)(problem.status(), &detail);
        if let Some(challenge) = problem.headers().get(header::WWW_AUTHENTICATE) {
            let headers = response.headers_mut();
            headers.insert(header::WWW_AUTHENTICATE, challenge.clone());
        }
        response
    }

    async fn check_and_authenticate(
        &self,
        need: AuthRequirement,
        path: &str,
        headers: &HeaderMap,
        caller: &mut RestCaller,
    ) -> Result<(), ApiError> {
        if !PROBE_PATHS.contains(&path) {
            self.port
                .check_host_and_origin(headers)
                .map_err(|why| ApiError::forbidden(why.to_string()))?;
        }
        if need == AuthRequirement::Nothing {
            return Ok(());
        }
        let GatewayServices {
            config,
            cache,
            admission,
            authenticator,
            ..
        } = &*self.services;
        if !cache.load().has_image() {
            return Err(ApiError::unavailable(
                "this gateway has no cluster image yet; no controller has answered",
            ));
        }
        if !admission.is_image_fresh() {
            return Err(ApiError::unavailable(
                "no contact to a controller for security.image-max-age-ms",
            ));
        }
        let image = || cache.load().image.clone();
        let signed_on = sign_on::token_from_cookies(headers, &cache.load().image.cluster_id);
        let token = bearer::token_from_headers(headers, &cache.load().image.cluster_id);
        if let Some(token) = token.filter(|_| config.requires_rest_login()) {
            // `[oauth]` alone may be meant for one listener, which can be on another network or demand certificates.
            if !config.security.rest_tokens {
                return Err(ApiError::unauthenticated(
                    "this gateway takes bearer tokens only with security.rest-tokens",
                ));
            }
            let token = PresentedToken::Bearer(&token, authenticator.provider());
            token.authenticate(&self.logins, image, caller).await?;
        } else if let Some(token) = signed_on.filter(|_| config.requires_rest_login()) {
            let token = PresentedToken::SignOn(&token, self.sign_on.as_ref());
            token.authenticate(&self.logins, image, caller).await?;
        } else if config.requires_rest_login() {
            let login = PresentedLogin::from_headers(headers, &cache.load().image.cluster_id)?;
            if cache
                .load()
                .image
                .resource_configs
                .of_kind(ResourceKind::Credentials)
                .is_empty()
            {
                return Err(ApiError::unavailable(NO_USERS));
            }
            let find = |name: &str| ClusterUser::find(&cache.load().image.resource_configs, name);
            let credential = self.logins.authenticate(&login, &find, caller).await?;
            login.check_not_logged_out(&credential, &cache.load().image.resource_configs)?;
        }
        if config.security.is_user_denied(&caller.principal) {
            return Err(ApiError::forbidden(
                "the user is in security.denied-users of this gateway",
            ));
        }
        Ok(())
    }
}

pub async fn admit_request(
    State(guard): State<Arc<GatewayRestGuard>>,
    mut request: Request,
    next: Next,
) -> Response {
    let path = request.uri().path();
    // A controller checks the password or code of a new session.
    let is_login =
        path == session::PATH || guard.sign_on.is_some() && session::is_session_route(path);
    // Every login page asks for this.
    let is_offer = request.method() == Method::GET && path == OFFER_PATH;
    let is_open =
        console::is_console_file(path) || PROBE_PATHS.contains(&path) || is_login || is_offer;
    let need = if is_open {
        AuthRequirement::Nothing
    } else {
        AuthRequirement::Login
    };
    let route = request.extensions().get().map(MatchedPath::as_str);
    let audits_body = route.is_some_and(|route| guard.audited_bodies.contains(&route));
    let caller = RestCaller::anonymous(
        peer_address(&request)
            .map(|peer| host_text(peer.ip()))
            .unwrap_or_default(),
    );
    let mut line = AuditLine::new(&guard.services.audit, caller, &request, route, need);
    if let Err(error) = guard
        .check_and_authenticate(need, path, request.headers(), &mut line.caller)
        .await
    {
        line.record_refusal(&error);
        return guard.refusal_response(path, error);
    }
    if let Some(visit) = request.extensions().get::<RequestAdmission>()
        && !is_open
    {
        visit.admit();
    }
    // Other bodies may hold records.
    let body = line.mark_allowed();
    if audits_body {
        request.extensions_mut().insert(body);
    }
    request.extensions_mut().insert(line.caller.clone());
    let response = next.run(request).await;
    line.finish(response.status());
    response
}
