//! The cluster levels below the floor. They occur only in stored data, which `legacy` modules read and replay.

use crate::cluster_level::ClusterLevel;

/// A member without transactions is registered, as those of the preview are. No level is stored.
const LEVEL_0: ClusterLevel = ClusterLevel(0);
/// Release 0.1. It stores no level.
pub const LEVEL_1: ClusterLevel = ClusterLevel(1);
/// Release 0.2.
pub const LEVEL_2: ClusterLevel = ClusterLevel(2);
/// Release 0.3.
pub const LEVEL_3: ClusterLevel = ClusterLevel(3);

/// The level of an image that stores none.
pub(crate) fn implied_level(all_have_transactions: bool) -> ClusterLevel {
    match all_have_transactions {
        true => LEVEL_1,
        false => LEVEL_0,
    }
}

// The controllers replay old logs with these predicates, so their results must never change.

/// Whether commands record the IP addresses that members announce.
pub(crate) fn records_announced_ips(level: ClusterLevel) -> bool {
    level >= LEVEL_2
}

/// Whether a restore may be repeated with a higher revision.
pub(crate) fn allows_raising_restore_revision(level: ClusterLevel) -> bool {
    level >= LEVEL_3
}

/// Whether a partition that reports a leader may count as stranded.
pub(crate) fn allows_stranded_leaders(level: ClusterLevel) -> bool {
    level >= LEVEL_3
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;
    use crate::cluster_image::{ClusterImage, ControllerRestore, Partition};
    use crate::facts::ClusterFact;
    use crate::id::{BrokerId, ReplicaId};
    use crate::members::MemberId;

    #[test]
    fn old_commands_keep_the_rules_of_their_level() {
        let led_by = |id| Partition {
            replicas: vec![ReplicaId {
                broker_id: BrokerId(id),
                incarnation: 1,
            }],
            leader: Some(BrokerId(id)),
            ..Partition::default()
        };
        let mut image = ClusterImage::default();
        image.restores.push(ControllerRestore {
            backup_revision: 2,
            revision: 10,
        });
        assert_eq!(image.level(), LEVEL_0);
        for (level, expected) in [
            (LEVEL_1, [false, false, false]),
            (LEVEL_2, [true, false, false]),
            (LEVEL_3, [true, true, true]),
        ] {
            image.set_fact(ClusterFact::Level(level));
            let (member, ip) = (MemberId::Broker(BrokerId(1)), Ipv4Addr::LOCALHOST.into());
            let found = [
                image.announced_ip_fact(member, Some(ip)).is_some(),
                image.can_raise_restore_revision(),
                image.is_partition_stranded(&led_by(1), &led_by(2), 5),
            ];
            assert_eq!(found, expected, "level {level}");
        }
    }
}
