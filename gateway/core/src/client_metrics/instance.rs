//! Limits how often a client instance asks for its subscription and pushes metrics, as Apache Kafka does.
//!
//! Invariant: a client that keeps to the interval in the gateway's answers is never throttled. Each connection keeps
//! the state of one client instance, its latest.

use std::time::{Duration, Instant};

use uuid::Uuid;

use super::METRICS_PUSH_BYTES_MAX;
use super::subscriptions::Requested;
use crate::error::ErrorCode;

/// The client instance behind a connection.
#[derive(Debug, Default)]
pub struct Instance {
    instance_id: Uuid,
    subscription_id: i32,
    asked: Option<Instant>,
    pushed: Option<Instant>,
    has_asked_since: bool,
    /// Its last push said that no other one follows.
    is_terminating: bool,
    /// The last push was refused in a way that makes clients ask again at once.
    has_to_ask: bool,
}

/// A push, without its metrics.
#[derive(Debug, Clone, Copy)]
pub struct Push {
    pub subscription_id: i32,
    pub is_terminating: bool,
    pub size_bytes: usize,
    pub is_compression_known: bool,
}

impl Instance {
    /// Whether the client may ask for its subscription now.
    pub fn ask(
        &mut self,
        instance_id: Uuid,
        requested: &Requested,
        now: Instant,
    ) -> Result<(), ErrorCode> {
        self.become_one(instance_id, requested);
        let last = self.asked.max(self.pushed);
        if !is_due(last, requested, now) && !self.has_to_ask {
            return Err(ErrorCode::ThrottlingQuotaExceeded);
        }
        self.asked = Some(now);
        self.has_asked_since = true;
        self.has_to_ask = false;
        Ok(())
    }

    /// Whether the client may push these metrics now.
    pub fn push(
        &mut self,
        instance_id: Uuid,
        requested: &Requested,
        push: Push,
        now: Instant,
    ) -> Result<(), ErrorCode> {
        self.become_one(instance_id, requested);
        let was_terminating = std::mem::replace(&mut self.is_terminating, push.is_terminating);
        if was_terminating {
            return Err(ErrorCode::InvalidRequest);
        }
        // The first push after an answer may come at any time, because clients spread their pushes.
        if self.has_asked_since || is_due(self.pushed, requested, now) {
            self.pushed = Some(now);
            self.has_asked_since = false;
        } else if !push.is_terminating {
            return Err(ErrorCode::ThrottlingQuotaExceeded);
        }
        let refused = if push.subscription_id != requested.subscription_id {
            ErrorCode::UnknownSubscriptionId
        } else if !push.is_compression_known {
            ErrorCode::UnsupportedCompressionType
        } else if push.size_bytes > METRICS_PUSH_BYTES_MAX {
            return Err(ErrorCode::TelemetryTooLarge);
        } else {
            return Ok(());
        };
        self.has_to_ask = true;
        Err(refused)
    }

    /// Resets the state if the client instance is another one, or its subscription has changed.
    fn become_one(&mut self, instance_id: Uuid, requested: &Requested) {
        let subscription_id = requested.subscription_id;
        if (self.instance_id, self.subscription_id) != (instance_id, subscription_id) {
            *self = Instance {
                instance_id,
                subscription_id,
                ..Instance::default()
            };
        }
    }
}

/// Whether the push interval has passed since `last`.
fn is_due(last: Option<Instant>, requested: &Requested, now: Instant) -> bool {
    let interval = Duration::from_millis(u64::from(requested.interval_ms.unsigned_abs()));
    last.is_none_or(|last| now.saturating_duration_since(last) >= interval)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: Uuid = Uuid::from_u128(7);

    /// What a client does, at which second, and the answer.
    type Step = (&'static str, u64, Result<(), ErrorCode>);

    /// Carries out the steps for a client with an interval of 10 seconds.
    fn check(steps: &[Step]) {
        let start = Instant::now();
        let mut requested = Requested {
            subscription_id: 5,
            metrics: Vec::new(),
            interval_ms: 10_000,
        };
        let mut known = 5;
        let mut instance = Instance::default();
        for (step, seconds, expected) in steps {
            let now = start + Duration::from_secs(*seconds);
            let mut push = Push {
                subscription_id: known,
                is_terminating: false,
                size_bytes: 100,
                is_compression_known: true,
            };
            let answer = match *step {
                "ask" => {
                    known = requested.subscription_id;
                    instance.ask(ID, &requested, now)
                }
                "change" => {
                    requested.subscription_id += 1;
                    Ok(())
                }
                push_of => {
                    match push_of {
                        "push" => {}
                        "push last" => push.is_terminating = true,
                        "push in lzma" => push.is_compression_known = false,
                        "push much" => push.size_bytes = METRICS_PUSH_BYTES_MAX + 1,
                        other => panic!("unknown step {other}"),
                    }
                    instance.push(ID, &requested, push, now)
                }
            };
            assert_eq!(answer, *expected, "{step} at {seconds}");
        }
    }

    const THROTTLED: Result<(), ErrorCode> = Err(ErrorCode::ThrottlingQuotaExceeded);

    #[test]
    fn pushes_and_questions_keep_to_the_interval() {
        check(&[
            ("ask", 0, Ok(())),
            ("ask", 9, THROTTLED),
            ("push", 5, Ok(())),
            ("push", 14, THROTTLED),
            ("push", 15, Ok(())),
            ("ask", 24, THROTTLED),
            ("ask", 25, Ok(())),
            ("push", 26, Ok(())),
            ("push", 27, THROTTLED),
        ]);
        // Another gateway has answered the question.
        check(&[("push", 0, Ok(())), ("push", 1, THROTTLED)]);
    }

    #[test]
    fn the_last_push_may_come_early_and_is_the_last() {
        let refused = Err(ErrorCode::InvalidRequest);
        check(&[
            ("ask", 0, Ok(())),
            ("push", 1, Ok(())),
            ("push last", 2, Ok(())),
            ("push", 30, refused),
        ]);
    }

    #[test]
    fn a_client_whose_push_is_refused_can_ask_again_at_once() {
        check(&[
            ("ask", 0, Ok(())),
            (
                "push in lzma",
                2,
                Err(ErrorCode::UnsupportedCompressionType),
            ),
            ("ask", 2, Ok(())),
            ("ask", 3, THROTTLED),
            ("push", 4, Ok(())),
            ("change", 5, Ok(())),
            ("push", 6, Err(ErrorCode::UnknownSubscriptionId)),
            ("ask", 6, Ok(())),
            ("push", 7, Ok(())),
        ]);
        check(&[
            ("push much", 0, Err(ErrorCode::TelemetryTooLarge)),
            ("ask", 1, THROTTLED),
        ]);
    }

    #[test]
    fn a_changed_subscription_can_be_asked_for_at_once() {
        check(&[
            ("ask", 0, Ok(())),
            ("push", 1, Ok(())),
            ("change", 2, Ok(())),
            ("ask", 2, Ok(())),
        ]);
    }
}
