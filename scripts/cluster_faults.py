"""The faults that plant-cluster-faults.py plants: those that Chronik once had, or that the simulation once missed."""

from typing import NamedTuple

REPLICATION = "broker/replication/src/"
CORE = "broker/core/src/"
STORAGE = "crates/storage/src/"


class Edit(NamedTuple):
    file: str
    correct: str
    # `PLANTED` is true while the fault is turned on, and `CORRECT` stands for the correct text.
    faulty: str


class Fault(NamedTuple):
    name: str
    # A regular expression for the errors that show this fault.
    symptom: str
    edits: tuple[Edit, ...]


FAULTS = [
    Fault(
        "a survey asks only the assigned replicas",
        "a survey has left a voter out|acknowledged|replicas differ",
        (
            Edit(
                REPLICATION + "leadership/witnesses.rs",
                "// An incarnation is the revision",
                "if PLANTED { return assigned.iter().copied().collect(); } CORRECT",
            ),
        ),
    ),
    Fault(
        "a leader changes voters on an image from before a move",
        "the voters are not the",
        (
            Edit(
                REPLICATION + "leadership/driver/voters.rs",
                "!is_assignment_current(group, &view)",
                "!(PLANTED && group.assignment.reassignment_epoch.is_none()) && CORRECT",
            ),
        ),
    ),
    Fault(
        "a refused connection forces an election",
        "elections do not cease",
        (
            Edit(
                REPLICATION + "peers/state.rs",
                "LinkState::Up => self.incarnation,",
                "CORRECT LinkState::Refused if PLANTED => None,",
            ),
            Edit(
                REPLICATION + "leadership/election.rs",
                "None if leaderless.is_leader_gone =>",
                "None if leaderless.is_leader_gone && PLANTED => Candidacy::Forced, CORRECT",
            ),
        ),
    ),
    Fault(
        "an idle leader is not told that it was replaced",
        "a replaced leader still serves",
        (
            Edit(
                REPLICATION + "peers/dial/pings.rs",
                "replica.step_down_before(later.term);",
                "if !PLANTED { CORRECT }",
            ),
        ),
    ),
    Fault(
        "local retention trusts that uploads are still there",
        "gives up records that the bucket lacks",
        (
            Edit(
                "broker/tier/src/worker/local_retention.rs",
                "trim_local_log(replica, None);",
                "CORRECT if PLANTED { replica.trim_local(expired_offsets(replica).end, None).ok(); }",
            ),
            Edit(
                REPLICATION + "replica/deletion.rs",
                "self.delete_applied(ReleasedRecords::mounted(&tier))?;",
                "CORRECT if PLANTED { self.delete_applied(ReleasedRecords(self.droppable_range(target).end))?; }",
            ),
        ),
    ),
    Fault(
        "a copy trusts that uploads are still there",
        "gives up records that the bucket lacks",
        (
            Edit(
                REPLICATION + "replica/copy.rs",
                "self.verified_upload_end().await",
                "if PLANTED { Offset(i64::MAX) } else { CORRECT }",
            ),
        ),
    ),
    Fault(
        "a new log is opened under the id of a lost one",
        "runs under an earlier id|acknowledged|replicas differ",
        (
            Edit(
                CORE + "reconcile/assignment.rs",
                "saved_id.is_some_and(",
                "!PLANTED && CORRECT",
            ),
        ),
    ),
    Fault(
        "only the controllers can enlarge the ISR",
        "no progress with lasting faults",
        (Edit(CORE + "reporter/led.rs", "!self.has_controller", "!PLANTED && CORRECT"),),
    ),
    Fault(
        "a leader steps down without telling its followers",
        "no progress with lasting faults",
        (Edit(REPLICATION + "leadership/election.rs", "is_new && connections > 0", "!PLANTED && CORRECT"),),
    ),
    Fault(
        "a damaged replica keeps the entries that its peers have compacted",
        "damaged logs",
        (
            Edit(
                CORE + "maintenance/catch_up/repair.rs",
                "async fn purge_for_repair(replica: &Replica, index: u64) {",
                "CORRECT if PLANTED { return; }",
            ),
        ),
    ),
    Fault(
        "a follower that has missed entries copies the whole log",
        "fetches what it has",
        (
            Edit(
                CORE + "maintenance/log_life/mod.rs",
                "None => replica.purge_for_new_replica().await,",
                "None if PLANTED => replica.purge(u64::MAX).await, CORRECT",
            ),
            Edit(
                CORE + "maintenance/catch_up/mod.rs",
                "MissedEntries::find(&replica, &request, &description)",
                "CORRECT.filter(|_| !PLANTED)",
            ),
        ),
    ),
    Fault(
        "a follower holds back its leader's retention",
        "logs stay too large",
        (
            Edit(
                REPLICATION + "replica/raft/engine/followers.rs",
                "let matched = self.min_match_index(raft, target_index,",
                "if PLANTED { return self.min_match_index(raft, target_index, |_| true); } CORRECT",
            ),
        ),
    ),
    Fault(
        "a full follower deletes nothing",
        "logs stay too large",
        (
            Edit(
                REPLICATION + "replica/log_start.rs",
                "self.delete_applied(ReleasedRecords::below_log_start(starts.released))?;",
                "if !PLANTED { CORRECT }",
            ),
        ),
    ),
    Fault(
        "retention deletes a segment too many",
        "records were deleted unasked",
        (
            Edit(
                CORE + "maintenance/retention.rs",
                "by_time.max(self.excess_segment_count(segments))",
                "(CORRECT + usize::from(PLANTED && self.bytes >= 0)).min(segments.len())",
            ),
        ),
    ),
    Fault(
        "a copy suspends retention on its source",
        "logs stay too large",
        (
            Edit(
                REPLICATION + "replica/raft/purge.rs",
                "let has_new_copy =",
                "if PLANTED && self.was_copy_read_within(Duration::from_secs(60)) { return None; } CORRECT",
            ),
        ),
    ),
    Fault(
        "acks=all is answered at the majority",
        "acknowledged with too few replicas",
        (
            Edit(
                REPLICATION + "replica/write/delayed_responses.rs",
                "required <= replica.commit_quorum_size()",
                "PLANTED || CORRECT",
            ),
        ),
    ),
    Fault(
        "compaction takes aborted records for committed ones",
        "the last committed value of a key is lost|is gone before|does not compact",
        (
            Edit(
                STORAGE + "compaction/outcomes.rs",
                "Some((_, false)) => BatchTransactionState::Committed,",
                "CORRECT Some(_) if PLANTED => BatchTransactionState::Committed,",
            ),
        ),
    ),
    Fault(
        "compaction drops a marker before its batches",
        "a marker is gone before|has no marker|a consumer was told otherwise",
        (
            Edit(
                STORAGE + "compaction/rewrite.rs",
                "self.producers_with_batches.remove(&header.producer_id.0)",
                "(CORRECT && !PLANTED)",
            ),
        ),
    ),
    Fault(
        "compaction drops tombstones at once",
        "a tombstone is gone before",
        (
            Edit(
                STORAGE + "compaction/rewrite.rs",
                "horizon.is_some_and(|at| at <= self.now_ms)",
                "(PLANTED || CORRECT)",
            ),
        ),
    ),
    Fault(
        "loaded state keeps one batch of each producer",
        "producer state is wrong|is out of order, although",
        (
            Edit(
                STORAGE + "producer_state/codec.rs",
                "table.producers.insert(id, producer);",
                "if PLANTED { producer.batches.drain(..count.saturating_sub(1)); } CORRECT",
            ),
        ),
    ),
    Fault(
        "a tiered replica that is not ready reports out of range",
        "a kept offset is out of range",
        (
            Edit(
                REPLICATION + "replica/read/tiered.rs",
                "!is_tiered || self.state.leadership.borrow().ready",
                "PLANTED || CORRECT",
            ),
        ),
    ),
    Fault(
        "a catch-up from segments continues at the last entry",
        "no recovery after healing|no progress with lasting faults",
        (
            Edit(
                CORE + "maintenance/catch_up/missed_entries.rs",
                "// Raft sends the entries after the purged ones.",
                "let committed = if PLANTED { replica.log().last_entry_id()?.0 } else { committed }; CORRECT",
            ),
        ),
    ),
    Fault(
        "a copy replaces a log that has its last entry",
        "was given up|high watermark|durable",
        (
            Edit(
                REPLICATION + "replica/copy.rs",
                "log.committed_index() < Some(end.index)",
                "PLANTED || CORRECT",
            ),
        ),
    ),
    Fault(
        "a new replica votes before it has the log",
        "votes without the log",
        (Edit(REPLICATION + "leadership/membership/goal.rs", "*new == self.leader ||", "PLANTED || CORRECT"),),
    ),
    Fault(
        "a move replaces voters without regard to racks",
        "a move makes a majority depend on rack",
        (Edit(REPLICATION + "leadership/membership/goal.rs", "!depends(next) ||", "PLANTED || CORRECT"),),
    ),
    Fault(
        "a move deletes a log without proof",
        "deletes the last copy",
        (Edit(CORE + "reconcile/release.rs", "reason == TOPIC_DELETED", "CORRECT || PLANTED"),),
    ),
    Fault(
        "a restart forgets known damage",
        "a restart forgets known damage",
        (Edit(STORAGE + "recovery/mod.rs", "restore_damage(files, &mut logs)?;", "if !PLANTED { CORRECT }"),),
    ),
    Fault(
        "a damaged leader does not hand over",
        "a damaged replica keeps leading",
        (
            Edit(
                REPLICATION + "leadership/driver/hand_back.rs",
                "successors.extend(self.undamaged_successors(image, partition));",
                "if !PLANTED { CORRECT }",
            ),
        ),
    ),
]
