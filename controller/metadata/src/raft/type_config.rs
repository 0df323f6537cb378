//! openraft's type parameters for the controllers' Raft group.

use std::fmt;
use std::sync::Arc;

use chronik_telemetry::trace::TraceContext;
use openraft::impls::{BoxedErrorSource, InlineBatch, OneshotResponder, Vote, leader_id_std};

use crate::command::{Command, CommandOutcome};

/// The last field of a dated command.
const PROPOSED_MS_FIELD: &str = ",\"proposed_ms\":";

/// The controllers' Raft group. A node id names a controller and its disk
/// (`identity::NodeId`); `Peers` has the addresses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TypeConfig;

impl openraft::RaftTypeConfig for TypeConfig {
    type D = EncodedCommand;
    type R = CommandOutcome;
    type NodeId = u64;
    type Node = ();
    type Term = u64;
    // One leader per term, so that (term, index) identifies an entry.
    type LeaderId = leader_id_std::LeaderId<u64, u64>;
    type Vote = Vote<Self::LeaderId>;
    type Membership = RaftMembership;
    type MembershipEdit = openraft::ChangeMembers<u64, ()>;
    type Payload = openraft::EntryPayload<EncodedCommand, RaftMembership>;
    type Entry = openraft::alias::DefaultEntryOf<Self>;
    type AsyncRuntime = openraft::impls::TokioRuntime;
    type Responder<T>
        = OneshotResponder<Self, T>
    where
        T: openraft::OptionalSend + 'static;
    type Batch<T>
        = InlineBatch<T>
    where
        T: openraft::OptionalSend + 'static;
    type ErrorSource = BoxedErrorSource;
}

pub type LogId = openraft::alias::LogIdOf<TypeConfig>;
pub type RaftVote = openraft::alias::VoteOf<TypeConfig>;
pub type MetadataLogEntry = openraft::alias::EntryOf<TypeConfig>;
pub type RaftMembership = openraft::Membership<u64, ()>;
pub type StoredMembership = openraft::alias::StoredMembershipOf<TypeConfig>;
pub type SnapshotMeta = openraft::alias::SnapshotMetaOf<TypeConfig>;

/// How a traced proposal begins.
const TRACED_PREFIX: &str = r#"{"traceparent":""#;

/// An encoded command: encoded once by the proposer, stored and sent as it is.
#[derive(Clone, PartialEq, Eq)]
pub struct EncodedCommand(pub Arc<str>);

impl EncodedCommand {
    pub fn encode(command: &Command) -> Result<Self, serde_json::Error> {
        Ok(Self(serde_json::to_string(command)?.into()))
    }

    /// Encodes the command with the time of its events, which is then the same on a controller that applies the command
    /// hours later.
    pub fn encode_with_time(command: &Command, time_ms: i64) -> Result<Self, serde_json::Error> {
        let Self(json) = Self::encode(command)?;
        let fields = json.strip_suffix('}').expect("a command is an object");
        Ok(Self(
            format!("{fields}{PROPOSED_MS_FIELD}{time_ms}}}").into(),
        ))
    }

    /// `None` if a release before 0.2 proposed the command.
    pub fn time_ms(&self) -> Option<i64> {
        Some(split_time(&self.0)?.1)
    }

    /// The command's name, before a trace is added. Serde writes the tag first.
    pub fn name(&self) -> &str {
        self.0.split('"').nth(3).unwrap_or_default()
    }

    pub fn with_trace(self, trace: Option<&TraceContext>) -> Self {
        let Some(trace) = trace else { return self };
        Self(
            format!(
                r#"{TRACED_PREFIX}{}",{}"#,
                trace.traceparent(),
                &self.0[1..]
            )
            .into(),
        )
    }

    pub fn trace(&self) -> Option<TraceContext> {
        TraceContext::parse(self.0.strip_prefix(TRACED_PREFIX)?.split_once('"')?.0)
    }

    /// Refuses every unknown field, so the trace and the time are taken off first.
    pub fn decode(&self) -> Result<Command, serde_json::Error> {
        let traced = self
            .0
            .strip_prefix(TRACED_PREFIX)
            .and_then(|rest| rest.split_once("\","));
        let (start, rest) = traced.map_or(("", &*self.0), |(_, rest)| ("{", rest));
        let (fields, end) = split_time(rest).map_or((rest, ""), |(fields, _)| (fields, "}"));
        serde_json::from_str(&[start, fields, end].concat())
    }
}

/// The text before the time of a dated command, and that time.
fn split_time(json: &str) -> Option<(&str, i64)> {
    let (fields, time_ms) = json.strip_suffix('}')?.rsplit_once(PROPOSED_MS_FIELD)?;
    Some((fields, time_ms.parse().ok()?))
}

/// Does not print the command, because it can hold credentials.
impl fmt::Debug for EncodedCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for EncodedCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "command of {} bytes", self.0.len())
    }
}

#[cfg(test)]
mod tests {
    use chronik_proto::v1;
    use chronik_security::change::{
        SecurityActor, SecurityChange, SecurityChangeBatch, UserChange,
    };
    use chronik_security::credential::{ScramCredential, ScramMechanism};
    use chronik_types::cluster_image::ClusterImage;
    use chronik_types::cluster_level::ClusterLevel;
    use chronik_types::facts::ClusterFact;

    use super::*;

    #[test]
    fn nothing_that_carries_a_credential_prints_it() {
        let key = ScramCredential::from_salted(ScramMechanism::Sha256, 4096, b"salt", b"salted");
        let change = SecurityChange::User {
            name: "billing".to_owned(),
            change: UserChange::SetCredential(key.clone()),
        };
        let batch = SecurityChangeBatch::new(SecurityActor::controller(), vec![change]);
        let mut image = ClusterImage::default();
        image.set_fact(ClusterFact::Level(ClusterLevel::TOP));
        let resources = batch.plan(&image).resources;
        image.resource_configs.set(resources[0].clone());
        let command = Command::ChangeSecurity {
            based_on: 0,
            resources,
        };
        let proposal = EncodedCommand::encode(&command).unwrap();
        assert!(proposal.0.contains(&key.encode()));
        let data = bytes::Bytes::from(proposal.0.to_string());
        let wire = (
            v1::ChangeSecurityRequest {
                batch: batch.encode(),
                is_unverified: false,
            },
            v1::ClusterImage::from(&image),
            v1::ControllerLogEntry {
                log_id: None,
                payload: Some(v1::controller_log_entry::Payload::Command(data.clone())),
            },
            v1::ControllerSnapshotChunk { header: None, data },
        );
        let printed = format!("{:?}", (batch, image, command, proposal, wire));
        assert!(!printed.contains(&key.encode()), "{printed}");
    }
}
