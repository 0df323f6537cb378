"""The runs behind the rows. Each puts one load on one cluster, and reads all its records back."""

import os
import secrets
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import wait
from contextlib import ExitStack, contextmanager, suppress
from itertools import count
from pathlib import Path
from statistics import harmonic_mean
from typing import Any

import machine
from capped_disk import little_unwritten
from clusters import Cluster
from counting import Figures, load, load_with_events, opened, started
from machine import REPLICAS
from records import Load, scale

BACKLOG = Load(1_000_000)
# A timed run writes at most this much, and a topic that has the second amount is not used again. With three replicas on
# both sides, and Chronik's WALs, that fits into DISK_BYTES.
BULK_BYTES_MAX = 1.5e9
KEPT_BYTES_MAX = 1e9
DISK_BYTES = 15e9
SLOWEST_BYTES_PER_SECOND = 10e6
# What the page cache may keep unwritten for each volume in a sustained load.
UNWRITTEN_BYTES_MAX = 128 << 20
# Java's `batch.size` and `buffer.memory`. Without keys, it fills one batch before it turns to the next partition.
JAVA_BATCHES = {"batch_bytes": 16_384, "in_a_row": 15, "in_flight": 30_000}
BESIDE_RATE = 40_000
SINGLE_RATE = 1_000
SINGLE_SECONDS = 6
SMALL_SECONDS = 5
TRANSACTION_RECORDS = 100
IDLE_SECONDS = 10
LATENCY_SECONDS = 60.0
TIMEOUT_SECONDS = 60
MANY_PARTITIONS, FIRST_WRITE_SECONDS = 1_000, 180
TOPIC_TIMEOUT = "180s"
HEALTH_TIMEOUT = "20s"

LOOK_SECONDS = 0.25
# Below this share of the cores' and the disk's time, the machine is at rest.
QUIET_SHARE = 0.2
QUIET_SECONDS_MAX = 4
STEADY_SECONDS_MAX = 5
DELETION_SECONDS_MAX = 30
# For Chronik's internal topics, whose files look like all others.
LEFT_BYTES_MAX, LEFT_FILES_MAX = 150e6, 600


class Trials:
    """One side of a comparison: a cluster, and the topics that runs have created in it.

    `factor` multiplies the times and sizes of runs.
    """

    def __init__(self, name: str, cluster: Cluster) -> None:
        self.name = name
        self.cluster = cluster
        self.factor = 1.0
        self.partitions_max = sys.maxsize
        self.is_warming_up = False
        self.latency_seconds = LATENCY_SECONDS
        # What flags change in the loads of default clients.
        self.shape_changes: dict[str, Any] = {}
        self.is_used = False
        self.victims = count()
        self.on_event: Callable[[str], None] = lambda _: None
        self.prefix = f"bench-{secrets.token_hex(6)}"
        self.numbers = count()
        # The bytes written to each topic that may exist. `delete` would wait in vain for any that are missing here.
        self.topics: dict[str, float] = {}
        # Topics that the runs of a row share, by their partitions.
        self.kept: dict[int, str] = {}
        # Rates of earlier runs, from which later ones are sized.
        self.rates: dict[str, float] = {}

    def idle(self) -> Figures:
        self.renew_if_used()
        time.sleep(IDLE_SECONDS * self.factor)
        return {"cluster_memory_mib": self.cluster.memory_mib()}

    def first_record(self) -> Figures:
        """The time from the launch of an empty cluster until a new topic has taken a record."""
        self.renew_if_used()
        began = time.monotonic()
        self.create(1, prime=True)
        return {"start_seconds": self.cluster.start_seconds + time.monotonic() - began}

    def renew_if_used(self) -> None:
        if self.is_used:
            self.cluster.renew()
            self.topics.clear()
        self.is_used = True

    def bulk(self, partitions: int = 12, seconds: float = 5, fsync: bool = False, keep: bool = False) -> Figures:
        shape = scale(Load(round(BULK_BYTES_MAX / 1024), partitions=self.at_most(partitions)), self.factor)
        with self.topic(shape.partitions, fsync, keep) as topic:
            self.settle()
            return self.write(topic, shape, duration=f"{seconds * self.factor:f}s")

    def sustained_bulk(self) -> Figures:
        """Above a factor of 0.5, the replicas get more than the page cache may keep unwritten, so Kafka waits too."""
        size_bytes = sustained_bytes() if self.cluster.is_local and not self.cluster.setup.volume else BULK_BYTES_MAX
        shape = scale(Load(round(size_bytes / 1024)), self.factor)
        with self.topic(shape.partitions) as topic, self.writing_back():
            self.settle()
            timeout = f"{TIMEOUT_SECONDS + size_bytes * self.factor / SLOWEST_BYTES_PER_SECOND:f}s"
            figures = self.write(topic, shape, timeout=timeout)
        if written_mb := figures.get("disk_written_mb"):
            figures["write_factor"] = written_mb / figures["mb"] / REPLICAS
        return figures

    @contextmanager
    def writing_back(self) -> Iterator[None]:
        """Meanwhile, Kafka can leave little unwritten on cloud volumes. Chronik acknowledges only what is on them."""
        with ExitStack() as limits:
            for volume in self.cluster.disks if self.cluster.setup.volume and self.cluster.has_jvm else []:
                limits.enter_context(little_unwritten(volume, UNWRITTEN_BYTES_MAX))
            yield

    def sized(self, kind: str, first_count: int, figure: str, run: Callable[[int], Figures]) -> Figures:
        """Runs a load that ends by a count, for about SMALL_SECONDS. A short run finds the rate first."""
        if kind not in self.rates:
            self.rates[kind] = run(max(1, round(first_count * self.factor)))[figure]
        self.settle()
        figures = run(max(1, round(self.rates[kind] * SMALL_SECONDS * self.factor)))
        self.rates[kind] = figures[figure]
        return figures

    def small_producers(self) -> Figures:
        def run(records: int) -> Figures:
            return self.write(topic, Load(max(32, records), size=256, producers=32, linger="0s", in_flight=1))

        with self.topic(12, keep=True) as topic:
            return self.sized("small", 2_000, "records_per_second", run)

    def transactions(self, producers: int = 1) -> Figures:
        def run(total: int) -> Figures:
            each = max(1, total // producers)
            flags = {"partitions": 6, "size": 100, "producers": producers, "transactions": each, "resume": True}
            figures = self.run("transactions", topic, records_each=TRANSACTION_RECORDS, replicas=REPLICAS, **flags)
            self.topics[topic] += figures["transactions"] * TRANSACTION_RECORDS * flags["size"]
            return figures | self.cpu_us_each(figures, "transactions")

        with self.topic(6, keep=True) as topic:
            return self.sized(f"transactions of {producers}", 40, "transactions_per_second", run)

    def single(self) -> Figures:
        with self.topic(12, keep=True) as topic:
            self.settle(steady=True)
            return self.write(topic, self.single_records())

    def single_records(self) -> Load:
        return scale(Load(SINGLE_RATE * SINGLE_SECONDS, rate=SINGLE_RATE, linger="0s"), self.factor)

    def beside_bulk(self) -> Figures:
        # The bulk load outlasts the single records, so that they do not meet its reading back.
        seconds = SINGLE_SECONDS * self.factor + 2.5
        with self.topic(12, keep=True) as topic, self.topic(12) as other:
            self.settle(steady=True)
            shape = Load(round(BESIDE_RATE * seconds), rate=BESIDE_RATE)
            bulk = started(self.cluster, "records", other, **shape._asdict(), resume=True, timeout=self.timeout())
            try:
                figures = self.write(topic, self.single_records())
            finally:
                wait([bulk])
            if self.cluster.is_local:
                figures["client_percent"] += bulk.result()["client_percent"]
            return figures | {"other_mb_per_second": bulk.result()["mb_per_second"]}

    def read_from_cache(self) -> Figures:
        shape = scale(BACKLOG, self.factor)
        if shape.partitions not in self.kept:
            self.kept[shape.partitions] = self.create(shape.partitions)
            self.write(self.kept[shape.partitions], shape, read=False)
        self.fill_page_cache()
        self.settle()
        before = self.cluster.read_bytes()
        reads = [self.run("read", self.kept[shape.partitions], records=shape.records) for _ in range(2)]
        both = {
            "read_mb_per_second": harmonic_mean([read["read_mb_per_second"] for read in reads]),
            "read_factor": (self.cluster.read_bytes() - before) / sum(1e6 * read["mb"] for read in reads),
        }
        return reads[-1] | compiler_share(reads) | both

    def fill_page_cache(self) -> None:
        with Path(os.devnull).open("wb") as nowhere:
            for file in opened(self.segments()):
                while os.sendfile(nowhere.fileno(), file, None, 1 << 30):
                    pass

    def groups(self, protocol: str) -> Figures:
        size = min(1, self.factor)
        groups = max(1, round(1_000 * size))
        flags = {"groups": groups, "members": 10, "changed": max(1, groups // 10), "steady": f"{max(4, 30 * size):f}s"}
        with self.topic(30) as topic:
            figures = self.run("groups", topic, protocol=protocol, timeout="10m", **flags)
        return figures | {"cpu_us_per_heartbeat": 1e6 * own_cpu_seconds(figures) / max(1, figures["heartbeats"])}

    def at_most(self, partitions: int) -> int:
        return min(partitions, self.partitions_max)

    def next_victim(self) -> int:
        """The brokers take turns."""
        return next(self.victims) % len(self.cluster.broker_pids)

    @contextmanager
    def at_begin(self, act: Callable[[], None]) -> Iterator[None]:
        """Meanwhile, a run calls this as soon as its load has begun. The load does not wait for it."""
        usual = self.on_event

        def on_event(event: str) -> None:
            usual(event)
            if event == "begin":
                act()

        self.on_event = on_event
        try:
            yield
        finally:
            self.on_event = usual

    def timeout(self, seconds: float = TIMEOUT_SECONDS) -> str:
        return f"{seconds * max(1, self.factor):f}s"

    def run(self, command: str, topic: str, **flags: object) -> Figures:
        return load_with_events(self.cluster, command, topic, {"timeout": self.timeout(), **flags}, self.on_event)

    def write(self, topic: str, shape: Load, **flags: object) -> Figures:
        if shape.partitions >= MANY_PARTITIONS and not self.topics[topic]:
            # `create` waits only for leaders. The first records also wait until all followers have their files.
            flags.setdefault("timeout", self.timeout(FIRST_WRITE_SECONDS))
        figures = self.run("records", topic, **{**shape._asdict(), "resume": True, "replicas": REPLICAS, **flags})
        self.topics[topic] += 1e6 * figures["mb"]
        if self.cluster.is_local:
            figures["cpu_ms_per_mb"] = 1e3 * own_cpu_seconds(figures) / figures["mb"]
        return figures | self.cpu_us_each(figures, "records")

    def cpu_us_each(self, figures: Figures, counted: str) -> Figures:
        """The cluster's CPU time, divided by this figure. That of a given cluster is unknown."""
        return {"cpu_us_each": 1e6 * own_cpu_seconds(figures) / figures[counted]} if self.cluster.is_local else {}

    @contextmanager
    def topic(self, partitions: int, fsync: bool = False, keep: bool = False) -> Iterator[str]:
        """A new topic, or with `keep` that of the row's earlier runs. After a failure, `release` deletes it."""
        name = (self.kept.pop(partitions, None) if keep else None) or self.create(partitions, fsync=fsync)
        yield name
        if keep and self.topics[name] < KEPT_BYTES_MAX:
            self.kept[partitions] = name
        else:
            self.delete(name)

    def create(self, partitions: int, timeout: str = TOPIC_TIMEOUT, **flags: object) -> str:
        name = f"{self.prefix}-{next(self.numbers)}"
        self.topics[name], self.is_used = 0, True
        load(self.cluster, "create", name, partitions=partitions, timeout=timeout, **flags)
        return name

    def delete(self, topic: str, timeout: str = TOPIC_TIMEOUT) -> None:
        """Returns when the topic's files are gone, so that the next run has their room."""
        load(self.cluster, "delete", topic, timeout=timeout)
        del self.topics[topic]
        # Three replicas, and up to as much again for the headers of small records.
        bytes_max = 6 * sum(self.topics.values()) + LEFT_BYTES_MAX
        files_max = REPLICAS * sum(self.kept) + LEFT_FILES_MAX
        deadline = time.monotonic() + DELETION_SECONDS_MAX
        while time.monotonic() < deadline:
            sizes = self.segments().values()
            if sum(sizes) <= bytes_max and len(sizes) <= files_max:
                return
            time.sleep(LOOK_SECONDS)
        print(f"warning: {self.name} still has files of {topic}, which may disturb the next run", file=sys.stderr)

    def release(self, timeout: str = TOPIC_TIMEOUT) -> None:
        """Deletes the topics that this object has created, and no others."""
        self.kept.clear()
        for topic in list(self.topics):
            self.delete(topic, timeout)

    def recover(self) -> bool:
        """After a failure, keeps a cluster that still serves, and replaces any other. Returns whether it is new."""
        try:
            if not self.cluster.is_whole():
                raise SystemExit("a process has ended")
            self.release(HEALTH_TIMEOUT)
            topic = self.create(12, HEALTH_TIMEOUT)
            self.write(topic, Load(1_000), timeout=HEALTH_TIMEOUT)
            self.delete(topic, HEALTH_TIMEOUT)
        except (Exception, SystemExit) as failure:
            print(f"{self.name} is not healthy: {failure}", file=sys.stderr)
            self.cluster.renew()
            self.topics.clear()
            return True
        return False

    def segments(self) -> dict[Path, int]:
        """The sizes of all files with records of topics. Both systems name them by their first offset."""
        sizes = {}
        for folder, _, names in os.walk(self.cluster.folder):
            if Path(folder).name.startswith("__"):
                continue
            for path in (Path(folder, name) for name in names if name.endswith(".log") and name[0].isdigit()):
                with suppress(FileNotFoundError):
                    sizes[path] = path.stat().st_size
        return sizes

    def settle(self, steady: bool = False) -> None:
        """Waits a little for what earlier runs of any side have left to do: compiling, write-back and discards."""
        if self.is_warming_up or not self.cluster.is_local:
            return
        os.sync()
        disks = self.cluster.disks
        deadline = time.monotonic() + QUIET_SECONDS_MAX * self.factor
        while time.monotonic() < deadline:
            idle, disk = machine.idle_seconds(), machine.disk_use(disks).busy_seconds
            time.sleep(LOOK_SECONDS)
            busy = LOOK_SECONDS - (machine.idle_seconds() - idle), machine.disk_use(disks).busy_seconds - disk
            if max(busy) < QUIET_SHARE * LOOK_SECONDS:
                break
        if steady and self.factor >= 1 and not machine.wait_for_steady_disk(disks[0], STEADY_SECONDS_MAX):
            print("warning: the idle disk keeps stalling, which adds to the latencies", file=sys.stderr)


def sustained_bytes() -> float:
    """The replicas of so many bytes fill twice what the page cache may keep unwritten."""
    return 2 * machine.dirty_bytes_max() / REPLICAS


def own_cpu_seconds(figures: Figures) -> float:
    """The cluster's CPU time in a run, without that of a JVM's compilers."""
    return figures["cluster_cpu_seconds"] - figures.get("compiler_seconds", 0)


def compiler_share(runs: Sequence[Figures]) -> Figures:
    """The compilers' share of the CPU time of several runs, if they ran on JVMs."""
    if "compiler_seconds" not in runs[0]:
        return {}
    compiler, total = (sum(run[name] for run in runs) for name in ("compiler_seconds", "cluster_cpu_seconds"))
    return {"compiler_percent": 100 * compiler / total}
