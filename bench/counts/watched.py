"""What a record costs when its consumer watches many more partitions, which are quiet."""

import re
import subprocess
import time
from collections.abc import Iterator
from typing import NamedTuple

from clusters import Cluster, cpu_seconds
from counting import Count, chronik, load, metric, started

FEW, MANY = 4, 1_333
# So slow that each record has a fetch of its own.
RATE = 25
# Records go to all of these partitions in turn. On a slow machine, several share a fetch.
WIDE, WIDE_RATE = 4_000, 500
# The consumer's first fetches name all partitions.
WARM_UP_SECONDS = 3
SECONDS = 5


class Cost(NamedTuple):
    sent_kb: float
    cpu_ms: float
    gateway_microseconds: float
    fetches: float


def sent_bytes(pids: list[int]) -> int:
    """What these processes have sent on their open TCP connections."""
    sockets = subprocess.check_output(["ss", "--tcp", "--info", "--processes", "--numeric", "--oneline"], text=True)
    own = (line for line in sockets.splitlines() if any(f"pid={pid}," in line for pid in pids))
    return sum(int(found) for line in own for found in re.findall(r"bytes_acked:(\d+)", line))


def so_far(cluster: Cluster) -> list[float]:
    """The records that were written, and then the totals of the fields of `Cost`."""
    return [
        metric(cluster, "broker", "chronik_broker_topic_produced_records_total"),
        sent_bytes(cluster.gateway_pids) / 1e3,
        cluster.cpu_seconds() * 1e3,
        cpu_seconds(cluster.gateway_pids) * 1e6,
        metric(cluster, "gateway", "chronik_gateway_requests_total", api="Fetch"),
    ]


def per_record(cluster: Cluster, watched: int, *, written: int, rate: int, in_flight: int) -> Cost:
    """The producer writes to the first `written` partitions, and the group reads all of them."""
    topic = f"watched-{watched}"
    load(cluster, "create", topic, partitions=watched, replicas=1)
    small = {"partitions": written, "size": 256, "in_flight": in_flight, "linger": "0s", "read": False}
    count = rate * (WARM_UP_SECONDS + SECONDS + 1)
    run = started(cluster, "records", topic, groups=1, rate=rate, records=count, timeout="2m", **small)
    time.sleep(WARM_UP_SECONDS)
    before = so_far(cluster)
    time.sleep(SECONDS)
    after = so_far(cluster)
    has_ended = run.done()
    run.result()
    records, *used = (now - then for now, then in zip(after, before, strict=True))
    if has_ended or not records or min(used) <= 0:
        raise SystemExit(f"the load on {topic} did not run during the whole measurement")
    return Cost(*(total / records for total in used))


def measure() -> Iterator[Count]:
    with chronik(brokers=1, in_ram=True) as cluster:
        few, many = (per_record(cluster, watched, written=1, rate=RATE, in_flight=1) for watched in (FEW, MANY))
    for watched, cost in ((FEW, few), (MANY, many)):
        among = f"{watched:,} watched partitions"
        yield Count(f"{among}: KB from the gateway per record", cost.sent_kb, at_most=1.5)
        yield Count(f"{among}: CPU ms of the cluster per record", cost.cpu_ms)
        yield Count(f"{among}: the gateway's CPU microseconds per record", cost.gateway_microseconds)
    growth = many.gateway_microseconds / few.gateway_microseconds
    yield Count(f"the gateway's CPU per record with {MANY:,} watched partitions, over {FEW}", growth, at_most=1.2)
    with chronik(in_ram=True) as cluster:
        wide = per_record(cluster, WIDE, written=WIDE, rate=WIDE_RATE, in_flight=100)
    among = f"{WIDE:,} watched partitions, {WIDE_RATE} records/s"
    yield Count(f"{among}: the gateway's CPU microseconds per record", wide.gateway_microseconds, at_most=250)
    yield Count(f"{among}: fetches per record", wide.fetches)
