//! Takes a controller back to a backup.

use std::path::Path;
use std::process::Command;

use super::{Cluster, START_DEADLINE};
use crate::tools::{Finished, run};

const CONTROLLER: &str = "controller-1";
const REVIVE_RIGHTS: &str = "--revive-rights";

impl Cluster {
    /// Kills the only controller, and starts it again from a backup.
    pub fn restore_controller(&mut self, backup: &Path) {
        self.kill_9(CONTROLLER);
        std::fs::remove_dir_all(self.data_dir().join(CONTROLLER)).expect("the folder exists");
        self.restore_folder(CONTROLLER, backup)
            .output_of_success("chronik controller restore");
        self.start_service(CONTROLLER);
    }

    /// Makes the data folder of a controller from a backup.
    pub fn restore_folder(&self, controller: &str, backup: &Path) -> Finished {
        let service = self.service(controller);
        let restore = || {
            let mut command = Command::new(&service.binary);
            command.args(["controller", "restore"]);
            command
        };
        let mut command = restore();
        // The program of a recorded release may lack the flag.
        let help = run(restore().arg("--help"), "", START_DEADLINE);
        if help.stdout.contains(REVIVE_RIGHTS) {
            command.arg(REVIVE_RIGHTS);
        }
        command
            .arg("--from")
            .arg(backup)
            .arg("--config")
            .arg(&service.config);
        run(&mut command, "", START_DEADLINE)
    }
}
