"""Proposals in flight: round trips of one partition with distant followers, and merging on loopback."""

from collections.abc import Iterator

from counting import Count, Link, chronik, load, metric

ROUND_TRIP_MS = 100


def distant() -> Iterator[Count]:
    with chronik(relayed=True, in_ram=True) as cluster:
        load(cluster, "create", "far", partitions=1, replicas=3)
        cluster.shape(brokers=Link(round_trip_ms=ROUND_TRIP_MS))

        def write(**flags: int | str) -> dict[str, float]:
            return load(cluster, "records", "far", partitions=1, linger="0s", read=False, **flags)

        # A client has only a few requests in flight. At a higher rate, records would wait there.
        steady = write(records=200, rate=35)
        yield Count("round trips of a steady acks=all", steady["ack_p50_ms"] / ROUND_TRIP_MS, at_most=1.25)
        steady = write(records=150, rate=35, acks=1)
        yield Count("round trips of a steady acks=1", steady["ack_p50_ms"] / ROUND_TRIP_MS, at_most=0.25)
        # The links' windows grow during the first run.
        for duration in ("2s", "5s"):
            bulk = write(records=200, size=990_000, batch_bytes=1_000_000, in_flight=8, duration=duration)
        yield Count("MB per round trip", bulk["mb_per_second"] * ROUND_TRIP_MS / 1000, at_least=3)


def near(place: str, in_ram: bool) -> Iterator[Count]:
    with chronik(in_ram=in_ram) as cluster:
        load(cluster, "create", "near", partitions=1, replicas=3)
        small = load(
            cluster, "records", "near", partitions=1, records=16_000, size=256, producers=32, linger="0s", in_flight=1
        )
        entries = metric(cluster, "broker", "chronik_broker_raft_batch_commits_total")
        yield Count(f"batches per entry, 32 producers, {place}", small["records"] / entries)
        yield Count(f"CPU microseconds per batch, {place}", small["cluster_cpu_seconds"] * 1e6 / small["records"])


def measure() -> Iterator[Count]:
    yield from distant()
    yield from near("on the disk", in_ram=False)
    yield from near("in RAM", in_ram=True)
