"""Three brokers on cloud volumes: what single records wait for, and how much of a volume bulk loads get.

All delays are four times as long as on a real volume, and all rates a quarter, so that two cores do not limit.
"""

import sys
from collections.abc import Iterator

from capped_disk import Volume, is_available
from clusters import Cluster
from counting import Count, Figures, Link, chronik, load, metric, started
from machine import REPLICAS, fsync_ms
from trials import JAVA_BATCHES, Trials

SLOWDOWN = 4
USUAL = Volume()
VOLUME = Volume(USUAL.latency_ms * SLOWDOWN, USUAL.mb_per_second / SLOWDOWN, USUAL.requests_per_second / SLOWDOWN)
ROUND_TRIP_MS = SLOWDOWN
# The broker multiplies this by the milliseconds of an fsync.
SETTINGS = {"storage.prewrite-from-bytes": (128 << 10) // SLOWDOWN}
RECORDS_PER_SECOND = round(VOLUME.mb_per_second * 1e6 / 1024)
BESIDE_SECONDS, BULK_SECONDS = 12, 16
BESIDE_BATCHES: dict[str, dict[str, object]] = {"small": {}, "full": {"in_a_row": 900, "round": 900}}


def single_records(cluster: Cluster, rate: int, seconds: int) -> Figures:
    flags = {"partitions": 12, "linger": "0s", "lead_in": 1, "resume": True}
    return load(cluster, "records", "single", rate=rate, records=rate * seconds, **flags)


def alone(cluster: Cluster, one_fsync_ms: float) -> Iterator[Count]:
    load(cluster, "create", "single", partitions=12)
    # So few that they do not wait for each other.
    first, later = (single_records(cluster, 50, seconds) for seconds in (1, 3))
    yield Count("an fsync, ms", one_fsync_ms)
    for when, figures in {"in the first second": first, "later": later}.items():
        fsyncs = (figures["ack_p50_ms"] - ROUND_TRIP_MS) / one_fsync_ms
        yield Count(f"a single record {when}: p50 in fsyncs, without the round trip", fsyncs, at_most=2)


def beside_bulk(cluster: Cluster, one_fsync_ms: float) -> Iterator[Count]:
    for name, batching in BESIDE_BATCHES.items():
        load(cluster, "create", name, partitions=12)
        rate = RECORDS_PER_SECOND // 3
        flags = {"partitions": 12, "linger": f"{5 * SLOWDOWN}ms", "read": False, **batching}
        bulk = started(cluster, "records", name, rate=rate, records=rate * BESIDE_SECONDS, **flags)
        p99_ms = single_records(cluster, 1_000 // SLOWDOWN, BESIDE_SECONDS - 1)["ack_p99_ms"]
        if bulk.result()["ack_p50_ms"] > 1e3:
            raise SystemExit("the brokers have not kept up with the bulk load")
        yield Count(f"beside bulk in {name} batches: p99 in fsyncs", p99_ms / one_fsync_ms, at_most=25)


def rates(cluster: Cluster, name: str, percent_min: float | None, **flags: object) -> Iterator[Count]:
    load(cluster, "create", name, partitions=flags["partitions"])
    before = metric(cluster, "broker", "chronik_broker_wal_written_bytes_total")
    figures = load(cluster, "records", name, records=RECORDS_PER_SECOND * BULK_SECONDS, read=False, **flags)
    wal_mb = (metric(cluster, "broker", "chronik_broker_wal_written_bytes_total") - before) / 1e6
    percent = 100 * figures["mb_per_second"] / VOLUME.mb_per_second
    yield Count(f"{name} batches: percent of the volume", percent, at_least=percent_min)
    # The volume's own count would lack what is still in memory.
    yield Count(f"{name} batches: bytes in WAL and segments for each byte", 1 + wal_mb / figures["mb"] / REPLICAS)


def measure() -> Iterator[Count]:
    if not is_available():
        print("left out: the volumes need root, FUSE and loop devices", file=sys.stderr)
        return
    with chronik(volume=VOLUME, relayed=True, broker=SETTINGS) as cluster:
        cluster.shape(brokers=Link(ROUND_TRIP_MS))
        one_fsync_ms = fsync_ms(cluster.disks)
        yield from alone(cluster, one_fsync_ms)
        yield from rates(cluster, "large", 90, partitions=12)
        yield from rates(cluster, "Java", None, partitions=100, **JAVA_BATCHES)
        # By now the WAL recycles its files, as in any broker that is not new.
        Trials("Chronik", cluster).settle()
        yield from beside_bulk(cluster, one_fsync_ms)
    with chronik(volume=VOLUME, has_wal_volumes=True, relayed=True, broker=SETTINGS) as cluster:
        cluster.shape(brokers=Link(ROUND_TRIP_MS))
        for count in rates(cluster, "Java", None, partitions=100, **JAVA_BATCHES):
            yield count._replace(what=f"with a volume for the WAL, {count.what}")
