"""One producer that commits transactions of 100 records, one after the other.

A JVM needs thousands of transactions for JIT compilation. So both clusters are warmed up once and stay up. They take
turns, and the other one is idle meanwhile.
"""

import os
from argparse import Namespace
from collections.abc import Iterable, Mapping
from contextlib import ExitStack
from functools import partial

import driver
from clusters import Cluster, Setup, running
from report import Column, Row, Table
from warm_up import JIT, until_warm

# The flags of `load transactions`.
SCENARIOS: dict[str, dict[str, int]] = {
    "transactions": {},
    "narrow-transactions": {"partitions": 1},
    "older-transactions": {"older_protocol": True},
}

RECORD_BYTES = 100
WARM_UP_PRODUCERS = 16

COLUMNS = [
    Column("transactions/s", "transactions_per_second", is_plotted=True),
    Column("commit p50 ms", "commit_p50_ms", 1),
    Column("commit p99 ms", "commit_p99_ms", 1, is_plotted=True),
    Column("CPU ms each", "cpu_ms_per_transaction", 1),
    JIT,
]


def measure(scenarios: list[str], setup: Setup, args: Namespace) -> list[Table]:
    notes = [
        f"One producer, 100 records of {RECORD_BYTES} bytes per transaction into {args.partitions} partitions.",
        "Narrow ones go into one partition; older ones use the protocol before KIP-890.",
        "A commit is sending the records, then EndTxn.",
    ]
    table = Table("Transactions", notes, COLUMNS)
    with ExitStack() as stack:
        clusters = {system: stack.enter_context(running(system, setup)) for system in args.systems}
        warm_up = {
            "producers": WARM_UP_PRODUCERS,
            "transactions": max(1, args.warm_up // WARM_UP_PRODUCERS // len(scenarios)),
        }
        for scenario in scenarios:
            for system, cluster in clusters.items():
                if not commit(cluster, {**flags_of(scenario, args), **warm_up}, f"{scenario}-0").is_sound:
                    raise SystemExit(f"{system} has lost, duplicated, reordered or changed records of the warm-up")
        for round_number in range(1, args.rounds + 1):
            for scenario in scenarios:
                for system, cluster in clusters.items():
                    run_on = partial(commit, cluster, flags_of(scenario, args), once_quiet=clusters.values())
                    run = until_warm(f"{scenario}-{round_number}", run_on, args)
                    table.add(Row(scenario, round_number, system, run))
    return [table]


def flags_of(scenario: str, args: Namespace) -> dict[str, int]:
    common = {"partitions": args.partitions, "size": RECORD_BYTES, "transactions": args.transactions}
    return common | SCENARIOS[scenario]


def commit(cluster: Cluster, flags: Mapping[str, int], topic: str, once_quiet: Iterable[Cluster] = ()) -> driver.Run:
    driver.create_topic(cluster, topic, flags["partitions"])
    for any_cluster in once_quiet:
        any_cluster.wait_until_quiet()
    # Otherwise the kernel writes during this run what the one before has left in the page cache.
    os.sync()
    run = driver.run(cluster, "transactions", topic, **flags)
    run.figures["cpu_ms_per_transaction"] = 1000 * run.figures["cluster_cpu_seconds"] / run.figures["transactions"]
    return run
