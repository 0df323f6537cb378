"""What a record costs when its consumer watches many more partitions, which are quiet."""

import re
import subprocess
import time
from collections.abc import Iterator
from typing import NamedTuple

from clusters import Cluster
from counting import Count, chronik, load, metric, started

FEW, MANY = 4, 1_333
# So slow that each record has a fetch of its own.
RATE = 25
# The consumer's first fetches name all partitions.
WARM_UP_SECONDS = 3
SECONDS = 5


class Cost(NamedTuple):
    sent_kb: float
    cpu_ms: float


def sent_bytes(pids: list[int]) -> int:
    """What these processes have sent on their open TCP connections."""
    sockets = subprocess.check_output(["ss", "--tcp", "--info", "--processes", "--numeric", "--oneline"], text=True)
    own = (line for line in sockets.splitlines() if any(f"pid={pid}," in line for pid in pids))
    return sum(int(found) for line in own for found in re.findall(r"bytes_acked:(\d+)", line))


def so_far(cluster: Cluster) -> tuple[float, float, float]:
    """Records, which have one request each, then the gateway's bytes and the cluster's CPU seconds."""
    records = metric(cluster, "gateway", "chronik_gateway_requests_total", api="Produce")
    return records, sent_bytes(cluster.gateway_pids), cluster.cpu_seconds()


def per_record(cluster: Cluster, watched: int) -> Cost:
    topic = f"watched-{watched}"
    load(cluster, "create", topic, partitions=watched, replicas=1)
    # The producer writes to the first partition, and the group reads all of them.
    single = {"partitions": 1, "size": 256, "in_flight": 1, "linger": "0s", "read": False}
    count = RATE * (WARM_UP_SECONDS + SECONDS + 1)
    run = started(cluster, "records", topic, groups=1, rate=RATE, records=count, **single)
    time.sleep(WARM_UP_SECONDS)
    before = so_far(cluster)
    time.sleep(SECONDS)
    after = so_far(cluster)
    has_ended = run.done()
    run.result()
    records, sent, cpu = (now - then for now, then in zip(after, before, strict=True))
    if has_ended or not records or sent <= 0:
        raise SystemExit(f"the load on {topic} did not run during the whole measurement")
    return Cost(sent / records / 1e3, cpu / records * 1e3)


def measure() -> Iterator[Count]:
    with chronik(brokers=1, in_ram=True) as cluster:
        for watched in (FEW, MANY):
            cost = per_record(cluster, watched)
            yield Count(f"{watched:,} watched partitions: KB from the gateway per record", cost.sent_kb, at_most=1.5)
            yield Count(f"{watched:,} watched partitions: CPU ms of the cluster per record", cost.cpu_ms)
