"""Small requests beside bulk through one gateway, and how much its streams carry in a round trip."""

from collections.abc import Iterator

from clusters import Cluster
from counting import Count, Link, chronik, load, started

ROUND_TRIP_MS = 100
NARROW = Link(round_trip_ms=ROUND_TRIP_MS, mb_per_second=25)
PARTITIONS = 48
CONSUMERS = 4
SIZE = 500_000
BACKLOG_RECORDS = 96
BULK = {"size": SIZE, "batch_bytes": 2 * SIZE + 1_000, "read": False}


def fetch_beside_bulk(cluster: Cluster) -> Count:
    readers = [started(cluster, "read", "wide", records=BACKLOG_RECORDS, size=SIZE) for _ in range(CONSUMERS)]
    probe = load(cluster, "probe", "small", duration="5s")
    for reader in readers:
        reader.result()
    longest = probe["fetch_max_ms"] / ROUND_TRIP_MS
    return Count("round trips of a 1 KB fetch beside consumers that catch up, longest", longest, at_most=2)


def produce_beside_bulk(cluster: Cluster) -> Count:
    bulk = started(cluster, "records", "wide", partitions=PARTITIONS, producers=4, records=320, in_flight=16, **BULK)
    single = load(cluster, "records", "small", partitions=1, records=30, in_flight=1, linger="0s", read=False)
    bulk.result()
    return Count("round trips of a single record beside bulk, p50", single["ack_p50_ms"] / ROUND_TRIP_MS, at_most=2)


def one_partition(cluster: Cluster) -> Count:
    """A producer has five requests in flight, so it takes several to fill the partition's share."""
    far = Link(round_trip_ms=4 * ROUND_TRIP_MS)
    cluster.shape(gateways=far)
    figures = load(cluster, "records", "narrow", partitions=1, producers=8, records=400, in_flight=16, **BULK)
    per_round_trip = figures["mb_per_second"] * far.round_trip_ms / 1_000
    return Count("MB per round trip from a gateway to one partition", per_round_trip, at_least=6)


def measure() -> Iterator[Count]:
    with chronik(brokers=1, relayed=True, in_ram=True) as cluster:
        for topic, partitions in {"wide": PARTITIONS, "small": 1, "narrow": 1}.items():
            load(cluster, "create", topic, partitions=partitions, replicas=1)
        load(cluster, "records", "wide", partitions=PARTITIONS, records=BACKLOG_RECORDS, **BULK)
        load(cluster, "records", "small", partitions=1, records=1, size=1_000, read=False)
        cluster.shape(gateways=NARROW)
        yield fetch_beside_bulk(cluster)
        yield produce_beside_bulk(cluster)
        yield one_partition(cluster)
