"""What the modules in bench/counts share: clusters with any settings, loads, and counters of processes."""

import json
import os
import subprocess
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import AbstractContextManager, closing, suppress
from http.client import HTTPConnection
from pathlib import Path
from threading import Event
from typing import NamedTuple

import driver
from capped_disk import Volume
from clusters import RAM_DISK, Cluster, Setup, running
from relay import Link as Link

Figures = dict[str, float]


class Count(NamedTuple):
    """A measured figure and its goal, if it has one."""

    what: str
    value: float
    at_most: float | None = None
    at_least: float | None = None

    def is_met(self) -> bool:
        is_low_enough = self.at_most is None or self.value <= self.at_most
        return is_low_enough and (self.at_least is None or self.value >= self.at_least)

    def goal(self) -> str:
        bounds = {"at least": self.at_least, "at most": self.at_most}
        parts = [f"{words} {bound:g}" for words, bound in bounds.items() if bound is not None]
        return ", ".join(parts if self.is_met() else [*parts, "missed"])


def rounded(value: float) -> str:
    decimals = 0 if value >= 100 else 1 if value >= 10 else 3 if 0 < value < 0.1 else 2
    return f"{value:,.{decimals}f}"


def chronik(
    *,
    brokers: int = 3,
    secure: bool = False,
    relayed: bool = False,
    in_ram: bool = False,
    parent: Path | None = None,
    broker: Mapping[str, object] | None = None,
    gateway: Mapping[str, object] | None = None,
    broker_prefix: Sequence[str] = (),
    volume: Volume | None = None,
    volume_bytes: int = Setup.volume_bytes,
    has_wal_volumes: bool = False,
) -> AbstractContextManager[Cluster]:
    """A cluster with one controller. `broker` and `gateway` are settings, such as {"telemetry.log-filter": "warn"}."""
    setup = Setup(
        chronik_brokers=brokers,
        chronik_flags=["--controllers=1", *(["--secure"] if secure else [])],
        chronik_environment=dict([*variables("broker", broker or {}), *variables("gateway", gateway or {})]),
        broker_prefix=broker_prefix,
        parent=RAM_DISK if in_ram else parent,
        between_brokers=Link() if relayed else None,
        volume=volume,
        volume_bytes=volume_bytes,
        has_wal_volumes=has_wal_volumes,
    )
    return running("chronik", setup)


def variables(role: str, settings: Mapping[str, object]) -> Iterator[tuple[str, str]]:
    for name, value in settings.items():
        variable = f"chronik_{role}_{name}".upper().replace("-", "_").replace(".", "__")
        yield variable, str(value) if isinstance(value, str | Path) else json.dumps(value)


def load(cluster: Cluster, command: str, topic: str, **flags: object) -> Figures:
    """Runs a command of bench/load, as the administrator if the cluster has logins. Fails if its check does."""
    return load_with_events(cluster, command, topic, flags, lambda _: None)


def load_with_events(
    cluster: Cluster, command: str, topic: str, flags: Mapping[str, object], on_event: Callable[[str], None]
) -> Figures:
    run = driver.run_with_events(cluster, command, topic, flags, on_event)
    if not run.is_sound:
        raise SystemExit(f"records of {topic} were lost, duplicated, reordered or changed: {run.figures}")
    return run.figures


def started(cluster: Cluster, command: str, topic: str, **flags: object) -> Future[Figures]:
    """Like `load`, in the background. Returns once the load has begun."""
    has_begun = Event()
    thread = ThreadPoolExecutor(1)
    result = thread.submit(load_with_events, cluster, command, topic, flags, lambda _: has_begun.set())
    result.add_done_callback(lambda _: has_begun.set())
    thread.shutdown(wait=False)
    has_begun.wait()
    return result


def opened(paths: Iterable[Path]) -> Iterator[int]:
    """A descriptor for each file that still exists, which is valid until the next one."""
    for path in paths:
        with suppress(FileNotFoundError), path.open("rb") as file:
            yield file.fileno()


def evict(cluster: Cluster) -> None:
    """Drops the cluster's files from the page cache, and no others."""
    evict_files(Path(folder, name) for folder, _, names in os.walk(cluster.folder) for name in names)


def evict_files(paths: Iterable[Path]) -> None:
    for file in opened(paths):
        # Only clean pages can be dropped.
        os.fdatasync(file)
        os.posix_fadvise(file, 0, 0, os.POSIX_FADV_DONTNEED)


def metric(cluster: Cluster, role: str, name: str, **labels: str) -> float:
    """The sum of the series with these labels, over all processes of a role. For clusters without TLS."""
    return sum(metric_at(one["http"], name, labels) for one in cluster.processes if one["role"] == role)


def broker_metric(cluster: Cluster, broker: int, name: str) -> float:
    return metric_at(next(one["http"] for one in cluster.processes if one["name"] == f"broker-{broker}"), name, {})


def metric_at(address: str, name: str, labels: Mapping[str, str]) -> float:
    with closing(HTTPConnection(address, timeout=30)) as connection:
        connection.request("GET", "/metrics")
        lines = connection.getresponse().read().decode().splitlines()
    series = (line for line in lines if line.startswith((name + " ", name + "{")))
    return sum(float(line.split()[-1]) for line in series if all(f'{k}="{v}"' in line for k, v in labels.items()))


def administer(cluster: Cluster, *words: str) -> None:
    """Runs a command of the program `chronik` against the controllers. For clusters without TLS."""
    controllers = ",".join(one["http"] for one in cluster.processes if one["role"] == "controller")
    command = [str(cluster.setup.chronik_folder.absolute() / "chronik"), *words, "--rest-url", controllers]
    ended = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    if ended.returncode:
        raise SystemExit(f"`chronik {' '.join(words)}` has failed:\n{ended.stdout}")


def peak_mib(pid: int) -> float:
    return status_mib(pid, "VmHWM")


def status_mib(pid: int, name: str) -> float:
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith(f"{name}:")) / 1024


def fencings(cluster: Cluster, but: int | None = None) -> int:
    """How often brokers were fenced, without the broker whose id is `but`."""
    logs = list(cluster.folder.rglob("controller-*.log"))
    if not logs:
        raise SystemExit(f"no log of a controller in {cluster.folder}")
    lines = (line for log in logs for line in log.read_text().splitlines())
    return sum("broker missed its heartbeats" in line and f"broker_id={but} " not in line for line in lines)


def proc_io(pids: Iterable[int], counter: str) -> int:
    """The sum of a counter in /proc/PID/io, such as `rchar`."""
    lines = (line for pid in pids for line in Path(f"/proc/{pid}/io").read_text().splitlines())
    return sum(int(line.split()[1]) for line in lines if line.startswith(f"{counter}:"))


def thread_seconds(pid: int) -> dict[str, float]:
    """The CPU time of each living thread of a process, by its name and id."""
    seconds = {}
    for task in Path(f"/proc/{pid}/task").iterdir():
        with suppress(FileNotFoundError, ProcessLookupError):
            name = f"{(task / 'comm').read_text().strip()} {task.name}"
            seconds[name] = int((task / "schedstat").read_text().split()[0]) / 1e9
    return seconds
