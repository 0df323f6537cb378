//! A second cluster that gets in the way: on an address of the first one, or on its bucket.

use serde_json::json;

use super::{Incident, WHOLE_DEADLINE, succeed};
use crate::checker::fleet::{Fleet, Shape};
use crate::checker::workload::{TIERED, TOPICS};
use crate::kcat::Kcat;
use crate::wait::{holds, quietly_within};

impl Incident<'_> {
    /// A broker and a controller of each cluster get the addresses of the other cluster's. The operator mends the
    /// names, which closes no connection.
    pub(super) fn reused_address(&mut self) -> Result<(), String> {
        let mut second = self.second_cluster(3, false);
        // The first topic of each cluster has the same Raft group ids.
        let (topic, partitions) = TOPICS[0];
        let body = json!({"name": topic, "partition_count": partitions, "replication_factor": 3});
        second.rest().create_topic_in_the_end(&body, WHOLE_DEADLINE);
        let kcat =
            Kcat::at(&second.bootstrap(), topic, WHOLE_DEADLINE).as_user(&second.client_login());

        let names =
            ["broker", "controller"].map(|role| format!("{role}-{}", 1 + self.random.below(3)));
        self.note(&format!(
            "the addresses of {names:?} lead to a second cluster"
        ));
        let swap = |first: &Fleet, second: &Fleet| {
            for name in &names {
                first.network().swap_targets(second.network(), name);
            }
        };
        swap(self.fleet, &second);
        second.kill(self.number, &names);
        second.lift(self.number);
        second.settle();
        let refused = self.while_down(&names, |_| Ok(())).and_then(|()| {
            quietly_within(WHOLE_DEADLINE, || {
                let has_refused = second
                    .log(&names[0])
                    .contains("refused a call from another cluster");
                holds(has_refused, "the second cluster's broker refused no call")
            })
        });
        self.go_unnoticed();
        swap(self.fleet, &second);
        refused?;

        kcat.write("-X enable.idempotence=true", "its own\n");
        self.until_whole()?;
        quietly_within(WHOLE_DEADLINE, || second.is_whole())?;
        let records = kcat.read("-o beginning");
        holds(
            records == "its own\n",
            format!("the second cluster has other records: {records:.200}"),
        )?;
        has_not_crashed(second)
    }

    /// An operator practises a restore on the bucket of the running cluster, which must be refused. Then follows a
    /// read-only drill, or a restore by force, after which the operator takes the topics back.
    pub(super) fn shared_bucket(&mut self) -> Result<(), String> {
        let cluster = self.fleet.rest().get("/v1/cluster")?;
        let cluster_id = cluster["cluster_id"].as_str().unwrap_or_default();
        let restore = format!("tier restore --cluster={cluster_id} --yes");
        let second = self.second_cluster(1, true);
        let tried = second.operator().run(&restore);
        let is_refused = !tried.success && tried.stderr.contains("is still running");
        holds(
            is_refused,
            format!("the restore of a running cluster was not refused: {tried:?}"),
        )?;

        let is_drill = self.random.below(2) == 0;
        let restore = format!(
            "{restore} {}",
            if is_drill { "--read-only" } else { "--force" }
        );
        self.note(&format!("a second cluster runs chronik {restore}"));
        succeed(&second, &restore)?;
        if is_drill {
            succeed(&second, &format!("topic delete {} --yes", TIERED[0]))?;
        }
        self.go_unnoticed();
        has_not_crashed(second)?;
        if !is_drill {
            self.follow_manual("tier take-back --force --yes")?;
        }
        Ok(())
    }

    fn second_cluster(&self, controllers: usize, shares_bucket: bool) -> Fleet {
        let shape = Shape {
            controllers,
            brokers: 3,
            gateways: 1,
            ..Shape::default()
        };
        self.fleet
            .start_another(&self.aside("second-cluster"), &shape, shares_bucket)
    }
}

/// Ends the second cluster.
fn has_not_crashed(mut second: Fleet) -> Result<(), String> {
    let crashes = second.crashes();
    holds(
        crashes.is_empty(),
        format!("in the second cluster: {crashes:?}"),
    )
}
