"""What a restart under load, a repair and an interrupted move cost, with a log of 1 GB and with one of 10 GB.

Each broker has one replica of one partition. Apache Kafka gets the same restarts afterwards.
"""

import re
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from clusters import Cluster, Setup, running
from counting import Count, administer, broker_metric, chronik, proc_io
from scripted import PAUSE, TOPIC, WAIT_SECONDS, Pace, ScriptedPartition, scripted_partition, wait_until

SIZES_BYTES = (1e9, 10e9)
SEGMENT_BYTES = 64_000_000
# Whatever the scale, a move must last long enough to be interrupted twice.
SIZE_MIN_BYTES = 0.3e9
# What is produced while a broker is stopped.
ABSENT_BYTES = 200e6
LARGE, SMALL = Pace(size=250_000, rate=80), Pace(size=10_000, rate=1_000)
WARM_UP_SECONDS, CALM_SECONDS = 3, 10
# A broker has done all its work once it has written nothing for this long.
QUIET_SECONDS = 3
# A wait fails if the whole log could have been copied at this rate.
SLOWEST_BYTES_PER_SECOND = 20e6
WRITTEN_PER_MISSED_MAX = 2.2
# Three segments are fetched at a time, and each of the two interruptions may lose them.
FETCHED_TWICE_BYTES_MAX = 6 * SEGMENT_BYTES
# What the restarts and the WAL add to a broker's folder.
FURTHER_BYTES = 1e9
COPIED = "chronik_broker_copied_bytes_total"


class Usage(NamedTuple):
    """A broker's bytes: read from files, cached or not; written to the disk; fetched as files from other brokers."""

    read: float
    written: float
    fetched: float

    @classmethod
    def of(cls, cluster: Cluster, broker: int) -> Usage:
        pids = [cluster.broker_pids[broker - 1]]
        return cls(proc_io(pids, "rchar"), proc_io(pids, "write_bytes"), broker_metric(cluster, broker, COPIED))

    def since(self, before: Usage) -> Usage:
        return Usage(*(now - then for now, then in zip(self, before, strict=True)))

    def plus(self, more: Usage) -> Usage:
        return Usage(*(one + other for one, other in zip(self, more, strict=True)))

    def counts(self) -> Iterator[Count]:
        return (Count(f"MB {name}", value / 1e6) for name, value in self._asdict().items())


def named(prefix: str, counts: Iterator[Count]) -> Iterator[Count]:
    return (count._replace(what=f"{prefix}: {count.what}") for count in counts)


def patience_seconds(partition: ScriptedPartition) -> float:
    return WAIT_SECONDS + partition.bytes / SLOWEST_BYTES_PER_SECOND


def written_when_quiet(cluster: Cluster, broker: int) -> int:
    """Includes what the broker still had to move from its WAL to its segments."""
    pids, totals = [cluster.broker_pids[broker - 1]], [-1]

    def is_quiet() -> bool:
        time.sleep(QUIET_SECONDS)
        totals.append(proc_io(pids, "write_bytes"))
        # A JVM never quite stops writing.
        return len(totals) > 2 and totals[-1] - totals[-2] < 100_000

    wait_until(f"broker {broker} stops writing", is_quiet)
    return totals[-1]


def received_bytes(pid: int) -> int:
    """What a process has received on its open TCP connections. Those of a finished copy are closed."""
    sockets = subprocess.check_output(["ss", "--tcp", "--info", "--processes", "--numeric", "--oneline"], text=True)
    own = (line for line in sockets.splitlines() if f"pid={pid}," in line)
    return sum(int(found) for line in own for found in re.findall(r"bytes_received:(\d+)", line))


def segments(cluster: Cluster, broker: int) -> dict[int, Path]:
    """The segment files of a broker of Chronik, by their base offsets."""
    files = (cluster.folder / "data" / f"broker-{broker}").rglob("*.log")
    return {int(file.name[:20]): file for file in files}


def restart(partition: ScriptedPartition, broker: int, pace: Pace) -> Iterator[Count]:
    """A follower stops in order. It has missed all that is produced from then until it is in sync again."""
    cluster, replicas = partition.cluster, partition.describe().replicas
    others = [one for one in replicas if one != broker]
    other_pids = [cluster.broker_pids[one - 1] for one in others]
    for phase_seconds in (WARM_UP_SECONDS, CALM_SECONDS):
        partition.pace(pace)
        time.sleep(phase_seconds)
    calm = partition.pace(pace)
    cluster.stop_broker(broker - 1, signal.SIGTERM)
    # What the broker may have received while it stopped does not count as missed.
    partition.pace(pace)
    bytes_at_stop = partition.bytes
    time.sleep(pace.seconds_for(ABSENT_BYTES))
    partition.wait_for_isr(others)
    # The first call returns when the producer has no backlog, which would count as latency of the catch-up.
    partition.pace(pace)
    partition.pace(pace)
    read_by_others, began = proc_io(other_pids, "rchar"), time.monotonic()
    cluster.start_broker(broker - 1)
    partition.wait_for_isr(replicas, patience_seconds(partition))
    seconds = time.monotonic() - began
    catching_up = partition.pace(PAUSE)
    missed, written = partition.bytes - bytes_at_stop, written_when_quiet(cluster, broker)
    yield Count("MB missed", missed / 1e6)
    if cluster.has_jvm:
        yield Count("written / missed", written / missed)
    else:
        usage = Usage.of(cluster, broker)
        yield from usage._replace(fetched=usage.fetched + received_bytes(cluster.broker_pids[broker - 1])).counts()
        yield Count("MB read by the other brokers", (proc_io(other_pids, "rchar") - read_by_others) / 1e6)
        yield Count("written / missed", written / missed, at_most=WRITTEN_PER_MISSED_MAX)
    yield Count("seconds from its launch until it is in sync", seconds)
    yield Count("the producer's p99 before, ms", calm.p99_ms)
    yield Count("the producer's p99 during the catch-up, ms", catching_up.p99_ms)


def restarts(partition: ScriptedPartition) -> Iterator[Count]:
    state = partition.describe()
    followers = [one for one in state.replicas if one != state.leader]
    for broker, pace in zip(followers, (LARGE, SMALL), strict=True):
        yield from named(f"restart, batches of {pace.size // 1000} KB", restart(partition, broker, pace))


def divide_differently(partition: ScriptedPartition, broker: int, segment_bytes: int) -> None:
    """The other replicas seal a smaller segment while this one is stopped. Their later segments begin elsewhere."""
    cluster, replicas = partition.cluster, partition.describe().replicas
    before = {one: max(1, len(segments(cluster, one))) for one in replicas if one != broker}

    def has_sealed() -> bool:
        partition.write(LARGE.size, 1e6)
        return all(len(segments(cluster, one)) > count for one, count in before.items())

    cluster.stop_broker(broker - 1, signal.SIGTERM)
    administer(cluster, "topic", "alter-config", TOPIC, "--set", f"segment.bytes={segment_bytes}")
    wait_until("the other replicas have sealed segments", has_sealed)
    administer(cluster, "topic", "alter-config", TOPIC, "--set", f"segment.bytes={SEGMENT_BYTES}")
    cluster.start_broker(broker - 1)
    partition.wait_for_isr(replicas)


def repair(partition: ScriptedPartition, broker: int) -> Iterator[Count]:
    """One byte changes in the middle of the leader's log, and a consumer reads its record."""
    cluster = partition.cluster
    partition.lead_from(broker)
    own = segments(cluster, broker)
    first = sorted(own)[len(own) // 2]
    intact = own[first].read_bytes()
    written_when_quiet(cluster, broker)
    before = Usage.of(cluster, broker)
    with own[first].open("r+b") as file:
        file.seek(LARGE.size // 2)
        file.write(bytes([intact[LARGE.size // 2] ^ 0xFF]))
    began = time.monotonic()
    partition.check(range(first, first + 1))
    wait_until(
        "the segment is repaired",
        lambda: broker_metric(cluster, broker, "chronik_broker_rebuilds_total"),
        patience_seconds(partition),
    )
    seconds = time.monotonic() - began
    written_when_quiet(cluster, broker)
    usage = Usage.of(cluster, broker).since(before)
    # A repair may divide the log in another way.
    _, repaired = max((start, file) for start, file in segments(cluster, broker).items() if start <= first)
    if intact[: LARGE.size] not in repaired.read_bytes():
        raise SystemExit(f"{repaired} does not have the original record")
    yield from usage.counts()
    yield Count("fetched / the damaged segment", usage.fetched / len(intact), at_most=1.1)
    yield Count("seconds", seconds)


def move(partition: ScriptedPartition) -> Iterator[Count]:
    """A replica moves to the fourth broker. Its source is killed after a third, and its receiver after two thirds."""
    cluster, old = partition.cluster, partition.describe().replicas
    (receiver,) = {1, 2, 3, 4} - set(old)
    target = [*old[:2], receiver]

    def served() -> dict[int, float]:
        return {one: broker_metric(cluster, one, "chronik_broker_copied_bytes_served_total") for one in old}

    def wait_for_share(share: float) -> None:
        wait_until(
            f"{share:.0%} of the log is fetched",
            lambda: broker_metric(cluster, receiver, COPIED) >= share * partition.bytes,
            patience_seconds(partition),
        )
        if receiver in partition.describe().isr:
            raise SystemExit("the move has ended before it could be interrupted: raise --scale")

    served_before, before, began = served(), Usage.of(cluster, receiver), time.monotonic()
    partition.assign(target)
    wait_for_share(1 / 3)
    _, source = max((total - served_before[one], one) for one, total in served().items())
    cluster.stop_broker(source - 1, signal.SIGKILL)
    wait_for_share(2 / 3)
    usage = Usage.of(cluster, receiver).since(before)
    cluster.stop_broker(receiver - 1, signal.SIGKILL)
    for broker in (receiver, source):
        cluster.start_broker(broker - 1)
    wait_until("the move has ended", lambda: partition.describe().replicas == target, patience_seconds(partition))
    seconds = time.monotonic() - began
    written_when_quiet(cluster, receiver)
    usage = usage.plus(Usage.of(cluster, receiver))
    partition.lead_from(receiver)
    partition.check(range(partition.records))
    yield Count("MB of the log", partition.bytes / 1e6)
    yield from usage.counts()
    beyond = usage.fetched - partition.bytes
    yield Count("MB fetched beyond the log", beyond / 1e6, at_most=FETCHED_TWICE_BYTES_MAX / 1e6)
    yield Count("seconds", seconds)


def of_chronik(size_bytes: float) -> Iterator[Count]:
    with chronik(brokers=4) as cluster, scripted_partition(cluster, SEGMENT_BYTES) as partition:
        first, second, _ = replicas = partition.describe().replicas
        # The replicas' newest segments then begin at about 30, 20 and 50 MB.
        divide_differently(partition, first, 20_000_000)
        divide_differently(partition, second, 30_000_000)
        partition.write(LARGE.size, size_bytes - partition.bytes)
        partition.wait_for_isr(replicas)
        starts = [start for broker in replicas for start in segments(cluster, broker) if start > partition.records / 2]
        yield Count("segment starts that replicas share in the newer half", len(starts) - len(set(starts)), at_most=0)
        yield from named("repair", repair(partition, first))
        yield from named("interrupted move", move(partition))
        yield from restarts(partition)


def of_kafka(size_bytes: float) -> Iterator[Count]:
    with running("kafka", Setup()) as cluster, scripted_partition(cluster, SEGMENT_BYTES) as partition:
        partition.write(LARGE.size, size_bytes)
        yield from restarts(partition)


def measure(scale: float) -> Iterator[Count]:
    sizes_bytes = [max(SIZE_MIN_BYTES, size * scale) for size in SIZES_BYTES]
    folder, needed = tempfile.gettempdir(), 4 * (max(sizes_bytes) + FURTHER_BYTES)
    if shutil.disk_usage(folder).free < needed:
        raise SystemExit(f"{folder} needs {needed / 1e9:.0f} GB free: set TMPDIR to another disk, or lower --scale")
    for size_bytes in sizes_bytes:
        yield from named(f"{size_bytes / 1e9:g} GB", of_chronik(size_bytes))
        yield from named(f"{size_bytes / 1e9:g} GB, Kafka", of_kafka(size_bytes))
