"""Prints where the cores' time goes while Chronik runs rows of `make bench`: cluster, client, kernel and libraries.

Needs `perf` and the permission to sample all cores. Usage:

    CHRONIK_BIN_DIR=$(scripts/build.sh) python3 bench/profiler.py [ROW...]
"""

import re
import shutil
import signal
import subprocess
import sys
from collections import Counter
from itertools import groupby
from pathlib import Path

import client_jvm
import driver
from clusters import PROGRAM, Cluster, Setup, running
from report import table, table_line
from rows import PAIR, PROCESSES, ROWS, SECURE_PAIR
from trials import Trials

USUAL_ROWS = ["32-producers", "single", "bulk", "read-cache", "100-partitions"]
SAMPLE = re.compile(r"\s*(?P<thread>.*?)\s+(?P<pid>\d+)\s+(?P<address>[0-9a-f]+) (?P<symbol>.*)")
COPYING = re.compile(r"memmove|memcpy|memset|copy_(to|from|folio)|init_pages|post_alloc|clear_page")
# A symbol names its function's crate first, and then those of its type arguments. An older perf leaves it mangled.
LIBRARIES = re.compile(r"(<*|_R((?!Cs).)*Cs[0-9a-zA-Z]+_\d+)(openraft|tokio|futures|mio|h2|hyper|tonic|prost)")
OF_CORES = ["Cluster", "Client", "Idle"]
OF_CLUSTER = ["Copying, clearing pages", "Other kernel code", "openraft, tokio, gRPC"]


def shares(profile: Path, cluster: Cluster) -> list[str]:
    script = subprocess.check_output(["perf", "script", "-i", profile, "-F", "comm,pid,ip,sym"], text=True)
    samples = [sample for sample in map(SAMPLE.match, script.splitlines()) if sample]
    counts: Counter[str] = Counter()
    for sample in samples:
        if int(sample["pid"]) in client_jvm.shared().own.pids:
            counts["Client"] += 1
            continue
        if int(sample["pid"]) not in cluster.pids:
            counts[{"swapper": "Idle", PROGRAM.name: "Client"}.get(sample["thread"], "Other")] += 1
            continue
        counts["Cluster"] += 1
        if COPYING.search(sample["symbol"]):
            counts["Copying, clearing pages"] += 1
        elif sample["address"].startswith("ffff"):
            counts["Other kernel code"] += 1
        elif LIBRARIES.match(sample["symbol"]):
            counts["openraft, tokio, gRPC"] += 1
    of_cores = [counts[name] / len(samples) for name in OF_CORES]
    return [f"{share:.0%}" for share in (*of_cores, *(counts[name] / counts["Cluster"] for name in OF_CLUSTER))]


def profile(side: Trials, name: str) -> list[str]:
    """Samples the last load of a row's run, from its event `begin` to its `end` or to the end of the run."""
    file = side.cluster.folder / f"{name}.perf"
    recorders: list[subprocess.Popen[bytes]] = []

    def switch(event: str) -> None:
        while recorders:
            recorders[-1].send_signal(signal.SIGINT)
            recorders.pop().wait()
        if event == "begin":
            recorders.append(subprocess.Popen(["perf", "record", "-qa", "-F997", "-o", file]))

    side.on_event = switch
    try:
        ROWS[name].run(side)
    finally:
        switch("end")
    side.release()
    return shares(file, side.cluster)


def main() -> None:
    # Samples are attributed by pid, so a row must not start or stop processes.
    known = [name for name, row in ROWS.items() if row.stage is PAIR and row.needs != PROCESSES]
    known += [name for name, row in ROWS.items() if row.stage is SECURE_PAIR]
    names = sys.argv[1:] or USUAL_ROWS
    if not set(names) <= set(known):
        raise SystemExit(f"choose rows from {' '.join(known)}")
    if not shutil.which("perf"):
        raise SystemExit("this needs perf; on Debian, install linux-perf")
    driver.build()
    print(table(["Row", *OF_CORES, *OF_CLUSTER], []))
    for is_secure, neighbours in groupby(names, lambda name: ROWS[name].stage is SECURE_PAIR):
        with running("chronik", Setup(is_secure=is_secure)) as cluster:
            side = Trials("Chronik", cluster)
            for name in neighbours:
                print(table_line([name, *profile(side, name)]), flush=True)


if __name__ == "__main__":
    main()
