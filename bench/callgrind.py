"""Counts the instructions and allocations of a cluster whose services run under Valgrind's tool callgrind."""

import re
import subprocess
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from math import ceil
from pathlib import Path

from clusters import CACHE
from tallies import Key, Measure, Tally

TOOLS = CACHE / "valgrind" / "bin"
# A command takes a service less than this, so each service is counted for the same time.
TURN_SECONDS = 0.15
# Rust's code reaches mimalloc and the C library only through these, and no build inlines C into Rust.
ALLOCATING = ["mi_*alloc*", "malloc", "calloc", "realloc", "posix_memalign"]
ALLOCATOR = re.compile(r"_?mi_|_int_|(malloc|calloc|realloc|posix_memalign)\b")
CALLERS_KEPT = 6
# Callgrind appends each caller to a name, after an apostrophe. A lifetime has one too.
BEFORE_CALLER = re.compile(r"'(?![a-z_][,> ])")
# These callers say nothing about the purpose of an allocation.
GENERIC_CALLER = re.compile(r"__rust|<?(alloc::(alloc|raw_vec)|chronik::allocator)")
# The C library copies long blocks with one repeated instruction, which callgrind would count once for each byte.
TUNABLES = ":".join(f"glibc.cpu.x86_rep_{name}_threshold={1 << 40}" for name in ("movsb", "stosb"))
# Goes before the command of a service. Until `Callgrind` switches it on, it counts nothing and slows the service less.
PREFIX = [
    "env",
    f"GLIBC_TUNABLES={TUNABLES}",
    str(TOOLS / "valgrind"),
    "--quiet",
    "--tool=callgrind",
    "--instr-atstart=no",
    "--separate-recs=1",
    "--callgrind-out-file={folder}/callgrind.%p",
    "--vgdb-prefix={folder}/vgdb",
    *(f"--separate-callers{CALLERS_KEPT}={function}" for function in ALLOCATING),
]


class Callgrind:
    def __init__(self, folder: Path, names: Mapping[int, str]) -> None:
        """`names` has the services by their pids, and `folder` is the one in `PREFIX`."""
        self.folder, self.names = folder, names
        self.command("instrumentation", "on")

    def command(self, *words: str, at: float = 0) -> float:
        """Gives it to the services in turn, from the time `at` on. Returns the time of the first turn."""
        at = max(at, time.monotonic())
        for turn, pid in enumerate(self.names):
            time.sleep(max(0, at + turn * TURN_SECONDS - time.monotonic()))
            vgdb = [str(TOOLS / "vgdb"), f"--vgdb-prefix={self.folder}/vgdb", "--max-invoke-ms=10", f"--pid={pid}"]
            ended = subprocess.run([*vgdb, *words], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
            if ended.returncode:
                raise SystemExit(f"`vgdb {' '.join(words)}` has failed:\n{ended.stdout}")
        return at

    def count(self, work: Callable[[], None]) -> tuple[Tally, float]:
        """What the services have done in some seconds that include the work, and those seconds."""
        began = self.command("zero")
        work()
        # In whole seconds, most timers of a service expire equally often in every window.
        seconds = self.command("dump", at=began + ceil(time.monotonic() - began)) - began
        tally: Tally = defaultdict(float)
        for pid, name in self.names.items():
            (dump,) = self.folder.glob(f"callgrind.{pid}.*")
            for measure, detail, count in read_dump(dump):
                tally[Key(name, measure, detail)] += count
            dump.unlink()
        return tally, seconds


def read_dump(dump: Path) -> Iterator[tuple[Measure, str, int]]:
    """Reads callgrind's format. A line of costs belongs to the last `fn=`, or to a call if `calls=` precedes it."""
    chains: dict[str, list[str]] = {}

    def chain_of(text: str) -> list[str]:
        """A function, and its callers if callgrind has kept them. Only its first mention has more than a number."""
        number, _, name = text.partition(" ")
        if name:
            chains[number] = BEFORE_CALLER.split(name)
        return chains[number]

    function, callee, calls = "", [""], None
    for line in dump.read_text().splitlines():
        field, _, value = line.partition("=")
        if field == "fn":
            function = chain_of(value)[0]
        elif field == "cfn":
            callee = chain_of(value)
        elif field == "calls":
            calls = int(value.split()[0])
        elif line and line[0] in "0123456789+-*":
            instructions = int(line.partition(" ")[2] or 0)
            if calls is None:
                yield Measure.INSTRUCTIONS, function, instructions
                yield Measure.INCLUSIVE, function, instructions
                continue
            yield Measure.CALLS, callee[0], calls
            if callee[0] != function:
                yield Measure.INCLUSIVE, function, instructions
            if len(callee) > 1 and not ALLOCATOR.match(function):
                callers = [caller for caller in callee[1:] if not GENERIC_CALLER.match(caller)]
                yield Measure.ALLOCATIONS, "\n".join(callers[:3]), calls
            calls = None
