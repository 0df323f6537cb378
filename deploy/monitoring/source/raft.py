"""Raft, with one row for each category of its metrics. A variable switches between brokers and controllers."""

from grafana_foundation_sdk.builders.dashboard import CustomVariable
from grafana_foundation_sdk.models.dashboard import VariableOption
from panels import chart, page, percentiles
from promql import mean, quantile, rate, total

SERVICE = "chronik_${service}"
RAFT = f"{SERVICE}_raft"
LINK = "{{instance}} to {{peer}}"
CHOICE = CustomVariable("service").label("Service").values("broker,controller")

DASHBOARD = page(
    "raft",
    "Raft",
    {
        "Health": [
            chart(
                "Replicas by role",
                "Each partition is one Raft group, and the controllers form another.",
                "short",
                {"{{role}}": total(f"{RAFT}_groups", "role")},
            ),
            chart("Term", "A broker shows the highest of its replicas.", "none", {"{{instance}}": f"{RAFT}_term"}),
            chart(
                "Apply lag",
                "Entries that are committed but not yet applied.",
                "short",
                {"{{instance}}": f"{RAFT}_apply_lag_entries"},
            ),
        ],
        "Lag": [
            chart(
                "Follower lag in entries",
                "Summed over the groups that an instance leads, by the follower's id.",
                "short",
                {LINK: f"{RAFT}_follower_lag_entries"},
            ),
            chart(
                "Follower lag in time",
                "Age of the oldest entry that the follower lacks.",
                "s",
                {LINK: f"{RAFT}_follower_lag_seconds"},
            ),
            chart(
                "Time since the last heartbeat",
                "At the time of the scrape. It includes any difference from Prometheus' clock.",
                "s",
                {
                    LINK: f"clamp_min(timestamp({RAFT}_last_heartbeat_timestamp_seconds)"
                    f" - ({RAFT}_last_heartbeat_timestamp_seconds > 0), 0)"
                },
            ),
        ],
        "Elections": [
            chart(
                "Elections",
                "Expected after restarts, moves and new topics.",
                "cps",
                {
                    "started": rate(f"{SERVICE}_campaigns_total"),
                    "won": rate(f"{SERVICE}_leaders_elected_total"),
                    "hand-overs": rate(f"{RAFT}_leader_transfers_total"),
                },
            ),
            chart(
                "Election time",
                "From the start of a campaign to its win. Empty without elections.",
                "s",
                percentiles(f"{SERVICE}_election_seconds_bucket"),
            ),
            chart(
                "Votes received",
                "Pre-votes are refused while the other replicas still hear a leader.",
                "cps",
                {"{{kind}} {{outcome}}": rate(f"{RAFT}_votes_received_total", "kind, outcome")},
            ),
        ],
        "Commits": [
            chart(
                "Commit time",
                "Until a majority has synced the entry. A dot opens a trace.",
                "s",
                percentiles(f"{RAFT}_commit_seconds_bucket"),
                traced=True,
            ),
            chart(
                "Proposals",
                "Record batches or commands: committed, or by the reason of their failure.",
                "cps",
                {
                    "committed": rate(f"{RAFT}_commits_total"),
                    "{{reason}}": rate(f"{RAFT}_proposals_failed_total", "reason"),
                },
            ),
            chart(
                "Batching",
                "Under load, more proposals share one commit.",
                "short",
                {
                    "proposals per commit": mean(f"{RAFT}_commit_batch_size"),
                    "in flight": total(f"{RAFT}_proposals_in_flight"),
                },
            ),
        ],
        "Snapshots": [
            chart(
                "Snapshots and purges",
                "A snapshot allows purging the Raft log before it.",
                "cps",
                {"snapshots": rate(f"{RAFT}_snapshots_total"), "purges": rate(f"{RAFT}_log_purges_total")},
            ),
            chart(
                "Time spent on snapshots",
                "100% is one snapshot in progress all the time.",
                "percentunit",
                {
                    "create": rate(f"{RAFT}_snapshot_create_seconds_sum"),
                    "install": rate(f"{RAFT}_snapshot_install_seconds_sum"),
                },
            ),
            chart("Snapshot size", "The last one received.", "bytes", {"{{instance}}": f"{RAFT}_snapshot_bytes"}),
        ],
        "RPC": [
            chart("Calls", "Sent to other replicas.", "reqps", {"{{kind}}": rate(f"{RAFT}_rpc_calls_total", "kind")}),
            chart(
                "Call time, p99",
                "An append includes the follower's fsync.",
                "s",
                {"{{kind}}": quantile(0.99, f"{RAFT}_rpc_seconds_bucket", "kind")},
            ),
            chart(
                "Failed calls",
                "A follower rejects an append that does not continue its log.",
                "reqps",
                {
                    "{{kind}}": rate(f"{RAFT}_rpc_errors_total", "kind"),
                    "rejected appends": rate(f"{RAFT}_appends_rejected_total"),
                },
            ),
        ],
        "Log": [
            chart("Log entries", "Not yet purged.", "short", {"{{instance}}": f"{RAFT}_log_entries"}),
            chart("Log size", "Bytes not yet purged.", "bytes", {"{{instance}}": f"{RAFT}_log_bytes"}),
            chart(
                "Replicated bytes",
                "Entries sent to followers.",
                "binBps",
                {"{{instance}}": rate(f"{RAFT}_append_bytes_sum", "instance")},
            ),
        ],
        "Quorum": [
            chart(
                "Members",
                "Summed over all groups, as their leaders count them.",
                "short",
                {
                    legend: total(f'{RAFT}_{name} and on (instance) {RAFT}_groups{{role="leader"}} > 0')
                    for legend, name in [
                        ("voters", "voters"),
                        ("in sync", "in_sync_replicas"),
                        ("needed to commit", "quorum_size"),
                        ("learners", "learners"),
                    ]
                },
            ),
            chart(
                "Membership changes",
                "Caused by moves and by replaced disks.",
                "cps",
                {"{{instance}}": rate(f"{RAFT}_membership_changes_total", "instance")},
            ),
        ],
    },
    [CHOICE.current(VariableOption(text="broker", value="broker"))],
)
