//! Data folders whose checkpoint was written at a level below 3.
//!
//! Release 0.2 recovers its storage before it reads the folder's level, and would delete the segments that only the WAL
//! names. Only a checkpoint of an unknown version stops it in time. Our own recovery reads any WAL with any version.

use std::path::Path;

use chronik_types::cluster_level::ClusterLevel;

use crate::checkpoint::{StorageCheckpoint, VERSION};
use crate::disk::Disk;
use crate::error::StorageOpenError;

/// Writes `checkpoint`, which was read from `dir`, again if its file has an old version. Call this before anything is
/// written to the WAL.
pub fn upgrade_checkpoint_file(
    disk: &dyn Disk,
    dir: &Path,
    checkpoint: &StorageCheckpoint,
    level: ClusterLevel,
) -> Result<(), StorageOpenError> {
    if StorageCheckpoint::read_version(disk, dir)? == VERSION {
        return Ok(());
    }
    checkpoint.write(disk, dir, level)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use chronik_faulty_disk::FaultyDisk;
    use chronik_fuzz::formats::{samples, unhex};

    use super::*;
    use crate::checkpoint::FILE_NAME;
    use crate::disk::replace_file;
    use crate::recovery::open_checkpoint;

    #[test]
    fn an_old_checkpoint_gets_the_new_version_before_the_storage_opens() {
        for name in ["checkpoint", "checkpoint with markers"] {
            let [old, new] = [1, 3].map(|level| unhex(&samples(level, name)[0]));
            let (disk, dir) = (FaultyDisk::new(), Path::new("/data"));
            disk.create_dir_all(dir).unwrap();
            replace_file(&disk, dir, FILE_NAME, &old).unwrap();
            let open = || open_checkpoint(&disk, dir, dir, dir, ClusterLevel::FLOOR);
            disk.set_capacity(Some(disk.used_bytes()));
            assert!(open().is_err());
            assert_eq!(disk.content(&dir.join(FILE_NAME)), Some(old));
            disk.set_capacity(None);
            assert_eq!(StorageCheckpoint::decode(&new), Ok(open().unwrap()));
            assert_eq!(disk.content(&dir.join(FILE_NAME)), Some(new));
        }
    }
}
