//! The programs that take part in an upgrade, and how they differ.

use std::path::PathBuf;

use chronik_tests::bin_dir;
use chronik_tests::tools::cache_dir;

/// Oldest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Release {
    V0_1,
    V0_2,
    V0_3,
    V0_4,
    V0_5,
    Current,
}

impl Release {
    pub fn binary(self) -> PathBuf {
        let commit = match self {
            Self::V0_1 => "23a93f5",
            Self::V0_2 => "2a4ab0a",
            Self::V0_3 => "66bfa4e3",
            Self::V0_4 => "66078562",
            Self::V0_5 => "d8ded916",
            Self::Current => return bin_dir().join("chronik"),
        };
        let binary = cache_dir().join(format!("releases/{commit}/chronik"));
        assert!(binary.is_file(), "run scripts/build-release.sh {commit}");
        binary
    }

    pub fn version(self) -> &'static str {
        match self {
            Self::V0_1 => "0.1.0",
            Self::V0_2 => "0.2.0",
            Self::V0_3 => "0.3.0",
            Self::V0_4 => "0.4.0",
            Self::V0_5 => "0.5.0",
            Self::Current => env!("CARGO_PKG_VERSION"),
        }
    }

    /// The highest cluster level that it supports.
    pub fn level(self) -> u32 {
        match self {
            Self::V0_1 => 1,
            Self::V0_2 => 2,
            Self::V0_3 => 3,
            Self::V0_4 => 4,
            Self::V0_5 => 5,
            Self::Current => 6,
        }
    }

    /// What it logs when it exits on a folder of a higher level. A gateway has no data to protect, and starts.
    pub fn exit_reason(self, role: &str) -> Option<&'static str> {
        match (self, role) {
            (_, "gateway") => None,
            (Self::V0_1, "controller") => Some("unreadable resource"),
            // These brokers open their storage before they read the level, and an orderly stop writes a checkpoint.
            (Self::V0_1 | Self::V0_2, "broker") => {
                Some("the checkpoint was written by another version")
            }
            _ => Some("cluster level 6, which needs a later release"),
        }
    }
}
