//! Checks the rights that a request needs as a whole, and passes it to the handler of its API.
//!
//! Invariant: every advertised version of an API has a handler. Any other version is rejected with UNSUPPORTED_VERSION
//! if the API's response has a field for it; otherwise the connection ends.

mod all_topics;
mod expansion;

use std::sync::Arc;

use bytes::Bytes;
use chronik_security::acl::CLUSTER;
use chronik_telemetry::trace::{RequestSpan, with_trace};
use chronik_types::topic_config::{MAX_MESSAGE_BYTES, effective_number};
use chronik_types::topic_name::CONSUMER_OFFSETS;
use futures::FutureExt;
use futures::future::BoxFuture;
use tracing::error;

use self::all_topics::concerns_all_topics;
use crate::authorization::{denial, needs};
use crate::error::ErrorCode;
use crate::handlers;
use crate::handlers::produce::ProduceConnectionState;
use crate::memory::fetch::FetchMemory;
use crate::protocol::apis::kafka_apis;
use crate::protocol::fetch::FetchResponse;
use crate::protocol::fetch_request::FetchRequest;
use crate::protocol::messages::{self as m, KafkaDecode, KafkaEncode};
use crate::protocol::produce::{ProduceRequest, VERSION_MIN, refuse_old_version};
use crate::protocol::{Api, ErrorCodes, MalformedRequest};
use crate::quotas::ThrottleTime;
use crate::reply::Reply;
use crate::services::RequestContext;

/// Starts a produce request. When this returns, the request is on its way to the brokers. The returned future resolves
/// to the response.
pub async fn dispatch_produce(
    context: RequestContext,
    produce_state: Arc<ProduceConnectionState>,
    body: Bytes,
) -> Result<BoxFuture<'static, Reply>, MalformedRequest> {
    let (version, correlation_id) = (context.version, context.correlation_id);
    if !Api::Produce.supports(version) {
        return Err(MalformedRequest::UnsupportedVersion {
            api: Api::Produce.name(),
            version,
        });
    }
    let request = ProduceRequest::decode(body, version)?;
    expansion::check_produce_expansion(&request)?;
    if version < VERSION_MIN {
        let code = ErrorCode::UnsupportedVersion.code();
        let reply = match request.acks {
            0 => Reply::Close("produce version is not supported, and acks=0 has no answer"),
            _ => Reply::Send(refuse_old_version(&request, version, correlation_id, code)),
        };
        return Ok(std::future::ready(reply).boxed());
    }
    Ok(handlers::produce::begin_produce(context, produce_state, request).await)
}

/// Builds the authorization check for a row of `kafka_apis!`, from the rights that the row lists before its semicolon.
macro_rules! gate {
    ($handler:ident {$(; $($later:tt)*)?}) => {
        |_, _| None
    };
    ($handler:ident {$right:ident}) => {
        |context, request| denial::check(context, request, needs::$handler::$right, Some(CLUSTER))
    };
    ($handler:ident {$($right:ident($field:ident)),+ $(; $($later:tt)*)?}) => {
        |context, request| {
            let asked = [$((needs::$handler::$right, denial::name_in(&request.$field))),+];
            asked.into_iter().find_map(|(need, name)| denial::check(context, request, need, name))
        }
    };
}

/// Handles any other request. Its handler does not run before the future is polled.
pub fn dispatch_non_produce(
    api: Api,
    context: RequestContext,
    body: Bytes,
) -> BoxFuture<'static, Reply> {
    if !api.supports(context.version) {
        return std::future::ready(refuse_unsupported_version(api, &context)).boxed();
    }
    if let Err(error) = expansion::check_response_expansion(api, body.clone(), context.version) {
        return std::future::ready(Reply::Malformed(error)).boxed();
    }
    if concerns_all_topics(api, context.version, &body)
        && context.services.cache.load().image.is_large()
    {
        let (pool, reply) = (
            context.services.all_topics_pool.clone(),
            route_to_handler(api, context, body),
        );
        return async move { pool.run(|| true, reply).await }.boxed();
    }
    route_to_handler(api, context, body)
}

fn route_to_handler(api: Api, context: RequestContext, body: Bytes) -> BoxFuture<'static, Reply> {
    macro_rules! start {
        (produce {; $($later:tt)*}) => {
            return std::future::ready(Reply::Close("produce is not dispatched here")).boxed()
        };
        (fetch {; $($later:tt)*}) => {
            return fetch(context, body).boxed()
        };
        (share_fetch $rights:tt) => {
            start!(share_fetch $rights, |(response, memory)| (response, Some(memory)))
        };
        ($handler:ident $rights:tt) => {
            start!($handler $rights, |response| (response, None))
        };
        ($handler:ident $rights:tt, $split:expr) => {
            |api, context, body| {
                start(api, context, body, handlers::$handler::handle, gate!($handler $rights), $split)
            }
        };
    }
    macro_rules! to_start {
        ($($name:ident $versions:tt $handler:ident $refusal:tt $rights:tt $difference:literal;)*) => {
            match api { $(Api::$name => start!($handler $rights),)* }
        };
    }
    let start: PrepareRequestFn = kafka_apis!(to_start);
    run_handler(api, context, body, start).boxed()
}

/// The function `start`, instantiated with the request and response types of one API.
type PrepareRequestFn = fn(Api, RequestContext, Bytes) -> Result<PreparedRequest, MalformedRequest>;

/// A decoded request whose handler has not run yet.
struct PreparedRequest {
    span: Option<RequestSpan>,
    /// Resolves to the response, and the memory of its records.
    response: BoxFuture<'static, (Box<dyn ResponseMessage>, Option<FetchMemory>)>,
}

/// The response of any API.
trait ResponseMessage: ThrottleTime {
    fn to_reply(&self, api: Api, version: i16, correlation_id: i32) -> Reply;
}

impl<A: KafkaEncode + ErrorCodes + ThrottleTime> ResponseMessage for A {
    fn to_reply(&self, api: Api, version: i16, correlation_id: i32) -> Reply {
        encode(api, version, correlation_id, self)
    }
}

/// Not generic, so that it is compiled once for all APIs.
async fn run_handler(
    api: Api,
    context: RequestContext,
    body: Bytes,
    start: PrepareRequestFn,
) -> Reply {
    let (version, correlation_id) = (context.version, context.correlation_id);
    let throttle = context.throttle.clone();
    let PreparedRequest { span, response } = match start(api, context, body) {
        Ok(started) => started,
        Err(error) => return Reply::Malformed(error),
    };
    let trace = span.as_ref().map(RequestSpan::context);
    let (mut response, memory) = with_trace(trace, response).await;
    let trace = span.as_ref().map(RequestSpan::context);
    response.set_throttle_time_ms(throttle.time_ms());
    match (response.to_reply(api, version, correlation_id), memory) {
        (Reply::Send(response), Some(memory)) => {
            Reply::SendFetched(response.with_trace(trace), memory)
        }
        (Reply::Send(response), None) => Reply::Send(response.with_trace(trace)),
        (reply, _) => reply,
    }
}

/// `gate` returns the response if the request is denied. `split` separates the response from the memory of its records.
fn start<Q, A, F>(
    api: Api,
    context: RequestContext,
    body: Bytes,
    handler: fn(RequestContext, Q) -> F,
    gate: fn(&RequestContext, &Q) -> Option<A>,
    split: fn(F::Output) -> (A, Option<FetchMemory>),
) -> Result<PreparedRequest, MalformedRequest>
where
    Q: KafkaDecode + Send + 'static,
    A: ResponseMessage + Send + 'static,
    F: Future + Send + 'static,
{
    let body = m::without_null_metrics(api, body);
    let request =
        m::decode_with_size_limit::<Q>(body, context.version, request_max_bytes(api, &context))?;
    let span = start_root_span(api, &context);
    let denied = gate(&context, &request);
    let response = Box::pin(async move {
        let (response, memory) = match denied {
            Some(denied) => (denied, None),
            None => split(handler(context, request).await),
        };
        (Box::new(response) as Box<dyn ResponseMessage>, memory)
    });
    Ok(PreparedRequest { span, response })
}

fn start_root_span(api: Api, context: &RequestContext) -> Option<RequestSpan> {
    let mut span = context.services.sampler.start_root_span(api.span_name())?;
    span.set_attribute("client_id", context.client_id.clone());
    Some(span)
}

/// A SyncGroup has the assignments of a whole group, so it may be as large as the record that stores them.
fn request_max_bytes(api: Api, context: &RequestContext) -> usize {
    if api != Api::SyncGroup {
        return m::REQUEST_SIZE_MAX;
    }
    let snapshot = context.services.cache.load();
    let topic = snapshot.image.topic_by_name(CONSUMER_OFFSETS);
    let stored_max = topic.map_or(0, |topic| {
        effective_number(&topic.configs, MAX_MESSAGE_BYTES)
    });
    m::REQUEST_SIZE_MAX.max(usize::try_from(stored_max).unwrap_or(0))
}

async fn fetch(context: RequestContext, body: Bytes) -> Reply {
    let (version, correlation_id) = (context.version, context.correlation_id);
    match FetchRequest::decode(body, version) {
        Ok(request) => {
            let throttle_time_ms = context.throttle.time_ms();
            let (mut response, memory, trace) = handlers::fetch::handle(context, request).await;
            response.throttle_time_ms = throttle_time_ms;
            Reply::SendFetched(
                response.encode(version, correlation_id).with_trace(trace),
                memory,
            )
        }
        Err(error) => Reply::Malformed(error),
    }
}

fn encode<A: KafkaEncode + ErrorCodes>(
    api: Api,
    version: i16,
    correlation_id: i32,
    response: &A,
) -> Reply {
    match m::encode(api, version, correlation_id, response) {
        Ok(frame) => Reply::Send(frame),
        Err(error) => close_unencodable(&error),
    }
}

/// Handles a bug in the gateway: the client must not wait for ever. It is separate from `encode`, which is compiled for
/// each API.
fn close_unencodable(error: &dyn std::fmt::Display) -> Reply {
    error!(%error, "cannot encode a response");
    Reply::Close("the response cannot be encoded")
}

/// Refuses a version that is not supported, in the format of the nearest one that is. A response without
/// an error code of its own would look like success, so the connection ends instead, as in Apache Kafka.
fn refuse_unsupported_version(api: Api, context: &RequestContext) -> Reply {
    let (min, max) = api.versions();
    let version = context.version.clamp(min, max);
    let id = context.correlation_id;
    let code = ErrorCode::UnsupportedVersion.code();
    let close = || {
        Reply::Malformed(MalformedRequest::UnsupportedVersion {
            api: api.name(),
            version: context.version,
        })
    };
    macro_rules! refusal {
        ([]) => {
            close()
        };
        ([$response:ident]) => {
            encode(
                api,
                version,
                id,
                &message!(m::$response { error_code: code }),
            )
        };
        ([$response:ident since $first:literal]) => {
            match version >= $first {
                true => refusal!([$response]),
                false => close(),
            }
        };
    }
    if api == Api::ApiVersions {
        return encode(
            api,
            0,
            id,
            &handlers::api_versions::unsupported_version_response(),
        );
    }
    if api == Api::Fetch && version >= 7 {
        let response = FetchResponse {
            error_code: code,
            ..Default::default()
        };
        return Reply::Send(response.encode(version, id));
    }
    macro_rules! to_refusal {
        ($($name:ident $versions:tt $handler:ident $refusal:tt $rights:tt $difference:literal;)*) => {
            match api {
                $(Api::$name => refusal!($refusal),)*
            }
        };
    }
    kafka_apis!(to_refusal)
}
