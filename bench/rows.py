"""The rows of `make bench`: what runs for each, on which clusters, and what it reports."""

import resource
from argparse import Namespace
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import replace
from functools import partial

import default_clients
import latencies
from capped_disk import Volume
from clusters import RAM_DISK, Given, Setup, running
from counting import Figures
from relay import Link
from report import CATCH_UP, DISK_RATE, FSYNC, LESS, MORE, Measure, percentiles
from rounds import Row, Stage
from trials import Trials

ACCESS = ("ca_file", "user", "password_file")
# The members of 1,000 groups, and a process's other files.
CROWD_CONNECTIONS = 12_000
COMPLETE = Setup(is_secure=True, chronik_flags=["--console-port=0"])


def setup_of(args: Namespace) -> Setup:
    return Setup(
        args.kafka_libs,
        args.kafka_heap,
        [*args.kafka_setting, *(["log.flush.interval.messages=1"] if args.kafka_fsync else [])],
        keep=args.keep,
        parent=RAM_DISK if args.ram_disk else None,
        between_brokers=Link(args.round_trip_ms) if args.round_trip_ms else None,
        volume=Volume(args.cloud) if args.cloud else None,
        has_wal_volumes=args.wal_volumes,
    )


def given(args: Namespace, which: str) -> Trials:
    flags = vars(args)
    access = {name: value for name in ACCESS if (value := flags[f"{which}_{name}"])}
    return Trials(flags[f"{which}_name"], Given(flags[which], access))


def pair(stack: ExitStack, args: Namespace, connections: int = 10_000, is_secure: bool = False) -> list[Trials]:
    if args.first:
        return [given(args, "first"), given(args, "second")]
    # Thousands of partitions or members need more than the usual 1,024 files.
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    setup = replace(setup_of(args), is_secure=is_secure)
    if args.systems == ["kafka"]:
        return [Trials("Kafka", stack.enter_context(running("kafka", setup, connections)))]
    return builds(stack, args, setup, connections)


def builds(stack: ExitStack, args: Namespace, setup: Setup, connections: int = 10_000) -> list[Trials]:
    setups = {name: replace(setup, chronik_folder=folder) for name, folder in args.builds.items()}
    return [Trials(name, stack.enter_context(running("chronik", one, connections))) for name, one in setups.items()]


def complete(stack: ExitStack, args: Namespace) -> list[Trials]:
    return builds(stack, args, replace(COMPLETE, keep=args.keep)) if "chronik" in args.systems else []


PAIR = Stage(pair, has_warm_up=True)
SECURE_PAIR = Stage(partial(pair, is_secure=True), has_warm_up=True)
CROWDED = Stage(partial(pair, connections=CROWD_CONNECTIONS))
PROCESSES = "local processes"


def latency(what: str, run: Callable[[Trials], Figures], seconds: int, *more: Measure) -> Row:
    measures = [percentiles(f"{what}: ack", "ack"), percentiles(f"{what}: delivery", "tail"), *more]
    return Row(PAIR, run, seconds, measures, probe=FSYNC, is_long=True, lasts_latency_seconds=True)


def bulk(what: str, run: Callable[[Trials], Figures], seconds: int) -> Row:
    rate = Measure(f"bulk, {what}: MB/s", "mb_per_second", MORE, CATCH_UP)
    cpu = Measure(f"bulk, {what}: CPU ms per MB", "cpu_ms_per_mb", LESS)
    return Row(PAIR, run, seconds, [rate, cpu], probe=DISK_RATE)


def groups(protocol: str) -> Row:
    figures = {
        "CPU µs per heartbeat": "cpu_us_per_heartbeat",
        "heartbeat p99 ms": "heartbeat_p99_ms",
        "join ms": "join_p50_ms",
        "leave ms": "leave_p50_ms",
        "join ms, frequent heartbeats": "prompt_join_p50_ms",
        "leave ms, frequent heartbeats": "prompt_leave_p50_ms",
    }
    measures = [Measure(f"{protocol} groups: {what}", figure) for what, figure in figures.items()]
    return Row(CROWDED, partial(Trials.groups, protocol=protocol), 900, measures, PROCESSES, is_default=False)


MEMORY = Measure("idle memory: MiB", "cluster_memory_mib")
START = Measure("start: s", "start_seconds", LESS)
RESTART = Measure("restart: s until it leads", "restart_seconds", LESS)
FAILOVER = Measure("failover: s", "failover_seconds", LESS)
SMALL = [
    Measure("32 producers: records/s", "records_per_second", MORE),
    Measure("32 producers: CPU µs", "cpu_us_each", LESS),
]
TRANSACTIONS = [
    Measure("transactions/s", "transactions_per_second", MORE),
    Measure("transactions: CPU µs", "cpu_us_each", LESS),
]
SINGLE = Measure("single records: p99 ms", "ack_p99_ms", LESS)
BESIDE = Measure("beside bulk: p99 ms", "ack_p99_ms", LESS, ("other_mb_per_second", "MB/s of the bulk load"))
SUSTAINED = [
    Measure("bulk, sustained: MB/s", "mb_per_second", MORE, ("write_factor", "disk bytes per byte and replica")),
    Measure("bulk, sustained: CPU ms per MB", "cpu_ms_per_mb", LESS, CATCH_UP),
]
READ = Measure("cached reads: MB/s", "read_mb_per_second", MORE, ("read_factor", "disk bytes per byte"))
WIDE = [
    # Not in the plot: a cluster that cannot take this rate has a latency that only grows with the load's length.
    percentiles("4,000 partitions: delivery", "tail")._replace(better=0),
    Measure("4,000 partitions: records/s", "held_rate", MORE),
]
WIDEST = [
    Measure("10,000 partitions: ack p99 ms", "ack_p99_ms"),
    Measure("10,000 partitions: read p99 ms", "tail_p99_ms"),
    Measure("10,000 partitions: CPU ms per MB", "cpu_ms_per_mb"),
]

JAVA_LOADS = ["steady", "highest", "commits", "share", "backlog", "write", "keys", "lz4"]
USUAL = [*(f"java-{load}" for load in JAVA_LOADS), "librdkafka-backlog", "librdkafka-write", "librdkafka-keys"]
PLAIN_ROWS = default_clients.rows(PAIR, False, USUAL)
TLS_ROWS = default_clients.rows(SECURE_PAIR, True, ["java-steady", "java-backlog", "java-write"])

# In the order in which they run. Large loads disturb later latencies, and a restart leaves a cold JVM.
ROWS = {
    "idle-memory": Row(Stage(complete), Trials.idle, 35, [MEMORY], PROCESSES),
    "start": Row(PAIR, Trials.first_record, 30, [START], PROCESSES, is_long=True, wants_warm_up=False),
    "32-producers": Row(PAIR, Trials.small_producers, 45, SMALL, probe=FSYNC),
    "transactions": Row(PAIR, Trials.transactions, 45, TRANSACTIONS, probe=FSYNC),
    "single": Row(PAIR, Trials.single, 70, [SINGLE], probe=FSYNC, is_default=False),
    "latency-100": latency("100 partitions", partial(latencies.keyed, partitions=100), 25),
    "latency-1000": latency("1,000 partitions", partial(latencies.keyed, partitions=1_000), 55),
    **PLAIN_ROWS,
    "bulk": bulk("12 partitions", partial(Trials.bulk, seconds=8), 90)._replace(is_default=False),
    "beside-bulk": Row(PAIR, Trials.beside_bulk, 95, [BESIDE], probe=FSYNC),
    "fsync": bulk("both with fsync", partial(Trials.bulk, fsync=True), 65),
    "1-partition": bulk("1 partition", partial(Trials.bulk, partitions=1), 65)._replace(is_default=False),
    "read-cache": Row(PAIR, Trials.read_from_cache, 60, [READ], "local files, to load them into the page cache"),
    "100-partitions": bulk("100 partitions", partial(Trials.bulk, partitions=100), 75),
    "sustained": Row(PAIR, Trials.sustained_bulk, 95, SUSTAINED, probe=DISK_RATE, is_long=True),
    "1000-partitions": bulk("1,000 partitions", partial(Trials.bulk, partitions=1_000, keep=True), 120)._replace(
        disturbs=True
    ),
    "4000-partitions": Row(
        PAIR, partial(latencies.highest_rate, partitions=4_000), 280, WIDE, probe=FSYNC, is_long=True, disturbs=True
    ),
    "grow-10000-partitions": Row(
        PAIR, partial(latencies.followed, partitions=10_000, rate=2_000), 600, WIDEST, is_default=False, disturbs=True
    ),
    "latency-restart": latency("restart", partial(latencies.with_restart, partitions=100), 40, RESTART)._replace(
        needs=PROCESSES, disturbs=True
    ),
    "failover": Row(PAIR, latencies.failover, 50, [FAILOVER], PROCESSES, is_long=True, disturbs=True),
    **{name: row._replace(needs=PROCESSES) for name, row in TLS_ROWS.items()},
    "classic-groups": groups("classic"),
    "consumer-groups": groups("consumer"),
}
