//! The only health check of a broker that sends heartbeats: is it reachable, does its disk work, and has it free space?
//! Health and `may-stop` apply it to the brokers' reports. Placement, healing and drains apply it to the samples. Pure.
//!
//! Invariant: a fault only steers where replicas go, and refuses no topic. Late responses of a process that has
//! responded before are no fault, and neither is the silence of most brokers, which points at this controller.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use chronik_proto::v1;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::id::BrokerId;
use uuid::Uuid;

/// A broker is unreachable once every call for a sample has been refused for this long.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// Why a broker is not healthy, the worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum BrokerFault {
    Unreachable,
    FolderMissing,
    DiskStuck,
    DiskFull,
}

/// Live brokers without an entry are healthy.
pub type BrokerFaults = BTreeMap<BrokerId, BrokerFault>;

/// What a series of samples shows. Each sample has its own.
#[derive(Debug, Clone, Default)]
pub struct BrokerHealthTracker(BTreeMap<BrokerId, BrokerHealthState>);

#[derive(Debug, Clone, Copy)]
struct BrokerHealthState {
    incarnation_id: Uuid,
    fault: Option<BrokerFault>,
    has_responded: bool,
    /// When the first of the samples began that the broker has missed in a row.
    silent_since: Option<Instant>,
}

impl BrokerFault {
    /// All faults of one disk.
    pub fn disk_faults(disk: &v1::DiskHealth) -> Vec<Self> {
        let all = [
            (Self::FolderMissing, disk.is_missing),
            (Self::DiskStuck, disk.is_stuck && !disk.is_missing),
            (Self::DiskFull, disk.is_full),
        ];
        all.into_iter()
            .filter_map(|(fault, is_found)| is_found.then_some(fault))
            .collect()
    }

    /// The worst fault of a broker's disks.
    pub fn worst_disk_fault<'a>(disks: impl Iterator<Item = &'a v1::DiskHealth>) -> Option<Self> {
        disks.flat_map(Self::disk_faults).min()
    }

    /// Whether the broker counts as down. One with a full disk still serves what it has, and is relieved instead.
    pub(crate) fn is_failure(self) -> bool {
        self != Self::DiskFull
    }

    pub fn describe(self) -> &'static str {
        match self {
            Self::Unreachable => "it does not answer at its `rpc-advertised` address",
            Self::FolderMissing => "its folder has vanished",
            Self::DiskStuck => "its disk hangs",
            Self::DiskFull => "its disk is full",
        }
    }
}

impl BrokerHealthTracker {
    /// The health after one more sample. `responses` has the brokers that responded, with the fault of their disks.
    pub fn with_sample(
        &self,
        image: &ClusterImage,
        responses: &BTreeMap<BrokerId, Option<BrokerFault>>,
        begun: Instant,
    ) -> Self {
        let live = Vec::from_iter(image.brokers.values().filter(|broker| !broker.fenced));
        let silence_counts = 2 * responses.len() >= live.len();
        let mut all = BTreeMap::new();
        for broker in live {
            let (id, incarnation_id) = (broker.broker_id, broker.incarnation_id);
            let known = self.0.get(&id).copied();
            let known = known.filter(|known| known.incarnation_id == incarnation_id);
            let mut state = BrokerHealthState {
                incarnation_id,
                fault: known.and_then(|known| known.fault),
                has_responded: known.is_some_and(|known| known.has_responded),
                silent_since: None,
            };
            if let Some(fault) = responses.get(&id) {
                (state.fault, state.has_responded) = (*fault, true);
            } else if silence_counts {
                let since = known.and_then(|known| known.silent_since).unwrap_or(begun);
                state.silent_since = Some(since);
                if begun.saturating_duration_since(since) >= SILENCE_MAX {
                    state.fault = Some(BrokerFault::Unreachable);
                }
            }
            all.insert(id, state);
        }
        Self(all)
    }

    /// Does not count brokers that were only late as unreachable, because healing would add to their load. An address
    /// that drops all packets looks late too, but has never responded.
    pub(crate) fn excuse_late_brokers(&mut self, late: &[BrokerId]) {
        for id in late {
            if let Some(state) = self.0.get_mut(id).filter(|one| one.has_responded) {
                state.silent_since = None;
                state.fault = state
                    .fault
                    .filter(|fault| *fault != BrokerFault::Unreachable);
            }
        }
    }

    /// The faults of the processes that are live in `image`, which may be newer than the sample.
    pub(crate) fn faults(&self, image: &ClusterImage) -> BrokerFaults {
        let faults = self.0.iter().filter_map(|(id, state)| {
            let broker = image.brokers.get(id)?;
            let is_same = !broker.fenced && broker.incarnation_id == state.incarnation_id;
            Some((*id, state.fault.filter(|_| is_same)?))
        });
        faults.collect()
    }
}

#[cfg(test)]
mod tests {
    use chronik_controller_fixtures::{broker_mut, image};

    use super::*;

    /// The faults of three brokers after samples, each with its second and the brokers that responded.
    fn faults_after(samples: &[(u64, &[i32])]) -> BrokerFaults {
        let (image, start) = (image(3, &[]), Instant::now());
        let mut tracker = BrokerHealthTracker::default();
        for (second, ids) in samples {
            let responses = ids.iter().map(|id| (BrokerId(*id), None)).collect();
            tracker = tracker.with_sample(&image, &responses, start + Duration::from_secs(*second));
        }
        tracker.faults(&image)
    }

    #[test]
    fn only_lasting_silence_of_a_minority_is_a_fault() {
        let unreachable = BrokerFaults::from([(BrokerId(3), BrokerFault::Unreachable)]);
        assert_eq!(faults_after(&[(0, &[1, 2]), (10, &[1, 2])]), unreachable);
        assert!(faults_after(&[(0, &[1, 2]), (9, &[1, 2])]).is_empty());
        assert!(faults_after(&[(0, &[1, 2]), (5, &[1, 2, 3]), (10, &[1, 2])]).is_empty());
        assert!(faults_after(&[(0, &[1, 2]), (10, &[1, 2]), (11, &[1, 2, 3])]).is_empty());
        assert!(faults_after(&[(0, &[1]), (60, &[1])]).is_empty());
    }

    #[test]
    fn a_late_broker_stays_sound_unless_it_has_never_answered() {
        let (image, start) = (image(4, &[]), Instant::now());
        let mut responses = BTreeMap::from([1, 2, 3].map(|id| (BrokerId(id), None)));
        let mut tracker = BrokerHealthTracker::default().with_sample(&image, &responses, start);
        responses.remove(&BrokerId(3));
        for second in [10, 20, 600] {
            tracker = tracker.with_sample(&image, &responses, start + Duration::from_secs(second));
            tracker.excuse_late_brokers(&[BrokerId(3), BrokerId(4)]);
            let expected = BrokerFaults::from([(BrokerId(4), BrokerFault::Unreachable)]);
            assert_eq!(tracker.faults(&image), expected);
        }
    }

    #[test]
    fn a_fault_of_a_disk_outlasts_a_missed_sample_but_not_a_restart() {
        let disk = v1::DiskHealth {
            is_full: true,
            is_stuck: true,
            is_missing: true,
            ..Default::default()
        };
        let (mut image, now) = (image(1, &[]), Instant::now());
        let responses =
            BTreeMap::from([(BrokerId(1), BrokerFault::worst_disk_fault([disk].iter()))]);
        let tracker = BrokerHealthTracker::default()
            .with_sample(&image, &responses, now)
            .with_sample(&image, &BTreeMap::new(), now);
        assert_eq!(
            tracker.faults(&image)[&BrokerId(1)],
            BrokerFault::FolderMissing
        );
        broker_mut(&mut image, 1).incarnation_id = Uuid::from_u128(2);
        assert!(tracker.faults(&image).is_empty());
    }
}
