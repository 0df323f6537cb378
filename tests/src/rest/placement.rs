//! Moves the replicas and the leadership of a topic's first partition.

use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};

use super::Rest;
use crate::wait::{holds, within};

impl Rest {
    /// Asks once for a move, and does not wait for it.
    pub fn reassign(&self, topic: &str, replicas: &[i64]) -> Result<(), String> {
        let body = json!({"partitions": [{"topic": topic, "partition": 0, "replicas": replicas}]});
        let response = self.ask(Method::POST, "/v1/reassignments", Some(&body));
        let is_accepted = response
            .as_ref()
            .is_some_and(|it| it.status == 200 && it.body["partitions"][0]["problem"].is_null());
        holds(is_accepted, format!("cannot move {topic}: {response:?}"))
    }

    /// The move that runs, if any.
    pub fn reassignment(&self, topic: &str) -> Result<Option<Value>, String> {
        let moves = self.get("/v1/reassignments")?;
        let mut moves = moves["reassignments"].as_array().into_iter().flatten();
        Ok(moves.find(|one| one["topic"] == topic).cloned())
    }

    /// Waits until no move runs and all replicas are in sync, and returns them.
    pub fn settled_replicas(&self, topic: &str, deadline: Duration) -> Result<Vec<i64>, String> {
        within(deadline, || {
            let (moving, partition) = (self.reassignment(topic)?, self.partition(topic, 0)?);
            holds(
                moving.is_none() && partition.is_healthy(),
                format!("{topic} has not settled: {partition:?}, {moving:?}"),
            )?;
            Ok(partition.replicas)
        })
    }

    /// Makes one of the replicas the preferred leader, and waits until it leads.
    pub fn make_leader(&self, topic: &str, broker: i64, deadline: Duration) -> Result<(), String> {
        let election = json!({"partitions": [{"topic": topic, "partition": 0}]});
        within(deadline, || {
            let partition = self.partition(topic, 0)?;
            let mut order = partition.replicas.clone();
            order.sort_by_key(|id| *id != broker);
            if order != partition.replicas {
                self.reassign(topic, &order)?;
            } else if partition.leader == Some(broker) {
                return Ok(());
            }
            let response = self.ask(Method::POST, "/v1/leader-elections", Some(&election));
            Err(format!(
                "broker {broker} does not lead {topic}: {partition:?}, {response:?}"
            ))
        })
    }
}
