//! Finds the programs that run the services: this one, or those of the previous release.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};

use super::process::ProcessRole;

/// The programs that run the services.
#[derive(Debug)]
pub enum ProgramSource {
    /// This program runs every service.
    Own(PathBuf),
    /// A folder with a program for each service.
    Folder(PathBuf),
}

impl ProgramSource {
    pub fn find(folder: Option<&Path>) -> anyhow::Result<Self> {
        let Some(folder) = folder else {
            let own = std::env::current_exe().context("cannot find the path of this program")?;
            return Ok(Self::Own(own));
        };
        let programs = Self::Folder(folder.to_owned());
        let roles = [
            ProcessRole::Controller,
            ProcessRole::Broker,
            ProcessRole::Gateway,
        ];
        let missing = roles.map(|role| programs.program_for(role).binary);
        if let Some(missing) = missing.iter().find(|program| !program.is_file()) {
            bail!("{} is missing; check --program-dir", missing.display());
        }
        Ok(programs)
    }

    pub fn program_for(&self, role: ProcessRole) -> ServiceProgram {
        match self {
            Self::Own(binary) => ServiceProgram {
                binary: binary.clone(),
                subcommand: Some(role.name()),
            },
            Self::Folder(folder) => ServiceProgram {
                binary: folder.join(format!("chronik-{}", role.name())),
                subcommand: None,
            },
        }
    }
}

/// The program that runs one service.
#[derive(Debug, Clone)]
pub struct ServiceProgram {
    pub binary: PathBuf,
    /// Selects the service, if the program contains all of them.
    pub subcommand: Option<&'static str>,
}

impl ServiceProgram {
    /// The command-line arguments that run the service with this configuration file.
    pub fn arguments<'a>(&self, config: &'a Path) -> Vec<&'a OsStr> {
        let subcommand = self.subcommand.map(OsStr::new);
        let config = [OsStr::new("--config"), config.as_os_str()];
        subcommand.into_iter().chain(config).collect()
    }
}
