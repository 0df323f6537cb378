"""What the machine can do without a cluster, and how busy it is."""

import errno
import mmap
import os
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory, TemporaryFile
from typing import NamedTuple

CORES = os.cpu_count() or 1
MEMORY_BYTES = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
MEMORY_GIB = MEMORY_BYTES / 2**30
REPLICAS = 3
READS_FIELD, WRITES_FIELD, SECTORS_WRITTEN_FIELD, BUSY_MS_FIELD, SECTOR_BYTES = 0, 4, 6, 9, 512
WRITE_BYTES, WRITE_SECONDS = 2 << 20, 0.5
FSYNCS = 100
# A disk is steady once no fsync has stalled for this long.
STEADY_SECONDS = 2.5
STALL_SECONDS = 0.02


class DiskUse(NamedTuple):
    """By all processes, since the machine's start."""

    busy_seconds: float
    written_bytes: float
    requests: float


def disk_use(folders: Sequence[Path]) -> DiskUse:
    """The sums over the folders' disks, and their average busy time. A file system without a single device has 0."""
    total = [0] * (BUSY_MS_FIELD + 1)
    for device in (folder.stat().st_dev for folder in folders):
        if (stat := Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")).exists():
            total = [before + int(field) for before, field in zip(total, stat.read_text().split(), strict=False)]
    busy_seconds = total[BUSY_MS_FIELD] / 1e3 / len(folders)
    return DiskUse(busy_seconds, total[SECTORS_WRITTEN_FIELD] * SECTOR_BYTES, total[READS_FIELD] + total[WRITES_FIELD])


def idle_seconds() -> float:
    """How long the average core has been idle, or has waited for the disk."""
    idle, waiting = map(int, Path("/proc/stat").read_text().split()[4:6])
    return (idle + waiting) / os.sysconf("SC_CLK_TCK") / CORES


def dirty_bytes_max() -> float:
    """Linux never leaves more than this unwritten in the page cache. It makes writers wait for the disk before."""
    size, percent = (int(Path(f"/proc/sys/vm/dirty_{unit}").read_text()) for unit in ("bytes", "ratio"))
    return size or MEMORY_BYTES * percent / 100


def timed_fsync(file: int) -> float:
    began = time.monotonic()
    os.pwrite(file, bytes(4096), 0)
    os.fdatasync(file)
    return time.monotonic() - began


def fsync_ms(folders: Sequence[Path]) -> float:
    """The median time to overwrite one page and sync it."""
    with TemporaryFile(dir=folders[0], buffering=0) as probe:
        return 1e3 * median(timed_fsync(probe.fileno()) for _ in range(FSYNCS))


def wait_for_steady_disk(folder: Path, seconds_max: float) -> bool:
    """An idle disk may still stall. Some virtual machines stop it while they return freed memory to their host."""
    began = last_stall = time.monotonic()
    with TemporaryFile(dir=folder, buffering=0) as probe:
        while time.monotonic() < last_stall + STEADY_SECONDS:
            if time.monotonic() > began + max(seconds_max, STEADY_SECONDS):
                return False
            if timed_fsync(probe.fileno()) > STALL_SECONDS:
                last_stall = time.monotonic()
            time.sleep(STALL_SECONDS / 4)
    return True


def replica_mb_per_second(folders: Sequence[Path]) -> float:
    """The rate at which each of three writers can append to a file and sync it. A topic can be faster."""

    def append(path: Path) -> int:
        written = 0
        with os.fdopen(open_direct(path), "wb", buffering=0) as file:
            while time.monotonic() < began + WRITE_SECONDS or not written:
                written += file.write(block)
                os.fdatasync(file)
        return written

    # Direct I/O needs memory that begins at a page.
    with mmap.mmap(-1, WRITE_BYTES) as block, ExitStack() as undo:
        probes = [undo.enter_context(TemporaryDirectory(dir=folders[at % len(folders)])) for at in range(REPLICAS)]
        block.write(os.urandom(WRITE_BYTES))
        began = time.monotonic()
        with ThreadPoolExecutor(REPLICAS) as writers:
            total = sum(writers.map(append, (Path(probe, "probe") for probe in probes)))
        return total / REPLICAS / 1e6 / (time.monotonic() - began)


def open_direct(path: Path) -> int:
    """Bypasses the page cache, if the file system can."""
    try:
        return os.open(path, os.O_WRONLY | os.O_CREAT | os.O_DIRECT, 0o600)
    except OSError as error:
        if error.errno != errno.EINVAL:
            raise
        return os.open(path, os.O_WRONLY | os.O_CREAT, 0o600)
