//! The errors that a group's conversion between the classic and the consumer protocol causes, also without a fault.
//!
//! Invariant: a conversion explains at most one error of each classic member, and none of any other member.
//!
//! The checker's members come and go with either protocol. Clients do not see a conversion, so it is inferred from the
//! start of the first member with the consumer protocol, and from the end of the last one. If a member vanishes, and
//! the next one arrives before its removal, that infers conversions which do not happen.

use std::collections::HashSet;

use super::history::Event;

/// A member that vanishes is removed after its session timeout of 6 s. The others notice that with their next
/// heartbeat, and a pause of the coordinator may delay both.
const REMOVAL_SECONDS: f64 = 10.0;
/// A new member has to connect and find its coordinator, which may just be moving. This is not a goal for speed, so it
/// stays the same under `make figures`.
const ARRIVAL_SECONDS: f64 = 3.0;

/// Follows the members of the checker's group through a history.
#[derive(Default)]
pub struct Conversions {
    /// The members that use the consumer protocol, and those of them that still run.
    consumers: HashSet<u32>,
    running: HashSet<u32>,
    /// The joins that wait get REBALANCE_IN_PROGRESS, as in Apache Kafka
    /// (`GroupMetadataManager.convertToConsumerGroup`). franz-go reports this error only for a JoinGroup; after a
    /// heartbeat or a sync, it joins again silently. So a member that reports it was joining.
    to_consumer: Conversion,
    /// A classic group has one generation, so a member with an earlier epoch gets ILLEGAL_GENERATION, as in Apache
    /// Kafka (`ClassicGroup.fromConsumerGroup`).
    to_classic: Conversion,
}

/// The group's latest change to one of the protocols.
#[derive(Default)]
struct Conversion {
    ends_at: f64,
    /// The classic members that have had their one error.
    explained: HashSet<u32>,
}

impl Conversions {
    /// Call this for each event in order, with its time in seconds.
    pub fn follow(&mut self, event: &Event, now: f64) {
        match event {
            Event::Note { what } => {
                if let Some(reader) = what.strip_prefix("consumer protocol: ") {
                    let reader: u32 = reader.parse().expect("a reader's number");
                    self.consumers.insert(reader);
                    if self.running.is_empty() {
                        self.to_consumer = Conversion::until(now + ARRIVAL_SECONDS);
                    }
                    self.running.insert(reader);
                }
            }
            Event::Gone { reader } => {
                let was_running = self.running.remove(reader);
                if was_running && self.running.is_empty() {
                    self.to_classic = Conversion::until(now + REMOVAL_SECONDS);
                }
            }
            _ => {}
        }
    }

    /// Whether a conversion explains this error of a reader. If so, it explains no further one.
    pub fn explains(&mut self, reader: u32, why: &str, now: f64) -> bool {
        let error = why.strip_prefix("unable to join group session: ");
        let conversion = match error.and_then(|error| error.split(':').next()) {
            Some("REBALANCE_IN_PROGRESS") => &mut self.to_consumer,
            Some("ILLEGAL_GENERATION") => &mut self.to_classic,
            _ => return false,
        };
        !self.consumers.contains(&reader)
            && now < conversion.ends_at
            && conversion.explained.insert(reader)
    }
}

impl Conversion {
    fn until(ends_at: f64) -> Self {
        Self {
            ends_at,
            explained: HashSet::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REBALANCE: &str = "unable to join group session: REBALANCE_IN_PROGRESS: text";
    const GENERATION: &str = "unable to join group session: ILLEGAL_GENERATION: text";

    fn start(reader: u32) -> Event {
        Event::Note {
            what: format!("consumer protocol: {reader}"),
        }
    }

    #[test]
    fn the_first_consumer_explains_one_refused_join_of_each_classic_member() {
        let mut group = Conversions::default();
        assert!(!group.explains(1, REBALANCE, 1.0));
        group.follow(&start(8), 10.0);
        assert!(!group.explains(1, GENERATION, 10.1));
        assert!(group.explains(1, REBALANCE, 10.1));
        assert!(!group.explains(1, REBALANCE, 10.2), "a second error");
        assert!(!group.explains(8, REBALANCE, 10.2), "not a classic member");
        assert!(group.explains(2, REBALANCE, 12.9));
        assert!(!group.explains(3, REBALANCE, 13.1), "after the arrival");
        group.follow(&start(9), 20.0);
        assert!(!group.explains(3, REBALANCE, 20.1), "converted long ago");
    }

    #[test]
    fn the_end_of_the_last_consumer_explains_one_wrong_generation() {
        let mut group = Conversions::default();
        for reader in [8, 9] {
            group.follow(&start(reader), 10.0);
        }
        for reader in [8, 9] {
            assert!(!group.explains(1, GENERATION, 30.0));
            group.follow(&Event::Gone { reader }, 30.0);
        }
        assert!(!group.explains(1, REBALANCE, 30.1));
        assert!(group.explains(1, GENERATION, 30.1));
        assert!(!group.explains(1, GENERATION, 30.2), "a second error");
        assert!(!group.explains(2, GENERATION, 40.1), "after the removal");
    }
}
