"""A disk like a cloud volume: reads and writes share one queue with caps on bytes and requests, and have a latency.

It is ext4 on a loop device, whose file this program serves through FUSE. That needs root.
"""

import ctypes
import errno
import mmap
import os
import select
import struct
import subprocess
import sys
import tempfile
import time
from collections import deque
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

# A larger one counts as several, as on Amazon's volumes.
REQUEST_MAX_BYTES = 256 << 10
# From linux/fuse.h.
GETATTR, OPEN, READ, WRITE, STATFS, INIT, INTERRUPT = 3, 14, 15, 16, 17, 26, 36
ASYNC_READ, BIG_WRITES, ASYNC_DIO, MAX_PAGES = 1, 1 << 5, 1 << 15, 1 << 22
FEATURES = ASYNC_READ | BIG_WRITES | ASYNC_DIO | MAX_PAGES
HEADER_BYTES, WRITE_HEADER_BYTES = 40, 80
FIXED_ANSWERS = {
    INIT: struct.pack("<4I2H2IH34x", 7, 31, 0, FEATURES, 4096, 4096, REQUEST_MAX_BYTES, 1, REQUEST_MAX_BYTES >> 12),
    OPEN: bytes(16),
    STATFS: bytes(80),
}


class Volume(NamedTuple):
    latency_ms: float = 1
    mb_per_second: float = 125
    requests_per_second: float = 3_000


def is_available() -> bool:
    return os.geteuid() == 0 and all(Path("/dev", name).exists() for name in ("fuse", "loop-control"))


def run(*command: str | Path) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


@contextmanager
def capped_disk(
    volume: Volume, size_bytes: int = 4 << 30, *, in_memory: bool = True, folder: Path | None = None
) -> Iterator[Path]:
    """Yields the empty folder where it is mounted, and removes everything afterwards. Linux counts its requests.

    Unless it is in memory, its bytes are in a file in TMPDIR, so it also stalls when that disk does.
    """
    with ExitStack() as undo:
        root = Path(undo.enter_context(tempfile.TemporaryDirectory(prefix="chronik-disk-")))
        image, folder = root / "image", folder or root / "mounted"
        image.touch()
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        with Path("/dev/fuse").open("r+b", buffering=0) as fuse:
            options = f"fd={fuse.fileno()},rootmode=100000,user_id=0,group_id=0".encode()
            if ctypes.CDLL(None, use_errno=True).mount(b"capped", bytes(image), b"fuse", 0, options):
                raise OSError(ctypes.get_errno(), "cannot mount a FUSE file")
            # In a session of its own, it outlives a Ctrl-C until the disk is unmounted.
            command = [sys.executable, __file__, str(size_bytes), "" if in_memory else str(root), *map(str, volume)]
            server = undo.enter_context(subprocess.Popen(command, stdin=fuse, start_new_session=True))
        undo.callback(server.kill)
        undo.callback(run, "umount", "--lazy", image)
        device = run("losetup", "--find", "--show", "--direct-io=on", image)
        undo.callback(run, "losetup", "--detach", device)
        queue = Path("/sys/block", Path(device).name, "queue")
        (queue / "max_sectors_kb").write_text(str(REQUEST_MAX_BYTES >> 10))
        # Like a cloud volume, it has no cache that an fsync must empty.
        (queue / "write_cache").write_text("write through")
        undo.callback((queue / "write_cache").write_text, "write back")
        run("mkfs.ext4", "-q", "-m", "0", "-E", "nodiscard,lazy_itable_init=1,lazy_journal_init=1", device)
        run("mount", "-o", "noinit_itable", device, folder)
        undo.callback(run, "umount", "--lazy", folder)
        (folder / "lost+found").rmdir()
        yield folder


@contextmanager
def little_unwritten(folder: Path, size_bytes: int) -> Iterator[None]:
    """Meanwhile, writers wait when the page cache has this much for the folder's disk. That needs Linux 6.2."""
    device = folder.stat().st_dev
    settings = Path(f"/sys/class/bdi/{os.major(device)}:{os.minor(device)}")
    (settings / "max_bytes").write_text(str(size_bytes))
    (settings / "strict_limit").write_text("1")
    try:
        yield
    finally:
        (settings / "strict_limit").write_text("0")
        (settings / "max_ratio").write_text("100")


class InMemory:
    def __init__(self, size_bytes: int) -> None:
        self.content = memoryview(mmap.mmap(-1, size_bytes, flags=mmap.MAP_PRIVATE))

    def read(self, position: int, size: int) -> memoryview:
        return self.content[position : position + size]

    def write(self, position: int, data: memoryview) -> None:
        self.content[position : position + len(data)] = data


class InFile:
    def __init__(self, size_bytes: int, folder: str) -> None:
        self.file = os.open(folder, os.O_TMPFILE | os.O_RDWR, 0o600)
        os.ftruncate(self.file, size_bytes)

    def read(self, position: int, size: int) -> bytes:
        return os.pread(self.file, size, position)

    def write(self, position: int, data: memoryview) -> None:
        if os.pwrite(self.file, data, position) < len(data):
            raise OSError(errno.ENOSPC, "the file of the capped disk has no room")


def answer(unique: int, body: bytes | memoryview, error: int = 0) -> None:
    os.writev(0, [struct.pack("<IiQ", 16 + len(body), -error, unique), body])


def serve(volume: Volume, size_bytes: int, content: InMemory | InFile) -> None:
    """Answers the requests on the standard input."""
    fixed = {**FIXED_ANSWERS, GETATTR: struct.pack("<Q8x2Q44x2I20x", 3600, 1, size_bytes, 0o100600, 1)}
    request = memoryview(bytearray(2 * REQUEST_MAX_BYTES))
    queue: deque[tuple[float, int, bytes | memoryview]] = deque()
    transferred_at = admitted_at = 0.0
    while True:
        while queue and queue[0][0] <= time.monotonic():
            answer(*queue.popleft()[1:])
        if queue and not select.select([0], [], [], max(0, queue[0][0] - time.monotonic()))[0]:
            continue
        os.readv(0, [request])
        kind, unique = struct.unpack_from("<4xIQ", request)
        if kind in (READ, WRITE):
            position, size = struct.unpack_from("<8xQI", request, HEADER_BYTES)
            now = time.monotonic()
            transferred_at = max(transferred_at, now) + size / volume.mb_per_second / 1e6
            admitted_at = max(admitted_at + 1 / volume.requests_per_second, now)
            if kind == WRITE:
                content.write(position, request[WRITE_HEADER_BYTES : WRITE_HEADER_BYTES + size])
            body = content.read(position, size) if kind == READ else struct.pack("<I4x", size)
            queue.append((max(transferred_at, admitted_at) + volume.latency_ms / 1e3, unique, body))
        elif kind in fixed:
            answer(unique, fixed[kind])
        elif kind != INTERRUPT:
            answer(unique, b"", errno.ENOSYS)


if __name__ == "__main__":
    # A device does not wait for a core.
    os.nice(-20)
    with suppress(PermissionError):
        os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))
    size, parent, *profile = sys.argv[1:]
    backing = InFile(int(size), parent) if parent else InMemory(int(size))
    try:
        serve(Volume(*map(float, profile)), int(size), backing)
    except OSError as failure:
        if failure.errno not in (errno.ENODEV, errno.ENOENT):
            raise
