//! Finds out which file system a folder is on, and what the risk is on one that is not supported.
//!
//! Invariant: only ext4 and XFS count as supported. A broker that runs on any other one logs a warning.

use std::path::Path;

use tracing::{debug, warn};

const IN_MEMORY: &str = "a restart of the machine deletes the data";
const COPY_ON_WRITE: &str = "overwriting needs free space, so a full disk stops the broker";
const MAY_IGNORE_SYNCS: &str = "it may ignore syncs";
const NOT_TESTED: &str = "it is not tested";

/// The name of each file system, and its risk.
const KNOWN: [(&str, Option<&str>); 10] = [
    ("ext4", None),
    ("XFS", None),
    ("tmpfs", Some(IN_MEMORY)),
    ("ramfs", Some(IN_MEMORY)),
    ("Btrfs", Some(COPY_ON_WRITE)),
    ("ZFS", Some(COPY_ON_WRITE)),
    ("bcachefs", Some(COPY_ON_WRITE)),
    ("overlayfs", Some("the data is deleted with its container")),
    ("NFS", Some(MAY_IGNORE_SYNCS)),
    ("FUSE", Some(MAY_IGNORE_SYNCS)),
];

/// The names of the file systems of a broker's folders, as found at its start.
#[derive(Debug, Clone)]
pub struct FileSystems {
    pub data: Option<String>,
    /// Only with `wal-dir`.
    pub wal: Option<String>,
}

impl FileSystems {
    /// Logs a warning for each folder on a file system that is not supported.
    pub fn detect_and_warn(data_dir: &Path, wal_dir: Option<&Path>) -> FileSystems {
        FileSystems {
            data: detect_and_warn_if_unsupported(data_dir),
            wal: wal_dir.and_then(detect_and_warn_if_unsupported),
        }
    }
}

/// Why the file system with this name is not supported. `None`: it is.
pub fn unsupported_reason(name: &str) -> Option<&'static str> {
    let known = KNOWN.iter().find(|(known, _)| *known == name);
    known.map_or(Some(NOT_TESTED), |(_, risk)| *risk)
}

fn detect_and_warn_if_unsupported(path: &Path) -> Option<String> {
    let folder = path.display();
    let file_system = chronik_service::data_folder::file_system_of(path)
        .inspect_err(|error| debug!(%folder, %error, "cannot find out the file system of a folder"))
        .ok()?;
    if let Some(risk) = unsupported_reason(&file_system) {
        warn!(%folder, file_system, risk, "folder is on a file system that is not supported: use ext4 or XFS");
    }
    Some(file_system)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ext4_and_xfs_are_supported() {
        assert_eq!(["ext4", "XFS"].map(unsupported_reason), [None, None]);
        assert_eq!(unsupported_reason("Btrfs"), Some(COPY_ON_WRITE));
        let unknown = chronik_os::file_system_name(Path::new("/proc")).unwrap();
        assert_eq!(
            (&*unknown, unsupported_reason(&unknown)),
            ("type 0x9fa0", Some(NOT_TESTED))
        );
    }

    #[test]
    fn a_new_folder_is_on_the_file_system_of_its_parent() {
        assert_eq!(
            detect_and_warn_if_unsupported(Path::new("/dev/shm/not/there")).as_deref(),
            Some("tmpfs")
        );
    }
}
