"""Local clusters of Chronik or Apache Kafka and what their processes use, and clusters that already run."""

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
from collections.abc import Iterable, Iterator, Mapping, Sequence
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
BUSY_MS_FIELD = 9
# A disk is steady once no fsync has stalled for this long.
STEADY_SECONDS = 2.5
STALL_SECONDS = 0.02
STEADY_DEADLINE_SECONDS = 60
MEMORY_GIB = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
# Kafka's manual has heaps of 6 GiB. Here three brokers share a machine, and most of it must be left to the page cache.
KAFKA_HEAP = f"{min(6, max(1, int(MEMORY_GIB / 8)))}G"
JVM_FLAGS = [
    # From Kafka's manual and its start script. With smaller regions, G1 treats each large batch as a humongous object.
    "-server",
    "-XX:+UseG1GC",
    "-XX:MaxGCPauseMillis=20",
    "-XX:InitiatingHeapOccupancyPercent=35",
    "-XX:G1HeapRegionSize=16M",
    "-XX:MetaspaceSize=96m",
    "-XX:MinMetaspaceFreeRatio=50",
    "-XX:MaxMetaspaceFreeRatio=80",
    "-XX:+ExplicitGCInvokesConcurrent",
    "-XX:MaxInlineLevel=15",
    # No run pays for the first use of the heap's pages, or waits for the write-back of the JVM's statistics file.
    "-XX:+AlwaysPreTouch",
    "-XX:+PerfDisableSharedMem",
    # The CPU time of a thread that has ended cannot be read.
    "-XX:-UseDynamicNumberOfCompilerThreads",
]
# Network and I/O threads keep their defaults, 3 and 8 for each broker.
KAFKA_TUNING = [
    "num.replica.fetchers=2",
    # The kernel sizes the buffers, as it does for Chronik. The defaults fix them at 100 and 64 KiB.
    "socket.send.buffer.bytes=-1",
    "socket.receive.buffer.bytes=-1",
    "replica.socket.receive.buffer.bytes=-1",
    # A transaction that follows another one at once would wait 20 ms for that one's markers.
    "add.partitions.to.txn.retry.backoff.ms=5",
]


@dataclass(frozen=True)
class Setup:
    """What all clusters of a report have in common."""

    kafka_libs: Path = CACHE / "kafka" / "libs"
    kafka_heap: str = KAFKA_HEAP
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

    is_local = True
    has_jvm = False

    def __init__(self, folder: Path, setup: Setup) -> None:
        self.folder = folder
        self.setup = setup
        self.connections = 0
        self.bootstrap = ""
        # The flags of bench/load for TLS and a login.
        self.access: dict[str, object] = {}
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
        started, self.connections = time.monotonic(), connections
        self.start_processes()
        if self.setup.between_brokers is not None:
            self.shape(brokers=self.setup.between_brokers)
        name, seconds = type(self).__name__.lower(), time.monotonic() - started
        print(f"{name} is up after {seconds:.1f} s, with {self.memory_mib():.0f} MiB", file=sys.stderr)

    def start_processes(self) -> None:
        raise NotImplementedError

    def renew(self) -> None:
        """Replaces the cluster with a new, empty one."""
        self.stop()
        if self.setup.keep:
            self.folder = Path(tempfile.mkdtemp(prefix=f"{self.folder.name}-", dir=self.folder.parent))
        else:
            shutil.rmtree(self.folder)
            self.folder.mkdir(mode=0o700)
        self.children, self.relay = [], None
        self.start(self.connections)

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
        return cpu_seconds(self.pids)

    def compilers(self) -> Iterator[Path]:
        """The folders in /proc of the threads that compile in the JVMs."""
        for task in (task for pid in self.pids if self.has_jvm for task in Path(f"/proc/{pid}/task").iterdir()):
            # The thread may have ended.
            with suppress(OSError):
                if "CompilerThre" in (task / "comm").read_text():
                    yield task

    def compiler_seconds(self) -> float:
        """The part of the CPU time that JVMs have spent on compiling. It hardly grows once they are warm."""
        return sum(int((task / "schedstat").read_text().split()[0]) / 1e9 for task in self.compilers())

    @contextmanager
    def compilers_first(self) -> Iterator[None]:
        """JVMs get warm sooner if their compilers do not wait for a core. Without root, this changes nothing."""
        usual = {int(task.name): os.getpriority(os.PRIO_PROCESS, int(task.name)) for task in self.compilers()}

        def shift(steps: int) -> None:
            for thread, priority in usual.items():
                with suppress(OSError):
                    os.setpriority(os.PRIO_PROCESS, thread, priority + steps)

        shift(-5)
        try:
            yield
        finally:
            shift(0)

    def disk_busy_seconds(self) -> float:
        """How long the disk has had requests, from any process. Always 0 on a file system without a single device."""
        device = self.folder.stat().st_dev
        stat = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")
        return int(stat.read_text().split()[BUSY_MS_FIELD]) / 1e3 if stat.exists() else 0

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


class Given(Cluster):
    """A cluster of any kind that already runs. Only its address is known, so all counters of processes are 0."""

    is_local = False

    def __init__(self, bootstrap: str, access: Mapping[str, object]) -> None:
        super().__init__(Path(os.devnull), Setup())
        self.bootstrap, self.access = bootstrap, dict(access)

    def renew(self) -> None:
        raise SystemExit(f"the cluster at {self.bootstrap} does not serve a small load")


class Kafka(Cluster):
    """Each process is a broker and a controller, which takes less of a shared machine than six JVMs."""

    CLUSTER_ID = "MkU3OEVBNTcwNTJENDM2Qk"
    has_jvm = True

    def start_processes(self) -> None:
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
                *KAFKA_TUNING,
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
        java = self.setup.java(f"-Xmx{heap}", f"-Xms{heap}", *JVM_FLAGS)
        with (self.folder / f"kafka-{node}.log").open("w") as log:
            self.children.append(subprocess.Popen([*java, "kafka.Kafka", config], stdout=log, stderr=log))

    def stop(self) -> None:
        # In an orderly stop, the last node would wait for the controllers that have gone.
        for child in self.children:
            child.kill()
        super().stop()


class Chronik(Cluster):
    """`chronik dev`: three controllers, three brokers and one gateway."""

    def start_processes(self) -> None:
        program = (self.setup.chronik_folder / "chronik").absolute()
        flags = ["--kafka-port", "0", "--rest-port", "0", "--brokers", str(self.setup.chronik_brokers)]
        if self.setup.between_brokers is not None or self.setup.broker_prefix:
            flags += ["--program-dir", self.write_wrappers(program)]
        environment = {**os.environ, **self.setup.chronik_environment}
        with (self.folder / "dev.log").open("w") as log:
            launcher = subprocess.Popen(
                [program, "dev", "--data-dir", self.folder / "data", *flags, "--json", *self.setup.chronik_flags],
                env={**environment, "CHRONIK_GATEWAY_LIMITS__MAX_CONNECTIONS": str(self.connections)},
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
        data = self.folder / "data"
        if (password := data / "admin.password").exists():
            self.access = {"ca_file": data / "certs" / "ca.crt", "user": "admin", "password_file": password}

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
    try:
        cluster.start(connections)
        yield cluster
    finally:
        cluster.stop()
        if setup.keep:
            print(f"data and logs of {system} are in {cluster.folder}", file=sys.stderr)
        else:
            shutil.rmtree(cluster.folder, ignore_errors=True)


def cpu_seconds(pids: Iterable[int]) -> float:
    """From Linux's CPU clock of each process. The ticks in /proc are too coarse for a difference of a few percent."""
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)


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
