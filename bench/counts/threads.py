"""How evenly four shards share the work of a broker and a gateway, and what they cost beside one."""

import sys
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack
from statistics import median

from clusters import Cluster, cpu_seconds
from counting import Count, chronik, load, load_with_events, thread_seconds

SHARDS = (1, 4)
ROUNDS = 6
# A gateway spreads connections over its shards, so one client could not use them all.
PRODUCERS = 8
# The bytes of a round over all replicas, by partitions and batch size. Each batch is one record.
LOADS = {(1_000, 16_000): 96_000_000, (48, 500_000): 288_000_000}
IN_FLIGHT_BYTES = 2_000_000


class Usage:
    """The CPU time that the brokers and the gateway of a cluster have spent on the measured loads."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.pids = cluster.broker_pids + cluster.gateway_pids
        self.thread_us: dict[int, Counter[str]] = {pid: Counter() for pid in self.pids}
        self.process_us: Counter[int] = Counter()
        self.ms_per_mb: list[float] = []

    def note(self, event: str) -> None:
        to_us = -1e6 if event == "begin" else 1e6
        for pid in self.pids:
            self.process_us[pid] += round(to_us * cpu_seconds([pid]))
            self.thread_us[pid].update({name: round(to_us * used) for name, used in thread_seconds(pid).items()})

    def add_round(self, flags: dict[str, object]) -> None:
        before = self.process_us.total()
        figures = load_with_events(self.cluster, "records", "spread", {**flags, "read": False}, self.note)
        self.ms_per_mb.append((self.process_us.total() - before) / 1e3 / figures["mb"])

    def busiest(self, pids: list[int]) -> tuple[float, str]:
        """The largest percentage that a thread has of its process's time, and that thread."""
        return max((100 * us / self.process_us[pid], name) for pid in pids for name, us in self.thread_us[pid].items())

    def describe(self) -> str:
        busiest = (self.busiest(pids) for pids in (self.cluster.broker_pids, self.cluster.gateway_pids))
        threads = " and ".join(f"{name} with {percent:.0f}%" for percent, name in busiest)
        return f"{median(self.ms_per_mb):.1f} ms per MB; the busiest threads of brokers and gateway are {threads}"


def in_turns(replicas: int, secure: bool, partitions: int, size: int) -> list[Usage]:
    flags: dict[str, object] = {
        "partitions": partitions,
        "producers": PRODUCERS,
        "records": LOADS[partitions, size] // size // replicas,
        "size": size,
        "batch_bytes": size + 1_000,
        "in_flight": IN_FLIGHT_BYTES // size,
        "apart": partitions // PRODUCERS,
    }
    with ExitStack() as stack:
        usages = []
        for shards in SHARDS:
            settings = {"worker-threads": shards}
            new = chronik(brokers=replicas, secure=secure, in_ram=True, broker=settings, gateway=settings)
            cluster = stack.enter_context(new)
            load(cluster, "create", "spread", partitions=partitions, replicas=replicas)
            # Not measured: it creates the files of each partition.
            load(cluster, "records", "spread", **flags)
            usages.append(Usage(cluster))
        for turn in range(ROUNDS):
            for usage in reversed(usages) if turn % 2 else usages:
                usage.add_round(flags)
        return usages


def measure_case(replicas: int, secure: bool, partitions: int, size: int) -> tuple[float, float, float]:
    """With four shards: the busiest threads' percentages in brokers and gateway, and CPU time divided by one's."""
    one, four = in_turns(replicas, secure, partitions, size)
    # The median, because a round that gets untouched pages of a virtual machine costs up to half more.
    cost = median(many / single for many, single in zip(four.ms_per_mb, one.ms_per_mb, strict=True))
    print(f"{partitions} partitions, RF {replicas}, {'TLS' if secure else 'no TLS'}: {cost:.2f}x", file=sys.stderr)
    print(f"  one shard: {one.describe()}\n  four shards: {four.describe()}", file=sys.stderr)
    return four.busiest(four.cluster.broker_pids)[0], four.busiest(four.cluster.gateway_pids)[0], cost


def measure() -> Iterator[Count]:
    """Each count is the worst of RF 1 and 3, with and without TLS."""
    for partitions, size in LOADS:
        cases = [measure_case(replicas, secure, partitions, size) for replicas in (1, 3) for secure in (False, True)]
        broker, gateway, cost = map(max, zip(*cases, strict=True))
        name = f"{partitions:,} partitions, batches of {size // 1_000} KB"
        yield Count(f"{name}: a broker's busiest thread, %", broker, at_most=30)
        yield Count(f"{name}: the gateway's busiest thread, %", gateway, at_most=30)
        yield Count(f"{name}: CPU per MB, 4 shards / 1", cost, at_most=1.15)
