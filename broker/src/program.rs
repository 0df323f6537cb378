//! A broker as a process: configuration, runtime, exit code.

use std::process::ExitCode;

use anyhow::Context;
use chronik_service::process::ServiceRunner;

use crate::config::{Args, ENV_PREFIX};
use crate::process::storage::check_folders;
use crate::process::{BrokerEnvironment, start};

/// Runs the broker until it ends, or until a signal stops the process.
pub fn run(args: Args) -> ExitCode {
    let check_config = args.check_config;
    let load = move || args.clone().load();
    let program = ServiceRunner::new("chronik-broker", ENV_PREFIX, load);
    let config = match program.load_config(check_config) {
        Ok(config) => config,
        Err(exit_code) => return exit_code,
    };
    program.run(config, |config, stop| async move {
        check_folders(&config).context("cannot start")?;
        let started = start(config, BrokerEnvironment::default(), stop.clone());
        match started.await.context("cannot start")? {
            Some(running) => running.run_until(stop).await,
            None => Ok(()),
        }
    })
}
