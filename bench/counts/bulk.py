"""Bulk data: how much of a new topic is written twice, and what cached reads cost the broker."""

import time
from collections.abc import Iterator
from statistics import median

from clusters import Cluster
from counting import Count, chronik, load, metric, thread_seconds

PARTITIONS = 12
BATCH_BYTES = 750_000
BATCHES = 400
ROUNDS = 5
# Little of a topic is served from the broker's own memory.
BROKER = {"storage.memory-max-bytes": 32 << 20}


def prewritten_bytes(cluster: Cluster) -> float:
    """The broker publishes this counter once a second, so it is read until it stands still for longer."""
    last = None
    while (now := metric(cluster, "broker", "chronik_broker_prewritten_bytes_total")) != last:
        last = now
        time.sleep(1.5)
    return now


def percent_through_wal(cluster: Cluster, topic: str, partitions: int) -> float:
    """Fills a new topic with batches of one record."""
    batches = {"size": BATCH_BYTES, "batch_bytes": BATCH_BYTES + 1_000, "in_flight": 12, "in_a_row": 1}
    load(cluster, "create", topic, partitions=partitions, replicas=1)
    before = prewritten_bytes(cluster)
    load(cluster, "records", topic, partitions=partitions, records=BATCHES, read=False, **batches)
    prewritten = prewritten_bytes(cluster) - before
    return max(0, 100 - 100 * prewritten / (BATCHES * BATCH_BYTES))


def read_seconds(cluster: Cluster, topic: str) -> tuple[float, float]:
    """The CPU time that one reading of the topic takes the broker and the gateway."""
    pids = cluster.broker_pids[0], cluster.gateway_pids[0]
    before = [thread_seconds(pid) for pid in pids]
    load(cluster, "read", topic, records=BATCHES, size=BATCH_BYTES)
    broker, gateway = (
        sum(seconds - earlier.get(thread, 0) for thread, seconds in thread_seconds(pid).items())
        for pid, earlier in zip(pids, before, strict=True)
    )
    return broker, gateway


def measure() -> Iterator[Count]:
    with chronik(brokers=1, broker=BROKER) as cluster:
        for topic, partitions in (("wide", 100), ("narrow", PARTITIONS)):
            percent = percent_through_wal(cluster, topic, partitions)
            yield Count(f"a new topic of {partitions} partitions: % of large entries through the WAL", percent, 10)
        # The first reading fills the page cache, and opens files and connections.
        rounds = [read_seconds(cluster, "narrow") for _ in range(1 + ROUNDS)][1:]
    for at, role in enumerate(("broker", "gateway")):
        ms_per_mb = median(one[at] for one in rounds) * 1e9 / (BATCHES * BATCH_BYTES)
        yield Count(f"cached reads: CPU ms per MB of the {role}", ms_per_mb)
    yield Count("cached reads: CPU of broker / gateway", median(one[0] / one[1] for one in rounds), at_most=1.1)
