//! Takes the only controller of a running cluster back to a backup.

use std::path::Path;

use super::{Cluster, START_DEADLINE};
use crate::program;
use crate::tools::run_ok;

const CONTROLLER: &str = "controller-1";

impl Cluster {
    pub fn restore_controller(&mut self, backup: &Path) {
        self.kill_9(CONTROLLER);
        std::fs::remove_dir_all(self.data_dir().join(CONTROLLER)).expect("the folder exists");
        let mut restore = program("chronik-controller");
        restore
            .args(["restore", "--from"])
            .arg(backup)
            .arg("--config")
            .arg(&self.service(CONTROLLER).config);
        run_ok(&mut restore, "", START_DEADLINE);
        self.start_service(CONTROLLER);
    }
}
