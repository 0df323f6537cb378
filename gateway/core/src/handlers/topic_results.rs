//! Converts the controllers' answers about topics for the admin APIs.

use std::collections::HashMap;
use std::hash::Hash;

use chronik_proto::v1;

use crate::error::{CallError, ErrorCode, admin_call_error, admin_error};
use crate::protocol::messages::StrBytes;
use crate::services::RequestContext;

/// Longest error message. Messages repeat parts of the request, and old versions cannot encode long strings.
const MESSAGE_MAX_CHARS: usize = 1000;

pub type Outcome = (ErrorCode, Option<StrBytes>);

/// The outcome for one topic of a request.
pub fn outcome(error: v1::AdminError, message: &str) -> Outcome {
    let code = admin_error(error);
    let message = (code.is_error() && !message.is_empty()).then(|| shortened(message));
    (code, message)
}

pub fn shortened(message: &str) -> StrBytes {
    match message.char_indices().nth(MESSAGE_MAX_CHARS) {
        Some((end, _)) => format!("{}...", &message[..end]).into(),
        None => message.into(),
    }
}

/// Groups partitions by topic, in the order in which the topics first occur.
pub fn by_topic<T>(partitions: impl Iterator<Item = (String, T)>) -> Vec<(StrBytes, Vec<T>)> {
    let (mut places, mut topics) = (HashMap::new(), Vec::new());
    for (topic, partition) in partitions {
        let place = *places.entry(topic).or_insert_with_key(|topic| {
            topics.push((topic.as_str().into(), Vec::new()));
            topics.len() - 1
        });
        topics[place].1.push(partition);
    }
    topics
}

/// The outcome for every topic of a request that got no answer.
pub fn call_outcome(error: &CallError) -> Outcome {
    (admin_call_error(error), Some(shortened(&error.to_string())))
}

/// The outcome for a topic that is missing in the controllers' answer.
pub fn unanswered() -> Outcome {
    let why = "the controller did not answer";
    (ErrorCode::UnknownServerError, Some(why.into()))
}

pub fn named_twice() -> Outcome {
    let why = "the request names it more than once";
    (ErrorCode::InvalidRequest, Some(why.into()))
}

pub fn over_quota() -> Outcome {
    let why = "too many partitions were created or deleted; see the quota controller_mutation_rate";
    (ErrorCode::ThrottlingQuotaExceeded, Some(why.into()))
}

/// Charges the quota for what the controllers did. `answer` has each topic's error and number of partitions.
pub fn settle_quota(
    context: &RequestContext,
    answer: Result<impl Iterator<Item = (v1::AdminError, i32)>, &CallError>,
) {
    if !matches!(answer, Err(CallError::UnknownOutcome(_))) {
        let done = answer
            .into_iter()
            .flatten()
            .filter(|(error, _)| matches!(error, v1::AdminError::None | v1::AdminError::TimedOut));
        context
            .throttle
            .settle_mutations(done.map(|(_, count)| count));
    }
    context.throttle.delay_for_mutations();
}

/// Splits a request into the entries whose key occurs once, in order, and the keys that occur
/// more than once. As in Apache Kafka, nothing is done for the latter, and each gets one answer.
pub fn split_repeated<T, K: Clone + Eq + Hash>(
    entries: Vec<T>,
    key: impl Fn(&T) -> K,
) -> (Vec<T>, Vec<K>) {
    let mut counts: HashMap<K, usize> = HashMap::new();
    for entry in &entries {
        *counts.entry(key(entry)).or_default() += 1;
    }
    let mut single = Vec::with_capacity(entries.len());
    let mut repeated = Vec::new();
    for entry in entries {
        let key = key(&entry);
        match counts.remove(&key) {
            Some(1) => single.push(entry),
            Some(_) => repeated.push(key),
            None => {}
        }
    }
    (single, repeated)
}

/// Outcomes by topic name.
pub fn by_name(answer: Result<v1::TopicResults, CallError>) -> impl FnMut(&str) -> Outcome {
    let mut results: Result<HashMap<String, v1::TopicResult>, CallError> = answer.map(|answer| {
        answer
            .topics
            .into_iter()
            .map(|topic| (topic.name.clone(), topic))
            .collect()
    });
    move |name| match &mut results {
        Ok(results) => match results.remove(name) {
            Some(result) => outcome(result.error(), &result.error_message),
            None => unanswered(),
        },
        Err(error) => call_outcome(error),
    }
}

/// Converts a client's timeout for the controllers.
pub fn timeout_ms(millis: i32) -> u32 {
    u32::try_from(millis).unwrap_or(0)
}
