//! A disk that returns other bytes than were written: one flipped bit, or one block of zeros, in a broker's storage.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::{fs, io};

use chronik_fuzz::Random;

use super::Incident;

const BLOCK_SIZE: usize = 4096;

/// Changes the bytes of a file at a position.
type Harm = fn(&mut [u8], usize);

pub fn flip_bit(bytes: &mut [u8], position: usize) {
    bytes[position] ^= 1 << (position % 8);
}

pub fn zero_block(bytes: &mut [u8], position: usize) {
    let block = bytes.chunks_mut(BLOCK_SIZE).nth(position / BLOCK_SIZE);
    block.expect("the position is in the file").fill(0);
}

impl Incident<'_> {
    /// The broker repairs itself, or refuses to start. Then the operator sets its folder aside and starts it empty.
    pub(super) fn damage(&mut self, harm: Harm) -> Result<(), String> {
        let chosen = self.choose("broker", 1).remove(0);
        let broker = self.leftover_state.bad_disk.get_or_insert(chosen).clone();
        // After a crash, the WAL replaces the ends of the segments, and damage there has no effect.
        if self.random.below(2) == 0 {
            self.fleet.terminate(self.number, &broker);
            self.fleet.wait_for_end(&broker);
        }
        self.while_down(std::slice::from_ref(&broker), |this| {
            let storage = this.fleet.data_of(&broker).join("storage");
            let hit = damage_a_file(&storage, harm, &mut this.random);
            this.note(&hit.map_err(|error| format!("cannot damage {broker}: {error}"))?);
            let Some(log) = this.fleet.refusal_to_start(&broker)? else {
                return Ok(());
            };
            this.note(&format!(
                "{broker} refuses its folder and starts empty: {log}"
            ));
            this.leftover_state.bad_disk = None;
            this.set_aside(&broker, "damaged")
        })
    }
}

/// Prefers the WAL and segments, the newest file and its last bytes: there, damage looks like an unfinished write.
fn damage_a_file(storage: &Path, harm: Harm, random: &mut Random) -> io::Result<String> {
    let mut by_extension = BTreeMap::new();
    collect(storage, &mut by_extension)?;
    let mut extensions: Vec<OsString> = by_extension.keys().cloned().collect();
    extensions.extend(["wal", "log"].repeat(3).into_iter().map(OsString::from));
    loop {
        let Some(files) = by_extension.get_mut(&extensions[random.index(extensions.len())]) else {
            continue;
        };
        files.sort_by_cached_key(|file| file.metadata().and_then(|found| found.modified()).ok());
        let file = &files[often_among_last(1, files.len(), random)];
        let mut bytes = fs::read(file)?;
        if let Some(last) = bytes.iter().rposition(|byte| *byte != 0) {
            let position = often_among_last(BLOCK_SIZE, last + 1, random);
            harm(&mut bytes, position);
            fs::write(file, bytes)?;
            return Ok(format!(
                "{} is damaged at {position} of {last}",
                file.display()
            ));
        }
    }
}

/// An index below `count`; half of the time one of the `last` ones.
pub fn often_among_last(last: usize, count: usize, random: &mut Random) -> usize {
    let among = [last.min(count), count][random.index(2)];
    count - 1 - random.index(among)
}

fn collect(folder: &Path, by_extension: &mut BTreeMap<OsString, Vec<PathBuf>>) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            collect(&path, by_extension)?;
        } else {
            let extension = path.extension().unwrap_or_default().to_owned();
            by_extension.entry(extension).or_default().push(path);
        }
    }
    Ok(())
}
