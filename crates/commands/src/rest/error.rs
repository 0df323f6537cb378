//! Says why a request to the REST API failed, whether it may have been processed, and what the user can do next.

use std::fmt;

use chronik_rest_types::Problem;
use reqwest::StatusCode;

use super::url::strip_url_credentials;

/// The role of a schema registry outside the cluster.
pub(super) const REGISTRY_ROLE: &str = "registry";

/// A controller that did not process a request, and why.
#[derive(Debug)]
pub struct FailedAttempt {
    pub(super) url: String,
    pub(super) cause: String,
    pub(super) stage: AttemptStage,
}

/// How far an attempt got.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum AttemptStage {
    NotConnected,
    /// The port is open, but TLS failed, or only one side uses it.
    PortOpen,
    OtherCluster,
    ServerBusy,
}

/// Why a request failed, or has an unknown outcome.
#[derive(Debug)]
pub enum RestError {
    /// A controller responded with an error: a problem document (RFC 9457) or anything else.
    Refused {
        status: StatusCode,
        reason: String,
        advice: &'static str,
    },
    /// The request succeeded, but the response does not fit its type.
    Unreadable(serde_json::Error),
    /// No controller processed the request, so nothing was changed.
    NotProcessed {
        role: &'static str,
        attempts: Vec<FailedAttempt>,
    },
    /// The request was sent, but no response came.
    OutcomeUnknown { url: String, cause: String },
}

impl fmt::Display for RestError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused {
                status,
                reason,
                advice,
            } => write!(f, "{reason} ({}){advice}", status.as_u16()),
            Self::Unreadable(error) => write!(
                f,
                "the request was accepted, but the answer cannot be read ({error}); is this a Chronik controller?"
            ),
            Self::NotProcessed { role, attempts } => {
                write!(f, "no {role} processed the request:")?;
                for FailedAttempt { url, cause, .. } in attempts {
                    write!(f, " {url}: {cause};")?;
                }
                f.write_str(match attempts.iter().map(|attempt| attempt.stage).max() {
                    Some(AttemptStage::ServerBusy) => " try again later",
                    Some(AttemptStage::OtherCluster) => {
                        " correct the gateway's advertised-rest, or give its address with --rest-url"
                    }
                    _ if *role == REGISTRY_ROLE => {
                        " see --from (http:// or https://) and --from-ca-file"
                    }
                    Some(AttemptStage::PortOpen) => {
                        " see --rest-url (http:// or https://), --ca-file and --profile"
                    }
                    _ => " is the cluster up? set its address with --rest-url or CHRONIK_REST_URL",
                })
            }
            Self::OutcomeUnknown { url, cause } => write!(
                f,
                "{url} got the request but did not answer ({cause}); the change may or may not have \
                 been made: check before you try again"
            ),
        }
    }
}

impl std::error::Error for RestError {}

impl RestError {
    /// Whether a server was reached, but could not take the request now.
    pub(crate) fn is_busy(&self) -> bool {
        matches!(self, Self::NotProcessed { attempts, .. }
            if attempts.iter().any(|attempt| attempt.stage == AttemptStage::ServerBusy))
    }

    /// Whether the same read may succeed later.
    pub(crate) fn is_transient(&self) -> bool {
        match self {
            Self::NotProcessed { .. } | Self::OutcomeUnknown { .. } => true,
            Self::Refused { status, .. } => status.is_server_error(),
            Self::Unreadable(_) => false,
        }
    }
}

/// What the user can do next, if the reason in the response does not say it.
fn advice(path: &str, status: StatusCode) -> &'static str {
    let explains_conflicts = [
        "/v1/recovery/",
        "/v1/cluster/upgrade",
        "/v1/controllers/",
        "/v1/users",
        "/v1/group-roles",
        "/v1/acls",
        "/v1/quotas",
        "/v1/mirror",
    ]
    .iter()
    .any(|start| path.starts_with(start));
    match status {
        StatusCode::UNAUTHORIZED => {
            "; the login comes from --profile, --login, CHRONIK_USER or a token"
        }
        StatusCode::NOT_FOUND if !path.contains("/records/") => {
            "; the list command shows what exists"
        }
        StatusCode::CONFLICT if !explains_conflicts => {
            "; the describe command shows the current state"
        }
        StatusCode::GATEWAY_TIMEOUT => "; check whether it was done before you try again",
        StatusCode::TOO_MANY_REQUESTS => "; try again later, or request less at once",
        _ => "",
    }
}

pub(crate) fn has_status<T>(outcome: &Result<T, RestError>, expected: StatusCode) -> bool {
    matches!(outcome, Err(RestError::Refused { status, .. }) if *status == expected)
}

pub(super) fn stage_of_error(error: &reqwest::Error) -> AttemptStage {
    let has_no_response = nothing_was_sent(error) || error.is_timeout();
    if has_no_response && chronik_tls::explain_tls_error(error).is_none() {
        AttemptStage::NotConnected
    } else {
        AttemptStage::PortOpen
    }
}

pub(super) fn outcome_unknown(base: &str, error: &reqwest::Error) -> RestError {
    RestError::OutcomeUnknown {
        url: strip_url_credentials(base),
        cause: root_cause(error),
    }
}

pub(super) fn refusal_error(path: &str, status: StatusCode, bytes: &[u8]) -> RestError {
    let reason = error_reason(status, bytes);
    RestError::Refused {
        status,
        reason,
        advice: advice(path, status),
    }
}

/// Whether the body is a problem document with a detail, as each of Chronik's errors is.
pub(super) fn has_problem_detail(bytes: &[u8]) -> bool {
    serde_json::from_slice::<Problem>(bytes).is_ok_and(|problem| !problem.detail.is_empty())
}

pub(crate) fn error_reason(status: StatusCode, bytes: &[u8]) -> String {
    let problem = serde_json::from_slice::<Problem>(bytes).ok();
    problem
        .and_then(|problem| {
            [problem.detail, problem.title]
                .into_iter()
                .find(|text| !text.is_empty())
        })
        .or_else(|| plain_text_reason(bytes))
        .unwrap_or_else(|| {
            status
                .canonical_reason()
                .unwrap_or("no reason given")
                .to_lowercase()
        })
}

/// A port that requires TLS says so in one line of text, as do many proxies.
pub(super) fn plain_text_reason(bytes: &[u8]) -> Option<String> {
    let text = str::from_utf8(bytes).ok()?.trim();
    let is_line = (1..200).contains(&text.len()) && !text.contains(['\n', '<', '{']);
    is_line.then(|| text.to_owned())
}

pub(super) fn nothing_was_sent(error: &reqwest::Error) -> bool {
    error.is_connect() || error.is_builder()
}

/// The innermost cause. All outer levels of a reqwest error only repeat the URL.
pub(super) fn root_cause(error: &reqwest::Error) -> String {
    if error.is_timeout() {
        return "no answer within the timeout".to_owned();
    }
    if let Some(why) = chronik_tls::explain_tls_error(error) {
        return why;
    }
    let mut cause: &dyn std::error::Error = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause.to_string()
}
