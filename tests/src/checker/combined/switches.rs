//! The steps that switch clusters, as docs/mirrors.md describes them.

use serde_json::Value;

use super::Finding;
use super::clients::Client;
use super::episode::{Episode, HOUR_MS, MIRROR};
use super::sent_records::{Entry, Logs, judge_saved, value_of};
use super::site::UNNOTICED;
use super::tier::until_left_disks;
use super::words::despite;
use crate::checker::fleet::MIRROR_CREDENTIALS;
use crate::checker::history::RetentionRule;
use crate::wait::measure_over;

impl Episode<'_> {
    pub fn reverse(&mut self) -> Result<(), Finding> {
        self.switch(&self.between_sites("reverse", self.standby_index()))
    }

    /// One topic goes to the standby and back. The mirror must go on as before, also with a later topic.
    pub fn drill(&mut self) -> Result<(), Finding> {
        let topic = self.sent_records.topics[self.random.index(self.sent_records.topics.len())]
            .name
            .clone();
        for at in [self.standby_index(), self.source] {
            let line = format!("{} --topics {topic}", self.between_sites("reverse", at));
            self.jolt();
            self.sites[at].succeed(&line)?;
        }
        self.source().until_healthy()?;
        self.add_plain_topic().map(drop)
    }

    pub fn promote(&mut self) -> Result<(), Finding> {
        self.switch(&format!("mirror promote {MIRROR} --yes"))?;
        self.fail_back(&[])
    }

    /// The source is lost with records that the standby lacks, and returns later.
    pub fn failover(&mut self) -> Result<(), Finding> {
        let tail = self.lose_source()?;
        self.fail_back(&tail)
    }

    /// The source stops deleting a topic's records by age, in a way that may not fit the tier of the copy. Then it gets
    /// records that the former policy would delete, and the standby takes over.
    pub fn policy(&mut self) -> Result<(), Finding> {
        let (keeps, of_copy, change) = [
            (RetentionRule::LastOfKey, None, "cleanup.policy=compact"),
            (RetentionRule::All, None, "retention.ms=-1"),
            (
                RetentionRule::All,
                Some("local.retention.bytes=2000000000"),
                "retention.ms=-1 --set retention.bytes=1000000000",
            ),
        ][self.random.index(4) % 3];
        let name = self.new_name("checker-policy");
        (self.say)(&format!("  {name} gets {change}"));
        let flags = format!(
            "--config retention.ms={} --config segment.ms=4000",
            20 * HOUR_MS
        );
        self.add_topic(&name, 1, keeps, &flags)?;
        self.standby().get(&format!("/v1/topics/{name}"))?;
        if let Some(config) = of_copy {
            self.standby().alter_config(&name, config)?;
        }
        if self.random.below(2) == 0 {
            self.write_to_newest_topic()?;
            self.catch_up()?;
            until_left_disks(self.standby(), &name)?;
        }
        self.source().alter_config(&name, change)?;
        self.until_configs_are_synced()?;
        self.newest_topic().age_ms = 30 * HOUR_MS;
        self.write_to_newest_topic()?;
        // `mirror wait` may refuse because of the configs, but the records are copied all the same.
        self.standby()
            .insist(|| self.audit(self.standby_index()).map_err(|found| found.what))?;
        self.sent_records.mark_as_copied();
        let mut tail = Vec::new();
        let promote = format!("mirror promote {MIRROR} --yes");
        if self.random.below(2) == 0 && self.standby().run(&promote).success {
            self.source = self.standby_index();
        } else {
            tail = self.lose_source()?;
        }
        measure_over(UNNOTICED);
        self.audit(self.source)?;
        self.fail_back(&tail)
    }

    /// Waits for the copy of a new topic. By then, the mirror has read all earlier changes of configs.
    fn until_configs_are_synced(&mut self) -> Result<(), String> {
        let name = self.new_name("checker-marker");
        self.source().create_topic(&name, "--partitions 1")?;
        self.standby().get(&format!("/v1/topics/{name}")).map(drop)
    }

    /// Fails over, and starts the old source again. Returns the records that only the old source has.
    fn lose_source(&mut self) -> Result<Vec<Entry>, Finding> {
        let (old, new) = (self.source, self.standby_index());
        if self.random.below(4) > 0 {
            let brokers = self.sites[new].fleet.names("broker");
            self.sites[new].kill(&brokers);
        }
        self.write()?;
        let all = self.sites[old].fleet.names("");
        self.sites[old].kill(&all);
        self.sites[new].start();
        self.sites[new].succeed(&format!("mirror failover {MIRROR} --yes"))?;
        self.source = new;
        self.source().until_healthy()?;
        let logs = Client::read(
            self.source(),
            &self.sent_records.topics,
            self.source().patience,
        )?;
        let tail = self.sent_records.fail_over(&logs);
        self.sent_records.judge(&logs)?;
        (self.say)(&format!("  only the old source has {} records", tail.len()));
        self.sites[old].start();
        Ok(tail)
    }

    /// Runs a planned switch at the standby, often while a topic is not copied. It may refuse, but not lose records.
    fn switch(&mut self, line: &str) -> Result<(), Finding> {
        let word = format!(
            "`{}` exits with 0",
            line.split(" --").next().unwrap_or(line)
        );
        let mut is_done = false;
        match self.random.below(3) {
            0 => self.write()?,
            1 => drop(self.add_plain_topic()?),
            _ => is_done = self.switch_with_taken_name(line)?,
        }
        if !is_done {
            self.jolt();
            self.standby().succeed(line)?;
        }
        self.expect_copied(&word)?;
        self.source = self.standby_index();
        Ok(())
    }

    /// Returns whether the switch has succeeded all the same. If not, the operator deletes the topic in the way.
    fn switch_with_taken_name(&mut self, line: &str) -> Result<bool, Finding> {
        let name = self.new_name("checker-taken");
        (self.say)(&format!("  both clusters have a topic {name}"));
        self.standby().create_topic(&name, "--partitions 1")?;
        self.add_topic(&name, 1, RetentionRule::All, "")?;
        self.write()?;
        if self.standby().run(&format!("mirror wait {MIRROR}")).success {
            self.expect_copied("`mirror wait` says \"caught up\"")?;
        }
        if self.standby().run(line).success {
            return Ok(true);
        }
        self.write().map_err(despite("the switch was refused"))?;
        self.sites[self.standby_index()].delete_topic(&name)?;
        Ok(false)
    }

    /// The new source takes records. Then the old one becomes its standby, and `tail` must be saved first.
    fn fail_back(&mut self, tail: &[Entry]) -> Result<(), Finding> {
        self.source().until_healthy()?;
        self.write()?;
        let old = self.standby_index();
        self.sites[old].until_healthy()?;
        self.sites[old].backups.clear();
        let folder = self.sites[old].new_path("saved");
        let line = self.between_sites("failback", self.source);
        self.jolt();
        self.source()
            .succeed(&format!("{line} --save-to {}", folder.display()))?;
        let mut saved = Logs::new();
        for topic in &self.sent_records.topics {
            let file = std::fs::read_to_string(folder.join(format!("{}.jsonl", topic.name)));
            for line in file.unwrap_or_default().lines() {
                let record: Value =
                    serde_json::from_str(line).map_err(|error| format!("{error}: {line}"))?;
                let [partition, offset] =
                    ["partition", "offset"].map(|it| record[it].as_u64().unwrap_or(u64::MAX));
                let topic_partition = (
                    topic.name.clone(),
                    usize::try_from(partition).unwrap_or(usize::MAX),
                );
                let value = value_of(record["value"].as_str().unwrap_or_default());
                saved
                    .entry(topic_partition)
                    .or_default()
                    .push((offset, value));
            }
        }
        judge_saved(tail, &saved).map_err(despite("each command of the fail back exits with 0"))
    }

    /// A command for the site `at`, after which the other site mirrors it.
    fn between_sites(&self, verb: &str, at: usize) -> String {
        let profile = self.sites[1 - at]
            .operator
            .profile()
            .expect("the cluster is secured");
        format!(
            "mirror {verb} {MIRROR} --yes --source-profile {} --new-source {} --new-credentials {MIRROR_CREDENTIALS}",
            profile.display(),
            self.sites[at].fleet.bootstrap()
        )
    }
}
