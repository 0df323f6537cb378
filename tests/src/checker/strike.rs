//! The faults that need only a fleet, and no clients. Each lasts until its number is lifted.

use std::time::Duration;

use reqwest::Method;
use serde_json::json;

use super::balancer;
use super::fleet::Fleet;
use super::network::{Effect, Rule};
use super::schedule::{Direction, Fault, Scope, Target};
use super::workload::TOPICS;
use crate::history::AgedLogs;
use crate::wait::measure_over;

/// How long to wait for a restarted broker before the next one goes down. Other faults may delay it.
pub(super) const TURN_DEADLINE: Duration = Duration::from_secs(10);

/// Converts a partition's number across all topics to its topic and partition.
fn topic_and_partition(mut number: usize) -> Result<(&'static str, usize), String> {
    for (topic, partitions) in TOPICS {
        if number < *partitions {
            return Ok((topic, number));
        }
        number -= partitions;
    }
    Err("there is no such partition".to_owned())
}

impl Fleet {
    /// Starts a fault, and returns what it hit. With `balances`, a moved topic is given back to the balancer.
    pub(super) fn strike(
        &mut self,
        number: usize,
        fault: &Fault,
        balances: bool,
    ) -> Result<String, String> {
        match fault {
            Fault::Kill(target) => {
                let name = self.name_if_up(target)?;
                self.kill(number, std::slice::from_ref(&name));
                Ok(name)
            }
            Fault::KillAll(role) => {
                let names = self.names(role);
                self.kill(number, &names);
                Ok(names.join(", "))
            }
            Fault::Pause(target) => {
                let name = self.name_if_up(target)?;
                self.pause(number, &name);
                Ok(name)
            }
            Fault::StallDisk(target) => {
                let name = self.name_if_up(target)?;
                self.stall(number, &name)?;
                Ok(name)
            }
            Fault::Move { partition, shift } => self.move_replica(*partition, *shift, balances),
            network => {
                let (rules, hit) = self.rules(network)?;
                self.network().impose(number, rules);
                Ok(hit)
            }
        }
    }

    /// Takes the brokers down one by one, and starts each again after `pause`. Returns their names.
    pub(super) fn restart_in_turn(
        &mut self,
        number: usize,
        pause: Duration,
        mut down: impl FnMut(&mut Fleet, &str),
    ) -> String {
        let names = self.names("broker");
        for name in &names {
            down(self, name);
            measure_over(pause);
            self.lift(number);
            self.settle();
            // If it is not ready in time, a later check reports it.
            let _ = self.wait_until_ready(name, TURN_DEADLINE);
        }
        names.join(", ")
    }

    /// Requests a move of the old logs to three brokers in a row, after the first `shift`. Returns those.
    pub(super) fn move_history(&self, shift: usize) -> Result<Vec<i64>, String> {
        let ids = (1..).take(self.names("broker").len()).cycle();
        let brokers: Vec<i64> = ids.skip(shift).take(3).collect();
        AgedLogs::move_to(&self.quick_rest(), &brokers).map(|()| brokers)
    }

    /// Requests a reassignment that replaces one replica of a partition by a replica on another broker.
    fn move_replica(
        &self,
        partition: usize,
        shift: usize,
        balances: bool,
    ) -> Result<String, String> {
        let (topic, number) = topic_and_partition(partition)?;
        let rest = self.quick_rest();
        let mut replicas = rest.partition(topic, number)?.replicas;
        let brokers = i64::try_from(self.names("broker").len()).unwrap_or(i64::MAX);
        let others = (1..=brokers).filter(|id| !replicas.contains(id));
        let others: Vec<i64> = others.collect();
        if replicas.is_empty() || others.is_empty() {
            return Err(format!("no other broker: {replicas:?}"));
        }
        let leaves = shift % replicas.len();
        replicas[leaves] = others[shift / replicas.len() % others.len()];
        let body = json!({
            "partitions": [{"topic": topic, "partition": number, "replicas": replicas}]
        });
        let response = rest.ask(Method::POST, "/v1/reassignments", Some(&body));
        if balances {
            balancer::include(self, &Vec::from_iter(TOPICS.iter().map(|(name, _)| *name)));
        }
        match response {
            Some(response) if response.status < 300 => {
                Ok(format!("{topic}-{number} to {replicas:?}"))
            }
            Some(response) => Err(format!("{} {}", response.status, response.body)),
            None => Err("no controller answered".to_owned()),
        }
    }

    fn rules(&self, fault: &Fault) -> Result<(Vec<Rule>, String), String> {
        let rule = |from: &str, to: &str, effect| Rule {
            from: from.to_owned(),
            to: to.to_owned(),
            effect,
        };
        let between = |one: &str, other: &str, direction, effect| match direction {
            Direction::Both => vec![rule(one, other, effect), rule(other, one, effect)],
            Direction::Out => vec![rule(one, other, effect)],
            Direction::In => vec![rule(other, one, effect)],
        };
        let around = |name: &str, from, direction, effect| -> Vec<Rule> {
            let others = match from {
                Scope::Everybody => vec!["*".to_owned()],
                Scope::Brokers => self.names("broker"),
                Scope::Controllers => self.names("controller"),
                Scope::Gateways => self.names("gateway"),
            };
            let others = others.iter();
            others
                .flat_map(|other| between(name, other, direction, effect))
                .collect()
        };
        let (target, from, direction, effect) = match fault {
            Fault::Cut {
                target,
                from,
                direction,
            } => (target, *from, *direction, Effect::Cut),
            Fault::Reset { target, from } => (target, *from, Direction::Both, Effect::Reset),
            Fault::Slow(target, delay) => (
                target,
                Scope::Everybody,
                Direction::Both,
                Effect::Delay(*delay),
            ),
            Fault::Narrow(target, rate) => (
                target,
                Scope::Everybody,
                Direction::Both,
                Effect::Narrow(*rate),
            ),
            Fault::CutPair {
                one,
                other,
                direction,
            } => {
                let rules = between(one, other, *direction, Effect::Cut);
                return Ok((rules, format!("{one} and {other}")));
            }
            other => return Err(format!("{other:?} is not a network fault")),
        };
        let name = self.resolve(target)?;
        Ok((around(&name, from, direction, effect), name))
    }

    /// Name of the target, if it is up.
    pub(super) fn name_if_up(&self, target: &Target) -> Result<String, String> {
        let name = self.resolve(target)?;
        if self.is_up(&name) {
            Ok(name)
        } else {
            Err(format!("{name} is already down"))
        }
    }

    fn resolve(&self, target: &Target) -> Result<String, String> {
        match target {
            Target::Named(name) => Ok(name.clone()),
            Target::LeaderOf(number) => {
                let (topic, number) = topic_and_partition(*number)?;
                let partition = self.quick_rest().partition(topic, number)?;
                let leader = partition.leader.ok_or("the partition has no leader")?;
                Ok(format!("broker-{leader}"))
            }
            Target::LeadingController => {
                let cluster = self.quick_rest().get("/v1/cluster")?;
                let leader = cluster["controller_leader"].as_u64();
                Ok(format!(
                    "controller-{}",
                    leader.ok_or("no controller leads")?
                ))
            }
        }
    }
}
