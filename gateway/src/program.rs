//! A gateway as a process: configuration, runtime, exit code.

use std::process::ExitCode;

use anyhow::Context;
use chronik_rest::console::Console;
use chronik_service::process::Program;

use crate::config::{Args, ENV_PREFIX};

/// Runs until the gateway ends or is asked to stop.
pub fn run(args: Args, console: Console) -> ExitCode {
    let check_config = args.check_config;
    let program = Program::new("chronik-gateway", ENV_PREFIX, move || args.clone().load());
    let config = match program.configure(check_config) {
        Ok(config) => config,
        Err(exit_code) => return exit_code,
    };
    program.run(config, |config, stop| async move {
        let running = Box::pin(crate::start_parts(config, console))
            .await
            .context("cannot start")?;
        running.run_until(stop).await
    })
}
