"""Commits beside a consumer that catches up, on a disk capped at 125 MB/s."""

import sys
from collections.abc import Iterator
from statistics import harmonic_mean

from capped_disk import Volume, capped_disk, is_available
from counting import Count, chronik, evict, load, metric, started

VOLUME = Volume()
OLD = {"records": 60_000, "size": 10_000}
# Few of the old records stay in the broker's memory.
SETTINGS = {"storage.memory-max-bytes": 32 << 20}
RATE = 200
# At a fixed rate, a stall counts for every record that is due during it.
STEADY = {"partitions": 1, "rate": RATE, "linger": "0s", "read": False}


def measure() -> Iterator[Count]:
    if not is_available():
        print("left out: the capped disk needs root, FUSE and loop devices", file=sys.stderr)
        return
    with capped_disk(VOLUME) as disk, chronik(brokers=1, parent=disk, broker=SETTINGS) as cluster:
        load(cluster, "create", "old", partitions=12, replicas=1)
        load(cluster, "create", "new", partitions=1, replicas=1)
        load(cluster, "records", "old", partitions=12, read=False, **OLD)
        evict(cluster)
        alone = load(cluster, "records", "new", records=8 * RATE, **STEADY)["ack_p99_ms"]
        # The producer begins first, so its figure includes the time until the broker reacts.
        producer = started(cluster, "records", "new", records=20 * RATE, **STEADY)
        reads = []
        for _ in range(3):
            reads.append(load(cluster, "read", "old", **OLD)["read_mb_per_second"])
            evict(cluster)
        beside = producer.result()
        yield Count("p99 of commits alone, ms", alone)
        yield Count("p99 beside the consumer, ms", beside["ack_p99_ms"])
        yield Count("longest commit beside the consumer, ms", beside["ack_max_ms"])
        yield Count("factor between the two p99", beside["ack_p99_ms"] / alone, at_most=3)
        share = harmonic_mean(reads) / VOLUME.mb_per_second
        yield Count("the consumer's percent of the cap", 100 * share, at_least=70)
        yield Count("cuts of the budget", metric(cluster, "broker", "chronik_broker_disk_budget_cuts_total"))
