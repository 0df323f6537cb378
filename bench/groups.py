"""Many consumer groups: the cost of heartbeats, and the time of rebalances. Each run has a new cluster to itself."""

import resource
from argparse import Namespace

import driver
from clusters import Setup, running
from report import Column, Row, Table
from warm_up import JIT

# The flags of `load groups`.
SCENARIOS: dict[str, dict[str, object]] = {
    "classic-groups": {"protocol": "classic"},
    "consumer-groups": {"protocol": "consumer"},
}

MEMBERS = 10
PARTITIONS = 30
# Groups in which a member joins and leaves.
CHANGED = 100
# Files and connections of a process besides those of the members.
OTHER_FILES = 2_000

COLUMNS = [
    Column("CPU µs/heartbeat", "cpu_us_per_heartbeat", is_plotted=True),
    JIT,
    Column("heartbeat p99 ms", "heartbeat_p99_ms", 1),
    Column("join ms", "join_p50_ms"),
    Column("leave ms", "leave_p50_ms"),
    Column("prompt join ms", "prompt_join_p50_ms", is_plotted=True),
    Column("prompt leave ms", "prompt_leave_p50_ms", is_plotted=True),
    Column("memory MiB", "cluster_memory_mib"),
]


def measure(scenarios: list[str], setup: Setup, args: Namespace) -> list[Table]:
    notes = [
        f"{args.groups:,} groups of {MEMBERS} members with a connection each, one topic of {PARTITIONS} partitions.",
        f"CPU time is all of the cluster's, after {args.steady_seconds} s of warm-up. These runs are never repeated.",
        "Join and leave: the median until the group is stable again. Prompt members send a heartbeat every 5 ms.",
    ]
    table = Table("Consumer groups", notes, COLUMNS)
    connections = args.groups * MEMBERS + OTHER_FILES
    allow_files(connections)
    flags = {"groups": args.groups, "members": MEMBERS, "changed": CHANGED, "steady": f"{args.steady_seconds}s"}
    for scenario in scenarios:
        for round_number in range(1, args.rounds + 1):
            for system in args.systems:
                with running(system, setup, connections) as cluster:
                    driver.create_topic(cluster, scenario, PARTITIONS)
                    run = driver.run(cluster, "groups", scenario, **flags, **SCENARIOS[scenario])
                figures = run.figures
                figures["cpu_us_per_heartbeat"] = 1e6 * figures["cluster_cpu_seconds"] / max(1, figures["heartbeats"])
                table.add(Row(scenario, round_number, system, run))
    return [table]


def allow_files(count: int) -> None:
    """Lets the processes that are started from now on open so many files."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard < count:
        raise SystemExit(f"a process needs {count} files and may open {hard}: raise `ulimit -Hn`, or lower --groups")
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
