//! Old groups: they have committed offsets and have no members. Both clusters must keep those through every step.

use std::collections::BTreeMap;

use super::Finding;
use super::clients::Client;
use super::episode::{Episode, OLD_TOPIC};
use super::sent_records::Topic;
use crate::checker::judge::Kind;

/// By the number of a group, its offset in each partition of `OLD_TOPIC`. Numbers begin at 0 and have no gap.
pub type Offsets = BTreeMap<usize, Vec<Option<u64>>>;

const MANY_GROUPS: usize = 500;

impl Episode<'_> {
    /// Many more groups commit. While the application writes, their coordinators move and are then all restarted.
    pub fn groups(&mut self) -> Result<(), Finding> {
        self.add_groups(MANY_GROUPS)?;
        let at = self.any_site();
        self.write_during(|this| {
            for broker in this.sites[at].choose("broker", 2, &mut this.random) {
                this.check_without(at, &broker, |this| this.audit_offsets(at))?;
            }
            let site = &mut this.sites[at];
            site.kill(&site.fleet.names("broker"));
            site.start();
            this.audit_offsets(at)
        })
    }

    /// Returns when the standby has the offsets too.
    pub fn add_groups(&mut self, count: usize) -> Result<(), Finding> {
        let first = self.offsets.len();
        let committed = Client::commit(self.source(), self.old_topic(), first..first + count)?;
        self.offsets.extend(committed);
        self.audit_groups()
    }

    /// The source must have all offsets now. The standby may have to copy them first.
    pub fn audit_groups(&self) -> Result<(), Finding> {
        self.audit_offsets(self.source)?;
        let copied = || self.audit_offsets(self.standby_index());
        let copied = self
            .standby()
            .insist(|| copied().map_err(|found| found.what));
        Ok(copied?)
    }

    fn audit_offsets(&self, at: usize) -> Result<(), Finding> {
        let site = &self.sites[at];
        let found = Client::fetch_offsets(site, self.old_topic(), 0..self.offsets.len())?;
        judge_offsets(&self.offsets, &found).map_err(|what| Finding {
            kind: Kind::CommitFell,
            what: format!("in {}: {what}", site.name),
        })
    }

    fn old_topic(&self) -> &Topic {
        let mut topics = self.sent_records.topics.iter();
        let topic = topics.find(|topic| topic.name == OLD_TOPIC);
        topic.expect("every episode has it")
    }
}

fn judge_offsets(committed: &Offsets, found: &Offsets) -> Result<(), String> {
    let differs = |(group, offsets): &(&usize, &Vec<_>)| found.get(group) != Some(offsets);
    let wrong = Vec::from_iter(committed.iter().filter(differs));
    wrong.first().map_or(Ok(()), |(group, offsets)| {
        Err(format!(
            "{} of {} old groups have other offsets: group {group} has committed {offsets:?}, and has {:?}",
            wrong.len(),
            committed.len(),
            found.get(group)
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_that_is_gone_or_has_changed_is_found() {
        let with = |last| Offsets::from([(0, vec![Some(3)]), (1, vec![Some(4), last])]);
        assert_eq!(judge_offsets(&with(Some(5)), &with(Some(5))), Ok(()));
        for found in [with(None), with(Some(4)), with(Some(6))] {
            let what = judge_offsets(&with(Some(5)), &found).unwrap_err();
            assert!(what.starts_with("1 of 2 old groups"), "{what}");
        }
        assert!(judge_offsets(&with(Some(5)), &Offsets::new()).is_err());
    }
}
