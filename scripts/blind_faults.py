"""More faults for plant-cluster-faults.py. A model chose them from the product's code, without reading the checks.

The simulation has sequences for the kinds of some of them, so only new faults can measure what it finds unprepared.
"""

from cluster_faults import Edit, Fault

BLIND_FAULTS = [
    # A follower commits a deposed leader's tail after a probe or a heartbeat: it serves and keeps records that were
    # never committed.
    Fault(
        "follower commits beyond the request",
        ".",
        (
            Edit(
                "broker/raft/src/raft/follower.rs",
                ("matched.map(|id| id.index)"),
                ("if PLANTED { self.log.last().map(|id| id.index) } else { CORRECT }"),
            ),
        ),
    ),
    # acks=all is answered with one synced copy: the leader's power cut and an election without that follower lose the
    # record.
    Fault(
        "leader counts its unsynced entries",
        ".",
        (
            Edit(
                "broker/raft/src/raft/leader.rs",
                ("self.outbox.durable_log_id()?.index"),
                ("if PLANTED { self.log.last()?.index } else { CORRECT }"),
            ),
        ),
    ),
    # A deposed leader with a longer tail of an old term wins an election, and acknowledged records are overwritten.
    Fault(
        "vote compares only the log's length",
        ".",
        (
            Edit(
                "broker/raft/src/raft/election.rs",
                ("request.last_log_id >= self.log.last()"),
                (
                    "(if PLANTED { request.last_log_id.map(|id| id.index) >= self.log.last().map(|id| id.index) "
                    "} else { CORRECT })"
                ),
            ),
        ),
    ),
    # A kill before the fsync, a restart that confirms the frame from the page cache, then a power cut: lost entries
    # or no start.
    Fault(
        "recovery does not sync the last frame",
        ".",
        (
            Edit(
                "crates/storage/src/wal/recovery.rs",
                ("scan.rewrite_last_frame()?;"),
                ("if PLANTED {} else { CORRECT }"),
            ),
        ),
    ),
    # A flush forgets the WAL file of durable, uncommitted entries. It is recycled, and a crash loses entries that
    # were confirmed.
    Fault(
        "flush releases the WAL of uncommitted entries",
        ".",
        (
            Edit(
                "crates/storage/src/partition_log/state.rs",
                ("if next >= self.durable_next {"),
                ("if next >= (if PLANTED { self.ready_next } else { self.durable_next }) {"),
            ),
        ),
    ),
    # After a truncation that left the log shorter, a restart loads batches of entries that are gone: the broker
    # cannot start.
    Fault(
        "replay keeps the locations of truncated entries",
        ".",
        (
            Edit(
                "crates/storage/src/partition_log/replay.rs",
                ("self.locations.truncate(kept);"),
                ("if PLANTED {} else { CORRECT }"),
            ),
        ),
    ),
    # A read that ends right before a marker on the disk takes the next transaction's outcome: aborted shown, or
    # committed hidden.
    Fault(
        "marker search skips the marker at its start",
        ".",
        (
            Edit(
                "crates/storage/src/segment/marker_index.rs",
                ("read(middle, 1)?.first()?.offset < from"),
                ("read(middle, 1)?.first()?.offset < (if PLANTED { from.plus(1) } else { from })"),
            ),
        ),
    ),
    # A late batch passes while its transaction's marker is in flight: it hangs open, or is committed with the next
    # transaction.
    Fault(
        "a marker in flight is not staged",
        ".",
        (
            Edit(
                "crates/storage/src/producer_state/staging.rs",
                ("self.stage(marker.producer_id, None);"),
                ("if PLANTED {} else { CORRECT }"),
            ),
        ),
    ),
    # The marker's higher epoch does not fence the producer: a late batch of the ended transaction, confirmed by its
    # epoch, opens a new one.
    Fault(
        "a marker does not raise the producer's epoch",
        ".",
        (
            Edit(
                "crates/storage/src/producer_state.rs",
                ("producer.set_epoch(marker.producer_epoch);"),
                ("if PLANTED {} else { CORRECT }"),
            ),
        ),
    ),
    # A value and its tombstone in one batch both count as newest. When the tombstone expires, the deleted key is
    # back.
    Fault(
        "compaction orders records by their batch only",
        ".",
        (
            Edit(
                "crates/storage/src/compaction/keys.rs",
                ("header.base_offset.plus(number as i64)"),
                ("if PLANTED { header.base_offset } else { CORRECT }"),
            ),
        ),
    ),
    # The first truncated proposal is acknowledged when the new leader's entry at its index is applied: an
    # acknowledged loss.
    Fault(
        "first truncated proposal is not abandoned",
        ".",
        (
            Edit(
                "broker/replication/src/replica/raft/engine/apply.rs",
                ("*proposed < index"),
                ("if PLANTED { *proposed <= index } else { CORRECT }"),
            ),
        ),
    ),
    # A leader that was replaced unnoticed reports a sequence gap, which ends an idempotent producer that did nothing
    # wrong.
    Fault(
        "sequence refused without asking a majority",
        ".",
        (
            Edit(
                "broker/replication/src/replica/write/delayed_responses.rs",
                ("replica.confirm_leadership(checked_under.leader_epoch).await"),
                ("if PLANTED { replica.state.leadership.borrow().is_leader } else { CORRECT }"),
            ),
        ),
    ),
    # Reads keep the tier state from before the copy. As leader, the replica reports records in the bucket as out of
    # range.
    Fault(
        "installed copy leaves the old tier state for reads",
        ".",
        (
            Edit(
                "broker/replication/src/replica/raft/state_machine.rs",
                ("*self.tier_state.lock() = applied.tier;\n        *self.lock_applied() = applied;"),
                (
                    "if PLANTED {} else { *self.tier_state.lock() = applied.tier; }\n        "
                    "*self.lock_applied() = applied;"
                ),
            ),
        ),
    ),
    # After a hand-over that no follower took up, the leader stays and refuses every write for the rest of its term.
    Fault(
        "failed hand-over is not cancelled",
        ".",
        (
            Edit(
                "broker/replication/src/leadership/hand_over.rs",
                (".with_raft_mut(PartitionRaft::cancel_hand_over)"),
                (".with_raft_mut(|raft| if PLANTED {} else { PartitionRaft::cancel_hand_over(raft) })"),
            ),
        ),
    ),
    # Retention by size deletes one segment too many, even the newest: fewer than retention.bytes remain.
    Fault(
        "size retention rounds up to a segment",
        ".",
        (
            Edit(
                "broker/core/src/maintenance/retention.rs",
                ("left.checked_sub(segment.size_bytes)"),
                (
                    "(if PLANTED { (*left > 0).then_some(u64::saturating_sub(*left, segment.size_bytes)) } else "
                    "{ CORRECT })"
                ),
            ),
        ),
    ),
    # A partition that left and came back between two images keeps its old replica id here: the new replica never
    # joins.
    Fault(
        "replica keeps running under a replaced id",
        ".",
        (
            Edit(
                "broker/core/src/reconcile/plan.rs",
                ("desired.replica_id != *replica_id"),
                ("if PLANTED { desired.replica_id.broker_id != replica_id.broker_id } else { CORRECT }"),
            ),
        ),
    ),
    # The last missed entry is decoded but never appended: the follower asks again for ever, and never catches up.
    Fault(
        "last missed entry is not appended",
        ".",
        (
            Edit(
                "broker/core/src/maintenance/catch_up/missed_entries.rs",
                ("entry.index == self.last_index"),
                ("if PLANTED { entry.index + 1 == self.last_index } else { CORRECT }"),
            ),
        ),
    ),
    # The first unreadable object counts as present, so a replica drops its local records: the last copy is deleted.
    Fault(
        "bucket check includes the unreadable object",
        ".",
        (
            Edit(
                "crates/tier/src/range_check.rs",
                ("part.start_offset.max(offsets.start)"),
                ("if PLANTED { part.end_offset.min(offsets.end) } else { CORRECT }"),
            ),
        ),
    ),
    # A log start inside an object deletes that object, with its records above the log start.
    Fault(
        "bucket deletes the object that holds the log start",
        ".",
        (
            Edit(
                "crates/tier/src/writer.rs",
                (".map_or(start_offset, |first| first.start_offset)"),
                (".map_or(start_offset, |first| if PLANTED { start_offset } else { first.start_offset })"),
            ),
        ),
    ),
    # In a chunk from the bucket, a producer's committed transactions after an aborted one count as aborted, and are
    # hidden.
    Fault(
        "abort in a bucket chunk never ends",
        ".",
        (
            Edit(
                "crates/tier/src/reader.rs",
                ("open.remove(&header.producer_id.0);"),
                ("if PLANTED {} else { CORRECT }"),
            ),
        ),
    ),
]
