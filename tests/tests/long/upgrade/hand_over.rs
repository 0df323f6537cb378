//! Leaders and replicas that pass from one release to the other, while clients write.
//!
//! Invariant: an election does not count as a hand-over. The old leader must have logged one, and its successor must
//! have received the request and lead in the very next term.

use chronik_tests::checker::workload::TOPICS;
use chronik_tests::rest::Rest;
use chronik_tests::wait::{holds, wait_quietly_for};

use super::Release::{Current, Previous};
use super::{DEADLINE, Release, Upgrade};

pub(super) const TOPIC: &str = TOPICS[0].0;
/// With two of the four brokers upgraded, each partition has replicas of both releases.
pub(super) const UPGRADED: [i64; 2] = [1, 2];
const TRANSFERS: &str = "raft_leader_transfers_total";

impl Upgrade {
    /// All services run the previous release before this phase. Brokers and controllers are mixed after it.
    pub(super) fn hand_over_and_move(&mut self, phase: &str) {
        self.workload.note(phase);
        for id in UPGRADED {
            self.restart_as(Current, &broker(id));
        }
        self.hand_over_controllers(Previous, Current);
        // One leader of each release hands over, and one of each moves a replica.
        for _ in 0..2 {
            self.hand_over_partition();
            self.move_follower();
        }
        self.hand_over_controllers(Current, Previous);
        self.workload.note(phase);
        self.assert_controllers_agree();
    }

    pub(super) fn go_back_from_mixed(&mut self, phase: &str) {
        self.workload.note(phase);
        for name in self.fleet.names("") {
            self.ensure_release(Previous, &name);
        }
        self.workload.note(phase);
        self.assert_controllers_agree();
    }

    /// Stops the leading controller while both followers run `to`, and starts it again.
    pub(super) fn hand_over_controllers(&mut self, from: Release, to: Release) {
        let leader = self.leading_controller();
        assert_eq!(self.releases[&leader], from, "{leader}");
        let mut followers = self.fleet.names("controller");
        followers.retain(|name| *name != leader);
        for name in &followers {
            self.ensure_release(to, name);
        }
        let transfers = Vec::from_iter(followers.iter().map(|name| self.metric(name, TRANSFERS)));
        let (term, logged) = (
            self.metric(&leader, "raft_term"),
            self.fleet.log(&leader).len(),
        );
        self.restart_as(from, &leader);

        let id = self.fleet.rest().controller_leader(DEADLINE);
        let log = self.fleet.log(&leader).split_off(logged);
        if !log.contains(&format!("successor={id} handed_over=true")) {
            self.fail(format!("{leader} did not hand over to {id}: {log}"));
        }
        let successor = format!("controller-{id}");
        let index = followers.iter().position(|name| *name == successor);
        assert!(self.metric(&successor, TRANSFERS) > transfers[index.expect("a follower leads")]);
        let terms = self.metric(&successor, "raft_term") - term;
        if terms != 1.0 {
            self.fail(format!("the hand-over of {leader} took {terms} terms"));
        }
        eprintln!("{leader} ({from:?}) handed over to {successor} ({to:?})");
    }

    /// Makes a replica of the other release the preferred leader.
    fn hand_over_partition(&mut self) {
        let rest = self.fleet.rest();
        let before = wait_quietly_for("the preferred leader", DEADLINE, || {
            let now = rest.partition(TOPIC, 0)?;
            holds(now.leader == Some(now.replicas[0]), format!("{now:?}")).map(|()| now)
        });
        let (leader, mut replicas) = (broker(before.replicas[0]), before.replicas);
        let from = self.releases[&leader];
        replicas.sort_by_key(|id| self.releases[&broker(*id)] == from);
        let successor = broker(replicas[0]);
        let to = self.releases[&successor];
        assert_ne!(from, to);
        let (transfers, logged) = (
            self.metric(&successor, TRANSFERS),
            self.fleet.log(&leader).len(),
        );
        let after = self.reassign(TOPIC, &replicas);
        self.wait_until_served();

        let log = self.fleet.log(&leader).split_off(logged);
        let partition = format!("partition={TOPIC}-0");
        let has = |text| {
            log.lines()
                .any(|line| line.contains(text) && line.contains(&partition))
        };
        if !has("hand-over starts") || has("hand-over failed") {
            self.fail(format!("{leader} did not hand over {TOPIC}-0: {log}"));
        }
        assert!(self.metric(&successor, TRANSFERS) > transfers);
        let epochs = after.leader_epoch - before.leader_epoch;
        if epochs != 1 {
            self.fail(format!("the hand-over of {leader} took {epochs} epochs"));
        }
        eprintln!("{leader} ({from:?}) handed over to {successor} ({to:?})");
    }

    fn move_follower(&mut self) {
        let partition = self.fleet.rest().partition(TOPIC, 0);
        let mut replicas = partition.expect("REST answers").replicas;
        let spare = (1..=4).find(|id| !replicas.contains(id));
        replicas[2] = spare.expect("a fourth broker");
        self.reassign(TOPIC, &replicas);
        self.wait_until_served();
    }

    pub(super) fn ensure_release(&mut self, release: Release, name: &str) {
        if self.releases[name] != release {
            self.restart_as(release, name);
        }
    }

    fn metric(&self, service: &str, name: &str) -> f64 {
        let (role, _) = service.split_once('-').expect("a role and a number");
        let http = Rest::new(vec![self.fleet.http_address(service)]);
        let value = http.metric(&format!("chronik_{role}_{name}"));
        value.expect("both releases have the metric")
    }
}

pub(super) fn broker(id: i64) -> String {
    format!("broker-{id}")
}
