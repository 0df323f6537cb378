//! A move that stays under way while the services change their release, are killed, and the upgrade is finalized.
//!
//! Invariant: no step waits for a healthy cluster before the move ends.

use chronik_tests::wait::{holds, wait_quietly_for};
use reqwest::Method;
use serde_json::{Value, json};

use super::mixed::{TOPIC, records, topic};
use super::{DEADLINE, DOWN, Release, Upgrade, hand_over};

/// The records of `TOPIC` would take longer than the load may run.
const SLOW_BYTES_PER_SECOND: u64 = 2_000;
const FAST_BYTES_PER_SECOND: u64 = 100_000_000;

impl Upgrade {
    /// Moves a partition with a long log, and one that the clients write to.
    pub(super) fn hold_moves_through(&mut self, releases: &[Release]) {
        self.limit_moves(SLOW_BYTES_PER_SECOND);
        let moves = [TOPIC, hand_over::TOPIC].map(|topic| self.move_of(topic));
        let (rest, body) = (self.fleet.rest(), json!({"partitions": moves}));
        let response = rest.ask(Method::POST, "/v1/reassignments", Some(&body));
        assert_eq!(response.expect("a controller answers").status, 200);
        for release in releases {
            for role in self.roles {
                for name in self.shuffled(role) {
                    self.kill(std::slice::from_ref(&name));
                    self.fleet.install(&name, &release.binary());
                    self.releases.insert(name, *release);
                    self.fleet.lift(DOWN);
                    self.fleet.settle();
                    self.workload.command("warm");
                }
            }
            self.assert_move_is_under_way();
        }
        wait_quietly_for("the upgrade to be finalized", DEADLINE, || {
            let finalized = self.fleet.operator().run("cluster upgrade finalize --yes");
            holds(finalized.success, format!("{finalized:?}"))
        });
        self.assert_move_is_under_way();

        self.limit_moves(FAST_BYTES_PER_SECOND);
        wait_quietly_for("the new replicas to lead", DEADLINE, || {
            moves.iter().try_for_each(|wanted| {
                let now = rest.partition(wanted["topic"].as_str().expect("a name"), 0)?;
                let is_led = wanted["replicas"][0] == json!(now.leader);
                let is_moved = wanted["replicas"] == json!(now.replicas);
                holds(is_led && is_moved, format!("{now:?}"))
            })
        });
        self.wait_until_served();
        let is_whole = topic(&self.fleet).read("") == records();
        assert!(is_whole, "the new replica serves other records");
    }

    /// Replaces the first replica of partition 0.
    fn move_of(&self, topic: &str) -> Value {
        let partition = self.fleet.rest().partition(topic, 0);
        let mut replicas = partition.expect("REST answers").replicas;
        let spare = (1..=4).find(|id| !replicas.contains(id));
        replicas[0] = spare.expect("a fourth broker");
        json!({"topic": topic, "partition": 0, "replicas": replicas})
    }

    fn limit_moves(&self, bytes_per_second: u64) {
        let rest = self.fleet.rest();
        let change = json!({"reassignment_bytes_per_second": bytes_per_second});
        let response = rest.ask(Method::PATCH, "/v1/cluster/settings", Some(&change));
        assert_eq!(response.expect("a controller answers").status, 200);
    }

    fn assert_move_is_under_way(&self) {
        let rest = self.fleet.rest();
        let listed = wait_quietly_for("the list of moves", DEADLINE, || {
            rest.get("/v1/reassignments")
        });
        let moves = listed["reassignments"].as_array().expect("a list");
        assert!(moves.iter().any(|one| one["topic"] == TOPIC), "{listed}");
    }
}
