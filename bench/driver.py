"""Builds and runs the program in bench/load, and measures the cluster meanwhile."""

import json
import subprocess
from dataclasses import dataclass

from clusters import CACHE, ROOT, Cluster

PROGRAM = CACHE / "bench-load"
# The exit code of a run whose check has failed.
UNSOUND = 2


@dataclass(frozen=True)
class Run:
    figures: dict[str, float]
    # False if the cluster has broken a promise, which voids the figures.
    is_sound: bool


def build() -> None:
    CACHE.mkdir(parents=True, exist_ok=True)
    subprocess.run(["go", "build", "-o", PROGRAM, "."], cwd=ROOT / "bench" / "load", check=True)


def create_topic(cluster: Cluster, name: str, partitions: int) -> None:
    run(cluster, "create", name, partitions=partitions)


def run(cluster: Cluster, command: str, topic: str, **flags: object) -> Run:
    """Runs a command of the program, and adds the cluster's CPU time, writes and memory to its figures.

    CPU time and writes are those between the events `begin` and `end`, or of the whole run if the command prints none.
    Reads are those after `end`.
    """
    named = [f"-{name.replace('_', '-')}={value}" for name, value in flags.items()]

    def used() -> tuple[float, float, float, float]:
        return cluster.cpu_seconds(), cluster.compiler_seconds(), cluster.written_bytes(), cluster.read_bytes()

    used_at = {"begin": used()}
    figures: dict[str, float] = {}
    with subprocess.Popen(
        [PROGRAM, command, "-brokers", cluster.bootstrap, "-topic", topic, *named], stdout=subprocess.PIPE
    ) as load:
        for line in load.stdout or []:
            printed = json.loads(line)
            if "event" in printed:
                used_at[printed["event"]] = used()
            else:
                figures = printed
    if load.returncode not in (0, UNSOUND) or not figures:
        raise SystemExit(f"the load against {topic} failed with exit code {load.returncode}")
    at_end = used_at.get("end", used())
    cpu, compiler, written, _ = (end - begin for begin, end in zip(used_at["begin"], at_end, strict=True))
    figures["cluster_read_bytes"] = cluster.read_bytes() - at_end[-1]
    figures["cluster_written_bytes"] = written
    figures["cluster_cpu_seconds"] = cpu
    figures["compiler_percent"] = 100 * compiler / cpu if cpu else 0
    figures["cluster_memory_mib"] = cluster.memory_mib()
    return Run(figures, load.returncode == 0)
