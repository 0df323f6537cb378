//! Judges the clusters' words. After "healthy", the controllers agree and clients are served. After "caught up" or a
//! switch with exit code 0, the other cluster has every acknowledged record.

use std::time::Duration;

use super::Finding;
use super::clients::Client;
use super::episode::{Episode, MIRROR};
use crate::agreement::controllers_agree;
use crate::checker::judge::Kind;
use crate::wait::quietly_within;

/// Time limit of the attempts between two responses of health. No verdict rests on them.
const BRIEF: Duration = Duration::from_secs(5);

/// Makes a finding the disproof of a word.
pub fn despite(word: &str) -> impl Fn(Finding) -> Finding {
    move |Finding { kind, what }| Finding {
        kind: Kind::FalseWord,
        what: format!("{word}, but {kind:?}: {what}"),
    }
}

/// Health may lag. It is wrong if it says "healthy" every time for `bound`, and also after a last, patient attempt,
/// while no attempt succeeds.
fn judge_health(
    bound: Duration,
    mut is_healthy: impl FnMut() -> bool,
    mut attempt: impl FnMut(Duration) -> Result<(), Finding>,
) -> Result<(), Finding> {
    let look = || if is_healthy() { attempt(BRIEF) } else { Ok(()) };
    match quietly_within(bound, look).or_else(|_| attempt(bound)) {
        Err(finding) if is_healthy() => Err(despite("health says \"healthy\"")(finding)),
        _ => Ok(()),
    }
}

impl Episode<'_> {
    /// Reads everything at a site, and compares it with the sent records.
    pub fn audit(&self, at: usize) -> Result<(), Finding> {
        self.audit_within(at, self.sites[at].patience)
    }

    fn audit_within(&self, at: usize, limit: Duration) -> Result<(), Finding> {
        let site = &self.sites[at];
        let judged = Client::read(site, &self.sent_records.topics, limit)
            .and_then(|logs| self.sent_records.judge(&logs));
        judged.map_err(|Finding { kind, what }| Finding {
            kind,
            what: format!("in {}: {what}", site.name),
        })
    }

    /// For a site that may be broken: health must say so, or the site must work. The standby must have caught up.
    pub fn expect_true_health(&self, at: usize) -> Result<(), Finding> {
        let site = &self.sites[at];
        judge_health(
            self.bound,
            || site.health().is_ok(),
            |limit| {
                let rest = site.fleet.rest();
                controllers_agree(&rest, limit)?;
                // Brokers and gateways go on serving a topic that the controllers have forgotten.
                for topic in &self.sent_records.topics {
                    rest.partitions(&topic.name)?;
                }
                self.audit_within(at, limit)
            },
        )
    }

    /// Waits for "caught up", which must be true.
    pub fn catch_up(&mut self) -> Result<(), Finding> {
        self.standby().succeed(&format!("mirror wait {MIRROR}"))?;
        self.expect_copied("`mirror wait` says \"caught up\"")
    }

    pub fn expect_copied(&mut self, word: &str) -> Result<(), Finding> {
        if let Err(finding) = self.audit(self.standby_index()) {
            // A mirror cannot copy what its source has lost.
            self.audit(self.source)?;
            return Err(despite(word)(finding));
        }
        self.sent_records.mark_as_copied();
        Ok(())
    }

    /// Both clusters must get healthy, and be so. The source takes new records, and the standby gets them.
    pub fn check_both(&mut self) -> Result<(), Finding> {
        let healthy = despite("health said \"healthy\"");
        for site in &self.sites {
            site.until_healthy()?;
            controllers_agree(&site.fleet.rest(), site.patience)
                .map_err(|why| healthy(why.into()))?;
        }
        self.write().map_err(&healthy)?;
        self.audit(self.source)?;
        self.catch_up()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// With these responses of health, and clients that are served only within `needed`.
    fn judged(responses: [bool; 2], needed: Duration) -> Option<Kind> {
        let mut responses = responses.into_iter();
        let attempt = |limit| match limit >= needed {
            true => Ok(()),
            false => Err(Finding::from("no answer".to_owned())),
        };
        let judged = judge_health(Duration::ZERO, || responses.next().unwrap(), attempt);
        judged.err().map(|finding| finding.kind)
    }

    #[test]
    fn health_is_wrong_only_if_it_stays_good_while_clients_are_not_served() {
        assert_eq!(judged([true, true], Duration::MAX), Some(Kind::FalseWord));
        assert_eq!(judged([true, false], Duration::MAX), None);
        assert_eq!(judged([false, false], Duration::MAX), None);
        assert_eq!(judged([true, true], BRIEF), None);
    }
}
