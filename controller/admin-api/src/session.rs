//! Routes for the session of a browser. The guard has checked the login.

use std::time::SystemTime;

use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::IntoResponse;
use axum::{Extension, Json};
use chronik_controller_core::admin::quorum::wait_for_latest_metadata;
use chronik_controller_core::controller::ControllerHandle;
use chronik_controller_core::security::find_user;
use chronik_oauth::TokenError;
use chronik_rest::RestCaller;
use chronik_rest::error::ApiError;
use chronik_rest::{ForwardedRequest, session};
use chronik_rest_types as dto;
use chronik_security::change::SecurityChange;
use chronik_security::logout::BrowserSession;
use chronik_security::principal::{IdentitySource, Principal};
use chronik_security::secret::Secret;
use chronik_security::session::{SessionToken, is_session_unexpired};

use crate::api::AdminApiState;
use crate::guard::{IssuedSessionToken, requires_login, sign_on_flow};

/// The user that sent this request, and its role.
#[utoipa::path(get, path = "/v1/whoami", tag = "security", responses((status = 200, body = dto::Identity)))]
pub async fn describe_identity(
    State(api): State<AdminApiState>,
    Extension(caller): Extension<RestCaller>,
    request: Request,
) -> Json<dto::Identity> {
    identity(&api, &caller, &request)
}

/// Logs a browser in: sets a cookie that controllers and gateways accept for 12 hours.
#[utoipa::path(post, path = "/v1/session", tag = "security", request_body = dto::NewSession,
    responses((status = 200, body = dto::Identity)))]
pub async fn create_session(
    State(api): State<AdminApiState>,
    Extension(caller): Extension<RestCaller>,
    request: Request,
) -> impl IntoResponse {
    (
        session_cookie_headers(&api, &request),
        identity(&api, &caller, &request),
    )
}

/// Ends the session on all controllers and gateways, also for copies of its cookie. The browser's next single
/// sign-on shows the identity provider's login page.
#[utoipa::path(delete, path = "/v1/session", tag = "security", responses((status = 204)))]
pub async fn delete_session(
    State(api): State<AdminApiState>,
    Extension(caller): Extension<RestCaller>,
    request: Request,
) -> impl IntoResponse {
    let (image, removal) = (
        api.controller.image(),
        session_cookie_headers(&api, &request),
    );
    let ended = match session::token_from_cookies(request.headers(), &image.cluster_id) {
        Some(token) => end_session(&api, caller, token).await,
        None => Ok(()),
    };
    let status = ended.map(|()| StatusCode::NO_CONTENT);
    (removal, status.map_err(session::logout_failure_error))
}

/// Whether the console offers single sign-on.
#[utoipa::path(get, path = "/v1/sso", tag = "security", responses((status = 200, body = dto::SignOnOffer)))]
pub async fn describe_sign_on(State(api): State<AdminApiState>) -> Json<dto::SignOnOffer> {
    let enabled = sign_on_flow(&api.controller).is_ok();
    Json(dto::SignOnOffer { enabled })
}

/// Begins a single sign-on: sets a cookie, and names the identity provider's login page.
#[utoipa::path(post, path = "/v1/sso/start", tag = "security", request_body = dto::NewSignOn,
    responses((status = 200, body = dto::SignOnRedirect)))]
pub async fn start_sign_on(
    State(api): State<AdminApiState>,
    mut request: Request,
) -> Result<(HeaderMap, Json<dto::SignOnRedirect>), ApiError> {
    let dto::NewSignOn { console_url } = session::take_body(&mut request).await?;
    let cluster_id = api.controller.image().cluster_id.clone();
    let prompt = session::sign_on_prompt(request.headers(), &cluster_id);
    let (url, secret) = sign_on_flow(&api.controller)?
        .start(&console_url, prompt)
        .await?;
    let cookie = session::sign_on_cookie(&request, &cluster_id, &secret);
    Ok((cookie, Json(dto::SignOnRedirect { url })))
}

/// Logs a browser in with the identity provider's code: sets a cookie that lasts as long as the ID token.
#[utoipa::path(post, path = "/v1/sso/finish", tag = "security", request_body = dto::SignOnCode,
    responses((status = 200, body = dto::Identity)))]
pub async fn finish_sign_on(
    State(api): State<AdminApiState>,
    Extension(caller): Extension<RestCaller>,
    request: Request,
) -> impl IntoResponse {
    (
        session_cookie_headers(&api, &request),
        identity(&api, &caller, &request),
    )
}

/// Succeeds only if the token is no longer valid.
async fn end_session(
    api: &AdminApiState,
    mut caller: RestCaller,
    token: Secret,
) -> Result<(), ApiError> {
    // The route needs no login, but its check costs as much as one.
    let mut attempt = api.logins.begin_attempt(&caller).await?;
    let found = find_session(&api.controller, &token).await;
    attempt.set_failed(matches!(found, Ok(None)));
    drop(attempt);
    let found = found?;
    let image = api.controller.image();
    let live = found.filter(|(_, session)| !session.is_logged_out(&image.resource_configs));
    let Some((principal, session)) = live else {
        return Ok(());
    };
    caller.principal = principal;
    let changes = vec![SecurityChange::Logout(session)];
    api.change_security(&caller, changes).await.map(drop)
}

/// `None` if the token is not valid. This does not look for a logout.
async fn find_session(
    controller: &ControllerHandle,
    token: &Secret,
) -> Result<Option<(Principal, BrowserSession)>, ApiError> {
    if session::is_sign_on_token(token) {
        return match sign_on_flow(controller)?
            .verifier
            .verify_session(token)
            .await
        {
            Ok(found) => Ok(Some(found)),
            Err(TokenError::Invalid(_)) => Ok(None),
            Err(error) => Err(error.into()),
        };
    }
    let Some(token) = SessionToken::parse(token.expose()) else {
        return Ok(None);
    };
    if find_password_session(controller, &token).is_none() {
        // This controller may lack the user's latest password.
        wait_for_latest_metadata(controller).await?;
    }
    Ok(find_password_session(controller, &token))
}

fn find_password_session(
    controller: &ControllerHandle,
    token: &SessionToken,
) -> Option<(Principal, BrowserSession)> {
    let user = find_user(controller, &token.user)?;
    let session = user.credentials.iter().find_map(|one| token.session(one))?;
    is_session_unexpired(session.started_at(), SystemTime::now())
        .then(|| (Principal::user(&token.user), session))
}

/// Stores the token that the guard has issued. Without one, it removes the cookie.
fn session_cookie_headers(api: &AdminApiState, request: &Request) -> HeaderMap {
    let token = request
        .extensions()
        .get()
        .map(|IssuedSessionToken(token)| token);
    session::set_cookie_headers(request, &api.controller.image().cluster_id, token)
}

fn identity(api: &AdminApiState, caller: &RestCaller, request: &Request) -> Json<dto::Identity> {
    let source = caller.principal.source();
    Json(dto::Identity {
        source: (source != IdentitySource::None).then(|| source.name().to_owned()),
        groups: caller.principal.groups().map(str::to_owned).collect(),
        name: caller.principal.name().to_owned(),
        role: caller.role.map(|role| role.name().to_owned()),
        cluster_id: api.controller.image().cluster_id.to_string(),
        login_required: requires_login(&api.controller, request),
        serves_records: request.extensions().get::<ForwardedRequest>().is_some(),
        without_controller: false,
    })
}
