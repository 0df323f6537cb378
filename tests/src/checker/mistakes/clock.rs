//! The time of day of one service steps, and later steps back. The machine's clock is not changed.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use super::{Incident, WHOLE_DEADLINE};
use crate::tools::build_shim;

/// Steps stay below the limits at which settings let a broker refuse timestamps, forget producers or delete records.
const STEPS_SECONDS: [i64; 5] = [-1800, -60, 60, 3600, 6 * 3600];

impl Incident<'_> {
    pub(super) fn clock_step(&mut self) -> Result<(), String> {
        let shim = self.fleet.folder().join("stepped_clock.so");
        if !shim.exists() {
            build_shim("stepped_clock", &shim, WHOLE_DEADLINE);
        }
        let clock = self.aside("clock");
        shift(&clock, 0)?;
        // All of them restart, since one that restarted alone would lead nothing.
        let role = ["broker", "broker", "controller", "gateway"][self.random.index(4)];
        let name = self.choose(role, 1).remove(0);
        self.fleet.set_path(&name, "LD_PRELOAD", &shim);
        self.fleet.set_path(&name, "CHRONIK_CLOCK", &clock);
        self.while_down(&self.fleet.names(role), |_| Ok(()))?;
        self.until_whole()?;
        for _ in 0..2 {
            let seconds = STEPS_SECONDS[self.random.index(STEPS_SECONDS.len())];
            self.note(&format!("the clock of {name} is off by {seconds} s"));
            shift(&clock, seconds)?;
            self.go_unnoticed();
        }
        shift(&clock, 0)
    }
}

/// Writes in place, because the service has mapped the file.
fn shift(clock: &Path, seconds: i64) -> Result<(), String> {
    let file = File::options()
        .create(true)
        .truncate(false)
        .write(true)
        .open(clock);
    let written = file.and_then(|file| file.write_all_at(&seconds.to_ne_bytes(), 0));
    written.map_err(|error| format!("cannot write {}: {error}", clock.display()))
}
