//! What the image records about brokers and controllers beside their names.

use std::fmt;

use crate::id::{BrokerId, ControllerId};

/// A process that other services connect to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemberId {
    Broker(BrokerId),
    Controller(ControllerId),
}

impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Broker(id) => write!(f, "broker {}", id.0),
            Self::Controller(id) => write!(f, "controller {}", id.0),
        }
    }
}
