"""Producers without transactions, and their consumers. Each round has a new cluster, and only one runs at a time."""

import shutil
import tempfile
import time
from argparse import Namespace
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from threading import Event
from typing import NamedTuple

import driver
from clusters import Cluster, Setup, running
from report import Column, Row, Table
from warm_up import JIT, until_warm


class Load(NamedTuple):
    """The flags of `load records`. `--scale` and `--bulk-gb` change `records`."""

    records: int
    size: int = 1024
    partitions: int = 12
    producers: int = 1
    groups: int = 0
    rate: int = 0
    linger: str = "5ms"
    in_flight: int = 20_000
    compression: str = "none"


class Family(NamedTuple):
    """Scenarios that share a table."""

    title: str
    notes: list[str]
    columns: list[Column]
    loads: dict[str, Load]


MB_PER_SECOND = Column("MB/s", "mb_per_second", is_plotted=True)
ACK_P50 = Column("ack p50 ms", "ack_p50_ms", 2)
ACK_P99 = Column("ack p99 ms", "ack_p99_ms", 1, is_plotted=True)
TAIL_P99 = Column("read p99 ms", "tail_p99_ms", 1, is_plotted=True)
CPU_PER_MB = Column("CPU ms/MB", "cpu_ms_per_mb", 1, is_plotted=True)
CPU_PER_RECORD = Column("CPU µs/record", "cpu_us_per_record", is_plotted=True)
MEMORY = Column("memory MiB", "cluster_memory_mib", is_plotted=True)
# What limits a load. The kernel samples both at its ticks, so they can be far off for a load at a fixed rate.
MACHINE = [
    Column("cores idle %", "idle_percent", has_ratio=False),
    Column("disk busy %", "disk_busy_percent", has_ratio=False),
]

BULK = Family(
    "Bulk",
    [
        "One batching producer; 1 KiB records and 12 partitions unless the name differs. Then one consumer catches up.",
        "`next topic` is the time until a new topic has leaders, right after this one was deleted.",
    ],
    [
        MB_PER_SECOND,
        CPU_PER_MB,
        Column("disk bytes per byte and replica", "disk_factor", 2),
        *MACHINE,
        Column("read MB/s", "read_mb_per_second", is_plotted=True),
        Column("disk reads per byte", "read_factor", 2, has_ratio=False),
        Column("cores idle % while reading", "read_idle_percent", has_ratio=False),
        MEMORY,
        Column("next topic ms", "next_topic_ms"),
    ],
    {
        "throughput": Load(2_500_000),
        "100-bytes": Load(3_000_000, size=100, in_flight=200_000),
        "10-kib": Load(50_000, size=10_240, in_flight=2_000),
        "lz4": Load(500_000, compression="lz4"),
        "1-partition": Load(500_000, partitions=1),
        "100-partitions": Load(500_000, partitions=100),
        "1000-partitions": Load(200_000, partitions=1_000),
    },
)
LATENCY = Family(
    "Latency",
    [
        "One producer without linger at 1,000 or 3,000 records/s. Latencies count from the time a record was due.",
        "`beside-bulk` has a second producer at half of the rate that the cluster reached with 1 GB just before.",
        "`beside-large` has 200 records/s, and a second producer with 40 MB/s in batches of about 700 KB.",
        "`beside-reader` has a consumer that reads as much as `throughput` writes, as fast as it can.",
        "The CPU time includes that of the other load.",
    ],
    [ACK_P50, ACK_P99, CPU_PER_RECORD, Column("other load MB/s", "other_mb_per_second", has_ratio=False)],
    {
        "latency": Load(10_000, rate=1_000, linger="0s"),
        "latency-3000": Load(30_000, rate=3_000, linger="0s"),
        "beside-bulk": Load(10_000, rate=1_000, linger="0s"),
        "beside-large": Load(2_000, rate=200, linger="0s"),
        "beside-reader": Load(2_000, rate=1_000, linger="0s"),
    },
)
SMALL = Family(
    "Small producers",
    ["Each producer has one record of 256 bytes in flight."],
    [Column("records/s", "records_per_second", is_plotted=True), ACK_P50, ACK_P99, CPU_PER_RECORD, *MACHINE],
    {f"{count}-producers": Load(20_000, size=256, producers=count, linger="0s", in_flight=1) for count in (32, 100)},
)
TAIL = Family(
    "Consumers at the end of the log",
    ["One producer with 10 MB/s. A record's time counts from when it was due until a consumer has it."],
    [Column("read p50 ms", "tail_p50_ms", 1), TAIL_P99, CPU_PER_MB],
    {"tail": Load(80_000, rate=10_000, groups=1), "10-groups": Load(80_000, rate=10_000, groups=10)},
)
STEADY = Load(20_000, rate=2_000, groups=1)
GROWTH = [
    Family(
        f"More {what}",
        ["Always 2,000 records/s of 1 KiB; 12 partitions, one producer and one group unless the name differs."],
        [ACK_P99, TAIL_P99, CPU_PER_RECORD, MEMORY],
        {f"grow-{count}-{what}": STEADY._replace(**{what: count}) for count in counts},  # type: ignore[arg-type]
    )
    for what, counts in {
        "groups": (1, 10, 50),
        "producers": (1, 10, 100, 1_000),
        "partitions": (10, 100, 1_000, 10_000),
    }.items()
]
# Memory and files that a load leaves behind disturb the next ones, so the largest come last.
FAMILIES = [SMALL, LATENCY, TAIL, BULK, *GROWTH]
SCENARIOS = {name: load for family in FAMILIES for name, load in family.loads.items()}
# Without --bulk-gb, the other bulk loads would stay in Kafka's page cache.
SHORT_FORM = [*SMALL.loads, "latency", "beside-bulk", *TAIL.loads, "throughput"]

PEAK = Load(1_000_000)
LARGE_BATCHES = Load(40_000, size=10_240, rate=4_000, linger="200ms", in_flight=2_000)
BESIDE_READER = "beside-reader"
# For the WAL, indexes and metadata.
SPARE_BYTES_PER_BROKER = 1.5e9
# Not measured: a new cluster's first large and small requests.
WARM_UP = [Load(300_000, groups=1), Load(30_000, size=256, producers=32, linger="0s", in_flight=1)]


def measure(scenarios: list[str], setup: Setup, args: Namespace) -> list[Table]:
    check_disk_space(scenarios, setup, args)
    tables = [(family, Table(family.title, family.notes, [*family.columns, JIT])) for family in FAMILIES]
    table_of = {name: table for family, table in tables for name in family.loads}
    for round_number in range(1, args.rounds + 1):
        for system in args.systems:
            with running(system, setup) as cluster:
                for number, load in enumerate(WARM_UP):
                    if not run_all(cluster, [scale(load, min(args.scale, 1))], f"warm-up-{number}").is_sound:
                        raise SystemExit(f"{system} has lost, duplicated, reordered or changed records of the warm-up")
                for scenario in scenarios:
                    table_of[scenario].add(Row(scenario, round_number, system, run_scenario(scenario, cluster, args)))
    return [table for _, table in tables if table.rows]


def run_scenario(scenario: str, cluster: Cluster, args: Namespace) -> driver.Run:
    loads = [sized(scenario, args)]
    if scenario == "beside-bulk":
        peak = until_warm("peak", partial(run_all, cluster, [scale(PEAK, min(args.scale, 1))]), args)
        loads.append(scale(half_of(peak), args.scale))
    elif scenario == "beside-large":
        loads.append(scale(LARGE_BATCHES, args.scale))
    elif scenario == BESIDE_READER:
        loads.append(sized("throughput", args))
    run_on = partial(
        run_all, cluster, loads, measures_latency=scenario not in BULK.loads, beside_reader=scenario == BESIDE_READER
    )
    return until_warm(scenario, run_on, args)


def check_disk_space(scenarios: list[str], setup: Setup, args: Namespace) -> None:
    """Otherwise a long run would fail at its largest load, and leave no report."""
    loads = [sized("throughput" if name == BESIDE_READER else name, args) for name in scenarios]
    largest = max(load.size * load.records for load in loads)
    needed = 3 * (largest + SPARE_BYTES_PER_BROKER * (args.rounds if args.keep else 1))
    folder = setup.parent or tempfile.gettempdir()
    if (free := shutil.disk_usage(folder).free) < needed:
        raise SystemExit(
            f"these loads need {needed / 1e9:.0f} GB, and {folder} has {free / 1e9:.0f} GB free: "
            "set TMPDIR to another disk, or lower --scale and --bulk-gb"
        )


def half_of(peak: driver.Run) -> Load:
    """A load at half the rate of this run, which lasts as long as `beside-bulk`."""
    if not peak.is_sound:
        raise SystemExit("records of the load that measures the peak rate were lost, duplicated or changed")
    rate, small = round(peak.figures["records_per_second"] / 2), SCENARIOS["beside-bulk"]
    return Load(rate * small.records // small.rate, rate=rate)


def sized(scenario: str, args: Namespace) -> Load:
    """The load of a scenario, with as many records as the flags ask for."""
    load = scale(SCENARIOS[scenario], args.scale)
    if scenario in BULK.loads:
        return load._replace(records=max(load.records, round(args.bulk_gb * 1e9 / load.size)))
    return load


def scale(load: Load, factor: float) -> Load:
    return load._replace(records=max(load.producers, round(load.records * factor)))


def run_all(
    cluster: Cluster, loads: list[Load], name: str, measures_latency: bool = False, beside_reader: bool = False
) -> driver.Run:
    """Runs loads at the same time, each on a new topic. Returns the figures of the first.

    With `beside_reader`, the first starts once the other one has been written, and is read back.
    """
    topics = [f"{name}-{number}" for number in range(len(loads))]
    for topic, load in zip(topics, loads, strict=True):
        driver.create_topic(cluster, topic, load.partitions)
    cluster.wait_until_quiet()
    cluster.wait_for_disk()
    if measures_latency:
        cluster.wait_for_steady_disk()
    is_reading = Event()

    def run(topic: str, load: Load) -> driver.Run:
        if beside_reader and topic == topics[0]:
            is_reading.wait()
        try:
            return driver.run_with_events(cluster, "records", topic, load._asdict(), note)
        finally:
            is_reading.set()

    def note(event: str) -> None:
        if event == "end":
            is_reading.set()

    with ThreadPoolExecutor() as threads:
        runs = list(threads.map(run, topics, loads))
    for topic in topics:
        driver.run(cluster, "delete", topic)
    figures = runs[0].figures
    figures["next_topic_ms"] = 1e3 * seconds_to_create(cluster, f"{name}-next")
    other_rate = "read_mb_per_second" if beside_reader else "mb_per_second"
    figures["other_mb_per_second"] = sum(run.figures[other_rate] for run in runs[1:])
    figures["cpu_ms_per_mb"] = 1e3 * figures["cluster_cpu_seconds"] / figures["mb"]
    figures["cpu_us_per_record"] = 1e6 * figures["cluster_cpu_seconds"] / figures["records"]
    figures["disk_factor"] = figures["cluster_written_bytes"] / (3e6 * figures["mb"])
    figures["read_factor"] = figures["cluster_read_bytes"] / (1e6 * figures["mb"])
    return driver.Run(figures, all(run.is_sound for run in runs))


def seconds_to_create(cluster: Cluster, topic: str) -> float:
    started = time.monotonic()
    driver.create_topic(cluster, topic, partitions=12)
    seconds = time.monotonic() - started
    driver.run(cluster, "delete", topic)
    return seconds
