//! Controllers probe each other, to exchange their addresses and to find out whether the others can connect to them.
//!
//! Invariant: a probe changes addresses, never members. A stale name may lead to another cluster, so a controller
//! without a cluster learns only from a group that has it as a member.

use std::collections::BTreeMap;

use chronik_client::names::ADDRESS_LENGTH_MAX;
use chronik_client::rpc::{self, ServiceChannel};
use chronik_proto::v1;
use chronik_service::config::address::{AddressError, SettingAddress};
use chronik_types::cluster_image::Controller as Addresses;
use futures::future::{BoxFuture, join_all};
use tokio::time::timeout;

use super::node::RaftNode;
use super::peer_rpc::{self, DESCRIBE_TIMEOUT, PeerDescription};
use crate::identity::{CONTROLLER_ID_MAX, ControllerNodeId};

/// The value of `to_controller` if DNS has given only an address.
pub(super) const ANY_CONTROLLER: u64 = 0;

/// The responses of the other controllers to one round of probes.
pub(super) struct ProbeResults {
    pub responses: BTreeMap<u64, PeerDescription>,
    /// Every name of `discovery` has resolved, and each of its addresses has responded.
    pub is_complete: bool,
}

impl ProbeResults {
    /// The response with the newest image.
    pub fn peer_with_newest_image(&self) -> Option<&PeerDescription> {
        self.responses
            .values()
            .filter(|one| !one.members.is_empty())
            .max_by_key(|one| one.revision)
    }
}

/// Why the addresses of a controller cannot be recorded.
#[derive(Debug, thiserror::Error)]
pub enum InvalidAddresses {
    #[error("controller id {0} is not from 1 to {CONTROLLER_ID_MAX}")]
    ControllerId(u64),
    #[error("{field} has more than {ADDRESS_LENGTH_MAX} bytes")]
    TooLong { field: &'static str },
    #[error("{0}")]
    Malformed(AddressError),
}

/// Checks addresses that come from an operator or from another controller.
pub fn check_addresses(addresses: &Addresses) -> Result<(), InvalidAddresses> {
    let id = addresses.controller_id.0;
    if !(1..=CONTROLLER_ID_MAX).contains(&id) {
        return Err(InvalidAddresses::ControllerId(id));
    }
    for (field, address) in [
        ("rpc_address", &addresses.rpc_address),
        ("rest_address", &addresses.rest_address),
    ] {
        if address.len() > ADDRESS_LENGTH_MAX {
            return Err(InvalidAddresses::TooLong { field });
        }
        SettingAddress::parse_connect(field, address).map_err(InvalidAddresses::Malformed)?;
    }
    Ok(())
}

impl RaftNode {
    /// Asks controller `id` to open a connection to this one. Returns `None` if it does not respond.
    pub fn request_call_back(&self, id: u64) -> BoxFuture<'_, Option<PeerDescription>> {
        Box::pin(async move { self.probe_peer(self.peers().channel(id)?, id, true).await })
    }

    /// The revision of controller `id`, if it responds and belongs to another history.
    pub fn fetch_foreign_history_revision(&self, id: u64) -> BoxFuture<'_, Option<u64>> {
        Box::pin(async move {
            let call = peer_rpc::fetch_peer_description(
                self.peers().channel(id)?,
                self.controller_id(),
                id,
            );
            let response = call.await.ok()?;
            let (ours, theirs) = (
                self.bootstrap_state().identity,
                response.state.identity.history_id(),
            );
            ours.is_other_history(theirs.as_deref())
                .then_some(response.revision)
        })
    }

    /// Probes every controller that has an address here, and every address of `discovery`.
    pub(super) async fn probe_peers(&self) -> ProbeResults {
        let (peers, mut responses) = (self.peers(), BTreeMap::new());
        let known = peers
            .known_peer_ids()
            .into_iter()
            .map(async |id| Some((id, self.probe_peer(peers.channel(id)?, id, false).await?)));
        let found = Vec::from_iter(peers.seeds().iter().map(|seed| self.probe_seed(seed)));
        let (known, found) = tokio::join!(join_all(known), join_all(found));
        let is_complete = found.iter().flatten().all(Option::is_some);
        responses.extend(found.into_iter().flatten().chain(known).flatten());
        responses.remove(&self.controller_id());
        ProbeResults {
            responses,
            is_complete,
        }
    }

    /// Uses new connections, because a balancer may lead each one to another controller.
    async fn probe_seed(&self, seed: &str) -> Vec<Option<(u64, PeerDescription)>> {
        let cluster = self.peers().cluster();
        let Ok(Ok(socket_addresses)) =
            timeout(DESCRIBE_TIMEOUT, cluster.name_resolver().resolve(seed)).await
        else {
            return vec![None];
        };
        let probes = socket_addresses
            .into_iter()
            .map(|socket_address| async move {
                let channel = rpc::resolved_controller_channel(&socket_address, cluster).ok()?;
                let response = self.probe_peer(channel, ANY_CONTROLLER, false).await?;
                Some((
                    response.card.as_ref()?.addresses.as_ref()?.controller_id,
                    response,
                ))
            });
        join_all(probes).await
    }

    async fn probe_peer(
        &self,
        channel: ServiceChannel,
        to: u64,
        call_back: bool,
    ) -> Option<PeerDescription> {
        let request = v1::ControllerDescribeRequest {
            to_controller: to,
            from_controller: self.controller_id(),
            card: Some(self.own_announcement()),
            call_back,
            with_state_hash: false,
        };
        let response = match peer_rpc::send_describe(channel.clone(), request).await {
            Ok(response) => response,
            Err(status) => {
                tracing::debug!(
                    address = channel.address(),
                    error = status.message(),
                    "peer controller does not answer"
                );
                return None;
            }
        };
        let history = response.state.identity.history_id();
        if self
            .bootstrap_state()
            .identity
            .is_other_history(history.as_deref())
        {
            return None;
        }
        if self.peers().cluster().is_identity_known()
            || response.members.is_empty()
            || self.is_self_listed(&response.members)
        {
            let image = self.peers().image();
            for member in response
                .members
                .iter()
                .filter(|_| response.revision > image.revision)
            {
                if image.controllers.get(&member.controller_id) != Some(member) {
                    self.peers().record_addresses(member.clone(), true);
                }
            }
            self.record_peer_announcement(response.card.clone());
        }
        Some(response)
    }

    /// Whether `members` has this controller. If it found the group in DNS and has no cluster yet, its address has to
    /// match as well as its id.
    pub(super) fn is_self_listed(&self, members: &[Addresses]) -> bool {
        let (peers, own) = (self.peers(), self.peers().own_addresses());
        let id_suffices = peers.seeds().is_empty() || peers.cluster().is_identity_known();
        members.iter().any(|one| {
            one.controller_id == own.controller_id
                && (id_suffices || one.rpc_address == own.rpc_address)
        })
    }

    pub(super) async fn handle_probe(
        &self,
        request: v1::ControllerDescribeRequest,
    ) -> v1::ControllerDescription {
        let caller = request.from_controller;
        self.record_peer_announcement(request.card);
        self.record_contact(caller);
        let mut reaches_caller = None;
        // An open connection would not show whether the address still leads to the caller.
        if request.call_back
            && let Some(channel) = self.peers().with_new_connections().channel(caller)
        {
            // The call goes on even if the caller stops waiting, so that no TLS handshake is broken off.
            let call = tokio::spawn(peer_rpc::fetch_peer_description(
                channel,
                self.controller_id(),
                caller,
            ));
            reaches_caller = call.await.ok().map(|response| response.is_ok());
        }
        let hashed = match request.with_state_hash {
            true => self.state_hashes().await,
            false => [None; 2],
        };
        let [state_hash, counters_hash] = hashed.map(|own| {
            own.map(|own| v1::ControllerStateHash {
                revision: own.revision,
                hash: own.hash,
            })
        });
        v1::ControllerDescription {
            reaches_caller,
            state_hash,
            counters_hash,
            ..peer_rpc::own_description(self)
        }
    }

    pub(super) fn own_announcement(&self) -> v1::ControllerCard {
        let peers = self.peers();
        // The founders of all clusters have the same node ids.
        let node_id = self
            .bootstrap_state()
            .identity
            .node_id
            .filter(|_| peers.cluster().is_identity_known());
        v1::ControllerCard {
            addresses: Some(peers.own_addresses().into()),
            rpc_ip: peers
                .announced_ip(peers.own_addresses())
                .map(|ip| ip.to_string())
                .unwrap_or_default(),
            node_id: node_id.map(ControllerNodeId::to_raft),
            history: self.bootstrap_state().identity.history_id(),
        }
    }

    fn record_peer_announcement(&self, card: Option<v1::ControllerCard>) {
        let Some(v1::ControllerCard {
            addresses: Some(addresses),
            rpc_ip,
            node_id,
            history,
        }) = card
        else {
            return;
        };
        if self
            .bootstrap_state()
            .identity
            .is_other_history(history.as_deref())
        {
            return;
        }
        let (id, addresses) = (addresses.controller_id, Addresses::from(addresses));
        if id == self.controller_id() || check_addresses(&addresses).is_err() {
            return;
        }
        let node = node_id
            .map(ControllerNodeId::from_raft)
            .filter(|node| node.controller_id() == id);
        self.peers()
            .cluster()
            .name_resolver()
            .record_announced_ip(&addresses.rpc_address, rpc_ip.parse().ok());
        // A controller that waits to start Raft has to find voters that have moved while all were stopped.
        let is_voter = |node| match self.running_raft() {
            Some(_) => self.voters().contains(&node),
            None => self.stored_voters().contains(&node),
        };
        self.peers()
            .record_addresses(addresses, node.is_some_and(is_voter));
    }
}
