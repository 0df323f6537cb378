//! Remembers which bytes of a file were written and are not yet on their way to the device.
//!
//! Invariant: all open handles of a file share its ranges, since another handle may fsync it than the one that wrote.

use std::collections::HashMap;
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

/// Further ranges are merged with the gaps between them.
const RANGES_MAX: usize = 64;

#[derive(Clone, Default)]
pub struct DirtyFiles(Arc<Mutex<HashMap<Arc<Path>, Weak<Dirty>>>>);

pub struct Dirty {
    files: DirtyFiles,
    path: Arc<Path>,
    ranges: Mutex<Vec<Range<u64>>>,
}

impl DirtyFiles {
    pub fn of(&self, path: &Path) -> Arc<Dirty> {
        let mut files = self.0.lock();
        files.get(path).and_then(Weak::upgrade).unwrap_or_else(|| {
            let dirty = Arc::new(Dirty {
                files: self.clone(),
                path: path.into(),
                ranges: Mutex::default(),
            });
            files.insert(dirty.path.clone(), Arc::downgrade(&dirty));
            dirty
        })
    }
}

impl Dirty {
    pub fn add(&self, bytes: Range<u64>) {
        let mut ranges = self.ranges.lock();
        let is_full = ranges.len() >= RANGES_MAX;
        match ranges.last_mut() {
            Some(last) if last.end == bytes.start || is_full => {
                *last = last.start.min(bytes.start)..last.end.max(bytes.end);
            }
            _ => ranges.push(bytes),
        }
    }

    pub fn take_below(&self, end: u64) -> Vec<Range<u64>> {
        let mut taken = Vec::new();
        self.ranges.lock().retain_mut(|range| {
            if range.start < end {
                taken.push(range.start..range.end.min(end));
                range.start = end;
            }
            range.start < range.end
        });
        taken
    }
}

impl Drop for Dirty {
    fn drop(&mut self) {
        let mut files = self.files.0.lock();
        // The file may have been opened again meanwhile.
        if files
            .get(&self.path)
            .is_some_and(|dirty| dirty.strong_count() == 0)
        {
            files.remove(&self.path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_shared_and_go_with_the_last_handle() {
        let files = DirtyFiles::default();
        let [first, second] = [(); 2].map(|()| files.of(Path::new("a")));
        for bytes in [0..2, 2..4, 6..9, 11..12] {
            first.add(bytes);
        }
        drop(first);
        assert_eq!(second.take_below(7), [0..4, 6..7]);
        assert_eq!(second.take_below(99), [7..9, 11..12]);
        drop(second);
        assert!(files.0.lock().is_empty());
    }
}
