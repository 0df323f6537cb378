//! Bootstraps a controller into the Raft group: probes its peers, and carries out what `founding` decides.
//!
//! Invariant: the decision is on disk before the controller starts Raft, and is never made again. A controller whose
//! database was damaged joins like one with an empty disk, but never founds a group. Below the floor,
//! `floor_check` has to agree before Raft starts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{anyhow, bail};
use chronik_telemetry::metrics::RaftMetrics;
use chronik_types::backoff::Backoff;
use chronik_types::cluster_level::ClusterLevel;
use futures::future::BoxFuture;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tracing::{error, warn};

use crate::config::Config;
use crate::db::{DbContents, DbError, MetadataDb, damage};
use crate::identity::{ControllerIdentity, ControllerNodeId, INCARNATION_END};
use crate::image_feed::ImageFeed;
use crate::peers::ControllerPeers;
use crate::raft::floor_check::check_floor;
use crate::raft::founding::{BootstrapBlocker, BootstrapDecision, decide_bootstrap};
use crate::raft::probe::ProbeResults;
use crate::raft::{RaftNode, UnstartedNode};
use crate::state::PendingRestore;

/// First pause between two rounds of probes; it doubles each time. A peer that starts sends a request itself, which
/// ends the pause, so the pause only matters when something goes wrong.
const PROBE_RETRY_MIN: Duration = Duration::from_millis(20);
const PROBE_RETRY_MAX: Duration = Duration::from_secs(1);
/// After this time the log says what the controller waits for, and again after every `REMINDER_INTERVAL`.
pub(super) const FIRST_WARNING_AFTER: Duration = Duration::from_secs(3);
pub(super) const REMINDER_INTERVAL: Duration = Duration::from_secs(60);
const RECOVERY_HINT: &str = "move the data folder away, and run `chronik controller restore` with a backup \
                       (docs/controllers.md)";

/// Opens the database. A damaged one is set aside for an empty one, unless there is no peer to fill that.
pub fn open_database(
    config: &Config,
    metrics: Arc<RaftMetrics>,
) -> BoxFuture<'_, anyhow::Result<(MetadataDb, DbContents, JoinHandle<()>)>> {
    Box::pin(async move {
        let folder = &config.data_dir;
        let error = match MetadataDb::open(folder, metrics.clone()).await {
            Err(error @ DbError::Damaged(_)) => error,
            opened => return Ok(opened?),
        };
        if config.discovery.is_empty() && config.founder_ids().len() <= 1 {
            bail!(
                "{error}; the settings name no other controller that could refill it: {RECOVERY_HINT}"
            );
        }
        let kept = damage::set_aside_database(folder)?;
        error!(
            %error,
            kept = %kept.display(),
            "damaged database set aside: the other controllers refill this one"
        );
        Ok(MetadataDb::open(folder, metrics).await?)
    })
}

/// A controller that is founding or joining the Raft group.
pub struct BootstrappingNode {
    config: Config,
    db: MetadataDb,
    node: RaftNode,
    feed: ImageFeed,
    /// `None` once Raft is started.
    unstarted: Option<UnstartedNode>,
    blocker: watch::Sender<Option<String>>,
}

impl BootstrappingNode {
    /// Recovers from the database. A controller starts Raft at once if it has no peers or has run it before, unless
    /// it may be below the floor.
    pub fn prepare(
        config: &Config,
        peers: ControllerPeers,
        db: MetadataDb,
        mut contents: DbContents,
    ) -> BoxFuture<'_, anyhow::Result<(Self, ImageFeed)>> {
        Box::pin(async move {
            let pending = contents
                .state
                .as_ref()
                .and_then(|state| state.pending_restore.as_ref());
            let restored_backup = pending.map(PendingRestore::name).unwrap_or_default();
            if contents.identity.node_id.is_none()
                && contents.has_raft_data()
                && restored_backup.is_empty()
            {
                // The data is from before controllers had disk ids: this controller was a founder.
                contents.identity.node_id = Some(ControllerNodeId::founder(config.controller_id));
                db.save_identity(contents.identity.clone()).await?;
            }
            let identity = contents.identity.clone();
            let (unstarted, feed) =
                RaftNode::prepare(config, peers.clone(), db.clone(), contents, restored_backup)?;
            peers.attach_feed(&feed);
            // Raft's first message has to name the cluster.
            peers.cluster().adopt_identity(&peers.image());
            peers
                .cluster()
                .name_resolver()
                .update_from_image(&peers.image());
            let image = feed.applied_image();
            let has_floor = image.level() >= ClusterLevel::FLOOR;
            let is_alone = config.discovery.is_empty() && config.controllers.len() <= 1;
            let mut joining = Self {
                config: config.clone(),
                db,
                node: unstarted.node().clone(),
                feed: feed.clone(),
                unstarted: Some(unstarted),
                blocker: watch::Sender::new(None),
            };
            match identity.node_id {
                Some(node_id) if node_id.controller_id() != config.controller_id => {
                    let own_id = config.controller_id;
                    bail!(
                        "the data folder belongs to controller {}, controller-id is {own_id}",
                        node_id.controller_id()
                    );
                }
                Some(_) if has_floor => joining.start_raft(identity).await?,
                None if is_alone && (has_floor || image.cluster_id.is_empty()) => {
                    let own = joining.node.bootstrap_state();
                    let decision = decide_bootstrap(config.controller_id, &own, &BTreeMap::new());
                    joining.apply_decision(decision).await?;
                }
                _ => {}
            }
            Ok((joining, feed))
        })
    }

    pub fn node(&self) -> &RaftNode {
        &self.node
    }

    /// Why the controller is not ready, as long as the reason is that it is still joining.
    pub fn blocker(&self) -> watch::Receiver<Option<String>> {
        self.blocker.subscribe()
    }

    /// Returns only with an error.
    pub fn run(mut self) -> BoxFuture<'static, anyhow::Result<()>> {
        Box::pin(async move {
            let stored = self.node.bootstrap_state().identity;
            let is_new = stored.node_id.is_none();
            if is_new {
                let decision = self.probe_until_decided().await?;
                self.apply_decision(decision).await?;
            } else if self.unstarted.is_some() {
                self.probe_until_floor_allows().await?;
                self.start_raft(stored).await?;
            }
            self.blocker.send_replace(None);
            let identity = self.node.bootstrap_state().identity;
            let node_id = identity
                .node_id
                .ok_or_else(|| anyhow!("no node id was decided"))?;
            let campaign = async {
                if is_new && node_id.incarnation() == 0 {
                    self.node.start_first_election().await;
                }
            };
            let contact_timeout = Duration::from_millis(self.config.raft.election_timeout_min_ms);
            tokio::join!(
                campaign,
                self.node.maintain_membership(node_id, contact_timeout)
            );
            Ok(())
        })
    }

    /// For a member whose state is below the floor.
    async fn probe_until_floor_allows(&self) -> anyhow::Result<()> {
        let mut warn_at = Instant::now() + FIRST_WARNING_AFTER;
        let mut backoff = Backoff::new(PROBE_RETRY_MIN, PROBE_RETRY_MAX);
        loop {
            let probes = self.node.probe_peers().await;
            let Some(blocker) = self.floor_blocker(&probes).await? else {
                return Ok(());
            };
            self.blocker.send_replace(Some(blocker.to_string()));
            if warn_at <= Instant::now() {
                log_blocker(&blocker);
                warn_at = Instant::now() + REMINDER_INTERVAL;
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    async fn floor_blocker(
        &self,
        probes: &ProbeResults,
    ) -> anyhow::Result<Option<BootstrapBlocker>> {
        let image = self.feed.applied_image();
        let voters = match self.node.stored_voters() {
            [] => self.config.founder_ids(),
            stored => stored.iter().map(|node| node.controller_id()).collect(),
        };
        let why = check_floor(&self.node, &image, &voters, &probes.responses).await?;
        Ok(why.map(BootstrapBlocker::BelowFloor))
    }

    async fn probe_until_decided(&self) -> anyhow::Result<BootstrapDecision> {
        let began = Instant::now();
        let mut last_warning: Option<(Instant, BootstrapBlocker)> = None;
        let mut backoff = Backoff::new(PROBE_RETRY_MIN, PROBE_RETRY_MAX);
        let mut retry = backoff.next_delay();
        let mut missing = self.node.bootstrap_state().configured_ids;
        loop {
            missing.remove(&self.config.controller_id);
            self.node.set_awaited_peers(missing);
            let probes = self.node.probe_peers().await;
            missing = self.node.bootstrap_state().configured_ids;
            missing.retain(|id| !probes.responses.contains_key(id));
            let is_non_member = probes
                .peer_with_newest_image()
                .is_some_and(|one| !self.node.is_self_listed(&one.members));
            self.node.membership_state().set_non_member(is_non_member);
            if is_non_member {
                tokio::time::sleep(backoff.next_delay()).await;
                continue;
            }
            let blocker = match self.decide_from_probes(&probes) {
                BootstrapDecision::Wait(blocker) => blocker,
                decided => match self.floor_blocker(&probes).await? {
                    Some(blocker) => blocker,
                    None => return Ok(decided),
                },
            };
            let why = format!("the controllers' group is not founded yet: {blocker}");
            self.blocker.send_replace(Some(why));
            let is_due = last_warning
                .as_ref()
                .is_none_or(|(at, known)| *known != blocker || at.elapsed() >= REMINDER_INTERVAL);
            if is_due && began.elapsed() >= FIRST_WARNING_AFTER {
                log_blocker(&blocker);
                last_warning = Some((Instant::now(), blocker));
            }
            tokio::select! {
                () = self.node.wait_for_awaited_peer() => {}
                () = tokio::time::sleep(retry) => retry = backoff.next_delay(),
            }
        }
    }

    /// The results of DNS can only delay a founding. The settings name the founders, and an existing group names its
    /// members.
    fn decide_from_probes(&self, probes: &ProbeResults) -> BootstrapDecision {
        let (own_id, mut own) = (self.config.controller_id, self.node.bootstrap_state());
        let members = probes
            .peer_with_newest_image()
            .map(|one| BTreeSet::from_iter(one.members.iter().map(|one| one.controller_id.0)));
        let mut responses = BTreeMap::from_iter(
            probes
                .responses
                .iter()
                .map(|(id, one)| (*id, one.state.clone())),
        );
        if let Some(members) = members {
            for state in responses.values_mut().chain([&mut own]) {
                state.configured_ids.clone_from(&members);
            }
        } else if !own.configured_ids.contains(&own_id) {
            return BootstrapDecision::Wait(BootstrapBlocker::NoGroupDiscovered(
                "discovery finds no cluster, and founder-count excludes this controller",
            ));
        } else if own.configured_ids.len() == 1 && !probes.is_complete {
            // The cluster may have grown, and this controller may have lost its disk.
            return BootstrapDecision::Wait(BootstrapBlocker::NoGroupDiscovered(
                "not all addresses of discovery have answered",
            ));
        }
        responses
            .retain(|id, one| own.configured_ids.contains(id) || one.identity.node_id.is_some());
        decide_bootstrap(own_id, &own, &responses)
    }

    async fn apply_decision(&mut self, decision: BootstrapDecision) -> anyhow::Result<()> {
        let own_id = self.config.controller_id;
        let (incarnation, founders) = match decision {
            BootstrapDecision::FoundGroup(founders) => {
                if let Some(kept) = damage::find_damaged_folder(&self.config.data_dir)? {
                    bail!(
                        "the controller's database was damaged and is kept in {}, and no other \
                         controller can refill it: {RECOVERY_HINT}",
                        kept.display()
                    );
                }
                (0, founders)
            }
            BootstrapDecision::JoinAsNewMember(founders) => {
                warn!(
                    "the data folder was empty and the controllers' group exists: this controller \
                     joins as a new member and replaces its former one, if it had one"
                );
                (rand::random_range(1..INCARNATION_END), founders)
            }
            BootstrapDecision::Wait(blocker) => bail!("{blocker}"),
        };
        let node_id = ControllerNodeId::new(own_id, incarnation)
            .ok_or_else(|| anyhow!("controller-id {own_id} is out of range"))?;
        let disk_id = self.node.bootstrap_state().identity.disk_id;
        let identity = ControllerIdentity {
            disk_id,
            node_id: Some(node_id),
            founders,
        };
        self.db.save_identity(identity.clone()).await?;
        self.start_raft(identity).await
    }

    async fn start_raft(&mut self, identity: ControllerIdentity) -> anyhow::Result<()> {
        let Some(unstarted) = self.unstarted.take() else {
            return Ok(());
        };
        let is_founder = identity.node_id.is_some_and(|id| id.incarnation() == 0);
        unstarted.start(identity).await?;
        if is_founder {
            self.node.initialize_membership(&self.config).await?;
        }
        Ok(())
    }
}

fn log_blocker(blocker: &BootstrapBlocker) {
    match blocker {
        BootstrapBlocker::MissingPeers(missing) => warn!(
            ?missing,
            "waiting for controllers: the group is founded once all founders have answered"
        ),
        BootstrapBlocker::NoGroupDiscovered(why) => warn!(why, "waiting for controllers"),
        BootstrapBlocker::BelowFloor(why) => warn!(why, "waiting for controllers"),
        BootstrapBlocker::Conflict(why) => error!(why, "the controllers' group cannot be founded"),
    }
}
