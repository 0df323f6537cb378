"""The goals for speed: what runs for each, on which clusters, and which figure counts."""

from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from clusters import RAM_DISK, Setup
from counting import Figures
from relay import Link
from trials import Trials

SECURED = Setup(chronik_flags=["--secure", "--console-port=0"])
DELAYED = Setup(between_brokers=Link(round_trip_ms=2))
ON_DISK = Setup()
IN_RAM = Setup(parent=RAM_DISK)


class Goal(NamedTuple):
    """The bounds are for Chronik's figure divided by Kafka's, or for the figure itself if Chronik runs alone."""

    title: str
    figure: str
    at_most: float | None = None
    at_least: float | None = None


class Row(NamedTuple):
    run: Callable[[Trials], Figures]
    # Its share of the time: about the seconds that it gets when all rows run.
    weight: int
    goals: list[Goal]
    setup: Setup = ON_DISK
    needs_backlog: bool = False
    is_ratio: bool = True


def bulk(what: str, scenario: str, weight: int, seconds: int = 5, at_least: float = 1, fsync: bool = False) -> Row:
    goal = Goal(f"bulk, {what}: MB/s", "mb_per_second", at_least=at_least)
    return Row(partial(Trials.bulk, scenario=scenario, seconds=seconds, fsync=fsync), weight, [goal])


def p99(where: str) -> list[Goal]:
    return [Goal(f"single records {where}: p99 ms", "ack_p99_ms", at_most=0.5)]


def reading(source: str) -> list[Goal]:
    return [Goal(f"reading from the {source}: MB/s", "read_mb_per_second", at_least=1)]


MEMORY = Goal("idle, with console and security: MiB", "cluster_memory_mib", at_most=100)
SMALL = Goal("32 producers: records/s", "records_per_second", at_least=4)
BULK = [Goal("bulk: MB/s", "mb_per_second", at_least=1), Goal("bulk: CPU ms per MB", "cpu_ms_per_mb", at_most=0.5)]

# Neighbours with the same setup share their clusters, and the first of them warms new JVMs up. Large loads disturb
# later latencies, so on the disk they come last.
ROWS = {
    "idle-memory": Row(Trials.idle, 13, [MEMORY], SECURED, is_ratio=False),
    "ram-disk": bulk("RAM disk", "throughput", 90, seconds=4, at_least=1.5)._replace(setup=IN_RAM),
    "single-2ms": Row(Trials.single, 110, p99("with 2 ms between brokers"), DELAYED),
    "single": Row(Trials.single, 110, p99("alone")),
    "32-producers": Row(Trials.small_producers, 40, [SMALL]),
    "bulk": Row(partial(Trials.bulk, scenario="throughput", seconds=12), 80, BULK),
    "beside-bulk": Row(Trials.beside_bulk, 55, p99("beside bulk")),
    "read-cache": Row(Trials.read_from_cache, 45, reading("page cache"), needs_backlog=True),
    "read-disk": Row(Trials.read_from_disk, 20, reading("disk"), needs_backlog=True),
    "beside-reader": Row(Trials.beside_reader, 45, p99("beside a reader"), needs_backlog=True),
    "fsync": bulk("Kafka with fsync", "throughput", 40, at_least=3, fsync=True),
    "1-partition": bulk("1 partition", "1-partition", 28),
    "10-kib": bulk("records of 10 KiB", "10-kib", 28),
    "100-bytes": bulk("records of 100 bytes", "100-bytes", 28),
    "lz4": bulk("lz4", "lz4", 28),
    "100-partitions": bulk("100 partitions", "100-partitions", 32),
    "1000-partitions": bulk("1,000 partitions", "1000-partitions", 60, seconds=8),
}
