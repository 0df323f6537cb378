//! The steps in which the bucket and the disks part ways: all disks are reset, or a topic's tier is turned off.

use super::Finding;
use super::clients::Client;
use super::episode::{COMPACTED_TOPIC, Episode, LARGE, RETENTION_MS, TIERED, TIERED_TOPICS};
use super::site::{Site, UNNOTICED};
use crate::checker::history::RetentionRule;
use crate::wait::{holds, measure_over};

/// With this, one round of records exceeds `raft-keep-bytes`, so a new replica copies only what the bucket lacks.
const PADDING_BYTES: usize = 200_000;
/// What a failure of the tier advises after a reset, and the command for it. The first one that is named counts.
const REMEDIES: [(&str, &str); 2] = [
    ("chronik partition recover", "partition recover --all --yes"),
    ("chronik tier take-back", "tier take-back --force --yes"),
];

impl Episode<'_> {
    /// The disks of all brokers, or of all services, are set back to before the last uploads. The application writes
    /// before the operator has looked at the cluster.
    pub fn reset(&mut self) -> Result<(), Finding> {
        let at = self.any_site();
        let names = self.sites[at]
            .fleet
            .names(["broker", ""][self.random.index(2)]);
        let are_snapshots = self.random.below(2) == 0;
        let form = if are_snapshots {
            "snapshots"
        } else {
            "copies of their files"
        };
        (self.say)(&format!("  {names:?} go back to {form}"));
        self.sites[at].hold_still()?;
        let copies = self.sites[at].copy_folders(&names)?;
        let first_later = self.sent_records.entries.len();
        self.write()?;
        self.catch_up()?;
        let site = &mut self.sites[at];
        for topic in TIERED_TOPICS.into_iter().chain([COMPACTED_TOPIC]) {
            until_uploaded(site, topic)?;
        }
        site.kill(&names);
        for (name, copy) in names.iter().zip(&copies) {
            if are_snapshots {
                let rolled_back = site.fleet.roll_back(name, copy);
                rolled_back.map_err(|error| format!("cannot reset {name}: {error}"))?;
            } else {
                site.set_aside(name)?;
                site.fleet.put_back(name, copy)?;
            }
        }
        site.start();
        if at == self.source {
            self.sent_records
                .give_up(first_later..self.sent_records.entries.len());
        }
        self.write_for_a_while();
        mend_tier(&self.sites[at])?;
        self.write()?;
        if at != self.source {
            self.catch_up()?;
        }
        for topic in TIERED_TOPICS {
            until_left_disks(&self.sites[at], topic)?;
        }
        let leader = leader_of(&self.sites[at], TIERED_TOPICS[0])?;
        self.audit(at)?;
        self.check_without(at, &leader, |this| this.audit(at))?;
        if at == self.source {
            self.copy_reset_source_again()?;
        }
        Ok(())
    }

    /// A topic's tier is turned off after new replicas have got only what was not uploaded. Then it is turned on again.
    pub fn tier(&mut self) -> Result<(), Finding> {
        let (at, name) = (self.any_site(), self.new_name("checker-tier"));
        let flags = format!("{TIERED} --config retention.ms={RETENTION_MS}");
        self.add_topic(&name, 1, RetentionRule::All, &flags)?;
        self.standby().get(&format!("/v1/topics/{name}"))?;
        self.sites[at].hold_still()?;
        // Records that have left all disks before the local retention is raised may go with the tier.
        let first = self.sent_records.entries.len();
        if self.random.below(2) == 0 {
            self.write_to_newest_topic()?;
            self.catch_up()?;
            until_left_disks(&self.sites[at], &name)?;
        }
        let only_in_bucket = first..self.sent_records.entries.len();
        self.sites[at].alter_config(&name, "local.retention.ms=-2")?;
        self.newest_topic().padding_bytes = PADDING_BYTES;
        self.write_to_newest_topic()?;
        self.newest_topic().padding_bytes = 0;
        self.catch_up()?;
        until_uploaded(&self.sites[at], &name)?;
        if at == LARGE {
            self.replace_leader_of(&name)?;
        }
        self.sent_records.give_up(only_in_bucket);
        self.jolt();
        let off = "remote.storage.enable=false --set remote.log.delete.on.disable=true";
        self.sites[at].alter_config(&name, off)?;
        measure_over(UNNOTICED / 2);
        self.check_both()?;
        let leader = leader_of(&self.sites[at], &name)?;
        self.check_without(at, &leader, |this| this.audit(at))?;
        let on = "remote.storage.enable=true --set local.retention.ms=1";
        self.sites[at].alter_config(&name, on)?;
        Ok(until_left_disks(&self.sites[at], &name)?)
    }

    /// The leader loses its disk, or new leaders replace one or all of the replicas.
    fn replace_leader_of(&mut self, topic: &str) -> Result<(), String> {
        let (site, moves) = (&mut self.sites[LARGE], [0, 1, 3][self.random.index(3)]);
        let partition = |site: &Site| site.insist(|| site.fleet.rest().partition(topic, 0));
        let mut replicas = partition(site)?.replicas;
        if moves == 0 {
            let broker = format!("broker-{}", replicas[0]);
            (self.say)(&format!("  {broker} loses its disk"));
            let registered = (
                broker.clone(),
                site.insist(|| site.fleet.epoch_of(&broker))?,
            );
            site.kill(std::slice::from_ref(&broker));
            site.set_aside(&broker)?;
            site.start();
            site.insist(|| site.fleet.is_surely_whole(Some(&registered)))?;
        }
        for _ in 0..moves {
            let spare = (1..=4).find(|id| !replicas.contains(id));
            replicas.rotate_right(1);
            replicas[0] = spare.expect("a fourth broker");
            (self.say)(&format!("  {topic} moves to {replicas:?}"));
            let ids = Vec::from_iter(replicas.iter().map(i64::to_string)).join(",");
            site.succeed(&format!("partition reassign {topic}:0={ids} --wait --yes"))?;
        }
        site.insist(|| {
            site.run("partition elect-leaders --all");
            let now = partition(site)?;
            holds(
                now.leader == Some(replicas[0]),
                format!("the new replica does not lead: {now:?}"),
            )
        })
    }

    /// The application writes for a limited time, and is then killed. It need not be served.
    fn write_for_a_while(&mut self) {
        let first_client = self.new_clients(self.sent_records.topics.len());
        let client = Client::write(
            self.source(),
            &self.sent_records.topics,
            first_client,
            UNNOTICED / 2,
        );
        measure_over(UNNOTICED);
        self.sent_records.entries.extend(client.interrupt_writing());
    }

    /// The copies have records that the source has lost. A mirror may not notice that in a compacted topic.
    fn copy_reset_source_again(&mut self) -> Result<(), String> {
        for topic in &self.sent_records.topics {
            if topic.keeps == RetentionRule::LastOfKey {
                let line = format!("topic delete {} --yes", topic.name);
                self.standby().succeed(&line)?;
            }
        }
        self.copy_failed_topics_again()
    }
}

/// Waits until the leaders' disks have none of the topic's records.
pub fn until_left_disks(site: &Site, topic: &str) -> Result<(), String> {
    until_at_high_watermark(site, topic, "local_start_offset")
}

fn until_uploaded(site: &Site, topic: &str) -> Result<(), String> {
    until_at_high_watermark(site, topic, "bucket_end_offset")
}

fn until_at_high_watermark(site: &Site, topic: &str, offset: &str) -> Result<(), String> {
    site.insist(|| {
        let status = &site.fleet.rest().get(&format!("/v1/tier?topic={topic}"))?["topics"][0];
        let partitions = status["partitions"]
            .as_array()
            .map_or(&[][..], Vec::as_slice);
        let is_there = |one: &serde_json::Value| one[offset] == one["high_watermark"];
        holds(
            status["failing_count"] == 0
                && !partitions.is_empty()
                && partitions.iter().all(is_there),
            format!("{offset} is not at the high watermark: {status}"),
        )
    })
}

fn leader_of(site: &Site, topic: &str) -> Result<String, String> {
    site.insist(|| {
        let leader = site.fleet.rest().partition(topic, 0)?.leader;
        Ok(format!(
            "broker-{}",
            leader.ok_or(format!("{topic} has no leader"))?
        ))
    })
}

/// Runs the commands that health names, until the cluster is healthy.
fn mend_tier(site: &Site) -> Result<(), String> {
    site.insist(|| {
        site.health().map_err(|(kinds, text)| {
            if let Some((_, line)) = REMEDIES.iter().find(|(advice, _)| text.contains(advice)) {
                site.run(line);
            }
            site.delete_kept_logs(&kinds);
            text
        })
    })?;
    site.until_healthy()
}
