//! What brokers and gateways have reported about their programs, above all the cluster level that they support.

use std::collections::HashMap;

use chronik_proto::v1;
use chronik_telemetry::log_limit::ReminderLogLimit;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::cluster_level::{BELOW_FLOOR_ADVICE, ClusterLevel};
use tonic::Status;
use uuid::Uuid;

/// Processes that are remembered although the image does not have them yet. Others report again with their heartbeats.
const STARTING_MAX: usize = 100;

/// What a member has reported about its program.
#[derive(Clone)]
pub struct MemberReport {
    pub level_max: ClusterLevel,
    pub build: Option<v1::Build>,
    security: Option<v1::SecurityReport>,
    rest_url: String,
    addresses: Option<v1::AddressReport>,
    offsets_topic: Option<v1::OffsetsTopic>,
}

impl MemberReport {
    pub fn from_reported(level_max: u32, build: Option<v1::Build>) -> Self {
        Self {
            level_max: ClusterLevel(level_max),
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
pub struct MemberReports {
    by_process: HashMap<Uuid, MemberReport>,
    refusal_reminder: ReminderLogLimit,
}

impl MemberReports {
    /// Takes the level from a registration or heartbeat. Refuses a member that is too old for the cluster.
    pub fn admit(
        &mut self,
        image: &ClusterImage,
        process: Uuid,
        member_report: MemberReport,
    ) -> Result<(), Status> {
        let (supported, level) = (member_report.level_max, image.level());
        if supported < level {
            let mut advice = "upgrade it";
            if supported < ClusterLevel::FLOOR {
                advice = BELOW_FLOOR_ADVICE;
                // Such a member may exit because of the image, before it logs the refusal.
                if self.refusal_reminder.admit_now() {
                    tracing::warn!(%supported, advice, "refused a broker or gateway of an old release");
                }
            }
            return Err(Status::failed_precondition(format!(
                "the cluster is at level {level}, and this program supports only level {supported}: {advice}"
            )));
        }
        if self.by_process.len() > 2 * (image.brokers.len() + image.gateways.len()) + STARTING_MAX {
            let known = |(_, _, process)| Some((process, self.by_process.remove(&process)?));
            self.by_process = registered_processes(image).filter_map(known).collect();
        }
        self.by_process.insert(process, member_report);
        Ok(())
    }

    pub fn process_report(&self, process: Uuid) -> Option<&MemberReport> {
        self.by_process.get(&process)
    }

    /// The REST URL of each gateway that has reported, by its id. Empty for one without a REST port.
    pub fn rest_urls(&self, image: &ClusterImage) -> HashMap<String, String> {
        let gateways = image.gateways.iter();
        gateways
            .filter_map(|(id, one)| {
                Some((
                    id.clone(),
                    self.by_process.get(&one.incarnation_id)?.rest_url.clone(),
                ))
            })
            .collect()
    }

    /// The addresses of each gateway that has reported, by its id.
    pub fn gateway_address_reports(
        &self,
        image: &ClusterImage,
    ) -> HashMap<String, v1::AddressReport> {
        let reports = image.gateways.iter().filter_map(|(id, gateway)| {
            let report = self
                .by_process
                .get(&gateway.incarnation_id)?
                .addresses
                .clone()?;
            Some((id.clone(), report))
        });
        reports.collect()
    }

    /// Fills in what a request for `__consumer_offsets` leaves open with the largest settings of the gateways. The
    /// topic is then the same whether a consumer or an operator needs it first.
    pub fn fill_offsets_topic_defaults(&self, image: &ClusterImage, topic: &mut v1::NewTopic) {
        let complete = |requested: &mut i32, setting: fn(v1::OffsetsTopic) -> i32| {
            let reported = image
                .gateways
                .values()
                .filter_map(|one| self.by_process.get(&one.incarnation_id)?.offsets_topic);
            if *requested == -1 {
                *requested = reported.map(setting).fold(-1, i32::max);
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
    pub fn security_reports(&self, image: &ClusterImage) -> Vec<v1::MemberSecurity> {
        let members = registered_processes(image).map(|(role, id, process)| v1::MemberSecurity {
            role: role.to_owned(),
            id,
            report: self
                .by_process
                .get(&process)
                .and_then(|member_report| member_report.security.clone()),
        });
        members.collect()
    }
}

/// Role, id and incarnation id of the registered brokers and gateways.
pub(crate) fn registered_processes(
    image: &ClusterImage,
) -> impl Iterator<Item = (&'static str, String, Uuid)> {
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

#[cfg(test)]
mod tests {
    use chronik_types::facts::ClusterFact;

    use super::*;

    #[test]
    fn a_member_is_refused_below_the_clusters_level() {
        let (mut levels, mut image) = (MemberReports::default(), ClusterImage::default());
        let report = |level: u32| MemberReport::from_reported(level, None);
        let floor = ClusterLevel::FLOOR.0;
        image.set_fact(ClusterFact::Level(ClusterLevel::FLOOR));
        levels.admit(&image, Uuid::nil(), report(floor)).unwrap();
        image.set_fact(ClusterFact::Level(ClusterLevel::TOP));
        for (level, advice) in [
            (0, BELOW_FLOOR_ADVICE),
            (floor - 1, BELOW_FLOOR_ADVICE),
            (floor, "upgrade it"),
        ] {
            let refused = levels.admit(&image, Uuid::nil(), report(level));
            assert!(refused.unwrap_err().message().ends_with(advice), "{level}");
        }
        for process in 0..1000 {
            levels
                .admit(
                    &image,
                    Uuid::from_u128(process),
                    report(ClusterLevel::TOP.0),
                )
                .unwrap();
        }
        assert!(levels.by_process.len() <= STARTING_MAX + 1);
    }
}
