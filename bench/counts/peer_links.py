"""How long a single record waits beside large appends on slow links between brokers, and what fast links split."""

import json
from collections.abc import Iterator
from contextlib import closing
from http import HTTPStatus
from http.client import HTTPConnection

from clusters import Cluster
from counting import Count, Link, chronik, load, metric, started

CAP_MB_PER_SECOND = 12.5
PARTITIONS = 5
BULK = {"partitions": PARTITIONS, "size": 1_000_000, "batch_bytes": 1_001_000, "in_flight": 5, "read": False}
# At fixed times: one record after the other would mostly measure the moments in which the link is free.
SINGLE = {"partitions": 1, "size": 100, "linger": "0s", "records": 1_000, "rate": 10, "read": False}


def create_topics(cluster: Cluster) -> None:
    """Broker 1 leads all partitions, so they share its links."""
    for name, partitions in (("bulk", PARTITIONS), ("single", 1)):
        topic = json.dumps({"name": name, "assignments": [[1, 2, 3]] * partitions})
        with closing(HTTPConnection(cluster.rest_address, timeout=30)) as connection:
            connection.request("POST", "/v1/topics", topic, {"Content-Type": "application/json"})
            response = connection.getresponse()
            if response.status != HTTPStatus.CREATED:
                raise SystemExit(f"cannot create topic {name}: {response.read().decode()}")


def measure_with(shards: int) -> Iterator[Count]:
    name = f"worker-threads = {shards}"
    with chronik(relayed=True, in_ram=True, broker={"worker-threads": shards}) as cluster:
        create_topics(cluster)
        # This also widens the windows, which then have to shrink.
        batches = load(cluster, "records", "bulk", **BULK, records=200)["records"]
        split = metric(cluster, "broker", "chronik_broker_peer_appends_split_total")
        yield Count(f"{name}, no cap: appends in pieces, %", 100 * split / (2 * batches), at_most=10)

        cluster.shape(brokers=Link(mb_per_second=CAP_MB_PER_SECOND))
        alone = load(cluster, "records", "single", **SINGLE, duration="2s")
        bulk = started(cluster, "records", "bulk", **BULK, records=1_000, duration="9s")
        beside = load(cluster, "records", "single", **SINGLE, duration="7s")
        name = f"{name}, {CAP_MB_PER_SECOND} MB/s"
        yield Count(f"{name}: p50 of a single record alone, ms", alone["ack_p50_ms"])
        yield Count(f"{name}: the same beside 5 MB in flight, ms", beside["ack_p50_ms"], at_most=60)
        yield Count(f"{name}: bulk MB/s meanwhile", bulk.result()["mb_per_second"], at_least=0.8 * CAP_MB_PER_SECOND)


def measure() -> Iterator[Count]:
    for shards in (1, 4):
        yield from measure_with(shards)
