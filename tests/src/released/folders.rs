//! Packs the folders of a release into `data.tar.gz`, and puts them under a cluster of today's programs.
//!
//! Invariant: the archive has no configuration, no logs and no path of the machine that recorded it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;

use super::read;
use crate::cluster::{Cluster, Options};
use crate::s3::bucket_setting;
use crate::tools::{run, run_ok};

const DEADLINE: Duration = Duration::from_secs(60);
const SERVICES: [&str; 3] = ["controller-1", "broker-1", "gateway-1"];
const BUCKET: &str = "bucket";
const WAL: &str = "wal";
/// The folder of the cluster that the mirror copies from.
pub const SOURCE: &str = "source";
/// These text files end with the path of the WAL folder.
const WAL_LINKS: [&str; 2] = [
    "wal/wal-owner",
    "broker-1/storage/wal/09999999999999999999.wal",
];

/// The bucket and the WAL folder of a cluster. They are deleted when this is dropped.
pub struct ExternalFolders(TempDir);

impl ExternalFolders {
    pub fn create() -> Self {
        let folder = temporary();
        for name in [BUCKET, WAL] {
            fs::create_dir(folder.path().join(name)).expect("the folder is writable");
        }
        Self(folder)
    }

    pub fn wal(&self) -> PathBuf {
        self.0.path().join(WAL)
    }

    pub fn bucket(&self) -> PathBuf {
        self.0.path().join(BUCKET)
    }

    pub fn with_bucket(&self, mut options: Options) -> Options {
        let url = format!("file://{}", self.bucket().display());
        options.environment.extend(bucket_setting("URL", &url));
        options
    }

    pub fn with_wal(&self, options: Options) -> Options {
        options.with_setting("CHRONIK_BROKER_WAL_DIR", self.wal().display())
    }
}

/// Packs the folders of two clusters that do not run.
pub fn pack(cluster: &Cluster, outside: &ExternalFolders, source: &Cluster, release: &Path) {
    let staged = temporary();
    let data = staged.path();
    copy(&cluster.data_dir(), &SERVICES, data);
    copy(outside.0.path(), &[BUCKET, WAL], data);
    copy(&source.data_dir(), &SERVICES, &data.join(SOURCE));
    // A broker accepts its WAL at any path that `wal-dir` names, as after mounting the disk elsewhere.
    for file in WAL_LINKS.map(|name| data.join(name)) {
        let text = read(&file).replace(&*outside.wal().to_string_lossy(), "/nonexistent/wal");
        fs::write(file, text).expect("the folder is writable");
    }
    let parent = std::env::temp_dir().join("");
    assert_eq!(files_with(data, &parent.to_string_lossy()), "");
    let mut tar = Command::new("tar");
    tar.args(["--create", "--gzip", "--sparse", "--sort=name"]);
    tar.args(["--owner=0", "--group=0", "--numeric-owner", "--file"]);
    tar.arg(release.join("data.tar.gz"));
    tar.arg("--directory").arg(data);
    run_ok(tar.args(SERVICES).args([BUCKET, WAL, SOURCE]), "", DEADLINE);
}

pub fn unpack(release: &Path) -> TempDir {
    let data = temporary();
    let mut tar = Command::new("tar");
    tar.args(["--extract", "--gzip", "--file"]);
    tar.arg(release.join("data.tar.gz"));
    run_ok(tar.arg("--directory").arg(data.path()), "", DEADLINE);
    data
}

/// Kills a cluster, and gives it unpacked data. It keeps its own ports and configuration.
pub fn replace_data(cluster: &mut Cluster, outside: Option<&ExternalFolders>, data: &Path) {
    cluster.kill_9_everything();
    let replace = |parent: &Path, name: &str| {
        fs::remove_dir_all(parent.join(name)).expect("a folder of the first start");
        fs::rename(data.join(name), parent.join(name)).expect("a folder of the release");
    };
    for name in SERVICES {
        replace(&cluster.data_dir(), name);
    }
    for name in [BUCKET, WAL] {
        if let Some(outside) = outside.filter(|_| data.join(name).exists()) {
            replace(outside.0.path(), name);
        }
    }
}

/// Starts the services without `chronik dev`, which does not pass `wal-dir` on.
pub fn start(cluster: &mut Cluster) {
    for name in SERVICES {
        cluster.start_service(name);
        cluster.wait_until_ready(name, DEADLINE);
    }
    cluster.wait_until_spread();
}

/// Starts the second broker of a cluster that has got its data from `replace_data`, on empty folders.
pub fn add_broker(cluster: &mut Cluster) {
    let (name, wal) = ("broker-2", cluster.file("wal-2"));
    fs::remove_dir_all(cluster.data_dir().join(name)).expect("a folder of the first start");
    fs::create_dir(&wal).expect("the folder is writable");
    cluster.start_service_with(name, &[("CHRONIK_BROKER_WAL_DIR", &wal.to_string_lossy())]);
    cluster.wait_until_ready(name, DEADLINE);
}

/// kill -9 of all services that `start` has started.
pub fn kill(cluster: &mut Cluster) {
    for name in SERVICES {
        cluster.kill_9(name);
    }
}

/// Where unpacked data has its WAL.
pub(super) fn wal_in(data: &Path) -> &'static str {
    if data.join(WAL).exists() {
        WAL
    } else {
        "broker-1/storage/wal"
    }
}

/// The files below `folder` that contain `text`, one on each line.
pub(super) fn files_with(folder: &Path, text: &str) -> String {
    let mut grep = Command::new("grep");
    let found = run(grep.args(["-rlF", text]).arg(folder), "", DEADLINE);
    assert_eq!(found.stderr, "");
    found.stdout
}

fn copy(from: &Path, names: &[&str], to: &Path) {
    fs::create_dir_all(to).expect("the folder is writable");
    let mut copy = Command::new("cp");
    // WAL files are preallocated with zeroes.
    copy.args(["--archive", "--sparse=always"]);
    run_ok(copy.current_dir(from).args(names).arg(to), "", DEADLINE);
}

fn temporary() -> TempDir {
    tempfile::tempdir().expect("the temporary folder is writable")
}
