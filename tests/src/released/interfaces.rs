//! Compares the recorded interfaces of a release with today's.
//!
//! Invariant: exactly the lines in the release's `removed.txt` are gone.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::{missing, read};
use crate::wait::holds;

/// The files from which `removed.txt` may list lines.
const FILES: [&str; 8] = [
    "flags.txt",
    "gateway-rest-api.txt",
    "metrics-list.txt",
    "metrics.txt",
    "proto",
    "rest-answers.txt",
    "rest-api.txt",
    "settings.txt",
];

pub struct ReleasedInterfaces {
    folder: PathBuf,
    /// Lines of the form `FILE: LINE`.
    removed: BTreeSet<String>,
}

impl ReleasedInterfaces {
    pub fn of(release: &Path) -> Self {
        let text = read(&release.join("removed.txt"));
        let lines = text
            .lines()
            .filter(|line| !line.is_empty() && !line.starts_with('#'));
        let removed = BTreeSet::from_iter(lines.map(str::to_owned));
        for line in &removed {
            let is_known = line
                .split_once(": ")
                .is_some_and(|(file, _)| FILES.contains(&file));
            assert!(
                is_known,
                "removed.txt: '{line}' must begin with one of {FILES:?} and a colon"
            );
        }
        Self {
            folder: release.to_owned(),
            removed,
        }
    }

    pub fn read(&self, file: &str) -> String {
        read(&self.folder.join(file))
    }

    pub fn is_removed(&self, file: &str, line: &str) -> bool {
        self.removed.contains(&format!("{file}: {line}"))
    }

    /// Compares the lines that stand for `file` in the release with today's.
    pub fn compare(&self, file: &str, released: &str, now: &str) -> Result<(), String> {
        let prefix = format!("{file}: ");
        let gone = missing(released, now).into_iter();
        let gone = BTreeSet::from_iter(gone.map(|line| format!("{prefix}{line}")));
        let listed = self.removed.iter().filter(|line| line.starts_with(&prefix));
        let listed = BTreeSet::from_iter(listed.cloned());
        let lines = |set: BTreeSet<String>| Vec::from_iter(set).join("\n");
        let differences = format!(
            "released, and now missing:\n{}\nin removed.txt, but still there or never released:\n{}",
            lines(&gone - &listed),
            lines(&listed - &gone)
        );
        holds(gone == listed, differences)
    }

    /// Like `compare`, but panics.
    #[track_caller]
    pub fn assert_kept(&self, file: &str, released: &str, now: &str) {
        if let Err(differences) = self.compare(file, released, now) {
            panic!("{differences}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exactly_the_listed_lines_must_be_gone() {
        let interfaces = ReleasedInterfaces {
            folder: PathBuf::new(),
            removed: ["flags.txt: b".to_owned()].into(),
        };
        for (file, released, now, is_right) in [
            ("flags.txt", "a\nb", "a\nc", true),
            ("flags.txt", "a\nb", "c", false),
            ("flags.txt", "a\nb", "a\nb", false),
            ("flags.txt", "a", "a", false),
            ("settings.txt", "a\nb", "a", false),
        ] {
            let compared = interfaces.compare(file, released, now);
            assert_eq!(compared.is_ok(), is_right, "{file}: {released:?}, {now:?}");
        }
    }
}
