"""What a restart costs a broker that has missed a DeleteRecords in each of many small partitions.

Kafka Streams deletes records regularly. The leaders then no longer have the missed entries, so each log is copied.
"""

import signal
import time
from collections.abc import Iterator

from clusters import Cluster
from counting import Count, administer, broker_metric, chronik, load, metric
from scripted import wait_until

TOPIC = "repartition"
PARTITION_COUNT = 600
RETURNING = 3
SECONDS_MAX = 5


def write(cluster: Cluster, records_per_partition: int) -> None:
    records = records_per_partition * PARTITION_COUNT
    flags = {"partitions": PARTITION_COUNT, "records": records, "round": PARTITION_COUNT, "in_flight": PARTITION_COUNT}
    load(cluster, "records", TOPIC, size=100, read=False, **flags)


def under_replicated_count(cluster: Cluster) -> float:
    return metric(cluster, "controller", "chronik_controller_partitions", state="under_replicated")


def purge_count(cluster: Cluster) -> float:
    return min(broker_metric(cluster, broker, "chronik_broker_raft_log_purges_total") for broker in (1, 2))


def restart(cluster: Cluster, *, deletes: bool) -> float:
    """The seconds from the broker's launch until all its replicas are in sync."""
    cluster.stop_broker(RETURNING - 1, signal.SIGTERM)
    write(cluster, 3)
    if deletes:
        administer(cluster, "topic", "delete-records", TOPIC, "--all", "--yes")
        wait_until("both other brokers have purged all logs", lambda: purge_count(cluster) >= PARTITION_COUNT)
    write(cluster, 1)
    wait_until("the broker has left every ISR", lambda: under_replicated_count(cluster) >= PARTITION_COUNT)
    began = time.monotonic()
    cluster.start_broker(RETURNING - 1)
    wait_until("all replicas are in sync", lambda: under_replicated_count(cluster) == 0)
    return time.monotonic() - began


def measure() -> Iterator[Count]:
    with chronik() as cluster:
        load(cluster, "create", TOPIC, partitions=PARTITION_COUNT)
        write(cluster, 3)
        yield Count("seconds until in sync, without DeleteRecords", restart(cluster, deletes=False))
        yield Count("seconds until in sync, with it", restart(cluster, deletes=True), at_most=SECONDS_MAX)
        installed = broker_metric(cluster, RETURNING, "chronik_broker_copies_installed_total")
        yield Count("copies for each partition", installed / PARTITION_COUNT, at_most=1)
        yield Count("kB fetched", broker_metric(cluster, RETURNING, "chronik_broker_copied_bytes_total") / 1e3)
