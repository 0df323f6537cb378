//! kill -9 of leaders whose Raft groups have members of both releases, while clients write.
//!
//! Invariant: the two survivors run different releases, and the victim stays down until they have committed something.
//! So the election and those commits need both releases.

use chronik_tests::wait::{holds, wait_quietly_for};
use serde_json::json;

use super::Release::{Current, Previous};
use super::hand_over::{TOPIC, UPGRADED, broker};
use super::{DEADLINE, Release, Upgrade};

impl Upgrade {
    /// Only the brokers in `UPGRADED` run this build.
    pub(super) fn kill_leaders_of_mixed_groups(&mut self) {
        let ([new, other_new], [old, other_old]) = (UPGRADED, [3, 4]);
        // The first survivor campaigns first, so each release asks the other one for its vote.
        self.kill_partition_leader(Previous, [old, new, other_old]);
        self.kill_partition_leader(Current, [new, old, other_new]);
        self.kill_leading_controller(Previous);
        self.kill_leading_controller(Current);
    }

    /// Gives a partition these replicas, and kills the first.
    fn kill_partition_leader(&mut self, release: Release, replicas: [i64; 3]) {
        let [victim, one, other] = replicas.map(broker);
        assert_eq!(self.releases[&victim], release, "{victim}");
        assert_ne!(self.releases[&one], self.releases[&other]);
        self.reassign(TOPIC, &replicas);
        self.wait_until_served();
        let rest = self.fleet.rest();
        let before = wait_quietly_for("the victim to lead", DEADLINE, || {
            let now = rest.partition(TOPIC, 0)?;
            let is_ready = now.leader == Some(replicas[0]) && now.is_healthy();
            holds(is_ready, format!("{now:?}")).map(|()| now)
        });

        self.kill(std::slice::from_ref(&victim));
        let successor = wait_quietly_for("another leader, in a later epoch", DEADLINE, || {
            let now = rest.partition(TOPIC, 0)?;
            let is_new = |id: &i64| *id != replicas[0] && now.leader_epoch > before.leader_epoch;
            now.leader.filter(is_new).ok_or_else(|| format!("{now:?}"))
        });
        self.workload.command("warm");
        self.report_failover(&victim, &broker(successor));
        self.start_as(release, &[victim]);
    }

    fn kill_leading_controller(&mut self, release: Release) {
        let leading = self.releases[&self.leading_controller()];
        if leading != release {
            self.hand_over_controllers(leading, release);
        }
        let victim = self.leading_controller();
        let mut survivors = self.fleet.names("controller");
        survivors.retain(|name| *name != victim);
        survivors.sort_by_key(|name| self.releases[name] == Current);
        self.ensure_release(Previous, &survivors[0]);
        self.ensure_release(Current, &survivors[1]);
        assert_eq!(self.leading_controller(), victim);
        assert_eq!(self.releases[&victim], release, "{victim}");

        self.kill(std::slice::from_ref(&victim));
        let (rest, topic) = (self.fleet.rest(), format!("without-{}", release.level()));
        let body = json!({"name": topic, "partition_count": 1, "replication_factor": 3});
        rest.create_topic_in_the_end(&body, DEADLINE);
        rest.wait_until_healthy(&topic, DEADLINE);
        self.workload.command("warm");
        let successor = self.leading_controller();
        assert_ne!(successor, victim);
        self.report_failover(&victim, &successor);
        self.start_as(release, &[victim]);
        self.assert_controllers_agree();
    }

    fn report_failover(&self, victim: &str, successor: &str) {
        let (from, to) = (self.releases[victim], self.releases[successor]);
        eprintln!("{victim} ({from:?}) was killed, and {successor} ({to:?}) was elected");
    }
}
