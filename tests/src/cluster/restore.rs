//! Takes the only controller of a running cluster back to a backup.

use std::path::Path;

use super::Cluster;
use crate::service::restore_controller;

const CONTROLLER: &str = "controller-1";

impl Cluster {
    pub fn restore_controller(&mut self, backup: &Path) {
        self.kill_9(CONTROLLER);
        std::fs::remove_dir_all(self.data_dir().join(CONTROLLER)).expect("the folder exists");
        let service = self.service(CONTROLLER);
        restore_controller(&service.binary, &service.config, backup)
            .output_of_success("chronik controller restore");
        self.start_service(CONTROLLER);
    }
}
