"""Commits of a broker with 4,000 written replicas through ten checkpoints, on a cloud volume. Takes four minutes."""

import sys
from collections.abc import Iterator
from concurrent.futures import Future

from capped_disk import Volume, is_available
from counting import Count, Figures, chronik, load, metric, started

PARTITIONS = 4_000
CHECKPOINTS = 10
# A quarter of the default, so the volume has as many of the checkpoints' requests as at four times the rate.
INTERVAL_BYTES = 512 << 20
RECORD_BYTES, RATE = 16_000, 1_250
SINGLE_RATE = 200


def measure(scale: float) -> Iterator[Count]:
    if not is_available():
        print("left out: the volume needs root, FUSE and loop devices", file=sys.stderr)
        return
    wanted = max(1, round(CHECKPOINTS * scale))
    # Up to the first checkpoint, the broker creates all its files, and writes those of the WAL for the first time.
    lead_in = round(1.2 * INTERVAL_BYTES / RECORD_BYTES)
    # The WAL keeps some of its files, so a checkpoint comes before it has grown by the whole interval.
    records = lead_in + round(0.8 * wanted * INTERVAL_BYTES / RECORD_BYTES)
    settings = {"storage.checkpoint-interval-max-bytes": INTERVAL_BYTES}
    with chronik(brokers=1, volume=Volume(), volume_bytes=10 << 30, broker=settings) as cluster:
        load(cluster, "create", "wide", partitions=PARTITIONS, replicas=1)
        load(cluster, "create", "single", partitions=1, replicas=1)

        def start(topic: str, partitions: int, size: int, rate: int) -> Future[Figures]:
            counts = {"records": records * rate // RATE, "lead_in": lead_in * rate // RATE}
            flags = {"partitions": partitions, "linger": "0s", "read": False, "resume": True, **counts}
            return started(cluster, "records", topic, size=size, rate=rate, **flags)

        wide = start("wide", PARTITIONS, RECORD_BYTES, RATE)
        single = start("single", 1, 1_000, SINGLE_RATE).result()
        bulk = wide.result()
        checkpoints = metric(cluster, "broker", "chronik_broker_checkpoints_total")
    yield Count("checkpoints after the first", checkpoints - 1, at_least=wanted)
    yield Count("MB/s", bulk["mb_per_second"])
    yield Count("requests per second", bulk["disk_requests_per_second"])
    for name, figures in {"single records": single, "the 4,000 partitions": bulk}.items():
        yield Count(f"{name}: p99, ms", figures["ack_p99_ms"])
        yield Count(f"{name}: longest commit, ms", figures["ack_max_ms"], at_most=100)
