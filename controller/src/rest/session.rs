//! Routes for the session of a browser. The guard has checked the login.

use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use axum::{Extension, Json};
use chronik_rest::{Forwarded, session};
use chronik_security::principal::Source;

use super::guard::{Caller, NewToken, requires_login};
use super::{Api, dto};

/// The user that sent this request, and its role.
#[utoipa::path(get, path = "/v1/whoami", tag = "security", responses((status = 200, body = dto::Identity)))]
pub async fn describe_identity(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    request: Request,
) -> Json<dto::Identity> {
    identity(&api, &caller, &request)
}

/// Logs a browser in: sets a cookie that controllers and gateways accept for 12 hours.
#[utoipa::path(post, path = "/v1/session", tag = "security", request_body = dto::NewSession,
    responses((status = 200, body = dto::Identity)))]
pub async fn create_session(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    request: Request,
) -> impl IntoResponse {
    (cookie(&api, &request), identity(&api, &caller, &request))
}

/// Removes the cookie from the browser. A copy of it stays valid until it expires or the password changes.
#[utoipa::path(delete, path = "/v1/session", tag = "security", responses((status = 204)))]
pub async fn delete_session(State(api): State<Api>, request: Request) -> impl IntoResponse {
    (StatusCode::NO_CONTENT, cookie(&api, &request))
}

/// Stores the token that the guard has issued. Without one, it removes the cookie.
fn cookie(api: &Api, request: &Request) -> [(header::HeaderName, String); 1] {
    let token = request.extensions().get().map(|NewToken(token)| token);
    let cookie = session::cookie(
        &api.controller.image().cluster_id,
        token,
        session::is_https(request),
    );
    [(header::SET_COOKIE, cookie)]
}

fn identity(api: &Api, caller: &Caller, request: &Request) -> Json<dto::Identity> {
    let source = caller.principal.source();
    Json(dto::Identity {
        source: (source != Source::None).then(|| source.name().to_owned()),
        groups: caller.principal.groups().map(str::to_owned).collect(),
        name: caller.principal.name().to_owned(),
        role: caller.role.map(|role| role.name().to_owned()),
        login_required: requires_login(&api.controller, request),
        serves_records: request.extensions().get::<Forwarded>().is_some(),
    })
}
