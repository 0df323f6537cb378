//! One cluster for several checks that inject no fault, and that each use topics and groups of their own.

use std::any::type_name_of_val;
use std::panic::{AssertUnwindSafe, catch_unwind};

use chronik_tests::cluster::Cluster;

#[must_use = "only `finish` fails the test"]
pub struct SharedCluster {
    cluster: Cluster,
    failed: Vec<&'static str>,
}

impl SharedCluster {
    pub fn new(cluster: Cluster) -> Self {
        Self {
            cluster,
            failed: Vec::new(),
        }
    }

    /// If `step` panics, its name is recorded, and the later steps still run.
    pub fn run(mut self, step: impl FnOnce(&Cluster)) -> Self {
        let name = type_name_of_val(&step);
        eprintln!("step {name}");
        if catch_unwind(AssertUnwindSafe(|| step(&self.cluster))).is_err() {
            self.failed.push(name);
        }
        self
    }

    /// Fails if a step has failed, or a service has logged an error.
    pub fn finish(mut self) {
        assert!(self.failed.is_empty(), "failed steps: {:#?}", self.failed);
        self.cluster.assert_sound();
        self.cluster.stop();
    }
}
