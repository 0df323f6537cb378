//! Controllers that are restored from a backup older than topics, moves and replaced disks.

use super::{Incident, LeftoverState, WHOLE_DEADLINE, succeed};
use crate::checker::fleet::Fleet;
use crate::wait::{holds, quietly_within};

impl LeftoverState {
    /// Takes a backup that a later mistake may restore.
    pub fn back_up(&mut self, fleet: &Fleet) -> Result<(), String> {
        let file = fleet
            .folder()
            .join(format!("{}.backup", self.backups.len()));
        succeed(fleet, &format!("cluster backup --to {}", file.display()))?;
        self.backups.push(file);
        Ok(())
    }
}

impl Incident<'_> {
    /// The operator restores any earlier backup, then recovers the rest from the brokers.
    pub(super) fn old_backup(&mut self) -> Result<(), String> {
        let backups = &self.leftover_state.backups;
        let backup = backups[self.random.index(backups.len())].clone();
        self.note(&format!(
            "the controllers are restored from {}",
            backup.display()
        ));
        let controllers = self.fleet.names("controller");
        self.while_down(&controllers, |this| {
            controllers.iter().try_for_each(|controller| {
                this.set_aside(controller, "lost")?;
                let restored = this.fleet.restore_folder(controller, &backup);
                holds(restored.success, restored.stderr)
            })
        })?;
        let rest = self.fleet.rest();
        for id in 1..=self.fleet.names("broker").len() {
            quietly_within(WHOLE_DEADLINE, || {
                let broker = rest.get(&format!("/v1/brokers/{id}"))?;
                holds(
                    broker["fenced"] == false,
                    format!("not registered again: {broker}"),
                )
            })?;
        }
        self.go_unnoticed();
        self.follow_manual("topic recover --all --yes")?;
        self.follow_manual("group recover --all --yes")
    }
}
