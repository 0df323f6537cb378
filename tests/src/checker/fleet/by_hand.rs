//! What an operator can do with a fleet: handle its folders, run its commands, and start a second cluster.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::{Fleet, Layout, READY_DEADLINE, Shape};
use crate::operator::Operator;
use crate::process::OwnChild;
use crate::s3;
use crate::service::{check_ready, spawn};
use crate::tools::run_ok;
use crate::wait::{holds, quietly_within};

const BIRTH_FILE: &str = "folder-birth";

impl Fleet {
    /// Starts another cluster in `folder`, on this one's bucket or without any.
    pub fn start_another(&self, folder: &Path, shape: &Shape, shares_bucket: bool) -> Self {
        let s3 = self.s3.as_ref().filter(|_| shares_bucket);
        let environment = s3.map(|s3| s3::environment(s3.address()));
        Self::start_services(
            Layout::of(folder, shape, self.secrets.clone()),
            &environment.unwrap_or_default(),
            None,
        )
    }

    pub fn data_of(&self, name: &str) -> PathBuf {
        self.data_dir().join(name)
    }

    /// Moves the data folder of a service away, so that it starts empty.
    pub fn set_aside(&self, name: &str, to: &Path) -> Result<(), String> {
        rename(&self.data_of(name), to)
    }

    /// Gives a folder to a service that has none.
    pub fn put_back(&self, name: &str, from: &Path) -> Result<(), String> {
        rename(from, &self.data_of(name))
    }

    /// Copies the data folder of a service that is down, as a snapshot of its volume does.
    pub fn copy_folder(&self, name: &str, to: &Path) {
        let mut copy = Command::new("cp");
        run_ok(
            copy.arg("-a").arg(self.data_of(name)).arg(to),
            "",
            READY_DEADLINE,
        );
    }

    /// Sets the volume of a service that is down back to a copy, which is used up. As after a snapshot of the whole
    /// disk, the folder and the file by which a broker recognizes copies keep their identity.
    pub fn roll_back(&self, name: &str, copy: &Path) -> std::io::Result<()> {
        let folder = self.data_of(name);
        for entry in std::fs::read_dir(&folder)? {
            let path = entry?.path();
            if path.is_dir() {
                std::fs::remove_dir_all(path)?;
            } else if !path.ends_with(BIRTH_FILE) {
                std::fs::remove_file(path)?;
            }
        }
        for entry in std::fs::read_dir(copy)? {
            let file = entry?.file_name();
            if file != BIRTH_FILE {
                std::fs::rename(copy.join(&file), folder.join(&file))?;
            }
        }
        Ok(())
    }

    /// Starts a second process of a broker on this folder, and returns it with its own address. It may exit.
    pub fn start_clone(&mut self, broker: &str, folder: &Path) -> (OwnChild, String) {
        let address = self.cluster.ports.pick();
        let variables = [
            ("CHRONIK_BROKER_DATA_DIR", folder.display().to_string()),
            ("CHRONIK_BROKER_RPC_LISTEN", address.clone()),
            ("CHRONIK_BROKER_RPC_ADVERTISED", address.clone()),
            ("CHRONIK_BROKER_HTTP_LISTEN", self.cluster.ports.pick()),
        ];
        let name = format!("clone-of-{broker}");
        let log = self
            .service(broker)
            .log
            .with_file_name(format!("{name}.log"));
        let child = spawn(self.command(broker).envs(variables), &log);
        self.name_in_network(&child, &name);
        (child, address)
    }

    pub fn operator(&self) -> Operator {
        // Longer than `mirror wait` takes to give up and say why.
        Operator::with_deadline(self, READY_DEADLINE * 3)
    }

    /// The address of a service's metrics, which for a controller is also that of REST.
    pub fn http_address(&self, name: &str) -> String {
        self.service(name).http.clone()
    }

    /// The page of a service's metrics.
    pub fn metrics(&self, name: &str) -> Result<String, String> {
        let page = self.http(name).text("/metrics");
        page.map_err(|why| format!("{name}: {why}"))
    }

    /// Sets the program for all later starts of a service.
    pub fn install(&mut self, name: &str, binary: &Path) {
        binary.clone_into(&mut self.cluster.service_mut(name).binary);
    }

    /// Sets an environment variable for all later starts of a service.
    pub fn set_path(&mut self, name: &str, variable: &str, path: &Path) {
        let environment = &mut self.cluster.service_mut(name).environment;
        environment.push((variable.to_owned(), path.display().to_string()));
    }

    /// Starts a service that is down, and waits until it is ready or has exited. An exit does not count as a crash:
    /// then this returns what the service has logged since its start.
    pub fn refusal_to_start(&mut self, name: &str) -> Result<Option<String>, String> {
        let logged = self.log(name).len();
        self.start_service(name);
        let http = self.quick_http(name);
        quietly_within(READY_DEADLINE, || {
            if self.reap(name).is_some() {
                return Ok(Some(self.log(name).split_off(logged)));
            }
            let ready = check_ready(&http).map(|()| None);
            ready.map_err(|why| format!("{name} neither got ready nor exited: {why}"))
        })
    }

    /// Starts a service that must exit by itself, even if it gets ready first. Returns what it has logged.
    pub fn run_until_exit(&mut self, name: &str) -> Result<String, String> {
        let logged = self.log(name).len();
        self.start_service(name);
        quietly_within(READY_DEADLINE, || {
            holds(self.reap(name).is_some(), format!("{name} has not exited"))
        })?;
        Ok(self.log(name).split_off(logged))
    }
}

fn rename(from: &Path, to: &Path) -> Result<(), String> {
    std::fs::rename(from, to).map_err(|error| format!("cannot move {}: {error}", from.display()))
}
