"""Builds and runs the program in bench/load, and measures the cluster meanwhile."""

import json
import subprocess
import time
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import NamedTuple

import machine
from clusters import CACHE, PROGRAM, ROOT, Cluster, cpu_seconds

# The exit code of a run whose check has failed.
UNSOUND = 2


@dataclass(frozen=True)
class Run:
    figures: dict[str, float]
    # False if the cluster has broken a promise, which voids the figures.
    is_sound: bool


class Used(NamedTuple):
    """Counters of the cluster, the client and the whole machine. Times are in seconds."""

    elapsed: float
    cpu: float
    compiler: float
    client: float
    idle: float
    disk_busy: float
    written_bytes: float
    disk_requests: float

    @classmethod
    def so_far(cls, cluster: Cluster, client_pid: int) -> Used:
        of_cluster = cluster.cpu_seconds(), cluster.compiler_seconds()
        of_machine = machine.idle_seconds(), *machine.disk_use(cluster.disks)
        return cls(time.monotonic(), *of_cluster, cpu_seconds([client_pid]), *of_machine)

    def since(self, before: Used) -> Used:
        return Used(*(now - then for now, then in zip(self, before, strict=True)))

    def percent(self, seconds: float) -> float:
        return 100 * seconds / self.elapsed


def build() -> None:
    CACHE.mkdir(parents=True, exist_ok=True)
    subprocess.run(["go", "build", "-o", PROGRAM, "."], cwd=ROOT / "bench" / "load", check=True)


def command_line(cluster: Cluster, command: str, topic: str, flags: Mapping[str, object]) -> list[str]:
    named = [f"-{name.replace('_', '-')}={value}" for name, value in {**cluster.access, **flags}.items()]
    return [str(PROGRAM), command, "-brokers", cluster.bootstrap, "-topic", topic, *named]


def run(cluster: Cluster, command: str, topic: str, **flags: object) -> Run:
    """Like `run_with_events`, for a caller that needs none."""
    return run_with_events(cluster, command, topic, flags, lambda _: None)


def run_with_events(
    cluster: Cluster, command: str, topic: str, flags: Mapping[str, object], on_event: Callable[[str], None]
) -> Run:
    """Runs a command of the program, and observes it."""
    with subprocess.Popen(command_line(cluster, command, topic, flags), stdout=subprocess.PIPE) as load:
        try:
            # The client's CPU time can be read until it is waited for.
            figures = observe(cluster, load.pid, load.stdout or [], on_event)
        except BaseException:
            load.kill()
            raise
    if load.returncode not in (0, UNSOUND) or not figures:
        raise SystemExit(f"`load {command}` of {topic} failed with exit code {load.returncode}")
    return Run(figures, load.returncode == 0)


def observe(
    cluster: Cluster, client_pid: int, lines: Iterable[bytes], on_event: Callable[[str], None]
) -> dict[str, float]:
    """The figures in a client's output, if it has any. For a local cluster, adds its CPU time and memory to them.

    Times are those between the events `begin` and `end`, or of the whole run if the client prints none.
    """
    figures: dict[str, float] = {}
    used_at = {"begin": Used.so_far(cluster, client_pid)}
    for line in lines:
        printed = json.loads(line)
        if "event" in printed:
            used_at[printed["event"]] = Used.so_far(cluster, client_pid)
            on_event(printed["event"])
        else:
            figures = printed
    if not (figures and cluster.is_local):
        return figures
    during = (used_at.get("end") or Used.so_far(cluster, client_pid)).since(used_at["begin"])
    figures["client_cpu_seconds"] = during.client
    figures["cluster_cpu_seconds"] = during.cpu
    if cluster.has_jvm:
        figures["compiler_seconds"] = during.compiler
        figures["compiler_percent"] = 100 * during.compiler / during.cpu if during.cpu else 0
    figures["idle_percent"] = during.percent(during.idle)
    figures["cores_busy_percent"] = max(0, 100 - figures["idle_percent"])
    figures["client_percent"] = during.percent(during.client / machine.CORES)
    figures["disk_written_mb"] = during.written_bytes / 1e6
    figures["disk_requests_per_second"] = during.disk_requests / during.elapsed / len(cluster.disks)
    figures["disk_busy_percent"] = during.percent(during.disk_busy)
    figures["cluster_memory_mib"] = cluster.memory_mib()
    return figures
