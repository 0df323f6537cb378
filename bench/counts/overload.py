"""Overload in bytes and in active partitions: rate, memory and sessions under it, and the recovery after it.

The peak is the rate of clients that wait for their acks. Then a new cluster is offered a multiple of that, by as many
times the clients and records in flight. The clients are killed with all that they still have to send.
"""

import subprocess
import time
from collections.abc import Iterator
from typing import NamedTuple

import driver
from clusters import Cluster
from counting import Count, chronik, fencings, load, metric, peak_mib

FACTORS = (2, 5, 10)
BUDGETS_MIB = {"broker": 768, "gateway": 384}
# The rate is measured after this share of a load's time.
WARM_UP = 0.25
# Clients that wait for their acks have more records than any cluster takes in a load's time.
RECORDS_MAX = 20_000_000


class Kind(NamedTuple):
    """A load that the cluster can take."""

    name: str
    partitions: int
    size: int
    in_flight: int
    seconds: float
    # Whether overload also multiplies the partitions.
    spreads: bool


KINDS = (
    Kind("bytes", partitions=48, size=16_000, in_flight=2_000, seconds=12, spreads=False),
    Kind("partitions", partitions=1_000, size=256, in_flight=1_000, seconds=40, spreads=True),
)


def committed_per_second(cluster: Cluster, seconds: float, flags: dict[str, object]) -> float:
    """Runs a load for this long, and kills its clients."""

    def committed() -> tuple[float, float]:
        return metric(cluster, "broker", "chronik_broker_produced_records_total"), time.monotonic()

    with subprocess.Popen(driver.command_line(cluster, "records", "load", flags), stdout=subprocess.PIPE) as clients:
        try:
            if not clients.stdout or not clients.stdout.readline():
                raise SystemExit("the load did not begin")
            time.sleep(seconds * WARM_UP)
            before, began = committed()
            time.sleep(seconds * (1 - WARM_UP))
            after, ended = committed()
            if clients.poll() is not None:
                raise SystemExit(f"the load ended early with exit code {clients.returncode}")
        finally:
            clients.kill()
    return (after - before) / (ended - began)


def run(kind: Kind, factor: int, rate: int) -> tuple[float, list[Count]]:
    """The records committed per second, and the other counts. At rate 0, the clients only wait for their acks."""
    partitions = kind.partitions * (factor if kind.spreads else 1)
    settings = {role: {"memory-budget-bytes": mib << 20} for role, mib in BUDGETS_MIB.items()}
    with chronik(broker=settings["broker"], gateway=settings["gateway"]) as cluster:
        load(cluster, "create", "load", partitions=partitions)
        flags: dict[str, object] = {
            "partitions": partitions,
            "producers": factor,
            "apart": max(1, partitions // factor),
            "size": kind.size,
            "in_flight": kind.in_flight,
            "rate": rate,
            "records": min(RECORDS_MAX, int(rate * kind.seconds * 2) or RECORDS_MAX),
        }
        committed = committed_per_second(cluster, kind.seconds, flags)
        ended = time.monotonic()
        load(cluster, "records", "load", partitions=partitions, records=partitions, size=16, read=False)
        counts = [Count("seconds until every partition has taken a write", time.monotonic() - ended, at_most=30)]
        for role, pids in (("broker", cluster.broker_pids), ("gateway", cluster.gateway_pids)):
            memory = max(map(peak_mib, pids)) / BUDGETS_MIB[role]
            counts.append(Count(f"peak memory of a {role} / its budget", memory, at_most=1.25))
        return committed, [*counts, Count("fencings", fencings(cluster), at_most=0)]


def measure() -> Iterator[Count]:
    for kind in KINDS:
        peak, _ = run(kind, 1, 0)
        yield Count(f"{kind.name}: peak, records of {kind.size:,} bytes per second", peak)
        for factor in FACTORS:
            committed, counts = run(kind, factor, int(peak * factor))
            for count in (Count("percent of the peak rate", 100 * committed / peak, at_least=70), *counts):
                yield count._replace(what=f"{kind.name}, {factor} times: {count.what}")
