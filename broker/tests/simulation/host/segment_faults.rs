//! Faults of single segment files on a broker's disk.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use chronik_faulty_disk::{Fault, Operation};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;

use super::Host;
use crate::trace::event;

impl Host {
    /// From now on, the process gets an error for each read of one of its segments. Returns the segment's path.
    pub fn make_unreadable(&mut self, random: &mut StdRng) -> Option<String> {
        let segments = self.segment_paths().into_iter();
        let path = segments.choose(random)?.to_str()?.to_owned();
        self.disk.inject(Fault {
            operation: Operation::Read,
            path_contains: path.clone().leak(),
            after: 0,
            error: ErrorKind::Other,
        });
        self.cannot_read = true;
        Some(path)
    }

    /// Flips one bit of a segment that has a successor.
    pub fn flip_bit(&mut self, random: &mut StdRng) {
        let mut segments = self.segment_paths();
        segments.sort();
        let sealed = segments
            .windows(2)
            .filter(|pair| pair[0].parent() == pair[1].parent());
        if let Some(pair) = sealed.choose(random) {
            self.flip_bit_in(&pair[0], random);
        }
    }

    pub fn segment_paths(&self) -> Vec<PathBuf> {
        let mut paths = self.disk.paths();
        paths.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
        paths
    }

    pub fn flip_bit_in(&mut self, path: &Path, random: &mut StdRng) {
        let mut bytes = self.disk.content(path).unwrap();
        let Some(byte) = bytes.iter_mut().choose(random) else {
            return;
        };
        *byte ^= 1 << random.random_range(0..8);
        self.disk.set_content(path, bytes);
        self.has_flipped_bit = true;
        event!("a bit flips in {} of broker {}", path.display(), self.id);
    }
}
