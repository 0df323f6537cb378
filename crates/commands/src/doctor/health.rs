//! What to do about each problem that `chronik cluster health` reports.

use chronik_rest_types::{ClusterHealth, ExtensibleEnum, ProblemKind};

use super::{Finding, FindingStatus, limits};
use crate::table::cell;

pub fn health_findings(health: &ClusterHealth) -> Vec<Finding> {
    let mut findings = Vec::new();
    if health.healthy {
        let detail = "all members answer, all replicas are in sync".to_owned();
        findings.push(Finding::new(
            "health",
            "cluster",
            FindingStatus::Ok,
            detail,
            "",
        ));
    }
    for (list, status) in [
        (&health.problems, FindingStatus::Problem),
        (&health.warnings, FindingStatus::Warning),
    ] {
        for one in list {
            let advice = match one.kind {
                ExtensibleEnum::Known(kind) => advice(kind),
                ExtensibleEnum::Unknown(_) => {
                    "Run the `chronik doctor` of the cluster's own release."
                }
            };
            findings.push(Finding::new(
                "health",
                &cell(&one.kind),
                status,
                one.detail.clone(),
                advice,
            ));
        }
    }
    findings
}

fn advice(kind: ProblemKind) -> &'static str {
    use ProblemKind::*;
    match kind {
        NoControllerLeader | ControllersDown => {
            "Start the controllers that `chronik controller list` shows as down. A majority must reach each other."
        }
        ControllersLagging => {
            "Check that controller's log, its disk, and its network to the leader."
        }
        ControllersBehind => {
            "If newer controllers run, stop these. Otherwise restore the controllers (docs/controllers.md)."
        }
        ControllersFoundAlone => {
            "Restart that controller with a `discovery` that also finds the others (docs/controllers.md)."
        }
        DeletionsPaused => "Start all brokers, and run `chronik topic recover --all`.",
        ControllersDisagree => {
            "Restart the controller that differs from the majority with an empty data folder (docs/controllers.md)."
        }
        NoBrokers | BrokersDown => {
            "Start the broker. If it runs, its log says why it reaches no controller."
        }
        NoGateways => "Start a gateway. If one runs, its log says why it reaches no controller.",
        BrokerPortsUnbound => {
            "Stop the program that has the port on the gateway's machine; the gateway tries again by itself. Or move \
             the ports with `broker-addresses` (docs/addresses.md)."
        }
        BrokersUnreachable | PeersUnreachable => {
            "Check that the broker runs, and then its `rpc-advertised`, firewalls and certificates."
        }
        GatewaysCutOff => {
            "Check the gateway's route to the broker's `rpc-advertised`, firewalls and certificates."
        }
        PartitionsOffline => {
            "Bring back the brokers of `chronik partition list --state offline`, and make room on full disks. If \
             brokers are lost for good, see `chronik partition recover --all --dry-run`."
        }
        PartitionsUnderMinIsr | PartitionsUnderReplicated => {
            "Bring back brokers that are down. `chronik partition list` shows how far replicas have caught up."
        }
        PartitionsTooFewReplicas => {
            "Add replicas with `chronik topic reassign --replication-factor`, or lower min.insync.replicas."
        }
        PartitionsTwoReplicas => {
            "Add a third replica with `chronik topic reassign --replication-factor 3`, while both brokers are up."
        }
        TopicsForgotten => "See `chronik topic recover --all --dry-run`.",
        GroupsForgotten => "See `chronik group recover --all --dry-run`.",
        OffsetsRestoring => {
            "Remove the cause that is named, if any, and the restore continues. Otherwise see docs/recover.md."
        }
        LogsKept => "See `chronik broker kept-logs`, and docs/recover.md before you delete any.",
        DisksFull => limits::DISK_ADVICE,
        DisksStuck => {
            "Look for disk errors in the kernel's log (`dmesg`), and for other load (`iostat -x 1`)."
        }
        LogsDamaged => {
            "Keep the other replicas up: repair is automatic. Replace a disk on which this recurs."
        }
        CopiesWithoutRoom => {
            "Grow that broker's disk, lower the retention of a large topic, or move replicas. The copy then begins."
        }
        ReplicasNotRunning => "The broker's log names each replica with the reason.",
        ReplicasIncomplete => {
            "Start all other brokers of these partitions, so that the replicas can be refilled."
        }
        FilesSetAside => {
            "See `chronik broker delete-set-aside ID --dry-run`, and docs/disks.md before you delete any."
        }
        HealingBlocked | ReliefBlocked | DrainBlocked => {
            "`chronik balancer status` has the causes."
        }
        MirrorsStalled | MirrorsFailed | MirrorsIncomplete => {
            "`chronik mirror describe NAME` has the causes."
        }
        TierFailing | BackupsFailing => {
            "Check the bucket and its credentials. `chronik tier status` has the errors."
        }
        OauthKeysMissing | OauthKeysOutdated => {
            "Check the identity provider, and `oauth.jwks-url` with its CA and token (docs/logins.md#tokens)."
        }
        DeadLettersFailing => {
            "Correct the topic for dead letters, or the group's config (docs/queues.md#dead-letters)."
        }
        RetentionHoldsNearLimit | RetentionHoldsExceeded => {
            "Let that group catch up, raise the topic's `retention.hold.bytes`, or take the group out of \
             `retention.hold.groups`."
        }
        OauthKeysUnknown => "Check that all controllers answer, and ask again.",
        ObjectsKept => "See `chronik tier check`, and docs/recover.md before you purge any.",
        UpgradeNotFinalized => "Once you need no way back, run `chronik cluster upgrade finalize`.",
        MemoryPoolsStalled => {
            "Repair other problems first: work that cannot finish keeps its memory. If there is none, raise \
             `memory-budget-bytes` of that process. docs/runbooks.md has the causes for each pool."
        }
        MemoryOverBudget => {
            "Raise the process's memory limit and `memory-budget-bytes`. docs/sizing.md lists what grows with the load."
        }
    }
}
