"""The rows of `make bench`: what runs for each, on which clusters, and its goal."""

import resource
from argparse import Namespace
from contextlib import ExitStack
from dataclasses import replace
from functools import partial

from clusters import RAM_DISK, Given, Setup, running
from relay import Link
from report import Goal
from rounds import Row, Stage
from trials import P99_MS_MAX, RATES, Trials

ACCESS = ("ca_file", "user", "password_file")
# The members of 1,000 groups, and a process's other files.
CROWD_CONNECTIONS = 12_000


def setup_of(args: Namespace) -> Setup:
    return Setup(
        args.kafka_libs,
        args.kafka_heap,
        [*args.kafka_setting, *(["log.flush.interval.messages=1"] if args.kafka_fsync else [])],
        args.keep,
        parent=RAM_DISK if args.ram_disk else None,
        between_brokers=Link(args.round_trip_ms) if args.round_trip_ms else None,
    )


def given(args: Namespace, which: str) -> Trials:
    flags = vars(args)
    access = {name: value for name in ACCESS if (value := flags[f"{which}_{name}"])}
    return Trials(flags[f"{which}_name"], Given(flags[which], access))


def pair(stack: ExitStack, args: Namespace, connections: int = 10_000) -> list[Trials]:
    if args.first:
        return [given(args, "first"), given(args, "second")]
    # Thousands of partitions or members need more than the usual 1,024 files.
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    setup = setup_of(args)
    sides = {system.title(): (system, setup) for system in sorted(args.systems)}
    if args.against:
        sides = {"This": ("chronik", setup), "Other": ("chronik", replace(setup, chronik_folder=args.against))}
    return [Trials(name, stack.enter_context(running(*how, connections))) for name, how in sides.items()]


def secured(stack: ExitStack, args: Namespace) -> list[Trials]:
    setup = Setup(keep=args.keep, chronik_flags=["--secure", "--console-port=0"])
    return [Trials("Chronik", stack.enter_context(running("chronik", setup)))]


PAIR = Stage(pair, has_warm_up=True)
CROWDED = Stage(partial(pair, connections=CROWD_CONNECTIONS))
PROCESSES = "local processes"


def bulk(what: str, at_least: float) -> list[Goal]:
    return [Goal(f"bulk, {what}: MB/s", "mb_per_second", at_least=at_least)]


def groups(protocol: str) -> Row:
    figures = {
        "CPU µs per heartbeat": "cpu_us_per_heartbeat",
        "heartbeat p99 ms": "heartbeat_p99_ms",
        "join ms": "join_p50_ms",
        "leave ms": "leave_p50_ms",
        "join ms, frequent heartbeats": "prompt_join_p50_ms",
        "leave ms, frequent heartbeats": "prompt_leave_p50_ms",
    }
    goals = [Goal(f"{protocol} groups: {what}", figure) for what, figure in figures.items()]
    return Row(CROWDED, partial(Trials.groups, protocol=protocol), 900, goals, PROCESSES, is_default=False)


MEMORY = Goal("idle memory: MiB", "cluster_memory_mib", at_most=100)
SMALL = Goal("32 producers: records/s", "records_per_second", at_least=2)
TRANSACTIONS = Goal("one producer: transactions/s", "transactions_per_second", at_least=5)
ALONE = Goal("single records: p99 ms", "ack_p99_ms", at_most=0.5)
BESIDE = Goal("single beside bulk: p99 ms", "ack_p99_ms", 0.5, detail=("other_mb_per_second", "MB/s of the bulk load"))
CPU = Goal("bulk: CPU ms per MB", "cpu_ms_per_mb", at_most=0.5)
READ = Goal("cached reads: MB/s", "read_mb_per_second", at_least=0.7, detail=("read_factor", "disk bytes per byte"))
WIDE = Goal(
    "4,000 partitions: records/s",
    "held_rate",
    at_least=2,
    detail=("held_p99_ms", f"p99 in ms at that rate; a rate of 0 means that even {RATES[0]}/s missed {P99_MS_MAX} ms"),
)
WIDEST = [
    Goal("10,000 partitions: ack p99 ms", "ack_p99_ms"),
    Goal("10,000 partitions: read p99 ms", "tail_p99_ms"),
    Goal("10,000 partitions: CPU ms per MB", "cpu_ms_per_mb"),
]

# In the order in which they run. Large loads disturb later latencies, and thousands of partitions all later rows.
ROWS = {
    "idle-memory": Row(Stage(secured), Trials.idle, 40, [MEMORY], PROCESSES),
    "32-producers": Row(PAIR, Trials.small_producers, 45, [SMALL]),
    "transactions": Row(PAIR, Trials.transactions, 45, [TRANSACTIONS]),
    "single": Row(PAIR, Trials.single, 70, [ALONE]),
    "bulk": Row(PAIR, partial(Trials.bulk, seconds=8), 90, [*bulk("12 partitions", 1.2), CPU]),
    "beside-bulk": Row(PAIR, Trials.beside_bulk, 95, [BESIDE]),
    "fsync": Row(PAIR, partial(Trials.bulk, fsync=True), 65, bulk("both with fsync", 3)),
    "1-partition": Row(PAIR, partial(Trials.bulk, partitions=1), 65, bulk("1 partition", 1)),
    "read-cache": Row(PAIR, Trials.read_from_cache, 70, [READ], "local files, to load them into the page cache"),
    "100-partitions": Row(PAIR, partial(Trials.bulk, partitions=100), 75, bulk("100 partitions", 0.75)),
    "1000-partitions": Row(
        PAIR, partial(Trials.bulk, partitions=1_000, keep=True), 130, bulk("1,000 partitions", 3), disturbs=True
    ),
    "4000-partitions": Row(PAIR, partial(Trials.highest_rate, partitions=4_000), 370, [WIDE], disturbs=True),
    "grow-10000-partitions": Row(
        PAIR,
        partial(Trials.followed, partitions=10_000, rate=2_000, seconds=10),
        600,
        WIDEST,
        is_default=False,
        disturbs=True,
    ),
    "classic-groups": groups("classic"),
    "consumer-groups": groups("consumer"),
}
