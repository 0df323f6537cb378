//! Records the number of commits in a file beside the database, because SQLite takes a damaged frame of its
//! write-ahead log for the end of that log, and silently drops the commits from there on.
//!
//! Invariant: the number is written after its commit is synced and before that is confirmed, so it is never too high.
//! It reaches the disk about a second later, as for a broker's WAL (docs/decisions/0032).

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::task::spawn_blocking;

use super::journal::beside;
use super::private;

pub const SUFFIX: &str = "-end";
const SYNC_DELAY: Duration = Duration::from_secs(1);

/// Writes the file, and creates it with the first number. Owned by the database's worker.
#[derive(Debug)]
pub struct End {
    path: PathBuf,
    file: Option<Arc<File>>,
    is_sync_planned: Arc<AtomicBool>,
}

impl End {
    pub fn of(database: &Path) -> Self {
        Self {
            path: beside(database, SUFFIX),
            file: None,
            is_sync_planned: Arc::default(),
        }
    }

    pub fn record(&mut self, commit_count: i64) -> io::Result<()> {
        let file = match &self.file {
            Some(file) => file.clone(),
            None => Arc::new(private::open(&self.path)?),
        };
        let is_first = self.file.replace(file.clone()).is_none();
        // The complement shows whether the number itself is damaged.
        let words = [commit_count, !commit_count].map(i64::to_be_bytes);
        file.write_all_at(words.as_flattened(), 0)?;
        if self.is_sync_planned.swap(true, Ordering::SeqCst) {
            return Ok(());
        }
        let folder = self.path.parent().filter(|_| is_first).map(Path::to_owned);
        let is_planned = self.is_sync_planned.clone();
        tokio::spawn(async move {
            tokio::time::sleep(SYNC_DELAY).await;
            is_planned.store(false, Ordering::SeqCst);
            let synced = spawn_blocking(move || {
                file.sync_data()?;
                folder.map_or(Ok(()), |folder| File::open(folder)?.sync_all())
            });
            // An older number on the disk only finds less damage.
            if let Ok(Err(error)) = synced.await {
                tracing::debug!(%error, "cannot sync the recorded end of the database");
            }
        });
        Ok(())
    }
}

/// The number of commits that `database` must have. `None` if none is recorded, or if the record is not intact.
pub fn recorded(database: &Path) -> io::Result<Option<i64>> {
    let bytes = match fs::read(beside(database, SUFFIX)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        read => read?,
    };
    let words = bytes.first_chunk::<8>().zip(bytes.last_chunk::<8>());
    Ok(words.and_then(|(count, complement)| {
        let count = i64::from_be_bytes(*count);
        (i64::from_be_bytes(*complement) == !count).then_some(count)
    }))
}
