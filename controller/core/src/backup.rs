//! Writes backups of the controllers' state, and makes a controller's data folder from a backup.
//!
//! Invariant: a restore makes a complete data folder or none. All controllers restored from one backup get the same
//! state, and the same backup id (`PendingRestore::base`), which they compare before forming a Raft group.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, bail};
use chronik_controller_metadata::config::Config;
use chronik_controller_metadata::db::backup::{self, BackupLabel};
use chronik_controller_metadata::db::{DbError, FILE_NAME, private};
use chronik_controller_metadata::identity::ControllerNodeId;
use chronik_controller_metadata::raft;
use chronik_controller_metadata::state::{MetadataState, PendingRestore, StateDump};
use chronik_types::clock::now_ms;
use chronik_types::stored::is_membership_resource;
use futures::future::BoxFuture;
use uuid::Uuid;

use crate::security::restores::restored_rights_warning;

/// Temporary files of a restore: the copy of the backup, and the new database.
const COPY_NAME: &str = "restore-backup.tmp";
const RESTORED_NAME: &str = "restore-database.tmp";
/// File name of a backup while it is being written into the data folder: prefix, id, suffix.
const OUTGOING_PREFIX: &str = "backup-";
const OUTGOING_SUFFIX: &str = ".tmp";

/// An open backup file that is already unlinked: nothing is left of it when it is closed.
#[derive(Debug)]
pub struct BackupFile {
    pub file: File,
    pub size_bytes: u64,
    pub backup_id: Uuid,
    pub revision: u64,
}

/// Why a backup could not be made.
#[derive(Debug, thiserror::Error)]
pub enum BackupFileError {
    #[error(transparent)]
    Db(#[from] DbError),
    #[error("{}: {source}", .path.display())]
    Io { path: PathBuf, source: io::Error },
}

/// Writes the state into a new file in `folder`, unlinks the file, and returns it open.
pub fn write_unlinked_backup<'a>(
    folder: &'a Path,
    dump: &'a StateDump,
) -> BoxFuture<'a, Result<BackupFile, BackupFileError>> {
    Box::pin(async move {
        let backup_id = Uuid::new_v4();
        let path = folder.join(format!("{OUTGOING_PREFIX}{backup_id}{OUTGOING_SUFFIX}"));
        let label = BackupLabel {
            backup_id,
            created_at_ms: now_ms(),
        };
        let written = backup::write_backup(&path, dump, &label).await;
        let opened = File::open(&path).and_then(|file| Ok((file.metadata()?.len(), file)));
        // An open file stays readable after it is removed.
        let removed = fs::remove_file(&path);
        written?;
        let io = |source| BackupFileError::Io {
            path: path.clone(),
            source,
        };
        let (size_bytes, file) = opened.map_err(io)?;
        removed.map_err(io)?;
        Ok(BackupFile {
            file,
            size_bytes,
            backup_id,
            revision: dump.revision,
        })
    })
}

/// Makes a backup from a controller's data folder, for when the controllers have no leader.
pub fn backup_from_folder(folder: &Path) -> BoxFuture<'_, anyhow::Result<BackupFile>> {
    Box::pin(async move {
        let dump = backup::read_data_folder_state(folder)
            .await
            .with_context(|| format!("cannot read the database in {}", folder.display()))?;
        Ok(write_unlinked_backup(folder, &dump).await?)
    })
}

/// Removes outgoing backups that a killed process left behind.
pub fn remove_stale_backup_files(folder: &Path) {
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let name = name.to_string_lossy();
        if name.starts_with(OUTGOING_PREFIX)
            && name.contains(OUTGOING_SUFFIX)
            && let Err(error) = fs::remove_file(entry.path())
        {
            tracing::warn!(%error, file = %entry.path().display(), "cannot remove a leftover backup file");
        }
    }
}

/// What was restored, to be reported to the operator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreSummary {
    pub cluster_id: String,
    pub backup_id: Uuid,
    pub revision: u64,
    pub topic_count: usize,
    pub warnings: Vec<String>,
}

/// Makes the data folder of a controller from a backup, or from the database of a stopped controller. A backup with
/// users or ACLs needs `revives_rights`, because it is unknown which of them were revoked after the backup.
pub fn restore<'a>(
    config: &'a Config,
    from: &'a Path,
    revives_rights: bool,
) -> BoxFuture<'a, anyhow::Result<RestoreSummary>> {
    Box::pin(async move {
        let folder = &config.data_dir;
        fs::create_dir_all(folder)
            .with_context(|| format!("cannot create {}", folder.display()))?;
        remove_unfinished_restore(folder)?;
        if let Some(name) = any_name_in_folder(folder)? {
            bail!(
                "data folder {} is not empty, it holds {name}: a restore never overwrites; move the \
                 folder away first",
                folder.display()
            );
        }
        let result = restore_into_data_dir(config, from, revives_rights).await;
        result.map_err(|error| match remove_unfinished_restore(folder) {
            Ok(()) => error,
            // The files are the copy of the backup and the unfinished database.
            Err(left) => anyhow!("{error:#}; and files are left behind: {left:#}"),
        })
    })
}

async fn restore_into_data_dir(
    config: &Config,
    from: &Path,
    revives_rights: bool,
) -> anyhow::Result<RestoreSummary> {
    let folder = &config.data_dir;
    let copy = folder.join(COPY_NAME);
    copy_owner_only(from, &copy).with_context(|| format!("cannot copy {}", from.display()))?;
    let (mut dump, label) = backup::read_backup(&copy)
        .await
        .with_context(|| format!("{} cannot be restored", from.display()))?;
    if !config.cluster_id.is_empty() && config.cluster_id != dump.cluster_id {
        let (theirs, ours) = (&dump.cluster_id, &config.cluster_id);
        bail!("the backup is from cluster {theirs}, but cluster-id is {ours}");
    }
    let state = MetadataState::try_from(dump.clone())
        .with_context(|| format!("{} cannot be restored", from.display()))?;
    let revived = restored_rights_warning(&state.image.resource_configs);
    if let Some(revived) = revived.as_ref().filter(|_| !revives_rights) {
        bail!("nothing was restored without --revive-rights, because afterwards {revived}");
    }
    let restored = RestoreSummary {
        cluster_id: dump.cluster_id.clone(),
        backup_id: label.backup_id,
        revision: dump.revision,
        topic_count: dump.topics.len(),
        warnings: Vec::from_iter(revived),
    };
    dump.pending_restore = Some(PendingRestore {
        backup_id: label.backup_id,
        backup_revision: dump.revision,
    });
    let founder_ids = founder_ids(config, &dump);
    dump.controller_leader = None;
    dump.controllers.clear();
    dump.resources
        .retain(|resource| !is_membership_resource(resource));
    let voters: BTreeSet<ControllerNodeId> = founder_ids
        .into_iter()
        .map(ControllerNodeId::founder)
        .collect();
    anyhow::ensure!(
        voters.contains(&ControllerNodeId::founder(config.controller_id)),
        "a restore founds a new group: founder-count must include this controller, or the backup if its \
         controller ids have a gap"
    );
    let database = folder.join(RESTORED_NAME);
    backup::write_restored_database(&database, &dump, &raft::restored_raft_state(&voters)?).await?;
    let synced = File::open(&database).and_then(|file| file.sync_all());
    synced.with_context(|| format!("cannot sync {}", database.display()))?;
    // Remove the copy before the database is in place: after that, an error would no
    // longer mean that nothing was restored.
    remove_database(folder, COPY_NAME)?;
    let to = folder.join(FILE_NAME);
    fs::rename(&database, &to).with_context(|| format!("cannot write {}", to.display()))?;
    let synced = File::open(folder).and_then(|folder| folder.sync_all());
    synced.context(
        "the database is in place but may not be on disk: empty the folder and restore again",
    )?;
    Ok(restored)
}

/// Reads standard input if `from` is `-`. `fs::copy` would pass on the backup's mode.
fn copy_owner_only(from: &Path, to: &Path) -> io::Result<()> {
    if from == Path::new("-") {
        return io::copy(&mut io::stdin().lock(), &mut private::open_owner_only(to)?).map(drop);
    }
    if !fs::metadata(from)?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    io::copy(&mut File::open(from)?, &mut private::open_owner_only(to)?)?;
    backup::copy_sidecar_files(from, to)
}

/// The group comes from the configuration. But `founder-count` cannot name ids with a gap, which removals leave.
fn founder_ids(config: &Config, dump: &StateDump) -> BTreeSet<u64> {
    let members = BTreeSet::from_iter(dump.controllers.iter().map(|one| one.controller_id.0));
    let has_gap = members.iter().zip(1u64..).any(|(id, next)| *id != next);
    match has_gap && !config.discovery.is_empty() {
        true => members,
        false => config.founder_ids(),
    }
}

/// Name of some entry in `folder`, if there is any. Ignores `lost+found`, which file systems create themselves.
fn any_name_in_folder(folder: &Path) -> anyhow::Result<Option<String>> {
    let entries =
        fs::read_dir(folder).with_context(|| format!("cannot read {}", folder.display()))?;
    for entry in entries {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if name != "lost+found" {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

fn remove_unfinished_restore(folder: &Path) -> anyhow::Result<()> {
    remove_database(folder, COPY_NAME)?;
    remove_database(folder, RESTORED_NAME)
}

fn remove_database(folder: &Path, name: &str) -> anyhow::Result<()> {
    for suffix in ["", "-journal", "-shm", "-end.new"]
        .into_iter()
        .chain(backup::COMPANION_SUFFIXES)
    {
        let path = folder.join(format!("{name}{suffix}"));
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(error).with_context(|| format!("cannot remove {}", path.display()));
            }
            _ => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_of_a_restore_that_was_cut_off_do_not_block_the_next() {
        let folder = tempfile::tempdir().unwrap();
        for suffix in ["", "-wal", "-end", "-end.new"] {
            fs::write(folder.path().join(format!("{COPY_NAME}{suffix}")), "").unwrap();
        }
        remove_unfinished_restore(folder.path()).unwrap();
        assert_eq!(any_name_in_folder(folder.path()).unwrap(), None);
    }
}
