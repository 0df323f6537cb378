//! Invariant: a disk never runs a replica of a partition after a later one. The earlier one would vote, and confirm
//! entries, without what it has stored.

use std::collections::BTreeMap;

use chronik_broker_replication::replica::Replica;
use chronik_types::id::{BrokerId, RaftGroupId};

use crate::host::Host;

#[derive(Default)]
pub struct LogsKeepTheirIds {
    /// The incarnation of the last replica that each broker has opened.
    latest: BTreeMap<(BrokerId, RaftGroupId), u64>,
}

impl LogsKeepTheirIds {
    pub fn opened(&mut self, host: &Host, replica: &Replica) -> Result<(), String> {
        let (id, group) = (replica.replica_id(), replica.group_id());
        let before = self.latest.insert((host.id, group), id.incarnation);
        // An earlier copy of a disk has the earlier replica's log too.
        match before > Some(id.incarnation) && !host.has_gone_back {
            true => Err(format!(
                "a log runs under an earlier id: group {group} has {id} after {before:?}"
            )),
            false => Ok(()),
        }
    }
}
