//! Keeps a new data folder off file systems that lose their files with a reboot or with their container.
//!
//! Invariant: a folder that already has data is never refused, so that no running cluster stops.

use std::io;
use std::path::Path;

use anyhow::bail;

/// The environment variable for the unsafe choice. It belongs to no service's settings, so that a launcher can give it
/// to programs of any release: they reject settings that they do not know.
pub const ALLOW_VOLATILE_DATA: &str = "CHRONIK_ALLOW_VOLATILE_DATA";
const VOLATILE: [&str; 3] = ["tmpfs", "ramfs", "overlayfs"];

/// The name of the file system that a folder is on, or will be on once it is created.
pub fn file_system_of(folder: &Path) -> io::Result<String> {
    let existing = folder.ancestors().find(|folder| folder.exists());
    chronik_os::file_system_name(existing.unwrap_or(Path::new(".")))
}

/// Fails if a service would begin to keep data in one of `folders` on a volatile file system. `data` is the file or
/// folder that exists from the service's first start on.
pub fn check_new_folders<'a>(
    data: &Path,
    folders: impl IntoIterator<Item = &'a Path>,
) -> anyhow::Result<()> {
    let is_allowed = std::env::var(ALLOW_VOLATILE_DATA).is_ok_and(|value| value == "true");
    // A folder that cannot be read gets a better message from the code that opens it.
    if is_allowed || data.try_exists().unwrap_or(true) {
        return Ok(());
    }
    for folder in folders {
        if let Ok(file_system) = file_system_of(folder)
            && VOLATILE.contains(&file_system.as_str())
        {
            bail!(
                "{} is on {file_system}, which loses its files with a reboot or with its container; use a disk or a \
                 volume, or set the environment variable {ALLOW_VOLATILE_DATA}=true if the data may be lost",
                folder.display()
            );
        }
    }
    Ok(())
}
