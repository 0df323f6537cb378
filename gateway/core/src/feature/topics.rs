//! The requests with which a feature manages a topic of its own, or adds to a topic's history.

use std::time::Duration;

use chronik_proto::v1;
use futures::future::BoxFuture;
use tokio::time::timeout;

use super::GatewayHandle;

const CREATION_WAIT: Duration = Duration::from_secs(5);
const REPORT_WAIT: Duration = Duration::from_secs(3);

/// Why a topic was not created, or may not have been.
#[derive(Debug, thiserror::Error)]
pub enum TopicCreationError {
    #[error("the topic exists")]
    Exists,
    #[error("no controller responds")]
    Unreachable,
    #[error("{0}")]
    Refused(String),
}

impl GatewayHandle {
    /// Records can be deleted without controllers, so a report that fails is dropped. The audit log has the request.
    pub fn report_record_deletion(
        &self,
        request: v1::ReportRecordDeletionRequest,
    ) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let services = &self.services;
            let call = services.controllers.report_record_deletion(request);
            let _ = timeout(
                REPORT_WAIT,
                services.controller_availability.run_while_available(call),
            )
            .await;
        })
    }

    /// With `validate_only`, it shows whether the topic exists, which the gateway's image may not show yet.
    pub fn create_topic(
        &self,
        topic: v1::NewTopic,
        validate_only: bool,
    ) -> BoxFuture<'_, Result<(), TopicCreationError>> {
        Box::pin(async move {
            let request = v1::CreateTopicsRequest {
                topics: vec![topic],
                timeout_ms: CREATION_WAIT.as_millis() as u32,
                validate_only,
            };
            let services = &self.services;
            let call = services.controllers.create_topics(request);
            let response = timeout(
                CREATION_WAIT,
                services.controller_availability.run_while_available(call),
            )
            .await;
            let response = response.ok().flatten().and_then(Result::ok);
            let result = response.and_then(|mut response| response.topics.pop());
            let result = result.ok_or(TopicCreationError::Unreachable)?;
            match result.error() {
                v1::AdminError::None => Ok(()),
                v1::AdminError::TopicAlreadyExists => Err(TopicCreationError::Exists),
                v1::AdminError::TimedOut => Err(TopicCreationError::Unreachable),
                _ => Err(TopicCreationError::Refused(result.error_message)),
            }
        })
    }
}
