//! The line that a REST request leaves in the audit log.
//!
//! Invariant: the line is written when it is dropped, so a client cannot avoid it by closing its connection.

use axum::extract::Request;
use axum::http::{StatusCode, Uri};
use chronik_security::audit::{AuditLog, Event, Outcome};
use chronik_security::user::Role;

use super::error::ApiError;
use super::{Caller, Need};
use crate::audited_body::AuditedBody;

pub struct AuditLine<'a> {
    log: &'a AuditLog,
    pub caller: Caller,
    action: String,
    need: Need,
    uri: Uri,
    body: AuditedBody,
    outcome: Outcome,
    reason: String,
    /// The query and body of a request that was rejected stay out: they may have a misplaced password.
    shows_input: bool,
}

impl<'a> AuditLine<'a> {
    pub fn new(
        log: &'a AuditLog,
        caller: Caller,
        request: &Request,
        route: Option<&str>,
        need: Need,
    ) -> Self {
        Self {
            log,
            caller,
            action: format!("{} {}", request.method(), route.unwrap_or("(no route)")),
            need,
            uri: request.uri().clone(),
            body: AuditedBody::default(),
            outcome: Outcome::Denied,
            reason: "the connection ended before the answer".to_owned(),
            shows_input: false,
        }
    }

    pub fn refuse(mut self, error: &ApiError) {
        self.reason.clone_from(&error.0.detail);
    }

    pub fn allow(&mut self) -> AuditedBody {
        self.outcome = Outcome::Allowed;
        self.shows_input = true;
        self.body.clone()
    }

    pub fn finish(mut self, status: StatusCode) {
        self.reason = format!("answered {status}");
        self.shows_input = !status.is_client_error();
    }
}

impl Drop for AuditLine<'_> {
    fn drop(&mut self) {
        let is_monitoring = matches!(self.need, Need::Nothing | Need::Metrics);
        if is_monitoring && self.outcome == Outcome::Allowed {
            return;
        }
        let mut resource = self.uri.path().to_owned();
        if self.shows_input {
            resource.extend(self.uri.query().map(|query| format!("?{query}")));
            resource.extend(self.body.0.get().map(|body| format!(" {body}")));
        }
        let event = Event {
            principal: self.caller.principal.as_str(),
            host: &self.caller.host,
            listener: "rest",
            action: &self.action,
            operation: self.need.name(),
            resource: &resource,
            outcome: self.outcome,
            reason: &self.reason,
            ..Event::default()
        };
        let is_change = match self.need {
            Need::Role(role) => role > Role::Read,
            // Gateways pass on only the bodies of changes.
            _ => self.body.0.get().is_some(),
        };
        if self.outcome != Outcome::Allowed {
            self.log.record_refusal(&event);
        } else if self.shows_input && is_change {
            self.log.record_whole(&event);
        } else {
            self.log.record(&event);
        }
    }
}
