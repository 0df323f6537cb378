//! The server's side of identity: refuses calls from another cluster, and calls that the caller's role may not make,
//! before their messages are read.
//!
//! Invariant: a call that names no cluster is served, because a process that has not joined one names none.

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use chronik_proto::v1::controller_raft_server;
use chronik_telemetry::log_limit::ReminderLogLimit;
use futures::future::BoxFuture;
use http::{HeaderName, HeaderValue, Request, Response};
use tonic::Status;
use tonic::body::Body;
use tower::{Layer, Service};
use tracing::warn;

use super::identity::{ClusterIdentity, OwnCluster};
use super::incoming::RpcPeer;
use super::rights::{may_any_role_call, may_call};

/// Marks the response that refuses a caller from another cluster.
pub(super) const OTHER_CLUSTER_HEADER: &str = "chronik-other-cluster";
/// How long a call waits for a new process to get its first image.
const JOIN_WAIT: Duration = Duration::from_secs(1);

/// Whether a call failed because the service belongs to another cluster.
pub fn is_wrong_cluster_error(status: &Status) -> bool {
    status.metadata().contains_key(OTHER_CLUSTER_HEADER)
}

/// Checks the calls of one server.
#[derive(Clone)]
pub struct CallGuardLayer {
    cluster: OwnCluster,
    reminder: Arc<ReminderLogLimit>,
}

impl CallGuardLayer {
    pub(super) fn new(cluster: OwnCluster) -> Self {
        Self {
            cluster,
            reminder: Arc::default(),
        }
    }

    /// Checks the caller's role, and adds it to the request.
    fn authorize_and_attach_role(&self, request: &mut http::request::Parts) -> Option<Status> {
        let caller: Option<RpcPeer> = request.extensions.get().copied();
        let tls = self.cluster.tls();
        let Some(RpcPeer {
            address,
            role: Some(role),
        }) = caller
        else {
            return tls
                .is_required()
                .then(|| Status::unauthenticated("the caller has no certificate of a service"));
        };
        if may_call(role, request.uri.path()) {
            request.extensions.insert(role);
            return None;
        }
        if !may_any_role_call(request.uri.path()) {
            // A later release falls back to an older method on this response.
            return Some(Status::unimplemented("no role may call this method"));
        }
        let error = format!("a {role} may not call {}", request.uri.path());
        tls.refused_calls.inc();
        if self.reminder.admit_now() {
            warn!(from = %address, error, "refused a call because of the caller's role");
        }
        Some(Status::permission_denied(error))
    }

    /// The status of a refusal is `Unavailable`: to the caller, the intended service cannot be reached.
    async fn refuse_other_cluster(&self, request: &http::request::Parts) -> Option<Response<Body>> {
        let caller = ClusterIdentity::from_headers(&request.headers)?;
        // A stream that is accepted now would stay open after this process has joined another cluster. The controllers'
        // Raft cannot wait, because it brings the first image.
        if !self.cluster.is_identity_known()
            && request.uri.path().split('/').nth(1) != Some(controller_raft_server::SERVICE_NAME)
            && tokio::time::timeout(JOIN_WAIT, self.cluster.wait_until_known())
                .await
                .is_err()
        {
            return Some(
                Status::unavailable("the service has not joined a cluster yet").into_http(),
            );
        }
        let error = self.cluster.identity()?.describe_mismatch(&caller)?;
        if self.reminder.admit_now() {
            let from = request
                .extensions
                .get()
                .map(|caller: &RpcPeer| caller.address);
            warn!(
                from = from.map(tracing::field::display),
                error, "refused a call from another cluster"
            );
        }
        let mut response = Status::unavailable(error).into_http();
        let mark = HeaderName::from_static(OTHER_CLUSTER_HEADER);
        response
            .headers_mut()
            .insert(mark, HeaderValue::from_static("1"));
        Some(response)
    }
}

impl<S> Layer<S> for CallGuardLayer {
    type Service = GuardedServices<S>;

    fn layer(&self, services: S) -> GuardedServices<S> {
        GuardedServices {
            guard: self.clone(),
            services,
        }
    }
}

/// The services of a server, behind its guard.
#[derive(Clone)]
pub struct GuardedServices<S> {
    guard: CallGuardLayer,
    services: S,
}

impl<S> Service<Request<Body>> for GuardedServices<S>
where
    S: Service<Request<Body>, Response = Response<Body>> + Clone + Send + 'static,
    S::Future: Send,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<Response<Body>, S::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.services.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let clone = self.clone();
        let Self {
            guard,
            mut services,
        } = std::mem::replace(self, clone);
        Box::pin(async move {
            let (mut head, body) = request.into_parts();
            if let Some(denial) = guard.authorize_and_attach_role(&mut head) {
                return Ok(denial.into_http());
            }
            if let Some(refusal) = guard.refuse_other_cluster(&head).await {
                return Ok(refusal);
            }
            if let Some(refusal) =
                super::member::take_and_check_headers(&guard.cluster, &mut head.headers)
            {
                return Ok(refusal);
            }
            services.call(Request::from_parts(head, body)).await
        })
    }
}
