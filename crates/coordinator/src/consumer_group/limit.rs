//! The limits for the size of a group.
//!
//! Invariant: a refusal names the size, the limit, and the setting that raises it.

use std::fmt;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Limit {
    Members,
    ShareMembers,
    GroupBytes,
    /// Records that have to be written together must fit into one batch.
    BatchBytes,
}

/// A size above its limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Excess {
    pub limit: Limit,
    pub size: usize,
    pub max: usize,
}

impl Limit {
    pub fn check(self, size: usize, max: usize) -> Result<(), Excess> {
        match size <= max {
            true => Ok(()),
            false => Err(Excess {
                limit: self,
                size,
                max,
            }),
        }
    }
}

impl fmt::Display for Excess {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (unit, setting) = match self.limit {
            Limit::Members => ("members", "consumer-groups.members-max"),
            Limit::ShareMembers => ("members", "consumer-groups.share-members-max"),
            Limit::GroupBytes => ("bytes", "consumer-groups.group-size-max-bytes"),
            Limit::BatchBytes => ("bytes", "max.message.bytes of __consumer_offsets"),
        };
        let Excess { size, max, .. } = self;
        write!(
            formatter,
            "{size} {unit} are needed, and {setting} allows {max}"
        )
    }
}
