//! The two clusters of an episode, and what happens before and after each step.

use std::path::Path;
use std::time::Duration;

use chronik_fuzz::Random;

use super::clients::{APPLICATION, Client};
use super::groups::Offsets;
use super::sent_records::{SentRecords, Topic};
use super::site::{Site, shape};
use super::{Finding, Options, Step};
use crate::checker::fleet::{Fleet, MIRROR_CREDENTIALS};
use crate::checker::history::RetentionRule;

/// The cluster with three controllers and four brokers. The other has one of each.
pub const LARGE: usize = 0;
/// The name of the mirror, in both directions.
pub const MIRROR: &str = "standby";
/// A topic whose records are older than the retention that it had at the first backup.
pub const OLD_TOPIC: &str = "checker-b";
/// The retention of the other topics: ten days.
pub const RETENTION_MS: &str = "864000000";
pub const HOUR_MS: u64 = 3_600_000;
/// The topics whose records leave the disks of both clusters within seconds.
pub const TIERED_TOPICS: [&str; 2] = ["checker-a", "checker-transacted"];
pub const COMPACTED_TOPIC: &str = "checker-compacted";
/// The number of old groups with which an episode begins.
const FIRST_GROUPS: usize = 50;
pub const TIERED: &str =
    "--config remote.storage.enable=true --config local.retention.ms=1 --config segment.ms=4000";
const COMPACTED: &str = "--config cleanup.policy=compact --config min.cleanable.dirty.ratio=0.01 --config segment.ms=4000";

pub struct Episode<'a> {
    pub sites: [Site; 2],
    /// The site that takes writes.
    pub source: usize,
    pub sent_records: SentRecords,
    /// What the old groups have committed.
    pub offsets: Offsets,
    pub random: Random,
    /// How long health may be wrong.
    pub bound: Duration,
    pub say: &'a dyn Fn(&str),
    /// The last number that a client or a name got.
    numbered: usize,
}

impl<'a> Episode<'a> {
    pub fn start(options: &Options, folder: &Path, say: &'a dyn Fn(&str)) -> Result<Self, Finding> {
        let large = Fleet::start(&folder.join("large"), &shape(3, 4));
        let small = large.start_another(&folder.join("small"), &shape(1, 1), true);
        let mut random = Random(!options.seed);
        let mut episode = Self {
            sites: [
                Site::new("large", large, options),
                Site::new("small", small, options),
            ],
            source: usize::from(random.below(3) == 0),
            sent_records: SentRecords::default(),
            offsets: Offsets::default(),
            random,
            bound: options.bound,
            say,
            numbered: 0,
        };
        say(&format!("the source is {}", episode.source().name));
        episode.set_up()?;
        episode.write()?;
        episode.catch_up()?;
        episode.add_groups(FIRST_GROUPS)?;
        Ok(episode)
    }

    fn set_up(&mut self) -> Result<(), Finding> {
        for site in &self.sites {
            site.create_user(APPLICATION, "")?;
        }
        self.source().succeed(&format!(
            "acl add --user {APPLICATION} --producer --consumer --prefix --topic checker --group checker \
             --transactional-id checker"
        ))?;
        let tiered = format!("{TIERED} --config retention.ms={RETENTION_MS}");
        let brief = format!("--config retention.ms={HOUR_MS} --config segment.ms=4000");
        self.add_topic(TIERED_TOPICS[0], 2, RetentionRule::All, &tiered)?;
        self.add_topic(OLD_TOPIC, 4, RetentionRule::All, &brief)?
            .age_ms = 30 * HOUR_MS;
        self.add_topic(COMPACTED_TOPIC, 1, RetentionRule::LastOfKey, COMPACTED)?;
        self.add_topic(TIERED_TOPICS[1], 1, RetentionRule::Committed, &tiered)?;
        self.create_mirror(self.standby_index())?;
        self.standby().succeed(&format!("mirror wait {MIRROR}"))?;
        for site in &mut self.sites {
            site.succeed("balancer set --mode full")?;
            site.back_up()?;
        }
        let source = self.source();
        source.succeed(&format!(
            "topic alter-config {OLD_TOPIC} --set retention.ms=-1"
        ))?;
        // No command shows when the brokers have a config, but they apply changes in order.
        self.add_plain_topic()?;
        Ok(self.source().until_healthy()?)
    }

    pub fn take(&mut self, step: Step) -> Result<(), Finding> {
        (self.say)(&format!(
            "{step:?}, while the source is {}",
            self.source().name
        ));
        match step {
            Step::Faults => self.faults(),
            Step::Outage => self.outage(),
            Step::Reverse => self.reverse(),
            Step::Drill => self.drill(),
            Step::Promote => self.promote(),
            Step::Failover => self.failover(),
            Step::Staged => self.staged(),
            Step::Rights => self.rights(),
            Step::Restore => self.restore(),
            Step::Returning => self.returning(),
            Step::Snapshots => self.snapshots(),
            Step::Damage => self.damage(),
            Step::Behind => self.behind(),
            Step::Clone => self.clone_broker(),
            Step::Stale => self.stale(),
            Step::Recovery => self.recovery(),
            Step::Reset => self.reset(),
            Step::Tier => self.tier(),
            Step::Policy => self.policy(),
            Step::Groups => self.groups(),
        }?;
        for site in &self.sites {
            site.succeed("balancer set --mode full")?;
        }
        self.check_both()?;
        self.audit_groups()?;
        for site in &mut self.sites {
            if let Some(crash) = site.fleet.crashes().first() {
                return Err(format!("in {}: {crash}", site.name).into());
            }
            site.back_up()?;
        }
        Ok(())
    }

    pub fn source(&self) -> &Site {
        &self.sites[self.source]
    }

    pub fn standby(&self) -> &Site {
        &self.sites[self.standby_index()]
    }

    pub fn standby_index(&self) -> usize {
        1 - self.source
    }

    /// The large site two times out of three.
    pub fn any_site(&mut self) -> usize {
        let at = usize::from(self.random.below(3) == 0);
        (self.say)(&format!("  in {}", self.sites[at].name));
        at
    }

    pub fn new_name(&mut self, prefix: &str) -> String {
        self.numbered += 1;
        format!("{prefix}-{}", self.numbered)
    }

    /// Reserves numbers for this many producers, and returns the first.
    pub fn new_clients(&mut self, count: usize) -> usize {
        self.numbered += count;
        self.numbered - count + 1
    }

    pub fn create_mirror(&self, at: usize) -> Result<(), String> {
        let (site, source) = (&self.sites[at], self.sites[1 - at].fleet.bootstrap());
        let line = format!(
            "mirror create {MIRROR} --source {source} --credentials {MIRROR_CREDENTIALS} --topics checker* \
             --acls {TIERED}"
        );
        site.change(&line, "", &format!("/v1/mirrors/{MIRROR}"), true)
    }

    /// Creates a topic at the source, which all later rounds write to.
    pub fn add_topic(
        &mut self,
        name: &str,
        partitions: usize,
        keeps: RetentionRule,
        flags: &str,
    ) -> Result<&mut Topic, String> {
        self.source().create_topic(
            name,
            format!("--partitions {partitions} {flags}").trim_end(),
        )?;
        self.source()
            .fleet
            .wait_until_spread_within(self.source().patience);
        self.sent_records.topics.push(Topic {
            name: name.to_owned(),
            partitions,
            keeps,
            age_ms: 0,
            padding_bytes: 0,
        });
        Ok(self.newest_topic())
    }

    pub fn newest_topic(&mut self) -> &mut Topic {
        self.sent_records
            .topics
            .last_mut()
            .expect("an episode has topics")
    }

    /// A new topic with one round of records, and its name.
    pub fn add_plain_topic(&mut self) -> Result<String, Finding> {
        let name = self.new_name("checker-new");
        self.add_topic(&name, 1, RetentionRule::All, "")?;
        self.write_to_newest_topic()?;
        Ok(name)
    }

    pub fn write_to_newest_topic(&mut self) -> Result<(), Finding> {
        self.write_to(self.sent_records.topics.len() - 1, |_| Ok(()))
    }

    pub fn write(&mut self) -> Result<(), Finding> {
        self.write_during(|_| Ok(()))
    }

    /// The application writes at the source while `work` runs. After that, all its records must be acknowledged.
    pub fn write_during(
        &mut self,
        work: impl FnOnce(&mut Self) -> Result<(), Finding>,
    ) -> Result<(), Finding> {
        self.write_to(0, work)
    }

    fn write_to(
        &mut self,
        first_topic: usize,
        work: impl FnOnce(&mut Self) -> Result<(), Finding>,
    ) -> Result<(), Finding> {
        let first_client = self.new_clients(self.sent_records.topics.len() - first_topic);
        let (source, topics) = (self.source(), &self.sent_records.topics[first_topic..]);
        let client = Client::write(source, topics, first_client, source.patience);
        work(self)?;
        self.sent_records.entries.extend(client.finish_writing()?);
        Ok(())
    }
}
