//! A controller as a process: configuration, runtime, exit code.

use std::io::{IsTerminal as _, Write};
use std::path::Path;
use std::process::ExitCode;

use anyhow::Context;
use chronik_controller_core::backup;
use chronik_controller_metadata::config::{Args, Config, ENV_PREFIX, OfflineTask};
use chronik_controller_metadata::db::FILE_NAME;
use chronik_rest::console::ConsoleAssets;
use chronik_service::data_folder::check_new_folders;
use chronik_service::process::ServiceRunner;

/// Runs a controller until it ends or is stopped by a signal. If `args` name a task, runs that instead.
pub fn run(args: Args, console: ConsoleAssets) -> ExitCode {
    let check_config = args.check_config;
    let task = args.task.clone();
    let load = move || args.clone().load();
    let program = ServiceRunner::new("chronik-controller", ENV_PREFIX, load);
    let config = match program.load_config(check_config) {
        Ok(config) => config,
        Err(exit_code) => return exit_code,
    };
    match task {
        Some(OfflineTask::Restore {
            from,
            revive_rights,
            ..
        }) => return run_task(restore(&config, &from, revive_rights)),
        Some(OfflineTask::Backup { .. }) => return run_task(back_up(&config)),
        None => {}
    }
    program.run(config, |config, stop| async move {
        check_folder(&config).context("cannot start")?;
        let running = crate::start(config, console)
            .await
            .context("cannot start")?;
        running.run_until(stop).await
    })
}

/// Fails if a new database would be on a volatile file system.
fn check_folder(config: &Config) -> anyhow::Result<()> {
    let folder = config.data_dir.as_path();
    check_new_folders(&folder.join(FILE_NAME), [folder])
}

/// Tasks print their result instead of logging it, because an operator waits for it.
fn run_task(task: impl Future<Output = anyhow::Result<()>>) -> ExitCode {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let done = runtime
        .context("cannot start the async runtime")
        .and_then(|runtime| runtime.block_on(task));
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "chronik-controller: {error:#}");
            ExitCode::FAILURE
        }
    }
}

async fn restore(config: &Config, from: &Path, revives_rights: bool) -> anyhow::Result<()> {
    check_folder(config)?;
    let restored = backup::restore(config, from, revives_rights).await?;
    let text = format!(
        "controller {} has cluster {} at revision {} in {}: {} topics, from backup {}.\n\
         Restore the other controllers from the same file, then start all of them.\n",
        config.controller_id,
        restored.cluster_id,
        restored.revision,
        config.data_dir.display(),
        restored.topic_count,
        restored.backup_id,
    );
    // The restore has succeeded, even if its result cannot be printed.
    let _ = std::io::stdout().write_all(text.as_bytes());
    for warning in restored.warnings {
        let _ = writeln!(std::io::stderr(), "warning: {warning}");
    }
    Ok(())
}

async fn back_up(config: &Config) -> anyhow::Result<()> {
    let mut out = std::io::stdout();
    anyhow::ensure!(
        !out.is_terminal(),
        "a backup is binary: redirect standard output to a file"
    );
    let mut outgoing = backup::backup_from_folder(&config.data_dir).await?;
    let written = std::io::copy(&mut outgoing.file, &mut out).and_then(|_| out.flush());
    written.context("cannot write the backup")?;
    let (backup_id, revision) = (outgoing.backup_id, outgoing.revision);
    let _ = writeln!(
        std::io::stderr(),
        "backup {backup_id} has revision {revision}"
    );
    Ok(())
}
