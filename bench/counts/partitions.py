"""Small records over few and over many active partitions: CPU time, messages, write calls, memory and the peak rate.

Records go to the partitions in turn, and at most one round of them is in flight. So each is a Raft entry of its own,
also on a slow machine. Brokers have the default memory budget.
"""

from collections.abc import Iterator
from statistics import median
from typing import NamedTuple

from clusters import Cluster, cpu_seconds
from counting import Count, chronik, load, metric, proc_io, status_mib
from machine import REPLICAS

FEW, WIDE, MANY, MOST = 12, 1_000, 4_000, 10_000
PEAK_ROUNDS = 3
# With at most one record in flight for each partition, every record is a batch.
PEAK = {"size": 256, "in_flight": WIDE, "duration": "5s", "records": 2_000_000, "resume": True, "read": False}


class Cost(NamedTuple):
    """Of one record, in the whole cluster."""

    cpu_microseconds: float
    broker_microseconds: float
    appends: float
    heartbeats: float
    write_calls: float


def cost(cluster: Cluster, partitions: int, *, rate: int, per_round: int, records: int) -> Cost:
    def write(count: int) -> float:
        flags = {"partitions": partitions, "records": count, "rate": rate, "round": per_round, "in_flight": per_round}
        figures = load(cluster, "records", topic, size=256, linger="2ms", read=False, **flags)
        return figures["cluster_cpu_seconds"]

    def counters() -> list[float]:
        return [
            cpu_seconds(cluster.broker_pids) * 1e6,
            metric(cluster, "broker", "chronik_broker_raft_rpc_calls_total", kind="append"),
            metric(cluster, "broker", "chronik_broker_raft_rpc_calls_total", kind="heartbeat"),
            proc_io(cluster.pids, "syscw"),
        ]

    topic = f"load-{partitions}"
    load(cluster, "create", topic, partitions=partitions)
    # Each partition gets a leader and its files.
    write(max(partitions, rate))
    before = counters()
    cluster_seconds = write(records)
    used = (after - then for after, then in zip(counters(), before, strict=True))
    return Cost(*(total / records for total in (cluster_seconds * 1e6, *used)))


def brokers_kib(cluster: Cluster) -> float:
    """Their resident memory, without the pages of files."""
    return 1024 * sum(status_mib(pid, "RssAnon") for pid in cluster.broker_pids)


def peaks() -> Iterator[Count]:
    """Two clusters take turns, so that a machine whose speed drifts does not decide the ratio."""
    with chronik() as wide, chronik() as widest:
        clusters = {WIDE: wide, MOST: widest}
        for partitions, cluster in clusters.items():
            load(cluster, "create", "load", partitions=partitions, prime=True)

        def peak(partitions: int) -> float:
            return load(clusters[partitions], "records", "load", partitions=partitions, **PEAK)["records_per_second"]

        rounds = [{partitions: peak(partitions) for partitions in clusters} for _ in range(PEAK_ROUNDS)]
    for partitions in clusters:
        yield Count(f"peak with {partitions:,} partitions, batches/s", median(one[partitions] for one in rounds))
    percent = median(100 * one[MOST] / one[WIDE] for one in rounds)
    yield Count(f"peak with {MOST:,} partitions, percent of that with {WIDE:,}", percent, at_least=70)


def measure() -> Iterator[Count]:
    with chronik() as cluster:
        few = cost(cluster, FEW, rate=480, per_round=12, records=MANY)
        yield Count(f"CPU microseconds per record, {FEW} partitions", few.cpu_microseconds)
        kib_before = brokers_kib(cluster)
        many = cost(cluster, MANY, rate=480, per_round=12, records=2 * MANY)
        of_many = f"per record, {MANY:,} partitions"
        yield Count(f"CPU microseconds {of_many}", many.cpu_microseconds)
        yield Count(f"CPU {of_many}, over that of {FEW}", many.cpu_microseconds / few.cpu_microseconds, at_most=1.5)
        # One for each follower. Rounding leaves out the few appends of leaders that move.
        yield Count(f"appends {of_many}", round(many.appends, 1), at_most=2)
        yield Count(f"heartbeats {of_many}", round(many.heartbeats, 2), at_most=0)
        kib = (brokers_kib(cluster) - kib_before) / (REPLICAS * MANY)
        yield Count(f"KiB per active replica, {MANY:,} partitions", kib, at_most=24)
    with chronik() as cluster:
        rounds = cost(cluster, MANY, rate=1_000, per_round=100, records=3 * MANY)
        of_rounds = f"per record, rounds of 100 to {MANY:,} partitions"
        yield Count(f"the brokers' CPU microseconds {of_rounds}", rounds.broker_microseconds, at_most=150)
    with chronik() as cluster:
        wide = cost(cluster, WIDE, rate=3_000, per_round=300, records=15_000)
        of_wide = f"per record, rounds of 300 to {WIDE:,} partitions"
        yield Count(f"write calls {of_wide}", wide.write_calls, at_most=2)
        yield Count(f"CPU microseconds {of_wide}", wide.cpu_microseconds)
    yield from peaks()
