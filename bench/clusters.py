"""Clusters of three brokers on this machine, of Chronik or of Apache Kafka, and what their processes use."""

import json
import os
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from relay import DIRECT, Link, Relay

ROOT = Path(__file__).resolve().parent.parent
CACHE = Path(os.environ.get("CHRONIK_TEST_CACHE", Path.home() / ".cache" / "chronik-tests"))
BIN = Path(os.environ.get("CHRONIK_BIN_DIR", ROOT / "target" / "release"))
PROGRAM = ROOT / "target" / "bench" / "load"
RAM_DISK = Path("/dev/shm")
QUIET_DEADLINE_SECONDS = 300
BUSY_MS_FIELD = 9
# A disk is steady once no fsync has stalled for this long.
STEADY_SECONDS = 2.5
STALL_SECONDS = 0.02
STEADY_DEADLINE_SECONDS = 60


@dataclass(frozen=True)
class Setup:
    """What all clusters of a report have in common."""

    kafka_libs: Path = CACHE / "kafka" / "libs"
    kafka_heap: str = "1G"
    kafka_settings: Sequence[str] = ()
    keep: bool = False
    chronik_flags: Sequence[str] = ()
    chronik_environment: Mapping[str, str] = field(default_factory=dict)
    kafka_nodes: int = 3
    chronik_brokers: int = 3
    chronik_folder: Path = BIN
    # Goes before the command of each of Chronik's brokers, with `{name}` and the cluster's `{folder}` replaced.
    broker_prefix: Sequence[str] = ()
    # Where the clusters' folders are made. Default: TMPDIR.
    parent: Path | None = None
    # If set, all connections to brokers pass a relay, and those from other brokers get this link.
    between_brokers: Link | None = None

    def java(self, *options: str) -> list[str]:
        """The start of a command line that runs a class of Apache Kafka."""
        quiet = "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"
        return ["java", *options, quiet, "-cp", str(self.kafka_libs / "*")]


class Cluster:
    """A cluster in a folder of its own. `pids` are the processes whose CPU time and memory are counted."""

    def __init__(self, folder: Path, setup: Setup) -> None:
        self.folder = folder
        self.setup = setup
        self.bootstrap = ""
        self.rest_address = ""
        self.children: list[subprocess.Popen[bytes]] = []
        self.pids: list[int] = []
        self.gateway_pids: list[int] = []
        self.broker_pids: list[int] = []
        # As `chronik dev --json` lists them.
        self.processes: list[dict[str, Any]] = []
        self.relay: Relay | None = None

    def start(self, connections: int) -> None:
        """Returns when clients can connect, up to so many of them."""
        raise NotImplementedError

    def advertise(self, ports: list[int], spare: list[int]) -> list[int]:
        """The ports to advertise for brokers that listen on `ports`. A relay takes the spare ones."""
        if self.setup.between_brokers is None:
            return ports
        self.relay = Relay(PROGRAM, dict(zip(spare, ports, strict=True)))
        return spare

    def shape(self, brokers: Link = DIRECT, gateways: Link = DIRECT) -> None:
        """Sets the links to brokers, from other brokers and from gateways. Open connections change too."""
        if not self.relay:
            raise SystemExit("this cluster was started without a relay")
        self.relay.shape(dict.fromkeys(self.broker_pids, brokers) | dict.fromkeys(self.gateway_pids, gateways))

    def cpu_seconds(self) -> float:
        return sum(cpu_seconds_in(Path(f"/proc/{pid}/stat").read_text()) for pid in self.pids)

    def compiler_seconds(self) -> float:
        """The part of the CPU time that JVMs have spent on compiling. It hardly grows once they are warm."""
        total = 0.0
        for path in (path for pid in self.pids for path in Path(f"/proc/{pid}/task").glob("*/stat")):
            # The thread may have ended.
            with suppress(OSError):
                stat = path.read_text()
                total += cpu_seconds_in(stat) if "CompilerThre" in stat else 0
        return total

    def wait_until_quiet(self) -> None:
        """A JVM goes on compiling after its load has ended. That would slow down the next run, on any cluster."""
        for _ in range(QUIET_DEADLINE_SECONDS):
            if not (before := self.compiler_seconds()):
                return
            time.sleep(1)
            if self.compiler_seconds() - before < 0.05:
                return
        raise SystemExit(f"the JVMs still compile after {QUIET_DEADLINE_SECONDS} s without load")

    def disk_busy_seconds(self) -> float:
        """How long the disk has had requests, from any process. Always 0 on a file system without a single device."""
        device = self.folder.stat().st_dev
        stat = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")
        return int(stat.read_text().split()[BUSY_MS_FIELD]) / 1e3 if stat.exists() else 0

    def wait_for_disk(self) -> None:
        """Otherwise a run shares the disk with the writes that earlier ones have left, and with their discards."""
        os.sync()
        for _ in range(QUIET_DEADLINE_SECONDS):
            before = self.disk_busy_seconds()
            time.sleep(1)
            if self.disk_busy_seconds() - before < 0.05:
                return
        print(f"warning: the disk is still busy after {QUIET_DEADLINE_SECONDS} s without load", file=sys.stderr)

    def wait_for_steady_disk(self, seconds_max: float = STEADY_DEADLINE_SECONDS) -> None:
        """An idle disk may still stall. Some virtual machines stop it while they return freed memory to their host."""
        started = last_stall = time.monotonic()
        with (self.folder / "probe").open("wb", buffering=0) as probe:
            while (before := time.monotonic()) < last_stall + STEADY_SECONDS:
                if before > started + max(seconds_max, STEADY_SECONDS):
                    print("warning: the idle disk keeps stalling, which adds to the latencies", file=sys.stderr)
                    return
                os.pwrite(probe.fileno(), bytes(4096), 0)
                os.fdatasync(probe.fileno())
                if time.monotonic() > before + STALL_SECONDS:
                    last_stall = time.monotonic()
                time.sleep(STALL_SECONDS / 4)

    def memory_mib(self) -> float:
        """Resident memory. Pages that processes share, such as those of the program, count once."""
        return self.total("smaps_rollup", "Pss:") / 1024

    def written_bytes(self) -> int:
        """What the processes have written to files. The kernel may still have to write some of it to the disk."""
        return self.total("io", "write_bytes:")

    def read_bytes(self) -> int:
        """What the processes have read from the disk, and not from the page cache."""
        return self.total("io", "read_bytes:")

    def total(self, file: str, label: str) -> int:
        lines = (line for pid in self.pids for line in Path(f"/proc/{pid}/{file}").read_text().splitlines())
        return sum(int(line.split()[1]) for line in lines if line.startswith(label))

    def stop(self) -> None:
        for child in self.children:
            child.send_signal(signal.SIGTERM)
        deadline = time.monotonic() + 30
        for child in self.children:
            with suppress(subprocess.TimeoutExpired):
                child.wait(max(0, deadline - time.monotonic()))
            child.kill()
            child.wait()
        if self.relay:
            self.relay.stop()


class Kafka(Cluster):
    """Each process is a broker and a controller."""

    CLUSTER_ID = "MkU3OEVBNTcwNTJENDM2Qk"

    def start(self, connections: int) -> None:
        # Apache Kafka has no limit for connections by default.
        nodes = self.setup.kafka_nodes
        ports = free_ports(3 * nodes)
        brokers, controllers = ports[:nodes], ports[nodes : 2 * nodes]
        advertised = self.advertise(brokers, ports[2 * nodes :])
        voters = ",".join(f"{node}@127.0.0.1:{port}" for node, port in enumerate(controllers, 1))
        for node, (broker, controller) in enumerate(zip(brokers, controllers, strict=True), 1):
            settings = [
                "process.roles=broker,controller",
                f"node.id={node}",
                f"controller.quorum.voters={voters}",
                f"listeners=PLAINTEXT://127.0.0.1:{broker},CONTROLLER://127.0.0.1:{controller}",
                f"advertised.listeners=PLAINTEXT://127.0.0.1:{advertised[node - 1]}",
                "controller.listener.names=CONTROLLER",
                "inter.broker.listener.name=PLAINTEXT",
                "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
                f"log.dirs={self.folder}/kafka-{node}",
                "default.replication.factor=3",
                "offsets.topic.replication.factor=3",
                "min.insync.replicas=2",
                # The files of one run are gone before the next one, as in Chronik. Brokers poll at this interval.
                "log.segment.delete.delay.ms=200",
                "log.initial.task.delay.ms=0",
                *self.setup.kafka_settings,
            ]
            self.start_node(node, settings)
        for port, child in zip(brokers, self.children, strict=True):
            wait_for_port(port, child, 180)
        self.bootstrap = ",".join(f"127.0.0.1:{port}" for port in brokers)
        self.pids = self.broker_pids = [child.pid for child in self.children]

    def start_node(self, node: int, settings: list[str]) -> None:
        config = self.folder / f"kafka-{node}.properties"
        config.write_text("\n".join(settings) + "\n")
        storage = [*self.setup.java("-XX:TieredStopAtLevel=1"), "kafka.tools.StorageTool"]
        subprocess.run([*storage, "format", "-t", self.CLUSTER_ID, "-c", config], check=True, stdout=subprocess.DEVNULL)
        heap = self.setup.kafka_heap
        # The CPU time of a thread that has ended cannot be read.
        keep_compilers = "-XX:-UseDynamicNumberOfCompilerThreads"
        java = self.setup.java(f"-Xmx{heap}", f"-Xms{heap}", "-server", "-XX:+UseG1GC", keep_compilers)
        with (self.folder / f"kafka-{node}.log").open("w") as log:
            self.children.append(subprocess.Popen([*java, "kafka.Kafka", config], stdout=log, stderr=log))


class Chronik(Cluster):
    """`chronik dev`: three controllers, three brokers and one gateway."""

    def start(self, connections: int) -> None:
        program = (self.setup.chronik_folder / "chronik").absolute()
        flags = ["--kafka-port", "0", "--rest-port", "0", "--brokers", str(self.setup.chronik_brokers)]
        if self.setup.between_brokers is not None or self.setup.broker_prefix:
            flags += ["--program-dir", self.write_wrappers(program)]
        environment = {**os.environ, **self.setup.chronik_environment}
        with (self.folder / "dev.log").open("w") as log:
            launcher = subprocess.Popen(
                [program, "dev", "--data-dir", self.folder / "data", *flags, "--json", *self.setup.chronik_flags],
                env={**environment, "CHRONIK_GATEWAY_LIMITS__MAX_CONNECTIONS": str(connections)},
                stdout=subprocess.PIPE,
                stderr=log,
            )
        self.children.append(launcher)
        line = launcher.stdout.readline() if launcher.stdout else b""
        if not line:
            raise SystemExit(f"chronik dev did not start: {(self.folder / 'dev.log').read_text()}")
        ready = json.loads(line)
        self.bootstrap = ",".join(ready["kafka"])
        self.rest_address = ready["rest"][0]
        self.pids = [launcher.pid, *(process["pid"] for process in ready["processes"])]
        self.gateway_pids = [one["pid"] for one in ready["processes"] if one["name"].startswith("gateway")]
        self.broker_pids = [one["pid"] for one in ready["processes"] if one["name"].startswith("broker")]
        self.processes = ready["processes"]

    def write_wrappers(self, program: Path) -> str:
        """A folder of scripts through which `chronik dev` starts each broker with a command of its own."""
        count = self.setup.chronik_brokers
        ports = free_ports(2 * count)
        cases = ""
        for at, advertised in enumerate(self.advertise(ports[:count], ports[count:])):
            name, folder = f"broker-{at + 1}", str(self.folder)
            command = [word.replace("{name}", name).replace("{folder}", folder) for word in self.setup.broker_prefix]
            command += [str(program), "broker"]
            if self.relay:
                command += [f"--rpc-listen=127.0.0.1:{ports[at]}", f"--rpc-advertised=127.0.0.1:{advertised}"]
            cases += f'*/{name}.toml) exec {shlex.join(command)} "$@" ;;\n'
        scripts = {role: f'exec {shlex.quote(str(program))} {role} "$@"' for role in ("controller", "gateway")}
        scripts["broker"] = f'case "$2" in\n{cases}esac'
        # A RAM disk often forbids programs. The folder is deleted with this object.
        self.wrappers = tempfile.TemporaryDirectory(prefix="bench-wrappers-", dir=CACHE)
        for role, script in scripts.items():
            path = Path(self.wrappers.name) / f"chronik-{role}"
            path.write_text(f"#!/bin/sh\n{script}\n")
            path.chmod(0o700)
        return self.wrappers.name


SYSTEMS: dict[str, type[Cluster]] = {"kafka": Kafka, "chronik": Chronik}


@contextmanager
def running(system: str, setup: Setup, connections: int = 10_000) -> Iterator[Cluster]:
    """A new cluster of this system. It is stopped and deleted afterwards."""
    cluster = SYSTEMS[system](Path(tempfile.mkdtemp(prefix=f"chronik-bench-{system}-", dir=setup.parent)), setup)
    started = time.monotonic()
    try:
        cluster.start(connections)
        if setup.between_brokers is not None:
            cluster.shape(brokers=setup.between_brokers)
        seconds = time.monotonic() - started
        print(f"{system} is up after {seconds:.1f} s, with {cluster.memory_mib():.0f} MiB", file=sys.stderr)
        yield cluster
    finally:
        cluster.stop()
        if setup.keep:
            print(f"data and logs of {system} are in {cluster.folder}", file=sys.stderr)
        else:
            shutil.rmtree(cluster.folder, ignore_errors=True)


def cpu_seconds_in(stat: str) -> float:
    """User and system time in the file `stat` of a process or a thread."""
    fields = stat.rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def free_ports(count: int) -> list[int]:
    sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    ports = [one.getsockname()[1] for one in sockets]
    for one in sockets:
        one.close()
    return ports


def wait_for_port(port: int, process: subprocess.Popen[bytes], seconds: float) -> None:
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        if process.poll() is not None:
            raise SystemExit(f"a process of the cluster ended early with exit code {process.returncode}")
        try:
            socket.create_connection(("127.0.0.1", port), timeout=1).close()
            return
        except OSError:
            time.sleep(0.05)
    raise SystemExit(f"nothing listens on port {port} after {seconds} s")
