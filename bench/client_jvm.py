"""Runs the program in bench/clients. One JVM serves all loads and clusters of a benchmark, so that it gets warm."""

import os
import subprocess
from collections.abc import Callable, Iterator, Mapping
from functools import cache
from pathlib import Path

import driver
from clusters import CACHE, ROOT, Cluster, Setup
from counting import Figures
from report import JIT

FLAGS = [
    # This collector costs the least CPU time, and no load pays for the first use of the heap's pages.
    "-XX:+UseParallelGC",
    "-Xms1G",
    "-Xmn512M",
    "-XX:+AlwaysPreTouch",
    "-XX:+PerfDisableSharedMem",
    "-XX:-UseDynamicNumberOfCompilerThreads",
    "--enable-native-access=ALL-UNNAMED",
]
FAULTS = ("lost", "duplicated", "reordered", "corrupt")


class ClientJvm:
    """The JVM starts with the first load, and again after a failure. It ends when this process closes its input."""

    def __init__(self) -> None:
        self.process: subprocess.Popen[bytes] | None = None
        self.own = Cluster(Path(os.devnull), Setup())
        self.own.has_jvm = True

    def run(
        self, cluster: Cluster, load: str, settings: Mapping[str, object], on_event: Callable[[str], None]
    ) -> Figures:
        """Fails if the load's check does. The JVM counts as cold by its compilers' share of all measured CPU time."""
        compiled: dict[str, float] = {}

        def note(event: str) -> None:
            compiled[event] = self.own.compiler_seconds()
            on_event(event)

        process = self.process = self.process or start()
        self.own.pids = [process.pid]
        named = (
            f"{name}={value}" for name, value in {"brokers": cluster.bootstrap, **cluster.access, **settings}.items()
        )
        try:
            figures = driver.observe(cluster, process.pid, output(process, "\t".join([load, *named])), note)
        except BaseException:
            process.kill()
            process.wait()
            self.process = None
            raise
        if any(figures.get(fault) for fault in FAULTS):
            raise SystemExit(f"records of {settings['topic']} were lost, duplicated, reordered or changed: {figures}")
        if cluster.is_local:
            total = figures["cluster_cpu_seconds"] + figures["client_cpu_seconds"]
            figures["client_compiler_percent"] = 100 * (compiled["end"] - compiled["begin"]) / total
            figures[JIT] = max(figures.get(JIT, 0), figures["client_compiler_percent"])
        return figures


@cache
def shared() -> ClientJvm:
    return ClientJvm()


def librdkafka() -> Path:
    """The library inside the Python package confluent-kafka. Fails unless both clients are installed."""
    found = next(CACHE.glob("python/lib/*/site-packages/confluent_kafka.libs/librdkafka*"), None)
    if not found or not Setup.kafka_libs.is_dir():
        raise SystemExit(f"no clients of Java and librdkafka in {CACHE}: run scripts/install-test-tools.sh")
    return found


def start() -> subprocess.Popen[bytes]:
    java = Setup().java(*FLAGS, f"-Dlibrdkafka={librdkafka()}")
    program = ROOT / "bench" / "clients" / "Main.java"
    return subprocess.Popen([*java, program], stdin=subprocess.PIPE, stdout=subprocess.PIPE)


def output(process: subprocess.Popen[bytes], request: str) -> Iterator[bytes]:
    """The lines of one load, of which the figures are the last."""
    assert process.stdin and process.stdout
    process.stdin.write(f"{request}\n".encode())
    process.stdin.flush()
    for line in process.stdout:
        yield line
        if not line.startswith(b'{"event"'):
            return
    raise SystemExit(f"the clients' JVM has ended with exit code {process.wait()}")
