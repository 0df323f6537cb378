//! ListTransactions, versions 0 to 2: the transactional ids that the brokers behind the client's endpoint coordinate.

use std::collections::HashSet;

use chronik_proto::v1;
use chronik_types::id::BrokerId;
use chronik_types::re2::{self, RegexAlphabet};
use chronik_types::topic_name::TRANSACTION_STATE;
use futures::future::join_all;
use regex::Regex;

use super::coordinator::{
    COORDINATOR_TIMEOUT, all_leaders_changed_predicate, wait_unless_leader_replaced,
};
use super::resolve;
use crate::authorization::needs::list_transactions::DESCRIBE_TRANSACTIONAL_ID;
use crate::error::{ErrorCode, transaction_error};
use crate::protocol::messages as m;
use crate::protocol::messages::StrBytes;
use crate::protocol::messages::list_transactions_response::TransactionState;
use crate::services::{GatewayServices, RequestContext};

/// Kafka's names. A filter with another one matches nothing, and is returned as unknown.
const STATES: [&str; 8] = [
    "Empty",
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "CompleteCommit",
    "CompleteAbort",
    "Dead",
    "PrepareEpochFence",
];

/// Which transactional ids a client wants to see.
struct TransactionFilter<'a> {
    states: HashSet<&'a str>,
    producer_ids: HashSet<i64>,
    /// A negative value matches any duration.
    longer_than_ms: i64,
    transactional_id: Option<Regex>,
}

impl TransactionFilter<'_> {
    fn new(request: &m::ListTransactionsRequest) -> Result<TransactionFilter<'_>, ErrorCode> {
        let pattern = request.transactional_id_pattern.as_deref();
        let pattern = pattern.filter(|pattern| !pattern.is_empty());
        let whole = |pattern| {
            re2::compile(pattern, RegexAlphabet::Unicode).ok_or(ErrorCode::InvalidRegularExpression)
        };
        Ok(TransactionFilter {
            states: request.state_filters.iter().map(|state| &**state).collect(),
            producer_ids: request.producer_id_filters.iter().copied().collect(),
            longer_than_ms: request.duration_filter,
            transactional_id: pattern.map(whole).transpose()?,
        })
    }

    /// `now_ms`: the clock of the broker that has returned the transaction.
    fn matches(&self, found: &v1::TransactionDescription, now_ms: i64) -> bool {
        let states = &self.states;
        let pattern = self.transactional_id.as_ref();
        (states.is_empty() || states.contains(&*found.state))
            && (self.producer_ids.is_empty() || self.producer_ids.contains(&found.producer_id))
            // As in Apache Kafka, an id without a transaction counts as old.
            && (self.longer_than_ms < 0 || now_ms - found.started_ms > self.longer_than_ms)
            && pattern.is_none_or(|pattern| pattern.is_match(&found.transactional_id))
    }
}

pub async fn handle(
    context: RequestContext,
    request: m::ListTransactionsRequest,
) -> m::ListTransactionsResponse {
    let filter = match TransactionFilter::new(&request) {
        Ok(filter) => filter,
        Err(code) => {
            return message!(m::ListTransactionsResponse {
                error_code: code.code()
            });
        }
    };
    let services = &context.services;
    let snapshot = services.cache.load();
    if snapshot.image.brokers.is_empty() {
        return message!(m::ListTransactionsResponse {
            error_code: ErrorCode::CoordinatorNotAvailable.code()
        });
    }
    let brokers = resolve::live_represented_brokers(&context, &snapshot);
    let responses = join_all(brokers.into_iter().map(|id| list_at_broker(services, id))).await;
    let mut states = Vec::new();
    let mut error = ErrorCode::None;
    for response in responses {
        match response {
            Ok(response) => {
                let now_ms = response.clock_ms;
                let found = response.transactions.into_iter();
                states.extend(found.filter(|found| filter.matches(found, now_ms)));
            }
            Err(code) => error = code,
        }
    }
    // As in Apache Kafka, a part of the list is not returned.
    if error.is_error() {
        states.clear();
    }
    states.retain(|found| context.is_allowed(DESCRIBE_TRANSACTIONAL_ID, &found.transactional_id));
    let states = states.into_iter().map(|found| {
        message!(TransactionState {
            transactional_id: found.transactional_id.into(),
            producer_id: found.producer_id,
            transaction_state: found.state.into(),
        })
    });
    let unknown = |state: &&StrBytes| !STATES.contains(&&***state);
    message!(m::ListTransactionsResponse {
        error_code: error.code(),
        unknown_state_filters: request
            .state_filters
            .iter()
            .filter(unknown)
            .cloned()
            .collect(),
        transaction_states: states.collect(),
    })
}

/// The transactional ids that one broker coordinates.
pub async fn list_at_broker(
    services: &GatewayServices,
    broker_id: BrokerId,
) -> Result<v1::ListTransactionsResponse, ErrorCode> {
    let link = services.router.link(broker_id);
    let link = link.ok_or(ErrorCode::CoordinatorNotAvailable)?;
    let is_replaced = all_leaders_changed_predicate(services, TRANSACTION_STATE, broker_id);
    let mut client = link.transactions_client();
    let request = v1::ListTransactionsRequest {};
    let response = match wait_unless_leader_replaced(
        COORDINATOR_TIMEOUT,
        is_replaced,
        client.list_transactions(request),
    )
    .await
    {
        Ok(Ok(response)) => response.into_inner(),
        Ok(Err(_)) | Err(_) => return Err(ErrorCode::CoordinatorNotAvailable),
    };
    match transaction_error(response.error()) {
        ErrorCode::None => Ok(response),
        code => Err(code),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_are_kafkas() {
        let found = v1::TransactionDescription {
            transactional_id: "orders-1".to_owned(),
            state: "Ongoing".to_owned(),
            producer_id: 7,
            started_ms: 1000,
            ..Default::default()
        };
        let matches = |change: fn(&mut m::ListTransactionsRequest)| {
            let mut request = m::ListTransactionsRequest::default();
            change(&mut request);
            TransactionFilter::new(&request).is_ok_and(|filter| filter.matches(&found, 1500))
        };
        assert!(matches(|_| {}));
        assert!(matches(
            |r| r.state_filters = vec!["Empty".into(), "Ongoing".into()]
        ));
        assert!(!matches(|r| r.state_filters = vec!["ongoing".into()]));
        assert!(matches(|r| r.producer_id_filters = vec![6, 7]));
        assert!(!matches(|r| r.producer_id_filters = vec![6]));
        assert!(matches(|r| r.duration_filter = 499));
        assert!(!matches(|r| r.duration_filter = 500));
        assert!(matches(|r| r.transactional_id_pattern = Some("".into())));
        assert!(matches(
            |r| r.transactional_id_pattern = Some(r"a|\Qorders-\E[0-9]".into())
        ));
        assert!(!matches(
            |r| r.transactional_id_pattern = Some("orders".into())
        ));
        assert!(!matches(|r| r.transactional_id_pattern = Some("(".into())));
        assert!(!matches(
            |r| r.transactional_id_pattern = Some("a)|(.*".into())
        ));
    }
}
