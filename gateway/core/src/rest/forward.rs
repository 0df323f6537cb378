//! Passes REST requests to a controller over gRPC, with the client's own login and address.
//!
//! Invariant: a change is sent again only if it certainly was not carried out. If its response is lost, the client gets
//! an unknown outcome.

use std::error::Error as _;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::body::{Body, Bytes, to_bytes};
use axum::extract::{Request, State};
use axum::http::{Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use chronik_client::rpc::{self, ServiceChannel};
use chronik_client::{CallError, call_error};
use chronik_proto::v1;
use chronik_rest::error::{ApiError, read_limited_body};
use chronik_rest::session::OFFER_PATH;
use chronik_rest::{BODY_BYTES_MAX, RestCaller, openapi, peer_address, session};
use chronik_rest_types::{Identity, SignOnOffer};
use chronik_security::principal::IdentitySource;
use chronik_security::user::UserRole;
use futures::TryStreamExt as _;
use serde_json::Value;
use tonic::{Code, ConnectError, Status, Streaming};

use crate::services::GatewayServices;

/// Longest wait until this gateway's image has a change, so that the client's next request sees it.
const IMAGE_WAIT: Duration = Duration::from_secs(2);
/// Longest wait until a controller identifies the caller. A paused one would hold the request much longer.
const IDENTITY_WAIT: Duration = Duration::from_secs(3);
const IDENTITY_PATH: &str = "/v1/whoami";

pub struct RestForwarder {
    services: Arc<GatewayServices>,
    /// The description of the gateway's own routes.
    document: Value,
}

/// The head of a response, and its body.
type ForwardedResponse = (v1::RestResponse, Streaming<v1::RestResponse>);

impl RestForwarder {
    pub fn new(services: Arc<GatewayServices>, document: Value) -> Self {
        Self { services, document }
    }

    async fn to_grpc_request(&self, request: Request) -> Result<v1::RestRequest, ApiError> {
        let passed = [header::AUTHORIZATION, header::COOKIE, header::CONTENT_TYPE];
        let headers = request
            .headers()
            .iter()
            .filter(|(name, _)| passed.contains(name));
        let headers = Vec::from_iter(headers.map(|(name, value)| v1::HttpHeader {
            name: name.to_string(),
            value: Bytes::copy_from_slice(value.as_bytes()),
        }));
        let limit = if session::is_session_route(request.uri().path()) {
            session::BODY_BYTES_MAX
        } else {
            BODY_BYTES_MAX
        };
        Ok(v1::RestRequest {
            method: request.method().to_string(),
            target: request
                .uri()
                .path_and_query()
                .map(ToString::to_string)
                .unwrap_or_default(),
            headers,
            client: peer_address(&request)
                .map(|peer| peer.to_string())
                .unwrap_or_default(),
            is_https: session::is_https(&request),
            requires_login: self.services.config.requires_rest_login(),
            requires_leader: true,
            body: read_limited_body(request.into_body(), limit).await?,
        })
    }

    /// The first round looks for a controller that has a leader. In the second, any will do: it can still show what is
    /// wrong.
    async fn send(
        &self,
        mut request: v1::RestRequest,
        is_change: bool,
    ) -> Result<ForwardedResponse, ApiError> {
        // Staying with the controller that responded last lets a client read its own writes.
        let controllers = self.services.controllers.controllers_for_downloads();
        let channels = controllers.channels_in_order();
        let mut why = String::new();
        for (attempt, channel) in channels.iter().chain(&channels).enumerate() {
            request.requires_leader = attempt < channels.len();
            let status = match call_controller(channel.clone(), request.clone()).await {
                Ok(response) => {
                    controllers.record_success();
                    return Ok(response);
                }
                Err(status) => status,
            };
            controllers.record_failure(channel);
            if is_change && may_request_have_run(&status) {
                let detail = "the controller's answer was lost; check whether the change is made before you repeat it";
                return Err(Status::unknown(detail).into());
            }
            why = match call_error(&status) {
                CallError::Refused(why) => why,
                _ => status.message().to_owned(),
            };
        }
        Err(ApiError::unavailable(format!(
            "no controller took the request, so nothing was changed: {why}"
        )))
    }
}

pub async fn forward(
    State(forwarder): State<Arc<RestForwarder>>,
    request: Request,
) -> Result<Response, ApiError> {
    if request.method() == Method::DELETE && request.uri().path() == session::PATH {
        return Ok(log_out(&forwarder, request).await);
    }
    if request.method() == Method::GET
        && request.uri().path() == IDENTITY_PATH
        && let Some(caller) = request.extensions().get::<RestCaller>().cloned()
    {
        return Ok(serve_identity(&forwarder, request, caller).await);
    }
    let config = &forwarder.services.config;
    let is_offer = request.method() == Method::GET && request.uri().path() == OFFER_PATH;
    // This gateway would refuse the session, whatever the controllers offer.
    if is_offer && config.requires_rest_login() && config.sso.client_id.is_none() {
        return Ok(Json(SignOnOffer { enabled: false }).into_response());
    }
    forward_to_controller(&forwarder, request).await
}

/// The console and the commands request the identity before they read records, which need no controller. So if no
/// controller responds, the gateway returns what its own guard has found.
async fn serve_identity(
    forwarder: &RestForwarder,
    request: Request,
    caller: RestCaller,
) -> Response {
    let forwarded =
        tokio::time::timeout(IDENTITY_WAIT, forward_to_controller(forwarder, request)).await;
    if let Ok(Ok(response)) = forwarded
        && !response.status().is_server_error()
    {
        return response;
    }
    let source = caller.principal.source();
    let login_required = forwarder.services.config.requires_rest_login();
    // Where no login is asked for, the controllers give every caller the highest role.
    let role = caller
        .role
        .or((!login_required).then_some(UserRole::Administer));
    Json(Identity {
        name: caller.principal.name().to_owned(),
        role: role.map(|role| role.name().to_owned()),
        source: (source != IdentitySource::None).then(|| source.name().to_owned()),
        groups: caller.principal.groups().map(str::to_owned).collect(),
        cluster_id: forwarder.services.cache.load().image.cluster_id.to_string(),
        login_required,
        serves_records: true,
        without_controller: true,
    })
    .into_response()
}

/// The browser loses its cookie in any case: records are served while no controller responds.
async fn log_out(forwarder: &RestForwarder, request: Request) -> Response {
    let image = forwarder.services.cache.load().image.clone();
    let is_known = !image.cluster_id.is_empty();
    let removal = session::set_cookie_headers(&request, &image.cluster_id, None);
    if is_known && session::token_from_cookies(request.headers(), &image.cluster_id).is_none() {
        return (StatusCode::NO_CONTENT, removal).into_response();
    }
    let reply = match forward_to_controller(forwarder, request).await {
        Ok(response) => response,
        Err(error) => session::logout_failure_error(error).into_response(),
    };
    (removal, reply).into_response()
}

async fn forward_to_controller(
    forwarder: &RestForwarder,
    request: Request,
) -> Result<Response, ApiError> {
    let is_read = request.method().is_safe();
    let is_login =
        request.method() == Method::POST && session::is_session_route(request.uri().path());
    let is_change = !is_read && !is_login;
    let (head, body) = forwarder
        .send(forwarder.to_grpc_request(request).await?, is_change)
        .await?;
    if !is_read && head.status < 300 {
        let is_shown = forwarder
            .services
            .cache
            .wait_until(|snapshot| snapshot.image.revision >= head.revision);
        drop(tokio::time::timeout(IMAGE_WAIT, is_shown).await);
    }
    let mut response = Response::builder().status(u16::try_from(head.status).unwrap_or_default());
    for header in head.headers {
        response = response.header(header.name, &*header.value);
    }
    // If the stream fails, the client's connection ends before the body is complete.
    response
        .body(Body::from_stream(body.map_ok(|piece| piece.body)))
        .map_err(unreadable_response_error)
}

/// Serves `/openapi.json`: the controller's routes and the gateway's.
pub async fn serve_openapi(
    forwarder: State<Arc<RestForwarder>>,
    mut request: Request,
) -> Result<Response, ApiError> {
    // The router also sends HEAD here.
    *request.method_mut() = Method::GET;
    let response = forward(forwarder.clone(), request).await?;
    if !response.status().is_success() {
        return Ok(response);
    }
    let text = to_bytes(response.into_body(), BODY_BYTES_MAX)
        .await
        .map_err(unreadable_response_error)?;
    let mut document = serde_json::from_slice(&text).map_err(unreadable_response_error)?;
    openapi::merge(&mut document, &forwarder.document);
    Ok(Json(document).into_response())
}

/// Has no time limit, because a restore can take hours. The connection's keep-alive detects a lost controller.
async fn call_controller(
    channel: ServiceChannel,
    request: v1::RestRequest,
) -> Result<ForwardedResponse, Status> {
    let mut stream = rpc::rest(channel).forward(request).await?.into_inner();
    let head = stream.message().await.ok().flatten();
    Ok((
        head.ok_or_else(|| Status::unknown("the answer was cut off"))?,
        stream,
    ))
}

/// UNAVAILABLE alone proves nothing, because the transport also reports a missed keep-alive that way.
fn may_request_have_run(status: &Status) -> bool {
    if status.source().is_some() {
        let mut causes = std::iter::successors(status.source(), |&cause| cause.source());
        return !causes.any(|cause| cause.is::<ConnectError>());
    }
    status.code() != Code::Unavailable && !matches!(call_error(status), CallError::Refused(_))
}

fn unreadable_response_error(error: impl std::fmt::Display) -> ApiError {
    ApiError::internal(format!("cannot read the controller's answer: {error}"))
}
