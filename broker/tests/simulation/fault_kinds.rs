//! The kinds of faults, and which of them a run has.
//!
//! Invariant: no selection goes beyond the faults that Chronik promises to survive without an operator.

use std::iter::repeat_n;

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use crate::plan::Sabotage;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultKind {
    Machine(MachineFault),
    Link(LinkFault),
    Controller(ControllerFault),
    Operator(OperatorAction),
    Bucket(BucketFault),
    Sequence(FaultSequence),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MachineFault {
    Crash,
    CrashInDiskOperation,
    /// One fsync fails, and the kernel forgets that its pages were dirty.
    FailedFsync,
    PowerFailureOfRack,
    PowerFailureOfAll,
    /// After it, no log is known to be complete.
    PowerFailureThatMarksLogs,
    OrderlyStop,
    Pause,
    SlowDisk,
    StalledDisk,
    FullDisk,
    UnreadableSegment,
    FlippedBit,
    /// After a crash, the broker finds that it may have lost writes.
    DamagedWal,
    /// The disk goes back to an earlier copy of itself.
    OldDisk,
    LostDisk,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkFault {
    CutOneWay,
    CutBothWays,
    Isolation,
    IsolationOfRack,
    /// One broker's connections to another are refused, as by a firewall.
    Refusal,
    BrokenConnection,
    Reset,
    Latency,
    LowRate,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ControllerFault {
    Outage,
    CutFromBroker,
    /// A broker gets its images late, while its heartbeats go on.
    LateImages,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OperatorAction {
    Move,
    CancelMove,
    PreferOtherLeader,
    DrainLeaders,
    DeleteTopic,
    ChangeConfig,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BucketFault {
    LostRequests,
    Latency,
    LostObjects,
}

/// Faults of which each waits for what the one before has caused. Chance alone would rarely get that far.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultSequence {
    /// A busy leader is isolated until its successor has committed entries past its tail.
    DivergentTail,
    /// A deposed leader returns with a divergent tail, after the other replicas have purged their entries there.
    PurgedDivergentTail,
    /// A busy leader is replaced, returns while its log is the longest, and crashes after the truncation.
    ShortenedLog,
    /// An idle leader is replaced, and gets the writes that follow those of its successor.
    UnnoticedSuccessor,
    /// Of two new replicas, one is out of reach until the other votes.
    MoveWithLateReplica,
    /// A copy stalls until a new leader has sent the same entries.
    OvertakenCopy,
    /// A follower of a tiered log has a full disk until it has dropped records that it does not list as uploaded.
    FullFollowerOfTier,
    /// A new leader has no old records on its disk, the bucket loses them, and the other replicas move away.
    MoveOfLastCopies,
    /// A broker restarts after it has found damage, and before it could repair that.
    RestartWithDamage,
    /// A broker crashes just after one of its logs was truncated, purged, trimmed, compacted, replaced or repaired.
    CrashAfterChange,
}

/// A part of the system whose faults meet often in a run. They are still drawn at random, beside all others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Focus {
    None,
    /// Moves that a broker with a weak disk may miss.
    OldImages,
    /// Copies and moves of a tiered log whose bucket loses objects.
    Tier,
    /// Damage in a compacted log, whose repair may be held up.
    Repairs,
    /// Replicas whose logs contradict or overtake what they fetch from a leader's files.
    DivergentTails,
    /// Leaders that change sooner than clients give up, in a cluster of three racks.
    Leaders,
}

impl Focus {
    /// The seeds take turns, so that even a few of them have each focus equally often.
    pub fn of_seed(seed: u64, sabotage: Sabotage) -> Focus {
        match seed % 6 {
            _ if sabotage != Sabotage::None => Focus::None,
            1 => Focus::DivergentTails,
            2 => Focus::Tier,
            3 => Focus::Leaders,
            4 => Focus::Repairs,
            5 => Focus::OldImages,
            _ => Focus::None,
        }
    }

    /// The sequences that a run begins with. They strike the first group, and no other fault disturbs them.
    pub fn opening(self) -> &'static [FaultSequence] {
        use FaultSequence as S;
        match self {
            Focus::None | Focus::OldImages => &[],
            Focus::Tier => &[S::FullFollowerOfTier, S::MoveOfLastCopies],
            Focus::Repairs => &[S::RestartWithDamage],
            Focus::DivergentTails => &[S::OvertakenCopy, S::PurgedDivergentTail],
            Focus::Leaders => &[
                S::UnnoticedSuccessor,
                S::ShortenedLog,
                S::MoveWithLateReplica,
            ],
        }
    }

    fn includes(self, kind: FaultKind) -> bool {
        use FaultKind::{Bucket, Controller, Link, Machine, Operator, Sequence};
        use {FaultSequence as S, MachineFault as M};
        match self {
            Focus::None => false,
            Focus::OldImages => matches!(
                kind,
                Operator(OperatorAction::Move)
                    | Machine(M::DamagedWal)
                    | Controller(ControllerFault::LateImages)
            ),
            Focus::Tier => matches!(
                kind,
                Operator(OperatorAction::Move)
                    | Bucket(BucketFault::LostObjects)
                    | Machine(M::FullDisk)
                    | Sequence(S::CrashAfterChange)
            ),
            Focus::Repairs => matches!(
                kind,
                Machine(M::FlippedBit | M::UnreadableSegment)
                    | Link(LinkFault::Refusal | LinkFault::Isolation)
                    | Sequence(S::RestartWithDamage)
            ),
            Focus::DivergentTails => matches!(
                kind,
                Sequence(
                    S::DivergentTail
                        | S::PurgedDivergentTail
                        | S::ShortenedLog
                        | S::CrashAfterChange
                )
            ),
            Focus::Leaders => matches!(
                kind,
                Sequence(S::ShortenedLog | S::UnnoticedSuccessor)
                    | Machine(M::Pause | M::OrderlyStop)
                    | Operator(OperatorAction::PreferOtherLeader)
            ),
        }
    }
}

impl FaultKind {
    /// A run has only some kinds, so that those few meet each other often. With all kinds at once, most faults would
    /// only keep the others from having an effect.
    pub fn select(sabotage: Sabotage, focus: Focus, random: &mut StdRng) -> Vec<FaultKind> {
        use {LinkFault as L, MachineFault as M};

        let crashes = [
            M::Crash,
            M::CrashInDiskOperation,
            M::PowerFailureOfAll,
            M::Pause,
        ];
        let cuts = [L::CutOneWay, L::CutBothWays, L::Isolation];
        let mut all = Vec::from(crashes.map(FaultKind::Machine));
        all.extend(cuts.map(FaultKind::Link));
        if sabotage != Sabotage::None {
            // Marks on logs would hide what a sabotage breaks.
            return all;
        }
        // A lost disk together with logs that have lost writes could need an operator.
        let losses = match random.random_bool(0.3) {
            true => &[M::LostDisk, M::LostDisk][..],
            false => &[
                M::DamagedWal,
                M::DamagedWal,
                M::OldDisk,
                M::OldDisk,
                M::PowerFailureThatMarksLogs,
            ],
        };
        all.extend(
            MACHINE_FAULTS
                .iter()
                .chain(losses)
                .copied()
                .map(FaultKind::Machine),
        );
        all.extend(LINK_FAULTS.map(FaultKind::Link));
        all.extend(CONTROLLER_FAULTS.map(FaultKind::Controller));
        all.extend(OPERATOR_ACTIONS.map(FaultKind::Operator));
        all.extend(BUCKET_FAULTS.map(FaultKind::Bucket));
        all.extend(SEQUENCES.map(FaultKind::Sequence));
        let count = random.random_range(4..=all.len() * 2 / 3);
        let selected = Vec::from_iter(all.sample(random, count).copied());
        let mut kinds = Vec::new();
        for kind in selected {
            kinds.extend(repeat_n(kind, random.random_range(1..=3)));
        }
        // Half of the faults are then in the focus.
        all.retain(|kind| focus.includes(*kind));
        kinds.extend(all.iter().cycle().take(kinds.len()));
        kinds
    }
}

/// These are the kinds that only a run without sabotage has. One that is listed twice is selected twice as often.
const MACHINE_FAULTS: [MachineFault; 10] = {
    use MachineFault as M;
    [
        M::Crash,
        M::FailedFsync,
        M::FailedFsync,
        M::PowerFailureOfRack,
        M::OrderlyStop,
        M::SlowDisk,
        M::StalledDisk,
        M::FullDisk,
        M::UnreadableSegment,
        M::FlippedBit,
    ]
};
const LINK_FAULTS: [LinkFault; 6] = {
    use LinkFault as L;
    [
        L::IsolationOfRack,
        L::Refusal,
        L::BrokenConnection,
        L::Reset,
        L::Latency,
        L::LowRate,
    ]
};
const CONTROLLER_FAULTS: [ControllerFault; 5] = {
    use ControllerFault as C;
    [
        C::Outage,
        C::Outage,
        C::CutFromBroker,
        C::CutFromBroker,
        C::LateImages,
    ]
};
const OPERATOR_ACTIONS: [OperatorAction; 10] = {
    use OperatorAction as O;
    [
        O::Move,
        O::Move,
        O::Move,
        O::CancelMove,
        O::PreferOtherLeader,
        O::DrainLeaders,
        O::DeleteTopic,
        O::ChangeConfig,
        O::ChangeConfig,
        O::ChangeConfig,
    ]
};
const BUCKET_FAULTS: [BucketFault; 4] = {
    use BucketFault as B;
    [B::LostRequests, B::Latency, B::LostObjects, B::LostObjects]
};
const SEQUENCES: [FaultSequence; 9] = {
    use FaultSequence as S;
    [
        S::DivergentTail,
        S::PurgedDivergentTail,
        S::ShortenedLog,
        S::UnnoticedSuccessor,
        S::OvertakenCopy,
        S::MoveOfLastCopies,
        S::RestartWithDamage,
        S::CrashAfterChange,
        S::CrashAfterChange,
    ]
};
