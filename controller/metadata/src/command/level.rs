//! The cluster level that each command needs. `Controller::propose` refuses a command above the cluster's level.
//!
//! Invariant: no match has a wildcard, so a new variant does not compile until it has a level.

use chronik_types::cluster_image::ReassignmentCause;
use chronik_types::cluster_level::{ClusterLevel, LevelGated};

use super::{Command, ReassignmentChange};
use crate::command::decision::OperatorDecision;
use crate::command::mirror::MirrorAction;

impl LevelGated for Command {
    fn needed_level(&self) -> ClusterLevel {
        match self {
            // A founding brings its own level, which all controllers support.
            Self::BecomeLeader(_)
            | Self::LocateController { .. }
            | Self::RegisterBroker(_)
            | Self::FenceBrokers { .. }
            | Self::RegisterGateway { .. }
            | Self::RemoveGateways { .. }
            | Self::CreateTopics { .. }
            | Self::DeleteTopics { .. }
            | Self::CreatePartitions { .. }
            | Self::SetTopicConfigs(_)
            | Self::AllocateProducerIds { .. }
            | Self::RaiseProducerIds { .. }
            | Self::ReportPartitions(_)
            | Self::ActivateReassignments { .. }
            | Self::SetWantedLeaders { .. }
            | Self::SetBrokerDrain { .. }
            | Self::UnregisterBroker { .. }
            | Self::SetClusterSettings { .. }
            | Self::BeginAfterRestore { .. } => ClusterLevel::FLOOR,
            Self::AlterReassignments { changes } => changes.needed_level(),
            Self::SetResourceConfigs(resource) => resource.needed_level(),
            Self::ChangeSecurity { resources, .. } => resources.needed_level(),
            Self::Decide { decision } => decision.needed_level(),
            Self::ReportRecordDeletion(_) => ClusterLevel::V0_6,
            Self::ChangeMirror(command) => command.action.needed_level(),
        }
    }
}

impl LevelGated for ReassignmentChange {
    fn needed_level(&self) -> ClusterLevel {
        use ReassignmentCause::*;
        match self.cause {
            Request | Drain | Balance | Heal | Racks | Disk | Spread => ClusterLevel::FLOOR,
        }
    }
}

impl LevelGated for OperatorDecision {
    fn needed_level(&self) -> ClusterLevel {
        match self {
            // The leader raises the level above the floor only after all members have reported the new one.
            Self::RaiseLevel(_)
            | Self::ChangeBalancer(_)
            | Self::RecoverPartitions(_)
            | Self::FinishOffsetRestores(_)
            | Self::KeepRestored(_)
            | Self::RecoverGroups(_)
            | Self::AddController(_)
            | Self::RemoveController(_)
            | Self::ResumeDeletions(_) => ClusterLevel::FLOOR,
            Self::RecoverTopics(topics) => topics
                .iter()
                .map(|topic| topic.facts.needed_level())
                .fold(ClusterLevel::FLOOR, Ord::max),
        }
    }
}

impl LevelGated for MirrorAction {
    fn needed_level(&self) -> ClusterLevel {
        match self {
            Self::Store { .. }
            | Self::Delete
            | Self::CreateTopics(_)
            | Self::CreatePartitions(_)
            | Self::SetConfigs(_) => ClusterLevel::FLOOR,
        }
    }
}
