"""How many bytes brokers read for each byte that consumers get."""

import subprocess
from collections.abc import Iterator

from clusters import Cluster
from counting import Count, chronik, evict, load, proc_io

BATCH_BYTES = 500_000
BATCHES = 400
# So that hardly any of a topic is served from a broker's own memory.
BROKER = {"storage.memory-max-bytes": 16 << 20}


def fill(cluster: Cluster, topic: str, partitions: int) -> None:
    batches = {"size": BATCH_BYTES, "batch_bytes": BATCH_BYTES + 1_000, "in_flight": 4, "in_a_row": 1}
    load(cluster, "create", topic, partitions=partitions, replicas=1)
    load(cluster, "records", topic, partitions=partitions, records=BATCHES, read=False, **batches)


def consume(cluster: Cluster, what: str, topic: str, *settings: str, at_most: float = 1.1) -> Iterator[Count]:
    """Reads the topic with librdkafka. The second count shows waste that the page cache hides from the first."""
    command = ["kcat", "-C", "-q", "-b", cluster.bootstrap, "-t", topic, "-c", str(BATCHES), "-f", "%S\n"]
    disk, files = (proc_io(cluster.broker_pids, counter) for counter in ("read_bytes", "rchar"))
    sizes = subprocess.check_output([*command, *(f"-X{setting}" for setting in settings)], timeout=60)
    delivered = sum(map(int, sizes.split()))
    disk = proc_io(cluster.broker_pids, "read_bytes") - disk
    files = proc_io(cluster.broker_pids, "rchar") - files
    yield Count(f"{what}: disk bytes per byte delivered", disk / delivered, at_most=at_most)
    yield Count(f"{what}: the same with the page cache", files / delivered, at_most=1.1)


def measure() -> Iterator[Count]:
    with chronik(brokers=1, broker=BROKER) as cluster:
        fill(cluster, "wide", 100)
        fill(cluster, "narrow", 4)
        evict(cluster)
        yield from consume(cluster, "100 partitions", "wide")
        evict(cluster)
        yield from consume(cluster, "fetches of 4 MiB", "wide", f"fetch.max.bytes={4 << 20}")
        yield from consume(cluster, "4 partitions", "narrow")
        yield from consume(cluster, "a second consumer", "narrow", at_most=0.1)
    with chronik(broker=BROKER) as cluster:
        fill(cluster, "spread", 12)
        evict(cluster)
        yield from consume(cluster, "3 brokers, fetches of 1 MiB", "spread", f"fetch.max.bytes={1 << 20}")
