//! Brings a controller into the Raft group: asks its peers, and carries out what `founding` decides.
//!
//! Invariant: the decision is on disk before the controller takes part, and is never made again. A controller
//! whose database was damaged joins like one with an empty disk, but never founds a group.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{anyhow, bail};
use chronik_telemetry::metrics::RaftMetrics;
use chronik_types::backoff::Backoff;
use futures::future::BoxFuture;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tracing::{error, warn};

use crate::config::Config;
use crate::db::{Contents, Db, DbError, damage};
use crate::identity::{INCARNATION_END, Identity, NodeId};
use crate::image_feed::ImageFeed;
use crate::peers::Peers;
use crate::raft::founding::{Decision, Obstacle, decide};
use crate::raft::greeting::Round;
use crate::raft::{RaftNode, UnstartedNode};
use crate::state::PendingRestore;

/// First pause between two rounds of requests to the peers; it doubles each time. A peer that starts sends a request
/// itself, which ends the pause, so the pause only matters when something goes wrong.
const ASK_RETRY_MIN: Duration = Duration::from_millis(20);
const ASK_RETRY_MAX: Duration = Duration::from_secs(1);
/// After this time the log says what the controller waits for, and again after every `REMINDER_INTERVAL`.
pub(super) const FIRST_WARNING_AFTER: Duration = Duration::from_secs(3);
pub(super) const REMINDER_INTERVAL: Duration = Duration::from_secs(60);
const WAY_OUT: &str = "move the data folder away, and run `chronik controller restore` with a backup \
                       (docs/controllers.md)";

/// Opens the database. A damaged one is set aside for an empty one, unless there is no peer to fill that.
pub fn open_database(
    config: &Config,
    metrics: Arc<RaftMetrics>,
) -> BoxFuture<'_, anyhow::Result<(Db, Contents, JoinHandle<()>)>> {
    Box::pin(async move {
        let folder = &config.data_dir;
        let error = match Db::open(folder, metrics.clone()).await {
            Err(error @ DbError::Damaged(_)) => error,
            opened => return Ok(opened?),
        };
        if config.discovery.is_empty() && config.founder_ids().len() <= 1 {
            bail!("{error}; the settings name no other controller that could refill it: {WAY_OUT}");
        }
        let kept = damage::set_aside(folder)?;
        error!(
            %error,
            kept = %kept.display(),
            "damaged database set aside: the other controllers refill this one"
        );
        Ok(Db::open(folder, metrics).await?)
    })
}

/// A controller that is joining the group.
pub struct JoiningNode {
    config: Config,
    db: Db,
    node: RaftNode,
    /// `None` once the controller takes part.
    unstarted: Option<UnstartedNode>,
    obstacle: watch::Sender<Option<String>>,
}

impl JoiningNode {
    /// Recovers from the database. A controller takes part at once if it has no peers or took part before.
    pub fn prepare(
        config: &Config,
        peers: Peers,
        db: Db,
        contents: Contents,
    ) -> BoxFuture<'_, anyhow::Result<(Self, ImageFeed)>> {
        Box::pin(async move {
            let identity = contents.identity.clone();
            let has_raft_data = contents.has_raft_data();
            let pending = contents
                .state
                .as_ref()
                .and_then(|state| state.pending_restore.as_ref());
            let base = pending.map(PendingRestore::base).unwrap_or_default();
            let is_restored = !base.is_empty();
            let (unstarted, feed) =
                RaftNode::prepare(config, peers.clone(), db.clone(), contents, base)?;
            // Raft's first message has to name the cluster.
            peers.cluster().learn(&feed.image());
            peers.cluster().names().learn(&feed.image());
            peers.follow(&feed);
            let mut joining = Self {
                config: config.clone(),
                db,
                node: unstarted.node().clone(),
                unstarted: Some(unstarted),
                obstacle: watch::Sender::new(None),
            };
            match identity.node_id {
                Some(node_id) if node_id.controller_id() != config.controller_id => {
                    let own_id = config.controller_id;
                    bail!(
                        "the data folder belongs to controller {}, controller-id is {own_id}",
                        node_id.controller_id()
                    );
                }
                Some(_) => joining.take_part(identity).await?,
                // The data is from before controllers had disk ids: this controller took part as a founder.
                None if has_raft_data && !is_restored => {
                    let node_id = Some(NodeId::founder(config.controller_id));
                    joining
                        .decided(Identity {
                            node_id,
                            ..identity
                        })
                        .await?;
                }
                None if config.discovery.is_empty() && config.controllers.len() <= 1 => {
                    let own = joining.node.standing();
                    let decision = decide(config.controller_id, &own, &BTreeMap::new());
                    joining.act_on(decision).await?;
                }
                None => {}
            }
            Ok((joining, feed))
        })
    }

    pub fn node(&self) -> &RaftNode {
        &self.node
    }

    /// Why the controller is not ready, as long as the reason is that it is still joining.
    pub fn obstacle(&self) -> watch::Receiver<Option<String>> {
        self.obstacle.subscribe()
    }

    /// Returns only with an error.
    pub fn run(mut self) -> BoxFuture<'static, anyhow::Result<()>> {
        Box::pin(async move {
            let is_new = self.unstarted.is_some();
            if is_new {
                let decision = self.ask_until_decided().await;
                self.act_on(decision).await?;
            }
            self.obstacle.send_replace(None);
            let identity = self.node.standing().identity;
            let node_id = identity
                .node_id
                .ok_or_else(|| anyhow!("no node id was decided"))?;
            let campaign = async {
                if is_new && node_id.incarnation() == 0 {
                    self.node.campaign_first().await;
                }
            };
            let silence = Duration::from_millis(self.config.raft.election_timeout_min_ms);
            tokio::join!(campaign, self.node.stay_in_group(node_id, silence));
            Ok(())
        })
    }

    async fn ask_until_decided(&self) -> Decision {
        let began = Instant::now();
        let mut last_warning: Option<(Instant, Obstacle)> = None;
        let mut backoff = Backoff::new(ASK_RETRY_MIN, ASK_RETRY_MAX);
        let mut retry = backoff.next_delay();
        let mut missing = self.node.standing().group;
        loop {
            missing.remove(&self.config.controller_id);
            self.node.expect(missing);
            let round = self.node.greet_all().await;
            missing = self.node.standing().group;
            missing.retain(|id| !round.answers.contains_key(id));
            let is_outside = round
                .newest()
                .is_some_and(|one| !self.node.is_among(&one.members));
            self.node.presence().set_outside(is_outside);
            if is_outside {
                tokio::time::sleep(backoff.next_delay()).await;
                continue;
            }
            let obstacle = match self.decide_on(round) {
                Decision::Wait(obstacle) => obstacle,
                decided => return decided,
            };
            let why = format!("the controllers' group is not founded yet: {obstacle}");
            self.obstacle.send_replace(Some(why));
            let is_due = last_warning
                .as_ref()
                .is_none_or(|(at, known)| *known != obstacle || at.elapsed() >= REMINDER_INTERVAL);
            if is_due && began.elapsed() >= FIRST_WARNING_AFTER {
                warn_about(&obstacle);
                last_warning = Some((Instant::now(), obstacle));
            }
            tokio::select! {
                () = self.node.awaited_contact() => {}
                () = tokio::time::sleep(retry) => retry = backoff.next_delay(),
            }
        }
    }

    /// DNS can only hold a founding back. The settings name the founders, and an existing group names its members.
    fn decide_on(&self, round: Round) -> Decision {
        let (own_id, mut own) = (self.config.controller_id, self.node.standing());
        let members = round
            .newest()
            .map(|one| BTreeSet::from_iter(one.members.iter().map(|one| one.controller_id.0)));
        let mut answers = BTreeMap::from_iter(
            round
                .answers
                .into_iter()
                .map(|(id, one)| (id, one.standing)),
        );
        if let Some(members) = members {
            for standing in answers.values_mut().chain([&mut own]) {
                standing.group.clone_from(&members);
            }
        } else if !own.group.contains(&own_id) {
            return Decision::Wait(Obstacle::Undiscovered(
                "discovery finds no cluster, and founder-count excludes this controller",
            ));
        } else if own.group.len() == 1 && !round.is_complete {
            // The cluster may have grown, and this controller may have lost its disk.
            return Decision::Wait(Obstacle::Undiscovered(
                "not all addresses of discovery have answered",
            ));
        }
        answers.retain(|id, one| own.group.contains(id) || one.identity.node_id.is_some());
        decide(own_id, &own, &answers)
    }

    async fn act_on(&mut self, decision: Decision) -> anyhow::Result<()> {
        let own_id = self.config.controller_id;
        let (incarnation, founders) = match decision {
            Decision::Found(founders) => {
                if let Some(kept) = damage::kept_folder(&self.config.data_dir)? {
                    bail!(
                        "the controller's database was damaged and is kept in {}, and no other \
                         controller can refill it: {WAY_OUT}",
                        kept.display()
                    );
                }
                (0, founders)
            }
            Decision::Replace(founders) => {
                warn!(
                    "the data folder was empty and the controllers' group exists: this controller \
                     joins as a new member and replaces its former one, if it had one"
                );
                (rand::random_range(1..INCARNATION_END), founders)
            }
            Decision::Wait(obstacle) => bail!("{obstacle}"),
        };
        let node_id = NodeId::new(own_id, incarnation)
            .ok_or_else(|| anyhow!("controller-id {own_id} is out of range"))?;
        let disk_id = self.node.standing().identity.disk_id;
        self.decided(Identity {
            disk_id,
            node_id: Some(node_id),
            founders,
        })
        .await
    }

    /// Saves the identity, then takes part.
    async fn decided(&mut self, identity: Identity) -> anyhow::Result<()> {
        self.db.save_identity(identity.clone()).await?;
        self.take_part(identity).await
    }

    async fn take_part(&mut self, identity: Identity) -> anyhow::Result<()> {
        let Some(unstarted) = self.unstarted.take() else {
            return Ok(());
        };
        let is_founder = identity.node_id.is_some_and(|id| id.incarnation() == 0);
        unstarted.start(identity).await?;
        if is_founder {
            self.node.found_group(&self.config).await?;
        }
        Ok(())
    }
}

fn warn_about(obstacle: &Obstacle) {
    match obstacle {
        Obstacle::Missing(missing) => warn!(
            ?missing,
            "waiting for controllers: the group is founded once all founders have answered"
        ),
        Obstacle::Undiscovered(why) => warn!(why, "waiting for controllers"),
        Obstacle::Conflict(why) => error!(why, "the controllers' group cannot be founded"),
    }
}
