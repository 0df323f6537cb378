"""The runs behind the goals. Each puts one load on one cluster for a few seconds, and reads all its records back."""

import os
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from itertools import count
from pathlib import Path
from statistics import mean

from clusters import Cluster
from counting import Figures, evict_files, load, opened, started
from records import SCENARIOS, Load, scale
from security import cpu_seconds

BACKLOG = Load(1_000_000)
# Three replicas of it, and Chronik's WALs, fit into 12 GB.
BULK_BYTES_MAX = 2e9
SINGLE_SECONDS = 5
SMALL_SECONDS = 3
IDLE_SECONDS = 12
TIMEOUT = "60s"
LOOK_SECONDS = 0.25
# Below this share of a core and of the disk's time, a cluster is at rest.
QUIET_SHARE = 0.15
QUIET_SECONDS_MAX = 4
STEADY_SECONDS_MAX = 5
DELETION_SECONDS_MAX = 30
LEFT_BYTES_MAX = 50e6
WARM_UP_SHARE = 0.4


class Trials:
    """The runs on one cluster. `factor` multiplies their times and sizes."""

    def __init__(self, cluster: Cluster, factor: float) -> None:
        self.cluster = cluster
        self.factor = factor
        self.is_warming_up = False
        # The kinds of load that have run, each named by its figure.
        self.warm_for: set[str] = set()
        self.names = (f"load-{number}" for number in count())
        # Records per second in the latest runs, from which later loads are sized.
        self.peak_rate = 0.0
        self.small_rate = 1_000.0
        self.backlog = scale(BACKLOG, factor)
        self.has_backlog = False

    def idle(self) -> Figures:
        time.sleep(IDLE_SECONDS * self.factor)
        return {"cluster_memory_mib": self.cluster.memory_mib()}

    def bulk(self, scenario: str, seconds: float, fsync: bool = False) -> Figures:
        factor = self.factor * (WARM_UP_SHARE if self.is_warming_up else 1)
        shape = SCENARIOS[scenario]
        shape = scale(shape._replace(records=round(BULK_BYTES_MAX / shape.size)), factor)
        with self.topic(shape, fsync) as topic:
            self.settle()
            figures = self.write(topic, shape, duration=f"{seconds * factor:f}s")
        if scenario == "throughput" and not fsync:
            self.peak_rate = figures["records_per_second"]
        return figures

    def small_producers(self) -> Figures:
        shape = scale(SCENARIOS["32-producers"]._replace(records=round(self.small_rate * SMALL_SECONDS)), self.factor)
        with self.topic(shape) as topic:
            self.settle()
            figures = self.write(topic, shape)
        self.small_rate = figures["records_per_second"]
        return figures

    def single(self) -> Figures:
        shape = self.single_records()
        with self.topic(shape) as topic:
            self.settle()
            return self.write(topic, shape)

    def beside_bulk(self) -> Figures:
        if not self.peak_rate:
            self.bulk("throughput", SINGLE_SECONDS)
        rate, shape = round(self.peak_rate / 2), self.single_records()
        # It outlasts the single records, so that they do not meet its reading back.
        other = Load(round(rate * (SINGLE_SECONDS * self.factor + 0.5)), rate=rate)
        other = other._replace(records=min(other.records, round(BULK_BYTES_MAX / other.size)))
        # The large topic is deleted first, or the wait for the files of the small one would time out.
        with self.topic(shape) as topic, self.topic(other) as other_topic:
            self.settle(steady=True)
            bulk = started(self.cluster, "records", other_topic, **other._asdict(), timeout=TIMEOUT)
            return self.write(topic, shape) | {"other_mb_per_second": bulk.result()["mb_per_second"]}

    def beside_reader(self) -> Figures:
        shape, backlog = self.single_records(), self.segments()
        evict_files(backlog)
        with self.topic(shape) as topic:
            self.settle(steady=True)
            single = started(self.cluster, "records", topic, **shape._asdict(), timeout=TIMEOUT)
            reads = [self.read_backlog()]
            while not single.done():
                evict_files(backlog)
                reads.append(self.read_backlog())
            return single.result() | {"other_mb_per_second": mean(read["read_mb_per_second"] for read in reads)}

    def read_from_disk(self) -> Figures:
        evict_files(self.segments())
        self.settle()
        return self.read_backlog()

    def read_from_cache(self) -> Figures:
        with Path(os.devnull).open("wb") as nowhere:
            for file in opened(self.segments()):
                while os.sendfile(nowhere.fileno(), file, None, 1 << 30):
                    pass
        self.settle()
        return self.read_backlog()

    def single_records(self) -> Load:
        shape = SCENARIOS["latency"]
        return scale(shape._replace(records=shape.rate * SINGLE_SECONDS), self.factor)

    def write(self, topic: str, shape: Load, **flags: object) -> Figures:
        figures = load(self.cluster, "records", topic, **shape._asdict(), timeout=TIMEOUT, **flags)
        return figures | {"cpu_ms_per_mb": 1e3 * figures["cluster_cpu_seconds"] / figures["mb"]}

    def keep_backlog(self, is_needed: bool) -> None:
        """Writes or deletes the topic that readers catch up on."""
        if is_needed and not self.has_backlog:
            load(self.cluster, "create", "backlog", partitions=self.backlog.partitions)
            self.write("backlog", self.backlog, read=False)
        elif self.has_backlog and not is_needed:
            self.delete("backlog", other_bytes=0)
        self.has_backlog = is_needed

    def read_backlog(self) -> Figures:
        before, shape = self.cluster.read_bytes(), self.backlog
        figures = load(self.cluster, "read", "backlog", records=shape.records, size=shape.size, timeout=TIMEOUT)
        figures["cpu_ms_per_mb"] = 1e3 * figures["cluster_cpu_seconds"] / figures["mb"]
        return figures | {"read_factor": (self.cluster.read_bytes() - before) / (1e6 * figures["mb"])}

    @contextmanager
    def topic(self, shape: Load, fsync: bool = False) -> Iterator[str]:
        name, before = next(self.names), self.stored_bytes()
        load(self.cluster, "create", name, partitions=shape.partitions, fsync=fsync, prime=True)
        yield name
        self.delete(name, before)

    def delete(self, topic: str, other_bytes: int) -> None:
        """Returns when the topic's files are gone, so that the next run has their room."""
        load(self.cluster, "delete", topic)
        deadline = time.monotonic() + DELETION_SECONDS_MAX
        while self.stored_bytes() > other_bytes + LEFT_BYTES_MAX and time.monotonic() < deadline:
            time.sleep(LOOK_SECONDS)

    def segments(self) -> dict[Path, int]:
        """The sizes of all files with records. Both systems name them by their first offset."""
        sizes = {}
        for folder, _, names in os.walk(self.cluster.folder):
            for path in (Path(folder, name) for name in names if name.endswith(".log") and name[0].isdigit()):
                with suppress(FileNotFoundError):
                    sizes[path] = path.stat().st_size
        return sizes

    def stored_bytes(self) -> int:
        return sum(self.segments().values())

    def settle(self, steady: bool = False) -> None:
        """Waits a little for what earlier runs have left to do: compiling, write-back and discards."""
        if self.is_warming_up:
            return
        os.sync()
        deadline = time.monotonic() + QUIET_SECONDS_MAX * self.factor
        while time.monotonic() < deadline:
            before = self.busy_seconds()
            time.sleep(LOOK_SECONDS)
            if self.busy_seconds() - before < QUIET_SHARE * LOOK_SECONDS:
                break
        if steady:
            self.cluster.wait_for_steady_disk(STEADY_SECONDS_MAX * self.factor)

    def busy_seconds(self) -> float:
        return cpu_seconds(self.cluster.pids) + self.cluster.disk_busy_seconds()
