//! The addresses of the controllers, and gRPC channels to them. Each connects on first use and stays open.
//!
//! Invariant: having an address makes no controller a member. A member's address is changed only by that member with
//! its own disk, by the leader's log, or by the list in the settings.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use chronik_client::rpc::{self, OwnCluster, ServiceChannel};
use chronik_types::cluster_image::{ClusterImage, Controller as Addresses};
use chronik_types::id::ControllerId;
use chronik_types::members::MemberId;
use parking_lot::Mutex;

use crate::config::{Config, ControllerAddress};
use crate::image_feed::ImageFeed;
use crate::opaque_arc::OpaqueArc;

/// Bounds what callers can make a controller remember.
const ANNOUNCED_MAX: usize = 64;

/// Cheap to clone; clones share their channels.
#[derive(Clone)]
pub struct ControllerPeers {
    directory: OpaqueArc<AddressDirectory>,
    channels: Arc<Mutex<BTreeMap<u64, ServiceChannel>>>,
}

struct AddressDirectory {
    cluster: OwnCluster,
    own: Addresses,
    own_ip: Option<IpAddr>,
    seeds: Vec<String>,
    founder_ids: BTreeSet<u64>,
    /// The setting `controllers`.
    configured: BTreeMap<u64, Addresses>,
    feed: OnceLock<ImageFeed>,
    announced: Mutex<BTreeMap<u64, AnnouncedAddresses>>,
}

/// Addresses learned from a probe.
struct AnnouncedAddresses {
    addresses: Addresses,
    /// The addresses in the image that these override. The override ends when the image has others.
    overrides: Option<Addresses>,
}

impl ControllerPeers {
    pub fn new(config: &Config, cluster: &OwnCluster) -> Self {
        let addresses = |one: ControllerAddress| Addresses {
            controller_id: ControllerId(one.id),
            rpc_address: one.rpc_address,
            rest_address: one.rest_address,
        };
        let directory = AddressDirectory {
            cluster: cluster.clone(),
            own: addresses(config.own_address()),
            own_ip: config.rpc_advertised_ip,
            seeds: config.discovery.clone(),
            founder_ids: config.founder_ids(),
            configured: config
                .controllers
                .iter()
                .map(|one| (one.id, addresses(one.clone())))
                .collect(),
            feed: OnceLock::new(),
            announced: Mutex::default(),
        };
        Self {
            directory: OpaqueArc::new(directory),
            channels: Arc::default(),
        }
    }

    /// The same controllers, over connections of their own.
    pub fn with_new_connections(&self) -> Self {
        Self {
            directory: self.directory.clone(),
            channels: Arc::default(),
        }
    }

    pub fn attach_feed(&self, feed: &ImageFeed) {
        self.directory.feed.get_or_init(|| feed.clone());
    }

    /// The image that names the controllers. It may be below the floor, so it is not for clients.
    pub fn image(&self) -> Arc<ClusterImage> {
        self.directory
            .feed
            .get()
            .map(ImageFeed::image_for_peers)
            .unwrap_or_default()
    }

    /// The cluster that calls name.
    pub fn cluster(&self) -> &OwnCluster {
        &self.directory.cluster
    }

    pub fn own_addresses(&self) -> &Addresses {
        &self.directory.own
    }

    /// The setting `discovery`.
    pub(crate) fn seeds(&self) -> &[String] {
        &self.directory.seeds
    }

    /// The controllers that are meant to run.
    pub fn expected_controller_ids(&self) -> Vec<u64> {
        let image = self.image();
        if image.controllers.is_empty() {
            return self.directory.founder_ids.iter().copied().collect();
        }
        image.controllers.keys().map(|id| id.0).collect()
    }

    /// Every other controller that has an address here, whether or not it is a member.
    pub(crate) fn known_peer_ids(&self) -> BTreeSet<u64> {
        let mut ids = BTreeSet::from_iter(self.image().controllers.keys().map(|id| id.0));
        ids.extend(self.directory.configured.keys());
        ids.extend(self.directory.announced.lock().keys());
        ids.retain(|id| {
            *id != self.own_addresses().controller_id.0 && self.addresses(*id).is_some()
        });
        ids
    }

    pub fn addresses(&self, id: u64) -> Option<Addresses> {
        if id == self.own_addresses().controller_id.0 {
            return Some(self.own_addresses().clone());
        }
        let (image, announced) = (self.image(), self.directory.announced.lock());
        let recorded = image.controllers.get(&ControllerId(id));
        let listed = self
            .directory
            .configured
            .get(&id)
            .filter(|_| !image.was_controller_added_or_removed(ControllerId(id)));
        let announced = announced
            .get(&id)
            .filter(|announced| announced.overrides.as_ref() == recorded);
        listed
            .or(announced.map(|announced| &announced.addresses))
            .or(recorded)
            .cloned()
    }

    /// The IP address that a controller has announced last.
    pub fn announced_ip(&self, addresses: &Addresses) -> Option<IpAddr> {
        if addresses == self.own_addresses() {
            return self.directory.own_ip;
        }
        self.cluster()
            .name_resolver()
            .announced_ip(&addresses.rpc_address)
    }

    /// Whether this controller has `rpc-advertised-ip`, and the leader has yet to record it.
    pub fn has_unrecorded_ip(&self) -> bool {
        let (own, ip) = (self.own_addresses().controller_id, self.directory.own_ip);
        let announcement = self
            .image()
            .announced_ip_fact(MemberId::Controller(own), ip);
        ip.is_some() && announcement.is_some()
    }

    /// Records the addresses from a probe. Those of a member are replaced only if `is_reliable`.
    pub(crate) fn record_addresses(&self, addresses: Addresses, is_reliable: bool) {
        let (id, image) = (addresses.controller_id, self.image());
        let overrides = image.controllers.get(&id).cloned();
        let mut announced = self.directory.announced.lock();
        announced.retain(|id, announced| {
            announced.overrides.as_ref() == image.controllers.get(&ControllerId(*id))
        });
        if is_reliable || overrides.is_none() {
            if announced.len() >= ANNOUNCED_MAX {
                announced.pop_last();
            }
            announced.insert(
                id.0,
                AnnouncedAddresses {
                    addresses,
                    overrides,
                },
            );
        }
    }

    /// `None` for this controller, and for one without an address.
    pub fn channel(&self, id: u64) -> Option<ServiceChannel> {
        let address = self
            .addresses(id)
            .filter(|one| one != self.own_addresses())?
            .rpc_address;
        let mut channels = self.channels.lock();
        if channels
            .get(&id)
            .is_none_or(|channel| channel.address() != address)
        {
            channels.retain(|id, _| self.addresses(*id).is_some());
            channels.insert(
                id,
                rpc::controller_channel(&address, ControllerId(id), self.cluster()).ok()?,
            );
        }
        channels.get(&id).cloned()
    }

    /// The channels to the others among `expected_controller_ids`.
    pub(crate) fn channels(&self) -> impl Iterator<Item = (u64, ServiceChannel)> {
        self.expected_controller_ids()
            .into_iter()
            .filter_map(|id| Some((id, self.channel(id)?)))
    }
}
