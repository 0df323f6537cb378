"""What a killed broker costs the partitions of the others, while they load its coordinators."""

import os
import signal
from collections.abc import Iterator

from counting import Count, chronik, fencings, load, load_with_events, peak_mib, thread_seconds

COMMITS = 10_000_000
GROUPS = 5_000
# Each group has an offset in each of them.
PARTITIONS = 100
VICTIM = 1


def shard_seconds(pid: int) -> float:
    """The CPU time of a broker's shards. The first one is its main thread."""
    threads = thread_seconds(pid).items()
    return sum(seconds for name, seconds in threads if name.startswith("shard-") or name.endswith(f" {pid}"))


def measure(scale: float) -> Iterator[Count]:
    groups = max(1, round(GROUPS * scale))
    with chronik() as cluster:
        load(cluster, "create", "load", partitions=PARTITIONS)
        victim = next(one["pid"] for one in cluster.processes if one["name"] == f"broker-{VICTIM}")
        cluster.broker_pids.remove(victim)
        shards_at: dict[str, float] = {}

        def on_event(event: str) -> None:
            shards_at[event] = sum(map(shard_seconds, cluster.broker_pids))
            if event == "begin":
                os.kill(victim, signal.SIGKILL)
                cluster.pids.remove(victim)

        flags = {"groups": groups, "commits": max(1, round(COMMITS * scale)), "victim": VICTIM}
        figures = load_with_events(cluster, "failover", "load", flags, on_event)
        yield Count("stored commits", figures["commits"])
        yield Count(f"groups whose coordinator was killed, of {groups:,}", figures["moved"])
        yield Count("longest write to another broker before the kill, ms", figures["calm_max_ms"])
        yield Count("longest write to another broker after the kill, ms", figures["ack_max_ms"], at_most=1_000)
        yield Count("fencings of other brokers", fencings(cluster, but=VICTIM), at_most=0)
        yield Count("groups that have rebalanced", figures["disturbed"], at_most=0)
        yield Count("seconds until every group is served", figures["served_ms"] / 1e3)
        yield Count("CPU seconds of the other brokers' shards until then", shards_at["end"] - shards_at["begin"])
        yield Count("peak memory of another broker, MiB", max(map(peak_mib, cluster.broker_pids)))
