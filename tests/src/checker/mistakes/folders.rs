//! Brokers that start on the wrong data folder: an empty one, an outdated one, or that of another broker.

use std::time::Duration;

use super::Incident;
use crate::checker::fleet::Fleet;
use crate::wait::{holds, measure_over};

/// How long no client writes before two disks are lost, so that the third replica gets all records.
pub(in crate::checker) const QUIET: Duration = Duration::from_secs(4);

impl Incident<'_> {
    /// The volumes of one, two or all brokers are not mounted. The operator mounts them and restarts the brokers.
    pub(super) fn empty_folders(&mut self) -> Result<(), String> {
        let count = [1, 2, usize::MAX][self.random.index(3)];
        let brokers = self.choose("broker", count);
        self.note(&format!("{brokers:?} start on empty folders"));
        self.while_down(&brokers, |this| {
            brokers
                .iter()
                .try_for_each(|broker| this.set_aside(broker, "real"))
        })?;
        self.go_unnoticed();
        self.note("the real folders come back");
        self.while_down(&brokers, |this| {
            brokers
                .iter()
                .try_for_each(|broker| this.put_back(broker, "real"))
        })
    }

    /// A broker's volume is set back to a snapshot. The cluster has to notice that by itself.
    pub(super) fn stale_folder(&mut self) -> Result<(), String> {
        let brokers = self.choose("broker", 1);
        let broker = &brokers[0];
        self.while_down(&brokers, |this| {
            this.fleet
                .copy_folder(broker, &this.aside(&format!("{broker}-stale")));
            Ok(())
        })?;
        self.until_whole()?;
        self.go_unnoticed();
        self.note(&format!(
            "{broker} starts on an outdated copy of its folder"
        ));
        self.while_down(&brokers, |this| this.put_back(broker, "stale"))
    }

    /// Two brokers get each other's volume, and must refuse to start. The operator swaps them back.
    pub(super) fn swapped_folders(&mut self) -> Result<(), String> {
        let brokers = self.choose("broker", 2);
        self.note(&format!("{brokers:?} start on each other's folder"));
        let between = self.aside("swapped");
        let swap = |fleet: &Fleet| {
            fleet.set_aside(&brokers[0], &between)?;
            fleet.put_back(&brokers[0], &fleet.data_of(&brokers[1]))?;
            fleet.put_back(&brokers[1], &between)
        };
        self.while_down(&brokers, |this| {
            swap(this.fleet)?;
            for broker in &brokers {
                let log = this.fleet.refusal_to_start(broker)?.unwrap_or_default();
                holds(
                    log.contains("belongs to broker"),
                    format!("{broker} did not refuse the folder: {log}"),
                )?;
            }
            swap(this.fleet)
        })
    }

    /// Two disks are lost for good. The operator continues their partitions from the remaining replica.
    pub(super) fn lost_disks(&mut self) -> Result<(), String> {
        let mut brokers = self.choose("broker", 2);
        if let Some(bad) = self
            .leftover_state
            .bad_disk
            .take()
            .filter(|bad| !brokers.contains(bad))
        {
            brokers[0] = bad;
        }
        self.fleet.kill(self.number, &self.fleet.names("gateway"));
        measure_over(QUIET);
        self.note(&format!("{brokers:?} lose their disks"));
        self.while_down(&brokers, |this| {
            brokers
                .iter()
                .try_for_each(|broker| this.set_aside(broker, "lost"))
        })?;
        self.go_unnoticed();
        self.follow_manual("partition recover --all --yes")
    }

    /// Moves the data folder of a service away, so that it starts empty.
    pub(super) fn set_aside(&self, name: &str, label: &str) -> Result<(), String> {
        self.fleet
            .set_aside(name, &self.aside(&format!("{name}-{label}")))
    }

    fn put_back(&self, name: &str, label: &str) -> Result<(), String> {
        self.set_aside(name, "replaced")?;
        self.fleet
            .put_back(name, &self.aside(&format!("{name}-{label}")))
    }
}
