//! The programs that take part in an upgrade.

use std::path::PathBuf;

use chronik_tests::bin_dir;
use chronik_tests::tools::cache_dir;
use chronik_types::cluster_level::ClusterLevel;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Release {
    Previous,
    Current,
}

impl Release {
    pub(super) fn binary(self) -> PathBuf {
        match self {
            Self::Previous => binary_of("d8ded916"),
            Self::Current => bin_dir().join("chronik"),
        }
    }

    pub(super) fn version(self) -> &'static str {
        match self {
            Self::Previous => "0.5.0",
            Self::Current => env!("CARGO_PKG_VERSION"),
        }
    }

    /// The highest cluster level that it supports.
    pub(super) fn level(self) -> u32 {
        match self {
            Self::Previous => ClusterLevel::FLOOR.0,
            Self::Current => ClusterLevel::TOP.0,
        }
    }
}

pub(super) fn binary_of(commit: &str) -> PathBuf {
    let binary = cache_dir().join(format!("releases/{commit}/chronik"));
    assert!(binary.is_file(), "run scripts/build-release.sh {commit}");
    binary
}
