//! Finds out which cluster level the members support.
//!
//! Invariant: the level rises only when every controller, and every registered broker and gateway, has reported that it
//! supports the new one. A member that does not answer blocks it.

use std::collections::HashMap;
use std::time::Duration;

use chronik_proto::v1;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::cluster_level::ClusterLevel;
use futures::future::join_all;
use tonic::Status;
use uuid::Uuid;

use crate::command::Founding;
use crate::controller::Controller;
use crate::raft;

/// Processes that are remembered although the image does not have them yet. Others report again with their heartbeats.
const STARTING_MAX: usize = 100;
/// How often the first leader asks for the levels of controllers that do not answer, and the pause in between.
const FOUNDING_ATTEMPTS: usize = 10;
const FOUNDING_PAUSE: Duration = Duration::from_millis(200);

/// What a member has reported about its program.
#[derive(Clone)]
pub struct Support {
    level_max: ClusterLevel,
    build: Option<v1::Build>,
    security: Option<v1::SecurityReport>,
    rest_url: String,
    addresses: Option<v1::AddressReport>,
    offsets_topic: Option<v1::OffsetsTopic>,
}

impl Support {
    pub fn reported(level_max: u32, build: Option<v1::Build>) -> Self {
        Self {
            level_max: ClusterLevel::reported(level_max),
            build,
            security: None,
            rest_url: String::new(),
            addresses: None,
            offsets_topic: None,
        }
    }

    pub fn with_rest_url(self, rest_url: String) -> Self {
        Self { rest_url, ..self }
    }

    pub fn with_addresses(self, addresses: Option<v1::AddressReport>) -> Self {
        Self { addresses, ..self }
    }

    pub fn with_offsets_topic(self, offsets_topic: Option<v1::OffsetsTopic>) -> Self {
        Self {
            offsets_topic,
            ..self
        }
    }

    pub fn with_security(self, security: Option<v1::SecurityReport>) -> Self {
        Self { security, ..self }
    }
}

/// The report of each process of a broker or gateway, by incarnation id. Only in the leader's memory.
#[derive(Default)]
pub struct MemberLevels(HashMap<Uuid, Support>);

impl MemberLevels {
    /// Takes the level from a registration or heartbeat. Refuses a member that is too old for the cluster.
    pub fn admit(
        &mut self,
        image: &ClusterImage,
        process: Uuid,
        support: Support,
    ) -> Result<(), Status> {
        let (supported, level) = (support.level_max, image.level());
        if supported < level {
            return Err(Status::failed_precondition(format!(
                "the cluster is at level {level}, and this program supports only level {supported}: upgrade it"
            )));
        }
        if self.0.len() > 2 * (image.brokers.len() + image.gateways.len()) + STARTING_MAX {
            let known = |(_, _, process)| Some((process, self.0.remove(&process)?));
            self.0 = processes(image).filter_map(known).collect();
        }
        self.0.insert(process, support);
        Ok(())
    }

    /// By the id of each gateway that has reported. Empty for one without a REST port.
    pub fn rest_urls(&self, image: &ClusterImage) -> HashMap<String, String> {
        let gateways = image.gateways.iter();
        gateways
            .filter_map(|(id, one)| {
                Some((
                    id.clone(),
                    self.0.get(&one.incarnation_id)?.rest_url.clone(),
                ))
            })
            .collect()
    }

    /// By the id of each gateway that has reported. A release before 0.3 sends no addresses, and is pooled.
    pub fn addresses(&self, image: &ClusterImage) -> HashMap<String, v1::AddressReport> {
        let pooled = |name: &str| v1::ListenerAddresses {
            listener: name.to_owned(),
            form: "pooled".to_owned(),
            ..Default::default()
        };
        let reports = image.gateways.iter().filter_map(|(id, gateway)| {
            let sent = self.0.get(&gateway.incarnation_id)?.addresses.clone();
            let report = sent.unwrap_or_else(|| {
                let mut names =
                    Vec::from_iter(gateway.endpoints.iter().map(|one| one.listener_name()));
                names.sort_unstable();
                names.dedup();
                let listeners = names.into_iter().map(pooled).collect();
                v1::AddressReport {
                    listeners,
                    ..Default::default()
                }
            });
            Some((id.clone(), report))
        });
        reports.collect()
    }

    /// Fills in what a request for `__consumer_offsets` leaves open with the largest settings of the gateways. The
    /// topic is then the same whether a consumer or an operator needs it first.
    pub fn complete_offsets_topic(&self, image: &ClusterImage, topic: &mut v1::NewTopic) {
        let complete = |asked: &mut i32, setting: fn(v1::OffsetsTopic) -> i32| {
            let reported = image
                .gateways
                .values()
                .filter_map(|one| self.0.get(&one.incarnation_id)?.offsets_topic);
            if *asked == -1 {
                *asked = reported.map(setting).fold(-1, i32::max);
            }
        };
        complete(&mut topic.partition_count, |settings| {
            settings.partition_count
        });
        complete(&mut topic.replication_factor, |settings| {
            settings.replication_factor
        });
    }

    /// The registered brokers and gateways, each with the report of its last heartbeat.
    pub fn security(&self, image: &ClusterImage) -> Vec<v1::MemberSecurity> {
        let members = processes(image).map(|(role, id, process)| v1::MemberSecurity {
            role: role.to_owned(),
            id,
            report: self
                .0
                .get(&process)
                .and_then(|support| support.security.clone()),
        });
        members.collect()
    }
}

/// All controllers, brokers and gateways. Only the leader has the levels of the last two, which are left out while
/// `has_old_controller`.
pub async fn members(controller: &Controller) -> Vec<v1::MemberLevel> {
    let member = |role: &str, id, support: Option<Support>| v1::MemberLevel {
        role: role.to_owned(),
        id,
        level_max: support.as_ref().map(|support| support.level_max.0),
        build: support.and_then(|support| support.build),
    };
    let controllers = controller_levels(controller).await.into_iter();
    let mut members: Vec<_> = controllers
        .map(|(id, support)| member("controller", id.to_string(), support))
        .collect();
    if has_old_controller(&members) {
        return members;
    }
    let (image, levels) = (controller.image(), controller.member_levels());
    let others = processes(&image)
        .map(|(role, id, process)| member(role, id, levels.0.get(&process).cloned()));
    members.extend(others);
    members
}

/// A controller before 0.2 drops the level from the registrations and heartbeats that it forwards.
pub fn has_old_controller(members: &[v1::MemberLevel]) -> bool {
    members
        .iter()
        .any(|one| one.role == "controller" && one.level_max == Some(ClusterLevel::V0_1.0))
}

/// Why the cluster cannot rise to `level`.
pub fn blockers(members: &[v1::MemberLevel], level: ClusterLevel) -> Vec<String> {
    let blocker = |v1::MemberLevel {
                       role,
                       id,
                       level_max,
                       ..
                   }: &v1::MemberLevel| match level_max {
        None => Some(format!("{role} {id} has not reported its level: start it")),
        Some(max) if *max < level.0 => {
            Some(format!("{role} {id} supports only level {max}: upgrade it"))
        }
        Some(_) => None,
    };
    members.iter().filter_map(blocker).collect()
}

/// Role, id and incarnation id of the registered brokers and gateways.
fn processes(image: &ClusterImage) -> impl Iterator<Item = (&'static str, String, Uuid)> {
    let brokers = image
        .brokers
        .values()
        .map(|one| ("broker", one.broker_id.to_string(), one.incarnation_id));
    brokers.chain(
        image
            .gateways
            .values()
            .map(|one| ("gateway", one.gateway_id.clone(), one.incarnation_id)),
    )
}

/// A new cluster starts at the highest level that all controllers support. `None`: the cluster exists, or a controller
/// may be of a release before 0.2.
pub async fn founding(controller: &Controller) -> Option<Founding> {
    if !controller.image().cluster_id.is_empty() || controller.feed().is_held_back() {
        return None;
    }
    for _ in 0..FOUNDING_ATTEMPTS {
        let levels = controller_levels(controller).await.into_iter();
        if let Some(lowest) = levels
            .map(|(_, support)| Some(support?.level_max))
            .min()
            .flatten()
        {
            return (lowest >= ClusterLevel::V0_2).then(|| Founding {
                founding_id: Uuid::new_v4(),
                level: lowest,
            });
        }
        tokio::time::sleep(FOUNDING_PAUSE).await;
    }
    tracing::warn!(
        "a controller does not answer, so the new cluster needs `chronik cluster upgrade finalize`"
    );
    None
}

/// The report of each controller; `None` if it does not answer.
async fn controller_levels(controller: &Controller) -> Vec<(u64, Option<Support>)> {
    let own_id = controller.config().controller_id;
    let level_of = async |id| {
        if id == own_id {
            return Some(Support::reported(
                ClusterLevel::TOP.0,
                Some(chronik_client::own_build()),
            ));
        }
        let answer = raft::describe(controller.peers().channel(id)?, own_id, id)
            .await
            .ok()?;
        Some(Support::reported(answer.rules, answer.build))
    };
    let ids = controller.peers().ids();
    let levels = join_all(ids.iter().copied().map(level_of)).await;
    ids.into_iter().zip(levels).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_earlier_release_is_refused_only_after_the_level_has_risen() {
        let (mut levels, mut image) = (MemberLevels::default(), ClusterImage::default());
        levels
            .admit(&image, Uuid::nil(), Support::reported(0, None))
            .unwrap();
        image.set_level(ClusterLevel::V0_2);
        let refused = levels
            .admit(&image, Uuid::nil(), Support::reported(0, None))
            .unwrap_err();
        assert!(
            refused.message().contains("supports only level 1"),
            "{refused}"
        );
        for process in 0..1000 {
            levels
                .admit(&image, Uuid::from_u128(process), Support::reported(2, None))
                .unwrap();
        }
        assert!(levels.0.len() <= STARTING_MAX + 1);
    }

    #[test]
    fn old_and_silent_members_block_the_upgrade() {
        let members =
            [("1", Some(2)), ("2", Some(1)), ("3", None)].map(|(id, level_max)| v1::MemberLevel {
                role: "broker".to_owned(),
                id: id.to_owned(),
                level_max,
                build: None,
            });
        assert_eq!(
            blockers(&members, ClusterLevel::V0_2),
            [
                "broker 2 supports only level 1: upgrade it",
                "broker 3 has not reported its level: start it"
            ]
        );
    }
}
