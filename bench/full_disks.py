"""Rolls a cluster under load, whose brokers each have a disk that is 80% full and capped at 125 MB/s. Needs root.

One partition fills the disks, and retention keeps it at its size. After each roll, every replica must have all records
that retention has to keep. The exit code is 1 if one is lost, or if a roll does not complete.
"""

import argparse
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

import driver
from capped_disk import Volume, capped_disk, is_available
from clusters import BIN, ROOT, Chronik, Setup, running
from counting import Count, administer, proc_io, rounded, variables
from report import table, table_line
from scripted import PAUSE, TOPIC, Pace, ScriptedPartition, scripted_partition

PREVIOUS_RELEASE = "d8ded916"
FULL_PERCENT = 80
VOLUME = Volume(requests_per_second=float("inf"))
BROKERS = (1, 2, 3)
PACE = Pace(size=50_000, rate=400)
SEGMENT_BYTES = 32_000_000
# What is produced while a broker is stopped.
ABSENT_BYTES = 200e6
# A step of a roll fails after this long.
STEP_SECONDS = 180
# With the default of five minutes, this load would fill such small disks between two checks.
SETTINGS = {"log.retention-check-interval-ms": 1_000}


@dataclass
class FullCluster:
    cluster: Chronik
    partition: ScriptedPartition
    disks: list[Path]
    # How many of the newest records retention has to keep.
    retained_records: int = 0

    def full_percent(self) -> float:
        """Of the emptiest disk."""
        return min(100 - 100 * usage.free / usage.total for usage in map(shutil.disk_usage, self.disks))

    def fill(self) -> None:
        """The first records are paced, so that the WAL has its usual size."""
        self.partition.pace(PACE)
        time.sleep(PACE.seconds_for(2 * ABSENT_BYTES))
        self.partition.pace(PAUSE)
        # A little more, since the size of the WAL varies.
        while self.full_percent() < FULL_PERCENT + 1:
            self.partition.write(PACE.size, SEGMENT_BYTES)
        limit = f"retention.bytes={self.partition.bytes}"
        administer(self.cluster, "topic", "alter-config", TOPIC, "--set", limit, "--yes")
        # Retention also counts the headers of batches and records.
        self.retained_records = int(0.99 * self.partition.records)

    def wait_for(self, *command: str) -> None:
        administer(self.cluster, *command, "--wait", f"{STEP_SECONDS}s")

    def roll(self, folder: Path, settings: Mapping[str, object]) -> Iterator[Count]:
        """Restarts every service with the program in this folder, as docs/upgrade.md says."""
        cluster, partition = self.cluster, self.partition
        install(folder, cluster.setup.chronik_folder)
        cluster.setup = replace(cluster.setup, chronik_environment=dict(variables("broker", settings)))
        began, first, longest_ms = time.monotonic(), partition.records, 0.0

        def bytes_so_far() -> int:
            nonlocal longest_ms
            longest_ms = max(longest_ms, partition.pace(PACE).max_ms)
            return partition.bytes

        partition.pace(PACE)
        for role in ("controller", "gateway"):
            cluster.restart_services(role, lambda: self.wait_for("cluster", "health"))
        for broker in BROKERS:
            self.wait_for("broker", "may-stop", str(broker))
            yield Count(f"broker {broker}: % of the disks used", self.full_percent(), at_least=FULL_PERCENT)
            cluster.stop_broker(broker - 1, signal.SIGTERM)
            bytes_at_stop = bytes_so_far()
            time.sleep(PACE.seconds_for(ABSENT_BYTES))
            partition.wait_for_isr(set(BROKERS) - {broker}, STEP_SECONDS)
            bytes_so_far()
            launched = time.monotonic()
            cluster.start_broker(broker - 1)
            self.wait_for("cluster", "health")
            yield Count(f"broker {broker}: seconds from its launch until healthy", time.monotonic() - launched)
            written = proc_io([cluster.broker_pids[broker - 1]], "write_bytes")
            yield Count(f"broker {broker}: MB missed", (bytes_so_far() - bytes_at_stop) / 1e6)
            yield Count(f"broker {broker}: MB written", written / 1e6)
        longest_ms = max(longest_ms, partition.pace(PAUSE).max_ms)
        if not all(Path(f"/proc/{pid}/exe").samefile(folder / "chronik") for pid in cluster.pids):
            raise SystemExit(f"a service does not run the program in {folder}")
        yield Count("seconds", time.monotonic() - began)
        yield Count("longest wait for an acknowledgement, ms", longest_ms)
        acknowledged = partition.records - first
        yield Count("records acknowledged", acknowledged)
        for broker in BROKERS:
            partition.lead_from(broker)
            partition.check(range(partition.records - self.retained_records, partition.records))
        yield Count("newest records that each replica has intact", self.retained_records, at_least=acknowledged)


def install(source: Path, folder: Path) -> None:
    """Replaces the program as a package does. Running services keep theirs."""
    (folder / "chronik").unlink(missing_ok=True)
    (folder / "chronik").symlink_to((source / "chronik").absolute())


@contextmanager
def full_cluster(program_folder: Path, args: argparse.Namespace) -> Iterator[FullCluster]:
    with ExitStack() as undo:
        links = Path(undo.enter_context(tempfile.TemporaryDirectory(prefix="chronik-full-")))
        size_bytes = int(args.disk_gib * 1024) << 20
        disks = [undo.enter_context(capped_disk(VOLUME, size_bytes, in_memory=False)) for _ in BROKERS]
        for broker, disk in zip(BROKERS, disks, strict=True):
            (links / f"broker-{broker}").symlink_to(disk)
        install(program_folder, links)
        setup = Setup(
            keep=args.keep,
            chronik_folder=links,
            chronik_environment=dict(variables("broker", SETTINGS)),
            broker_prefix=["env", f"CHRONIK_BROKER_DATA_DIR={links}/{{name}}/data"],
        )
        cluster = undo.enter_context(running("chronik", setup))
        assert isinstance(cluster, Chronik)
        full = FullCluster(cluster, undo.enter_context(scripted_partition(cluster, SEGMENT_BYTES)), disks)
        full.fill()
        yield full


def restart(args: argparse.Namespace) -> Iterator[tuple[str, Count]]:
    with full_cluster(BIN, args) as full:
        yield from (("restart", count) for count in full.roll(BIN, SETTINGS))


def upgrade(args: argparse.Namespace) -> Iterator[tuple[str, Count]]:
    build = [ROOT / "scripts" / "build-release.sh", Path(PREVIOUS_RELEASE)]
    previous = Path(subprocess.check_output(build, text=True).strip())
    with full_cluster(previous, args) as full:
        yield from (("upgrade", count) for count in full.roll(BIN, SETTINGS))
        yield from (("way back", count) for count in full.roll(previous, SETTINGS))


SCENARIOS: dict[str, Callable[[argparse.Namespace], Iterator[tuple[str, Count]]]] = {
    "restart": restart,
    "upgrade": upgrade,
}


def roll_on_full_disks(words: list[str]) -> bool:
    parser = argparse.ArgumentParser(prog="run.py full-disks", description=__doc__)
    parser.add_argument("--scenario", choices=SCENARIOS, help="only this one; `upgrade` includes the way back")
    parser.add_argument("--disk-gib", type=float, default=4, help="of each of three disks in TMPDIR; default: 4")
    parser.add_argument("--keep", action="store_true", help="keep the logs of the services")
    args = parser.parse_args(words)
    if args.disk_gib < 3:
        parser.error("--disk-gib must be at least 3, or the WAL and the load use up the free room")
    if not is_available():
        raise SystemExit("the capped disks need root, FUSE and loop devices")
    if not (BIN / "chronik").is_file():
        raise SystemExit(f"no program `chronik` in {BIN}: check CHRONIK_BIN_DIR")
    if shutil.disk_usage(tempfile.gettempdir()).free < (needed_gib := len(BROKERS) * args.disk_gib) * 2**30:
        raise SystemExit(f"{tempfile.gettempdir()} needs {needed_gib:g} GiB free: set TMPDIR to another disk")
    driver.build()
    all_met = True
    print(table(["Roll", "Count", "Result", "Goal"], []), flush=True)
    for name in [args.scenario] if args.scenario else SCENARIOS:
        began = time.monotonic()
        for roll, count in SCENARIOS[name](args):
            print(table_line([roll, count.what, rounded(count.value), count.goal()]), flush=True)
            all_met &= count.is_met()
        print(f"{name} took {time.monotonic() - began:.0f} s", file=sys.stderr)
    return all_met
