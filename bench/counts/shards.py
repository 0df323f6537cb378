"""The CPU time of the busiest thread for each operation, with 16 and 64 shards. It bounds the rate on any machine."""

from collections.abc import Iterator

from counting import Count, chronik, load, load_with_events

from .threads import Usage

SHARDS = (16, 64)
# Each has a connection for each broker, and a gateway spreads connections over its shards.
PRODUCERS = 64
PARTITIONS = 640
# The size of a batch, which is one record, and the batches of a run.
LOADS = {"small batch": (1_000, 30_000), "batch of 250 KB": (250_000, 2_000)}
GROUPS = {"groups": 200, "members": 10, "changed": 1, "steady": "6s", "protocol": "classic"}


def busiest(usage: Usage, what: str, operations: float) -> Iterator[Count]:
    for role, pids in {"a broker": usage.cluster.broker_pids, "the gateway": usage.cluster.gateway_pids}.items():
        micros, thread = max((used, name) for pid in pids for name, used in usage.thread_us[pid].items())
        yield Count(f"{what}: µs of {role}'s busiest thread, {thread.split()[0]}", micros / operations)
        yield Count(f"{what}: µs of all threads of {role}", max(usage.process_us[pid] for pid in pids) / operations)


def measure() -> Iterator[Count]:
    for shards in SHARDS:
        settings = {"worker-threads": shards}
        with chronik(in_ram=True, broker=settings, gateway=settings) as cluster:
            load(cluster, "create", "spread", partitions=PARTITIONS)
            for name, (size, count) in LOADS.items():
                flags = {
                    "partitions": PARTITIONS,
                    "producers": PRODUCERS,
                    "apart": PARTITIONS // PRODUCERS,
                    "records": count,
                    "size": size,
                    "batch_bytes": size + 200,
                    "in_flight": 1 + 50_000 // size,
                    "read": False,
                }
                # Not measured: it opens the streams, and creates the files of each partition.
                load(cluster, "records", "spread", **(flags | {"records": 2 * PARTITIONS}))
                usage = Usage(cluster)
                load_with_events(cluster, "records", "spread", flags, usage.note)
                yield from busiest(usage, f"{shards} shards, {name}", count)
            load(cluster, "create", "grouped", partitions=30)
            usage = Usage(cluster)
            heartbeats = load_with_events(cluster, "groups", "grouped", GROUPS, usage.note)["heartbeats"]
            yield from busiest(usage, f"{shards} shards, heartbeat", heartbeats)
